/** The status of a member, and the size of its databases. */
import { alarmText, type MemberId } from "../../base/ids.ts";
import { VERSION } from "../../base/version.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { StatusResult } from "../../protocol/responses.ts";
import type { ConfState } from "../../raft/membership-types.ts";
import type { SoftState } from "../../raft/ready.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { QuotaEnforcer } from "../quota/enforcer.ts";

export interface ServerStatus {
  readonly id: MemberId;
  readonly role: "follower" | "preCandidate" | "candidate" | "leader";
  readonly leader: MemberId | undefined;
  readonly term: number;
  /** The member's term and vote are on disk. */
  readonly voteDurable: boolean;
  readonly commit: number;
  readonly applied: number;
  readonly firstIndex: number;
  readonly lastIndex: number;
  readonly revision: number;
  readonly stateHash: string;
  readonly conf: ConfState;
}

export interface MemberStatusOptions {
  readonly clock: Clock;
  readonly raftHost: RaftHost;
  readonly quota: QuotaEnforcer;
}

/** How often the sizes of the databases are measured. */
const MEASURE_MS = 5_000;

export class MemberStatus implements RaftHostObserver {
  readonly #options: MemberStatusOptions;
  #leader: MemberId | undefined;
  /** The number of leader changes seen. */
  leaderChanges = 0;
  snapshotsInstalled = 0;
  /** The size of the WAL on disk. */
  walBytes = 1;
  #stateBytes = 1;
  #timer: Timer | undefined;

  constructor(options: MemberStatusOptions) {
    this.#options = options;
  }

  /** Resolves once the sizes are known. */
  async begin(): Promise<void> {
    this.#timer = this.#options.clock.every(MEASURE_MS, () => void this.measure());
    await this.measure();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** As in etcd, the same leader counts again after a time without one. */
  onRoleChange({ leader }: SoftState): void {
    if (leader !== undefined && leader !== this.#leader) this.leaderChanges += 1;
    this.#leader = leader;
  }

  onSnapshotInstalled(): void {
    this.snapshotsInstalled += 1;
  }

  status(): ServerStatus {
    const { role, leader, term, commit, base, lastIndex, voteDurable } = this.#options.raftHost.status();
    const { machine, id, conf } = this.#options.raftHost;
    return {
      id,
      role,
      leader,
      term,
      voteDurable,
      commit,
      applied: machine.applied.index,
      firstIndex: base.index + 1,
      lastIndex,
      revision: machine.revision,
      stateHash: machine.stateHash,
      conf,
    };
  }

  statusResult(): StatusResult {
    const status = this.status();
    const { machine, usedBytes, isLearner } = this.#options.raftHost;
    const errors = machine.alarms.list.map(alarmText);
    if (status.leader === undefined) errors.unshift("etcdserver: no leader");
    return {
      kind: "status",
      revision: machine.revision,
      version: VERSION,
      dbSize: this.diskBytes,
      dbSizeInUse: usedBytes,
      dbSizeQuota: this.#options.quota.quotaBackendBytes,
      leader: status.leader,
      raftIndex: status.commit,
      raftTerm: status.term,
      raftAppliedIndex: status.applied,
      errors,
      isLearner,
      stateHash: status.stateHash,
    };
  }

  /** Never 0. At least the current size of all records, because the size on disk is measured only periodically. */
  get diskBytes(): number {
    return Math.max(1, this.#stateBytes, this.#options.raftHost.usedBytes);
  }

  async measure(): Promise<void> {
    try {
      const { state, wal } = await this.#options.raftHost.measure();
      this.#stateBytes = state;
      this.walBytes = Math.max(1, wal);
    } catch {
      // The sizes are only for metrics. The next round retries.
    }
  }
}
