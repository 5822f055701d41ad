/**
 * Counters and ids. Counters are numbers, because they never reach 2^53. Ids can use all 64 bits, so they are bigints
 * (docs/internals/design/code.md#encoding).
 */
declare const brand: unique symbol;
/** A `T` that the compiler does not confuse with other counters or ids. At runtime it is a plain `T`. */
export type Brand<T, B extends string> = T & { readonly [brand]: B };

/** A Raft term. 0 is the time before the first election. */
export type Term = Brand<number, "Term">;
/** A position in the Raft log. The first entry has index 1. */
export type LogIndex = Brand<number, "LogIndex">;
/** A revision of the store. Every write that changes something increments it by one. An empty store has revision 1. */
export type Revision = Brand<number, "Revision">;
/** The id of a member: unsigned, 64 bits. Only `EVERY_MEMBER` is 0. */
export type MemberId = Brand<bigint, "MemberId">;
/** The id of a cluster: unsigned, 64 bits, never 0. */
export type ClusterId = Brand<bigint, "ClusterId">;
/** The id of a lease: signed, 64 bits, as in etcd. 0n means "no lease". */
export type LeaseId = Brand<bigint, "LeaseId">;

function counter(n: number): number {
  if (!Number.isSafeInteger(n) || n < 0) throw new RangeError(`not a counter: ${String(n)}`);
  return n;
}

export const term = (n: number): Term => counter(n) as Term;
export const logIndex = (n: number): LogIndex => counter(n) as LogIndex;
/**
 * Converts a number to a `Revision`, for example a revision that was stored as text. Throws `RangeError` unless it is a
 * non-negative integer.
 */
export const revision = (n: number): Revision => counter(n) as Revision;

const U64_MAX = 0xffff_ffff_ffff_ffffn;

/** Rejects strings, because they could be decimal or hexadecimal. */
function toBigInt(n: number | bigint, what: string): bigint {
  if (typeof n !== "bigint" && !Number.isSafeInteger(n)) throw new RangeError(`not a ${what}: ${String(n)}`);
  return BigInt(n);
}

function unsigned(n: number | bigint, what: string): bigint {
  const id = toBigInt(n, what);
  if (id <= 0n || id > U64_MAX) throw new RangeError(`not a ${what}: ${n}`);
  return id;
}

/** Converts a number to a `MemberId`. Throws `RangeError` if it is below 1 or exceeds 64 bits. */
export const memberId = (n: number | bigint): MemberId => unsigned(n, "member id") as MemberId;
/** Stands for all members in an alarm. No member has this id. */
export const EVERY_MEMBER: MemberId = 0n as MemberId;

/** Formats an alarm as etcd prints it, including the trailing space. */
export const alarmText = ({ member, alarm }: { readonly member: MemberId; readonly alarm: string }): string =>
  `${member === EVERY_MEMBER ? "" : `memberID:${member} `}alarm:${alarm.toUpperCase()} `;
/** Like `memberId`, but accepts `EVERY_MEMBER`. */
export const alarmedId = (n: bigint): MemberId => (n === 0n ? EVERY_MEMBER : memberId(n));
/** The placeholder id of a cluster that is not bootstrapped yet. No cluster has this id. */
export const NO_CLUSTER: ClusterId = 0n as ClusterId;
export const clusterId = (n: number | bigint): ClusterId => unsigned(n, "cluster id") as ClusterId;

/** Converts a number to a `LeaseId`. Throws `RangeError` if it is not a signed 64-bit integer. */
export function leaseId(n: number | bigint): LeaseId {
  const id = toBigInt(n, "lease id");
  if (BigInt.asIntN(64, id) !== id) throw new RangeError(`not a lease id: ${n}`);
  return id as LeaseId;
}

/** The lease id of a key without a lease. */
export const NO_LEASE: LeaseId = 0n as LeaseId;

export function compareIds(a: bigint, b: bigint): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/** Formats a member, cluster or lease id in hexadecimal, as etcdctl prints it. */
export function formatId(id: bigint): string {
  return BigInt.asUintN(64, toBigInt(id, "id")).toString(16);
}

/**
 * Parses 1 to 16 hexadecimal digits, as `formatId` writes them, with an optional `0x` prefix. Returns `undefined` for
 * any other input.
 */
export function parseId(text: string): bigint | undefined {
  return typeof text === "string" && /^(0x)?[0-9a-fA-F]{1,16}$/.test(text)
    ? BigInt(text.startsWith("0x") ? text : `0x${text}`)
    : undefined;
}
