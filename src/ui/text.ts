/** Formats keys and values for display. They are untrusted input, so no function here trusts their bytes. */
import { decodeUtf8, encodeUtf8, fromByteString, toByteString } from "../base/bytes.ts";
import { isJson, onOneLine, prettyPrint } from "./json.ts";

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

const SECRET = /pass(word|wd|phrase)|secret|token|credential|(api|private|access|encryption|signing)[-_ ]?key/i;
export const MASK = "••••••••";

/** A password in a URL, such as `postgres://shop:secret@db`. Some applications write `:\/\/` in JSON. */
const URL_PASSWORD = /(:(?:\\?\/){2}[^\s/:@"]*:)[^\s/"]+(?=@)/g;
/** An inline setting, such as `password=secret` in `host=db password=secret`. */
const INLINE_SETTING = /(?<![\w-])([\w-]+=)[^\s&;,"']+/g;
/** A line of a configuration file, such as `password: secret`. */
const SETTING_LINE = /^([ \t]*["']?[\w.-]+["']?[ \t]*[:=][ \t]*).+$/gm;

/** A field of JSON within other text, such as an error message. The text may end within the value. */
const JSON_FIELD = /("[\w .-]{1,64}" ?: ?)(?:"[^"\\]*(?:\\.[^"\\]*)*"?|[\w.+-]+)/g;
/** A field as Node.js prints it, such as `{ password: 'secret' }`. */
const PRINTED_FIELD = /(?<![\w-])([\w-]+'?: )'[^'\\\n]*(?:\\.[^'\\\n]*)*'?/g;
/** The token of an HTTP `Authorization` header. */
const BEARER_TOKEN = /\b(Bearer )[\w.~+/=-]{8,}/g;
/** JSON in so many nested strings is searched for secrets. A deeper string that names a secret is masked as a whole. */
const MAX_NESTING = 4;

const maskIfSecret = (all: string, name: string): string => (SECRET.test(name) ? name + MASK : all);
const masked = (text: string): string =>
  text
    .replace(URL_PASSWORD, `$1${MASK}`)
    .replace(INLINE_SETTING, maskIfSecret)
    .replace(JSON_FIELD, maskIfSecret)
    .replace(PRINTED_FIELD, maskIfSecret)
    .replace(BEARER_TOKEN, `$1${MASK}`);
const mayHaveSecret = (text: string): boolean => SECRET.test(text) || masked(text) !== text;

/** Pretty-prints valid JSON with its secrets masked. */
function maskedJson(text: string, nesting: number): DisplayValue {
  let isMasked = false;
  const hide = (token: string, isName: boolean): string | undefined => {
    const other = !isName ? maskedToken(token, nesting) : SECRET.test(token) ? `"${MASK}"` : token;
    if (other === token) return undefined;
    isMasked = true;
    return other;
  };
  return { text: prettyPrint(text, hide), isMasked };
}

/** A string may contain JSON, as the data of a failed job does. */
function maskedToken(token: string, nesting: number): string {
  if (!token.startsWith('"') || !mayHaveSecret(token)) return token;
  if (nesting === MAX_NESTING) return `"${MASK}"`;
  const text: string = JSON.parse(token);
  const inner = isJson(text) || isJsonString(text) ? maskedJson(text, nesting + 1) : undefined;
  const safe = inner === undefined ? masked(text) : inner.isMasked ? onOneLine(inner.text, "") : text;
  return safe === text ? token : JSON.stringify(safe);
}

const isJsonString = (text: string): boolean => text.startsWith('"') && isJson(`[${text}]`);

export interface DisplayValue {
  readonly text: string;
  /** A part of the value is masked. */
  readonly isMasked: boolean;
}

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
  if (!reveals && (SECRET.test(keyName(key)) || /-----BEGIN [A-Z ]*PRIVATE KEY/.test(text ?? ""))) {
    return { text: MASK, isMasked: true };
  }
  if (text === undefined) {
    const shown = value.subarray(0, MAX_SHOWN_BYTES);
    // Anybody can decode a secret from hexadecimal.
    const isMasked = !reveals && mayHaveSecret(decodeUtf8(shown));
    return { text: isMasked ? MASK : hex(shown), isMasked };
  }
  if (reveals || !mayHaveSecret(text)) return { text: isJson(text) ? prettyPrint(text) : text, isMasked: false };
  if (isJson(text)) return maskedJson(text, 0);
  if (isJsonString(text)) {
    const string = maskedJson(text, 0);
    if (string.isMasked) return string;
  }
  const safe = masked(text).replace(SETTING_LINE, maskIfSecret);
  return { text: safe, isMasked: safe !== text };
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
