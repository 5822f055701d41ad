/**
 * Key prefixing for namespaces. Adds the prefix to the keys of requests, and strips it from the keys of results
 * (etcd-semantics 6.7). protocol/request-table.ts says which fields hold keys.
 */
import { concatBytes } from "../base/bytes.ts";
import type { Rekey } from "../protocol/fields.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import { prefixEnd } from "../protocol/range.ts";
import { REQUESTS, RESULTS } from "../protocol/request-table.ts";
import type { Request } from "../protocol/requests.ts";
import type { Result } from "../protocol/responses.ts";
import type { WireEvent } from "../protocol/watch.ts";
import { bytesOf } from "./kv.ts";

/** An empty key stays empty, so that the server rejects it. */
function prefixedKey(prefix: Uint8Array, key: Uint8Array): Uint8Array {
  return key.length === 0 ? key : concatBytes([prefix, key]);
}

/** An open-ended range stops at the last key of the namespace, as in etcd's Go client. */
function prefixedRangeEnd(prefix: Uint8Array, rangeEnd: Uint8Array): Uint8Array {
  const isOpen = rangeEnd.length === 1 && rangeEnd[0] === 0;
  return isOpen ? prefixEnd(prefix) : prefixedKey(prefix, rangeEnd);
}

function addingPrefix(prefix: Uint8Array): Rekey {
  return {
    key: (key) => prefixedKey(prefix, bytesOf(key, "key")),
    prefix: (within) => concatBytes([prefix, within]),
    rangeEnd: (end) => prefixedRangeEnd(prefix, end),
  };
}

/** Returns `undefined` for a key outside the namespace. */
export function strippedKey(prefix: Uint8Array, key: Uint8Array): Uint8Array | undefined {
  return key.length > prefix.length && startsWith(key, prefix) ? key.slice(prefix.length) : undefined;
}

function strippingPrefix(prefix: Uint8Array): Rekey {
  return {
    // The keys of a lease may be outside the namespace. Results omit these keys.
    key: (key) => strippedKey(prefix, key),
    prefix: (within) => within,
    rangeEnd: (end) => end,
  };
}

export function prefixedRequest<Q extends Request>(prefix: Uint8Array, request: Q): Q {
  return REQUESTS.rekey(request, addingPrefix(prefix));
}

export function strippedResult<R extends Result>(prefix: Uint8Array, result: R): R {
  return RESULTS.rekey(result, strippingPrefix(prefix));
}

export function prefixed<S extends { readonly key: Uint8Array; readonly rangeEnd?: Uint8Array | undefined }>(
  prefix: Uint8Array,
  selected: S,
): S {
  const { key, rangeEnd } = selected;
  const moved = { ...selected, key: prefixedKey(prefix, key) };
  return rangeEnd === undefined ? moved : { ...moved, rangeEnd: prefixedRangeEnd(prefix, rangeEnd) };
}

export function strippedKeyValue(prefix: Uint8Array, kv: KeyValue): KeyValue {
  return { ...kv, key: kv.key.slice(prefix.length) };
}

export function strippedEvent(prefix: Uint8Array, event: WireEvent): WireEvent {
  const kv = strippedKeyValue(prefix, event.kv);
  const { prevKv } = event;
  return prevKv === undefined ? { ...event, kv } : { ...event, kv, prevKv: strippedKeyValue(prefix, prevKv) };
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  return prefix.every((byte, i) => key[i] === byte);
}
