/** Formats keys and values for display. They are untrusted input, so no function here trusts their bytes. */
import { fromByteString, toByteString } from "../base/bytes.ts";
import { isJson, layOut } from "./json.ts";

/** The web UI shows at most this many bytes of a binary value. */
export const BYTES_MAX = 4_096;

/**
 * Random bytes that no key contains. With this separator, `client.children()` finds no folders and returns a flat list of
 * keys.
 */
export const NO_KEY: Uint8Array = crypto.getRandomValues(new Uint8Array(16));

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/**
 * Returns `undefined` if the bytes are not UTF-8, or contain bidirectional control marks, or control characters other
 * than tabs and line breaks.
 */
export function readable(bytes: Uint8Array): string | undefined {
  try {
    const text = strict.decode(bytes);
    return /[^\P{Cc}\t\n\r]|[\u202a-\u202e\u2066-\u2069]/u.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

export const hex = (bytes: Uint8Array): string =>
  [...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** A key with line breaks or invisible characters could pass for another key, so it is shown as bytes. */
export function keyName(key: Uint8Array): string {
  const text = readable(key);
  return text === undefined || /[\t\n\r\p{Cf}]/u.test(text) ? `<${hex(key)}>` : text;
}

/** Percent-encodes a key for the URL. Only ASCII letters, digits and `_./:-` stay. Each other byte becomes `%XX`. */
export const toAddress = (key: Uint8Array): string =>
  toByteString(key).replace(/[^\w./:-]/g, (letter) => `%${letter.charCodeAt(0).toString(16).padStart(2, "0")}`);

export const fromAddress = (text: string): Uint8Array =>
  fromByteString(text.replace(/%([0-9a-f]{2})/gi, (_, code: string) => String.fromCharCode(Number.parseInt(code, 16))));

const SECRET = /pass(word|wd|phrase)|secret|token|credential|(api|private|access|encryption|signing)[-_ ]?key/i;
const DOTS = "••••••••";

/** A password in a URL, such as `postgres://shop:secret@db`. Some applications write `:\/\/` in JSON. */
const IN_ADDRESS = /(:(?:\\?\/){2}[^\s/:@"]*:)[^\s/"]+(?=@)/g;
/** An inline setting, such as `password=secret` in `host=db password=secret`. */
const AMONG_OTHERS = /(?<![\w-])([\w-]+=)[^\s&;,"']+/g;
/** A line of a configuration file, such as `password: secret`. */
const ON_LINE = /^([ \t]*["']?[\w.-]+["']?[ \t]*[:=][ \t]*).+$/gm;

const unlessSecret = (all: string, name: string): string => (SECRET.test(name) ? name + DOTS : all);
const hushed = (text: string): string => text.replace(IN_ADDRESS, `$1${DOTS}`).replace(AMONG_OTHERS, unlessSecret);

export interface Shown {
  readonly text: string;
  /** A part of the value is masked. */
  readonly isHushed: boolean;
}

/** A cache, because a value may be a megabyte long, and the web UI needs its text several times. */
const known = [new WeakMap<Uint8Array, Shown>(), new WeakMap<Uint8Array, Shown>()] as const;

/** Formats a value for display: JSON pretty-printed, binary data in hexadecimal, secrets masked unless `reveals`. */
export function shown(key: Uint8Array, value: Uint8Array, reveals = false): Shown {
  const texts = known[reveals ? 1 : 0];
  const text = texts.get(value) ?? textOf(key, value, reveals);
  texts.set(value, text);
  return text;
}

function textOf(key: Uint8Array, value: Uint8Array, reveals: boolean): Shown {
  const text = readable(value);
  if (!reveals && (SECRET.test(keyName(key)) || /-----BEGIN [A-Z ]*PRIVATE KEY/.test(text ?? ""))) {
    return { text: DOTS, isHushed: true };
  }
  if (text === undefined) return { text: hex(value.subarray(0, BYTES_MAX)), isHushed: false };
  const isSafe = reveals || (!SECRET.test(text) && hushed(text) === text);
  if (isSafe) return { text: isJson(text) ? layOut(text) : text, isHushed: false };
  if (isJson(text)) {
    let isHushed = false;
    const hide = (token: string, isName: boolean): string | undefined => {
      const other = !isName ? hushed(token) : SECRET.test(token) ? `"${DOTS}"` : token;
      if (other === token) return undefined;
      isHushed = true;
      return other;
    };
    return { text: layOut(text, hide), isHushed };
  }
  const safe = hushed(text).replace(ON_LINE, unlessSecret);
  return { text: safe, isHushed: safe !== text };
}

/** Adds thousands separators. The first call of `toLocaleString` would take 30 ms. */
export const grouped = (count: number): string => String(count).replace(/\B(?=(\d{3})+$)/g, ",");

/** For example 14:05:09. */
export function timeOfDay(time: number): string {
  const date = new Date(time);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map((n) => String(n).padStart(2, "0")).join(":");
}

/** Truncates a text for one row of a table. */
export const short = (text: string): string => (text.length > 200 ? `${text.slice(0, 200)} …` : text);

export const many = (count: number, one: string, more = `${one}s`): string =>
  `${grouped(count)} ${count === 1 ? one : more}`;

export function bytes(count: number): string {
  const power = count < 1_000 ? 0 : Math.min(4, Math.floor(Math.log10(count) / 3));
  return power === 0
    ? many(count, "byte")
    : `${(count / 1_000 ** power).toPrecision(3)} ${["", "KB", "MB", "GB", "TB"][power]}`;
}

export function duration(ms: number): string {
  const seconds = Math.round(ms / 1_000);
  if (seconds < 120) return many(seconds, "second");
  if (seconds < 7_200) return many(Math.floor(seconds / 60), "minute");
  return seconds < 172_800 ? many(Math.floor(seconds / 3_600), "hour") : many(Math.floor(seconds / 86_400), "day");
}
