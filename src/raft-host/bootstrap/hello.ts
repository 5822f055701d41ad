/**
 * The hello that members exchange in the handshake (docs/internals/spec/member.md#identity). A member that comes back
 * without data may have lost a vote. So every member records which others it has seen with data, and sends their ids in
 * the handshake.
 */
import { readCounter, viewOf } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { type ClusterId, logIndex, type MemberId, memberId, NO_CLUSTER, term } from "../../base/ids.ts";
import type { Member } from "../../protocol/key-value.ts";
import { decodeConfState, encodeConfState } from "../../raft/codec.ts";
import type { InstallSnapshot } from "../../raft/message.ts";

export interface Hello {
  /** The sender has a data directory. */
  readonly holdsData: boolean;
  /** Members that the sender has seen with data. It leaves out removed ones whose connections it rejects. */
  readonly seenMembers: readonly MemberId[];
  /**
   * The id from the log (docs/internals/design/replication.md#cluster-id). `NO_CLUSTER` until the sender has applied
   * the log's first entry.
   */
  readonly clusterId: ClusterId;
}

/**
 * Two clusters with the same settings have members with the same ids. If a host name resolves to a member of the wrong
 * cluster, that member must not vote here, or acknowledge entries that its own log does not have. Only the id from the
 * log distinguishes the two clusters.
 */
export function requireSameLog(ours: ClusterId, theirs: ClusterId): void {
  if (ours === theirs || ours === NO_CLUSTER || theirs === NO_CLUSTER) return;
  // The message must fit into the 123 bytes of a WebSocket close reason.
  throw new StoreError("CLUSTER_MISMATCH", {
    message: "this is another cluster with the same settings: correct the address or host name",
  });
}

/**
 * Whether to record this member as seen with data. Record it before the handshake completes: if the member ever comes
 * back without data, this one then knows that the data was lost.
 */
export function isNewlySeen(seenMembers: ReadonlySet<MemberId>, peer: MemberId, { holdsData }: Hello): boolean {
  return holdsData && !seenMembers.has(peer);
}

/**
 * Whether to send a new member this member list although no quorum has confirmed it. Only if a member in the list has
 * never run, which shows as an empty name. The cluster may be growing from one member to two, and then has no quorum
 * until the new member runs.
 */
export function mayServeUnconfirmed(members: readonly Member[]): boolean {
  return members.some(({ name }) => name === "");
}

/**
 * The peer protocol version. A member accepts a higher one, so that a later release can raise it and still connect.
 * That release then knows what this member reads.
 */
const VERSION = 6;
const SNAPSHOT_HEADER_VERSION = 2;
const HELLO_HEADER_BYTES = 14;

export function encodeHello(hello: Hello): Uint8Array {
  const bytes = new Uint8Array(HELLO_HEADER_BYTES + 8 * hello.seenMembers.length);
  const view = viewOf(bytes);
  bytes[0] = VERSION;
  bytes[1] = hello.holdsData ? 1 : 0;
  view.setBigUint64(2, hello.clusterId);
  view.setUint32(10, hello.seenMembers.length);
  hello.seenMembers.forEach((id, i) => {
    view.setBigUint64(HELLO_HEADER_BYTES + 8 * i, id);
  });
  return bytes;
}

/** A newer member may append more fields. Throws `PROTOCOL_VERSION` for an older one, and `RangeError` for malformed bytes. */
export function decodeHello(bytes: Uint8Array): Hello {
  const view = viewOf(bytes);
  const end =
    bytes.length < HELLO_HEADER_BYTES ? Number.POSITIVE_INFINITY : HELLO_HEADER_BYTES + 8 * view.getUint32(10);
  if (bytes.length < end || bytes[1]! > 1) throw new RangeError("malformed hello");
  const version = bytes[0]!;
  if (version < VERSION) {
    const message = `quorate: a member with peer version ${version} cannot run beside one with version ${VERSION}. Stop all older members, then start the new ones`;
    throw new StoreError("PROTOCOL_VERSION", { message, details: { version } });
  }
  const seenMembers: MemberId[] = [];
  for (let at = HELLO_HEADER_BYTES; at < end; at += 8) seenMembers.push(memberId(view.getBigUint64(at)));
  return { holdsData: bytes[1] === 1, seenMembers, clusterId: view.getBigUint64(2) as ClusterId };
}

/** The first frame of a snapshot stream. The Raft configuration takes the rest of the frame. */
export function encodeSnapshotHeader(header: InstallSnapshot): Uint8Array {
  const conf = encodeConfState(header.conf);
  const bytes = new Uint8Array(33 + conf.length);
  const view = viewOf(bytes);
  bytes[0] = SNAPSHOT_HEADER_VERSION;
  [header.term, header.session, header.index, header.snapshotTerm].forEach((n, i) => {
    view.setBigUint64(1 + 8 * i, BigInt(n));
  });
  bytes.set(conf, 33);
  return bytes;
}

export function decodeSnapshotHeader(bytes: Uint8Array): InstallSnapshot {
  if (bytes.length < 33 || bytes[0] !== SNAPSHOT_HEADER_VERSION) throw new RangeError("malformed snapshot header");
  const view = viewOf(bytes);
  return {
    kind: "installSnapshot",
    term: term(readCounter(view, 1)),
    session: readCounter(view, 9),
    index: logIndex(readCounter(view, 17)),
    snapshotTerm: term(readCounter(view, 25)),
    conf: decodeConfState(bytes.subarray(33)),
  };
}
