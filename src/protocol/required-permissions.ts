/**
 * The permissions that a request requires while authentication is enabled. A transaction requires the permissions for
 * both of its branches.
 */
import { concatBytes, decodeUtf8, encodeUtf8, equalBytes } from "../base/bytes.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";
import { isOneKey, prefixEnd, type Span, ZERO } from "./range.ts";
import type { Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest } from "./requests.ts";

/** The permissions of a caller. */
export interface Permissions {
  read(key: Uint8Array, rangeEnd?: Uint8Array): boolean;
  /** The parts of a span that the caller may read, in ascending order. */
  readable(span: Span): readonly Span[];
  write(key: Uint8Array, rangeEnd?: Uint8Array): boolean;
  /**
   * Whether the caller may renew the lease, revoke it, or attach a key to it. True if the lease does not exist, so that
   * the response can report that.
   */
  useLease(id: LeaseId): boolean;
  /** Whether the caller may read all keys attached to the lease. Without an id: to all leases. */
  readLease(id?: LeaseId): boolean;
  readonly isRoot: boolean;
  isUser(name: string): boolean;
  hasRole(name: string): boolean;
}

interface KeyRange {
  readonly key: Uint8Array;
  readonly rangeEnd?: Uint8Array | undefined;
}

export const mayRead = ({ key, rangeEnd }: KeyRange, permissions: Permissions): boolean =>
  permissions.read(key, rangeEnd);

/** The keys of a lock's queue start with `<name>/`. */
export function mayReadQueue({ name }: { readonly name: Uint8Array }, permissions: Permissions): boolean {
  const prefix = concatBytes([name, encodeUtf8("/")]);
  return permissions.read(prefix, prefixEnd(prefix));
}

export function mayPut({ key, prevKv, lease = NO_LEASE }: PutRequest, permissions: Permissions): boolean {
  if (!permissions.write(key)) return false;
  if (prevKv === true && !permissions.read(key)) return false;
  return lease === NO_LEASE || permissions.useLease(lease);
}

export function mayDelete({ key, rangeEnd, prevKv }: DeleteRangeRequest, permissions: Permissions): boolean {
  return permissions.write(key, rangeEnd) && (prevKv !== true || permissions.read(key, rangeEnd));
}

/**
 * `leases` holds the leases that are already checked. Each is checked only once, because the check visits all its keys.
 */
export function mayRunTxn(
  { compare, success, failure }: TxnRequest,
  permissions: Permissions,
  leases: Set<LeaseId> = new Set(),
): boolean {
  const mayCompare = (one: Compare): boolean => mayRead(one, permissions);
  const mayRun = (op: RequestOp): boolean => mayRunOp(op, permissions, leases);
  return compare.every(mayCompare) && success.every(mayRun) && failure.every(mayRun);
}

function mayRunOp(op: RequestOp, permissions: Permissions, leases: Set<LeaseId>): boolean {
  switch (op.kind) {
    case "range":
      return mayRead(op, permissions);
    case "put": {
      const { lease = NO_LEASE } = op;
      if (lease !== NO_LEASE && leases.has(lease)) return mayPut({ ...op, lease: NO_LEASE }, permissions);
      leases.add(lease);
      return mayPut(op, permissions);
    }
    case "deleteRange":
      return mayDelete(op, permissions);
    case "txn":
      return mayRunTxn(op, permissions, leases);
  }
}

/** Describes the first permission that a denied request lacks. `isAllowed` is the request's rule. */
export function missingPermission(isAllowed: (permissions: Permissions) => boolean, permissions: Permissions): string {
  let missing: string | undefined;
  const noted = (is: boolean, what: string): boolean => {
    if (!is) missing ??= `permission to ${what}`;
    return is;
  };
  isAllowed({
    read: (key, rangeEnd) => noted(permissions.read(key, rangeEnd), `read ${describeRange(key, rangeEnd)}`),
    write: (key, rangeEnd) => noted(permissions.write(key, rangeEnd), `write ${describeRange(key, rangeEnd)}`),
    useLease: (id) => noted(permissions.useLease(id), "write all keys on the lease"),
    readLease: (id) =>
      noted(permissions.readLease(id), `read all keys on ${id === undefined ? "all leases" : "the lease"}`),
    readable: (span) => permissions.readable(span),
    isUser: (name) => permissions.isUser(name),
    hasRole: (name) => permissions.hasRole(name),
    isRoot: permissions.isRoot,
  });
  return missing ?? "the root role";
}

const TEXT_MAX = 100;

function describeRange(key: Uint8Array, rangeEnd: Uint8Array | undefined): string {
  const text = (bytes: Uint8Array): string => JSON.stringify(decodeUtf8(bytes.subarray(0, TEXT_MAX)));
  if (isOneKey({ rangeEnd })) return `the key ${text(key)}`;
  if (!equalBytes(rangeEnd!, ZERO)) {
    const isPrefix = equalBytes(rangeEnd!, prefixEnd(key));
    return isPrefix ? `all keys with the prefix ${text(key)}` : `all keys from ${text(key)} to ${text(rangeEnd!)}`;
  }
  return equalBytes(key, ZERO) ? "all keys" : `all keys from ${text(key)} on`;
}
