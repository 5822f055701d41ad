/** Readable printing and JSON for responses. `JSON.stringify` cannot serialize a bigint, and shows bytes as numbers. */

import { decodeUtf8, isBytes, toHex } from "./bytes.ts";

/** The method that `console.log` calls in Node.js, Deno and Bun. Browsers never call it. */
const INSPECT = Symbol.for("nodejs.util.inspect.custom");

interface InspectOptions {
  readonly depth?: number | null | undefined;
  stylize(text: string, style: string): string;
}
type Inspect = (value: unknown, options: object) => string;

/** Node.js prints two levels by default. The keys of a read within a transaction are deeper, so print four. */
const DEPTH = 4;
const TEXT_LENGTH = 200;
const HEX_BYTES = 32;

export class Printable {
  /**
   * Ids become decimal strings, as in etcd's JSON. Keys and values become strings if they are valid UTF-8, and `{
   * base64: "..." }` otherwise.
   */
  toJSON(): unknown {
    return jsonOf({ ...this });
  }
}

// Outside the class, because the type declarations cannot name this symbol.
Object.defineProperty(Printable.prototype, INSPECT, { value: inspectPrintable });

function inspectPrintable(this: Printable, _depth: number, options: InspectOptions, inspect: Inspect): string {
  const { depth = 2 } = options;
  const name = this.constructor === Printable ? "" : `${this.constructor.name} `;
  return name + inspect(shownOf({ ...this }), { ...options, depth: depth === null ? null : Math.max(depth, DEPTH) });
}

export function printable<T extends object>(fields: T): T {
  return Object.assign(new Printable(), fields);
}

/** Serializes ids and bytes as `Printable` does. */
export function jsonOf(value: unknown): unknown {
  if (typeof value === "bigint") return value.toString();
  if (isBytes(value)) return textOf(value) ?? { base64: base64Of(value) };
  return eachPart(value, jsonOf);
}

/** A key or a name for a message, in quotes. A long one is cut off. */
export function quoted(bytes: Uint8Array): string {
  return JSON.stringify(decodeUtf8(bytes.subarray(0, TEXT_LENGTH))) + (bytes.length > TEXT_LENGTH ? "..." : "");
}

/** Writes control characters as JSON does. Raw, they could forge a line of a log, or control a terminal. */
export function escapeControls(text: string): string {
  return text.replace(/\p{Cc}/gu, (control) =>
    control < " " ? JSON.stringify(control).slice(1, -1) : `\\u00${control.charCodeAt(0).toString(16)}`,
  );
}

function shownOf(value: unknown): unknown {
  return isBytes(value) ? new ShownBytes(value) : eachPart(value, shownOf);
}

/** Class instances are left unchanged, because they may have a `toJSON`. */
function eachPart(value: unknown, change: (part: unknown) => unknown): unknown {
  if (Array.isArray(value)) return value.map(change);
  if (typeof value !== "object" || value === null || Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map(([name, part]) => [name, change(part)]));
}

class ShownBytes {
  readonly #bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** Also prints the type, so that users do not mistake `kv.value` for a string. */
  [INSPECT](_depth: number, options: InspectOptions, inspect: Inspect): string {
    const bytes = this.#bytes;
    const { length } = bytes;
    const text = length <= TEXT_LENGTH ? textOf(bytes) : startOf(bytes);
    const isReadable = text !== undefined && !UNREADABLE.test(text);
    const shown = isReadable
      ? inspect(text, options)
      : options.stylize(`<${toHex(bytes.subarray(0, HEX_BYTES)).replace(/..(?=.)/g, "$& ")}>`, "special");
    const left = length - (isReadable ? Math.min(length, TEXT_LENGTH) : Math.min(length, HEX_BYTES));
    return `Uint8Array(${length}) ${shown}${left > 0 ? `... ${left} more bytes` : ""}`;
  }
}

/** Control characters other than tabs and line breaks. */
const UNREADABLE = /[^\P{Cc}\t\n\r]/u;

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

function textOf(bytes: Uint8Array): string | undefined {
  try {
    return strict.decode(bytes);
  } catch {
    return undefined;
  }
}

/** The first `TEXT_LENGTH` bytes as text. If they end in the middle of a character, leaves that character out. */
function startOf(bytes: Uint8Array): string | undefined {
  for (let end = TEXT_LENGTH; end > TEXT_LENGTH - 4; end--) {
    const text = textOf(bytes.subarray(0, end));
    if (text !== undefined) return text;
  }
  return undefined;
}

/** Browsers of 2024 lack `toBase64`. */
function base64Of(bytes: Uint8Array): string {
  let text = "";
  for (const byte of bytes) text += String.fromCharCode(byte);
  return btoa(text);
}

/** A size for a message, in the units of memory limits: "640 KiB", "40.5 MiB". */
export function formatBytes(bytes: number): string {
  return bytes < 1024 ** 2 ? `${Math.round(bytes / 1024)} KiB` : `${Number((bytes / 1024 ** 2).toFixed(1))} MiB`;
}
