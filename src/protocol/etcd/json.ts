/** JSON for etcd's gateway: 64-bit integers stay exact, and bytes are base64. */
import { decodeUtf8 } from "../../base/bytes.ts";

export type Json = string | number | boolean | null | readonly Json[] | JsonObject;
export interface JsonObject {
  readonly [name: string]: Json | undefined;
}

/**
 * Finds integers that a double may round, so that they can be quoted. It also matches strings, to skip the numbers in
 * them. An unterminated string matches too. Otherwise the search would restart at each quote in it.
 */
const STRING_OR_LONG_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*(?:"|\\?$)|(?<![\d.eE+-])-?\d{16,}(?![\d.eE])/gs;

/** Throws `SyntaxError`. */
export function parseJson(bytes: Uint8Array): Json {
  const text = decodeUtf8(bytes);
  return JSON.parse(text.replace(STRING_OR_LONG_NUMBER, (found) => (found.startsWith('"') ? found : `"${found}"`)));
}

/** Accepts the URL-safe alphabet too, with or without padding. Throws `RangeError`. */
export function fromBase64(text: string): Uint8Array {
  if (!/^[A-Za-z0-9+/_-]*={0,2}$/.test(text)) throw new RangeError("not base64");
  try {
    return Uint8Array.fromBase64(text.replaceAll("-", "+").replaceAll("_", "/"));
  } catch {
    throw new RangeError("not base64");
  }
}

const OPEN = [0x7b, 0x5b];
const CLOSE = [0x7d, 0x5d];
const QUOTE = 0x22;
const BACKSLASH = 0x5c;

/** Finds the end of each JSON object in a stream of chunks. */
export class JsonObjectSplitter {
  #depth = 0;
  #inString = false;
  #escaped = false;

  /** The index after the first object that ends at or after `from`; -1 if none does. */
  next(bytes: Uint8Array, from: number): number {
    for (let at = from; at < bytes.length; at++) {
      const byte = bytes[at]!;
      if (this.#escaped) this.#escaped = false;
      else if (this.#inString) {
        if (byte === QUOTE) this.#inString = false;
        else if (byte === BACKSLASH) this.#escaped = true;
      } else if (byte === QUOTE) this.#inString = true;
      else if (OPEN.includes(byte)) this.#depth += 1;
      else if (CLOSE.includes(byte)) {
        this.#depth -= 1;
        if (this.#depth <= 0) {
          this.#depth = 0;
          return at + 1;
        }
      }
    }
    return -1;
  }
}
