/**
 * The permissions that a request requires while authentication is enabled. A transaction requires the permissions for
 * both of its branches.
 */
import { decodeUtf8, equalBytes } from "../base/bytes.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";
import { isOneKey, prefixEnd, type Span, ZERO } from "./range.ts";
import type { Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest } from "./requests.ts";

/** The permissions of a caller. */
export interface Rights {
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

export const mayRead = ({ key, rangeEnd }: KeyRange, rights: Rights): boolean => rights.read(key, rangeEnd);

export function mayPut({ key, prevKv, lease = NO_LEASE }: PutRequest, rights: Rights): boolean {
  if (!rights.write(key)) return false;
  if (prevKv === true && !rights.read(key)) return false;
  return lease === NO_LEASE || rights.useLease(lease);
}

export function mayDelete({ key, rangeEnd, prevKv }: DeleteRangeRequest, rights: Rights): boolean {
  return rights.write(key, rangeEnd) && (prevKv !== true || rights.read(key, rangeEnd));
}

/**
 * `leases` holds the leases that are already checked. Each is checked only once, because the check visits all its keys.
 */
export function mayRunTxn(
  { compare, success, failure }: TxnRequest,
  rights: Rights,
  leases: Set<LeaseId> = new Set(),
): boolean {
  const mayCompare = (one: Compare): boolean => mayRead(one, rights);
  const mayRun = (op: RequestOp): boolean => mayRunOp(op, rights, leases);
  return compare.every(mayCompare) && success.every(mayRun) && failure.every(mayRun);
}

function mayRunOp(op: RequestOp, rights: Rights, leases: Set<LeaseId>): boolean {
  switch (op.kind) {
    case "range":
      return mayRead(op, rights);
    case "put": {
      const { lease = NO_LEASE } = op;
      if (lease !== NO_LEASE && leases.has(lease)) return mayPut({ ...op, lease: NO_LEASE }, rights);
      leases.add(lease);
      return mayPut(op, rights);
    }
    case "deleteRange":
      return mayDelete(op, rights);
    case "txn":
      return mayRunTxn(op, rights, leases);
  }
}

/** Describes the first permission that a denied request lacks. `isAllowed` is the request's rule. */
export function lackOf(isAllowed: (rights: Rights) => boolean, rights: Rights): string {
  let lack: string | undefined;
  const noted = (is: boolean, what: string): boolean => {
    if (!is) lack ??= `the right to ${what}`;
    return is;
  };
  isAllowed({
    read: (key, rangeEnd) => noted(rights.read(key, rangeEnd), `read ${selected(key, rangeEnd)}`),
    write: (key, rangeEnd) => noted(rights.write(key, rangeEnd), `write ${selected(key, rangeEnd)}`),
    useLease: (id) => noted(rights.useLease(id), "write all keys on the lease"),
    readLease: (id) => noted(rights.readLease(id), `read all keys on ${id === undefined ? "all leases" : "the lease"}`),
    readable: (span) => rights.readable(span),
    isUser: (name) => rights.isUser(name),
    hasRole: (name) => rights.hasRole(name),
    isRoot: rights.isRoot,
  });
  return lack ?? "the role root";
}

const TEXT_MAX = 100;

function selected(key: Uint8Array, rangeEnd: Uint8Array | undefined): string {
  const text = (bytes: Uint8Array): string => JSON.stringify(decodeUtf8(bytes.subarray(0, TEXT_MAX)));
  if (isOneKey({ rangeEnd })) return `the key ${text(key)}`;
  if (!equalBytes(rangeEnd!, ZERO)) {
    const isPrefix = equalBytes(rangeEnd!, prefixEnd(key));
    return isPrefix ? `all keys that begin with ${text(key)}` : `all keys from ${text(key)} to ${text(rangeEnd!)}`;
  }
  return equalBytes(key, ZERO) ? "all keys" : `all keys from ${text(key)} on`;
}
