import { decodeUtf8, decodeValidUtf8, unshared } from "../base/bytes.ts";
import type { LeaseId, Revision } from "../base/ids.ts";
import { Printable } from "../base/printable.ts";
import type { KeyValue } from "./key-value.ts";

/**
 * A key-value that was read from the store. You may modify its bytes, and you may retain it: it pins no larger buffer
 * in memory.
 */
export class StoredKeyValue extends Printable implements KeyValue {
  readonly key: Uint8Array;
  /** The revision that created the key. A key that is deleted and put again gets a new one. */
  readonly createRevision: Revision;
  /** The revision of the last put. */
  readonly modRevision: Revision;
  /** The number of puts since the key was created, starting at 1. */
  readonly version: number;
  readonly value: Uint8Array;
  /** The lease that the key is attached to, or 0n for none. */
  readonly lease: LeaseId;

  constructor(kv: KeyValue) {
    super();
    // These are own fields, because `{ ...kv }` and `structuredClone` would lose lazy getters on the prototype.
    this.key = unshared(kv.key);
    this.createRevision = kv.createRevision;
    this.modRevision = kv.modRevision;
    this.version = kv.version;
    this.value = unshared(kv.value);
    this.lease = kv.lease;
  }

  /** The key as UTF-8 text. */
  keyText(): string {
    return decodeUtf8(this.key);
  }

  /** The value as UTF-8 text. */
  text(): string {
    return decodeUtf8(this.value);
  }

  /** The value parsed as JSON. Throws `SyntaxError` if it is not JSON in UTF-8. */
  json<T = unknown>(): T {
    return decodeJson(this.value) as T;
  }
}

export function decodeJson(value: Uint8Array): unknown {
  const text = decodeValidUtf8(value);
  if (text === undefined) throw new SyntaxError("JSON must be encoded in UTF-8");
  // Some editors write a byte order mark, which is not valid JSON.
  return JSON.parse(text.charCodeAt(0) === 0xfeff ? text.slice(1) : text);
}
