/** Formats keys and values for display. They are untrusted input, so no function here trusts their bytes. */
import { encodeUtf8, fromByteString, toByteString } from "../base/bytes.ts";
import { isJson, prettyPrint } from "./json.ts";
import { bytesHaveSecret, type DisplayValue, isSecretKey, MASK, maskSecrets, mayHaveSecret } from "./secrets.ts";

/** The web UI shows at most this many bytes of a binary value. */
export const MAX_SHOWN_BYTES = 4_096;

/**
 * Random bytes that no key contains. With this separator, `client.children()` finds no folders and returns a flat list of
 * keys.
 */
export const NO_KEY: Uint8Array = crypto.getRandomValues(new Uint8Array(16));

/** Shown in place of a value that is unknown or not measured yet, where 0 would mislead. */
export const NO_VALUE = "–";

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const CONTROLS = /[^\P{Cc}\t\n\r]|[\u202a-\u202e\u2066-\u2069]/gu;

/**
 * Returns `undefined` if the bytes are not UTF-8, or contain bidirectional control marks, or control characters other
 * than tabs and line breaks.
 */
export function readable(bytes: Uint8Array): string | undefined {
  try {
    const text = strict.decode(bytes);
    return text.search(CONTROLS) < 0 ? text : undefined;
  } catch {
    return undefined;
  }
}

/** Encodes a text with JSON's escapes for the characters that would make it show as binary, such as a terminal's colours. */
export const readableBytes = (text: string): Uint8Array =>
  encodeUtf8(text.replace(CONTROLS, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`));

export const hex = (bytes: Uint8Array): string =>
  [...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join(" ");

const INVISIBLE = /[\t\n\r\p{Cf}]/u;

/**
 * A key with line breaks or invisible characters could pass for another key, so it is shown as bytes. Within an emoji,
 * such a character changes the picture.
 */
export function keyName(key: Uint8Array): string {
  const text = readable(key);
  const isPlain = text !== undefined && (!INVISIBLE.test(text) || !INVISIBLE.test(text.replace(/\p{RGI_Emoji}/gv, "")));
  return isPlain ? text : `<${hex(key)}>`;
}

/** Percent-encodes a key for the URL. Only ASCII letters, digits and `_./:-` stay. Each other byte becomes `%XX`. */
export const toAddress = (key: Uint8Array): string =>
  toByteString(key).replace(/[^\w./:-]/g, (letter) => `%${letter.charCodeAt(0).toString(16).padStart(2, "0")}`);

export const fromAddress = (text: string): Uint8Array =>
  fromByteString(text.replace(/%([0-9a-f]{2})/gi, (_, code: string) => String.fromCharCode(Number.parseInt(code, 16))));

/** A cache, because a value may be a megabyte long, and the web UI needs its text several times. */
const cache = [new WeakMap<Uint8Array, DisplayValue>(), new WeakMap<Uint8Array, DisplayValue>()] as const;

/** Formats a value for display: JSON pretty-printed, binary data in hexadecimal, secrets masked unless `reveals`. */
export function displayValue(key: Uint8Array, value: Uint8Array, reveals = false): DisplayValue {
  const texts = cache[reveals ? 1 : 0];
  const text = texts.get(value) ?? textOf(key, value, reveals);
  texts.set(value, text);
  return text;
}

function textOf(key: Uint8Array, value: Uint8Array, reveals: boolean): DisplayValue {
  const text = readable(value);
  if (!reveals && (isSecretKey(keyName(key)) || /-----BEGIN [A-Z ]*PRIVATE KEY/.test(text ?? ""))) {
    return { text: MASK, isMasked: true };
  }
  if (text === undefined) {
    const shown = value.subarray(0, MAX_SHOWN_BYTES);
    const isMasked = !reveals && bytesHaveSecret(shown);
    return { text: isMasked ? MASK : hex(shown), isMasked };
  }
  if (!reveals && mayHaveSecret(text)) return maskSecrets(text);
  return { text: isJson(text) ? prettyPrint(text) : text, isMasked: false };
}

/** Adds thousands separators. The first call of `toLocaleString` would take 30 ms. */
export const formatCount = (count: number): string => String(count).replace(/\B(?=(\d{3})+$)/g, ",");

/** For example 14:05:09. */
export function timeOfDay(time: number): string {
  const date = new Date(time);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map((n) => String(n).padStart(2, "0")).join(":");
}

/** For example 2027-01-09 14:05:09. */
export function dateAndTime(time: number): string {
  const date = new Date(time);
  // A job may be due later than a `Date` can say.
  if (Number.isNaN(date.getTime())) return NO_VALUE;
  const day = [date.getFullYear(), date.getMonth() + 1, date.getDate()].map((n) => String(n).padStart(2, "0"));
  return `${day.join("-")} ${timeOfDay(time)}`;
}

/** Truncates a text for one row of a table. */
export const truncate = (text: string): string => (text.length > 200 ? `${text.slice(0, 200)} …` : text);

export const pluralize = (count: number, one: string, more = `${one}s`): string =>
  `${formatCount(count)} ${count === 1 ? one : more}`;

export function bytes(count: number): string {
  const power = count < 1_000 ? 0 : Math.min(4, Math.floor(Math.log10(count) / 3));
  return power === 0
    ? pluralize(count, "byte")
    : `${(count / 1_000 ** power).toPrecision(3)} ${["", "KB", "MB", "GB", "TB"][power]}`;
}

export function duration(ms: number): string {
  const seconds = Math.round(ms / 1_000);
  if (seconds < 120) return pluralize(seconds, "second");
  if (seconds < 7_200) return pluralize(Math.floor(seconds / 60), "minute");
  return seconds < 172_800
    ? pluralize(Math.floor(seconds / 3_600), "hour")
    : pluralize(Math.floor(seconds / 86_400), "day");
}
