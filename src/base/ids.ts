/**
 * Counters are numbers, because they never reach 2^53. Ids can be any 64 bits, so they are bigints
 * (docs/internals/decisions/0001).
 */
declare const brand: unique symbol;
type Brand<T, B extends string> = T & { readonly [brand]: B };

/** A Raft term. 0 is the time before the first election. */
export type Term = Brand<number, "Term">;
/** A position in the Raft log. The first entry has index 1. */
export type LogIndex = Brand<number, "LogIndex">;
/** A revision of the store. It rises by one with every write that changes something. An empty store has revision 1. */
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
 * Makes a `Revision` of a number, for example one that was stored as text. Throws `RangeError` if it is not a whole
 * number from 0 on.
 */
export const revision = (n: number): Revision => counter(n) as Revision;

const U64_MAX = 0xffff_ffff_ffff_ffffn;

/** Text is refused, because it could be decimal or hexadecimal. */
function whole(n: number | bigint, what: string): bigint {
  if (typeof n !== "bigint" && !Number.isSafeInteger(n)) throw new RangeError(`not a ${what}: ${String(n)}`);
  return BigInt(n);
}

function unsigned(n: number | bigint, what: string): bigint {
  const id = whole(n, what);
  if (id <= 0n || id > U64_MAX) throw new RangeError(`not a ${what}: ${n}`);
  return id;
}

/** Makes a `MemberId` of a number. Throws `RangeError` if it is below 1 or has more than 64 bits. */
export const memberId = (n: number | bigint): MemberId => unsigned(n, "member id") as MemberId;
/** Stands for all members in an alarm. No member has this id. */
export const EVERY_MEMBER: MemberId = 0n as MemberId;

/** An alarm as etcd prints it, with the space at the end. */
export const alarmText = ({ member, alarm }: { readonly member: MemberId; readonly alarm: string }): string =>
  `${member === EVERY_MEMBER ? "" : `memberID:${member} `}alarm:${alarm.toUpperCase()} `;
/** Like `memberId`, but accepts `EVERY_MEMBER`. */
export const alarmedId = (n: bigint): MemberId => (n === 0n ? EVERY_MEMBER : memberId(n));
/** Stands for the id of a cluster that has not begun. No cluster has this id. */
export const NO_CLUSTER: ClusterId = 0n as ClusterId;
export const clusterId = (n: number | bigint): ClusterId => unsigned(n, "cluster id") as ClusterId;

/** Makes a `LeaseId` of a number. Throws `RangeError` if it does not fit into 64 bits with a sign. */
export function leaseId(n: number | bigint): LeaseId {
  const id = whole(n, "lease id");
  if (BigInt.asIntN(64, id) !== id) throw new RangeError(`not a lease id: ${n}`);
  return id as LeaseId;
}

/** The lease id of a key without a lease. */
export const NO_LEASE: LeaseId = 0n as LeaseId;

export function compareIds(a: bigint, b: bigint): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/** Writes the id of a member, a cluster or a lease in hexadecimal, as etcdctl prints it. */
export function formatId(id: bigint): string {
  return BigInt.asUintN(64, whole(id, "id")).toString(16);
}

/** Reads 1 to 16 hexadecimal digits, as `formatId` writes them, also after `0x`. `undefined` for any other text. */
export function parseId(text: string): bigint | undefined {
  return typeof text === "string" && /^(0x)?[0-9a-fA-F]{1,16}$/.test(text)
    ? BigInt(text.startsWith("0x") ? text : `0x${text}`)
    : undefined;
}
