import { toByteString } from "../base/bytes.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";

export const SLASH = 0x2f;

/** Whether this is the key of a lock or an election, and not data. Some of etcd's clients write the lease in decimal. */
export function endsWithLease({ key, lease }: { readonly key: Uint8Array; readonly lease: LeaseId }): boolean {
  if (lease === NO_LEASE) return false;
  const id = toByteString(key.subarray(key.lastIndexOf(SLASH) + 1)).replace(/^0+/, "");
  return id === lease.toString(16) || id === lease.toString() || id === BigInt.asUintN(64, lease).toString(16);
}
