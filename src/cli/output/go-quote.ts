/** Go's string quoting, which etcdctl uses. We know of no library for it. */
import { isUtf8 } from "node:buffer";
import { decodeUtf8, encodeUtf8 } from "../../base/bytes.ts";

/** Maps the letter after a backslash to the character that the escape stands for. */
const ESCAPES: Readonly<Record<string, string>> = {
  a: "\u0007",
  b: "\b",
  f: "\f",
  n: "\n",
  r: "\r",
  t: "\t",
  v: "\v",
  "\\": "\\",
  '"': '"',
};
const LETTERS = new Map(Object.entries(ESCAPES).map(([letter, character]) => [character, letter]));

/** What Go calls printable: letters, marks, numbers, punctuation, symbols, and the plain space. */
const PRINTABLE = /^[\p{L}\p{M}\p{N}\p{P}\p{S} ]$/u;

export function quote(bytes: Uint8Array): string {
  let text = '"';
  for (let at = 0; at < bytes.length;) {
    const length = sequenceLength(bytes, at);
    if (length === 0) {
      text += `\\x${bytes[at]!.toString(16).padStart(2, "0")}`;
      at += 1;
      continue;
    }
    text += quoteCharacter(decodeUtf8(bytes.subarray(at, at + length)));
    at += length;
  }
  return `${text}"`;
}

export function quoteText(text: string): string {
  return quote(encodeUtf8(text));
}

function quoteCharacter(character: string): string {
  const letter = LETTERS.get(character);
  if (letter !== undefined) return `\\${letter}`;
  if (PRINTABLE.test(character)) return character;
  const code = character.codePointAt(0)!;
  if (code < 0x20 || code === 0x7f) return `\\x${code.toString(16).padStart(2, "0")}`;
  return code < 0x1_0000 ? `\\u${code.toString(16).padStart(4, "0")}` : `\\U${code.toString(16).padStart(8, "0")}`;
}

/** The length of the UTF-8 sequence that begins here, or 0. */
function sequenceLength(bytes: Uint8Array, at: number): number {
  const first = bytes[at]!;
  const length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
  return isUtf8(bytes.subarray(at, at + length)) ? length : 0;
}

/** How many hexadecimal digits follow the letter, and whether they stand for a byte or a character. */
const NUMERIC: Readonly<Record<string, { readonly digits: number; readonly byte: boolean }>> = {
  x: { digits: 2, byte: true },
  u: { digits: 4, byte: false },
  U: { digits: 8, byte: false },
};

/**
 * Parses the quoted string that begins at `start`. `end` is the position after the closing quote. Returns `undefined`
 * if the string is malformed.
 */
export function unquote(text: string, start: number): { readonly bytes: Uint8Array; readonly end: number } | undefined {
  if (text[start] !== '"') return undefined;
  const parts: number[] = [];
  for (let at = start + 1; at < text.length;) {
    const character = String.fromCodePoint(text.codePointAt(at)!);
    if (character === '"') return { bytes: Uint8Array.from(parts), end: at + 1 };
    if (character === "\n") return undefined;
    if (character !== "\\") {
      parts.push(...encodeUtf8(character));
      at += character.length;
      continue;
    }
    const escaped = readEscape(text, at + 1);
    if (escaped === undefined) return undefined;
    parts.push(...escaped.bytes);
    at = escaped.end;
  }
  return undefined;
}

function readEscape(text: string, at: number): { readonly bytes: Iterable<number>; readonly end: number } | undefined {
  const letter = text[at] ?? "";
  const simple = ESCAPES[letter];
  if (simple !== undefined) return { bytes: encodeUtf8(simple), end: at + 1 };
  if (/^[0-3]$/.test(letter)) {
    const octal = text.slice(at, at + 3);
    return /^[0-3][0-7]{2}$/.test(octal) ? { bytes: [Number.parseInt(octal, 8)], end: at + 3 } : undefined;
  }
  const numeric = NUMERIC[letter];
  if (numeric === undefined) return undefined;
  const end = at + 1 + numeric.digits;
  const digits = text.slice(at + 1, end);
  if (digits.length !== numeric.digits || !/^[0-9a-fA-F]+$/.test(digits)) return undefined;
  const code = Number.parseInt(digits, 16);
  if (numeric.byte) return { bytes: [code], end };
  if (code > 0x10_ffff || (code >= 0xd800 && code < 0xe000)) return undefined;
  return { bytes: encodeUtf8(String.fromCodePoint(code)), end };
}
