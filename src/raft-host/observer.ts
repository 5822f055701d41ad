import type { StoreError } from "../base/errors.ts";
import type { Entry } from "../raft/entry.ts";
import type { SoftState } from "../raft/ready.ts";
import type { Applied, StateMachine } from "../state-machine/state-machine.ts";
import type { Connection } from "../transport/network.ts";
import type { PeerTraffic } from "../transport/peer/peers.ts";

/** An observer of the Raft host: a component of the member that reacts to the log and to role changes. */
export interface RaftHostObserver {
  /** The Raft host is running. */
  start?(): void;
  /** The first entry of a new term was applied. So everything that earlier leaders have committed is applied too. */
  onTermApplied?(): void;
  /** An observer may change this property at any time, but must have it when the Raft host starts. */
  onApplied?: ((applied: Applied, entry: Entry) => void) | undefined;
  /** The role, the term or the leader changed. */
  onRoleChange?(soft: SoftState): void;
  /** This leader is about to hand over its leadership by plan, and waits for the result. */
  beforeLeadershipHandover?(): Promise<void>;
  /** The member list, the cluster id or the generation may have changed. Other changes of a member, such as its name, are not reported. */
  onMembersChanged?(): void;
  /** A peer has connected or disconnected, or a membership change is persisted. */
  onPeersChanged?(): void;
  /** A peer has connected. `isNewProcess` is false if the same process was connected before. */
  onPeerConnected?(isNewProcess: boolean): void;
  /** The leader has begun to send a snapshot of the applied state to a follower. */
  onSendingSnapshot?(): void;
  /** A client has passed the handshake on the peer port. One observer must take the connection. */
  onPeerClient?(connection: Connection): void;
  /** A snapshot has replaced the whole state. */
  onSnapshotInstalled?(machine: StateMachine): void;
  /** A snapshot has not fit on the disk. The member goes on with its old state, and the leader tries again. */
  onSnapshotDiskFull?(): void;
  /** The member was removed, and gets no more entries. It may keep running for long, but rejects all callers. */
  onRemoved?(): void;
  /** The member stops because of `error`. `stop` follows at once. */
  onFailure?(error: StoreError): void;
  /** No more proposals, writes or responses from now on. */
  stop?(): void;
  /** Called before the databases close. */
  close?(): Promise<void>;
}

/** Receives the latencies that the Raft host measures, in seconds. */
export interface Timings {
  /** How long the caller of a command waits. Every fourth command is sampled. */
  readonly write: (seconds: number) => void;
  readonly walFsync: (seconds: number) => void;
  readonly stateFlush: (seconds: number) => void;
  readonly peerRoundTrip: (peer: bigint, seconds: number) => void;
}

export interface RaftHostMetrics {
  readonly proposalsCommitted: number;
  readonly proposalsPending: number;
  readonly proposalsFailed: number;
  readonly dbSizeInUseBytes: number;
  /** Changes that are applied and not flushed yet. */
  readonly stateUnflushedBytes: number;
  /** The first index in the log. */
  readonly firstIndex: number;
  /** WAL writes that took longer than an election timeout. */
  readonly fsyncStalls: number;
  readonly unplannedLeaderChanges: number;
  readonly snapshotsSent: number;
  readonly peersConnected: number;
  readonly peersKnown: number;
  readonly peers: readonly PeerTraffic[];
}
