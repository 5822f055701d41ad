/** The marker: an empty key with a lease, which a running mirror keeps in the destination to fence off other mirrors. */
import { concatBytes, encodeUtf8, equalBytes } from "../../base/bytes.ts";
import { NO_LEASE } from "../../base/ids.ts";
import type { KeyValue } from "../../protocol/key-value.ts";

const NAME = encodeUtf8("quorate/mirror");

/** The two keys that the marker of a prefix can have. For the empty prefix, they are the same. */
export interface MarkerKeys {
  /** Applications that list or watch the prefix do not see this key. */
  readonly outside: Uint8Array;
  /** For a user who may write only the prefix. */
  readonly inside: Uint8Array;
}

export function markerKeysOf(prefix: Uint8Array): MarkerKeys {
  return { outside: concatBytes([NAME, prefix]), inside: concatBytes([prefix, NAME]) };
}

export function isMarkerKey(key: Uint8Array, { outside, inside }: MarkerKeys): boolean {
  return equalBytes(key, outside) || equalBytes(key, inside);
}

/** Whether this is the marker of a mirror of any prefix. The name alone does not tell: data may have such a name too. */
export function isMarker(kv: KeyValue | undefined): boolean {
  if (kv === undefined || kv.lease === NO_LEASE || kv.value.length > 0) return false;
  return equalBytes(kv.key.subarray(0, NAME.length), NAME) || equalBytes(kv.key.subarray(-NAME.length), NAME);
}
