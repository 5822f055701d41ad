/**
 * The corruption check. Acts when this member's state hash differs from that of a quorum
 * (docs/internals/design/replication.md#corruption-check). The member raises an alert, reports that it is not ready,
 * and gives up leadership. It stops only if the hash of its keys (`hashKv`) differs too.
 */
import { formatId, type MemberId } from "../../base/ids.ts";
import { majority } from "../../base/majority.ts";
import { agreeingQuorum, decodeMemberStats, type MemberStats } from "../../health/stats.ts";
import { type Clock, detach, type Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import type { HashKvResult, StatsResult } from "../../protocol/responses.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";

const ROUND_MS = 60_000;
/** The timeout for `hashKv`, which reads all keys. */
const HASH_KV_TIMEOUT_MS = 60_000;
/** Backoff: each inconclusive `hashKv` doubles the number of skipped rounds, up to this limit. */
const SKIPPED_MAX = 32;
/** A leader accepts no writes during a leadership transfer. So it tries only once in this many election timeouts. */
const TRANSFER_TIMEOUTS = 3;

export interface CorruptionCheckOptions {
  readonly clock: Clock;
  readonly log: Logger;
  readonly raftHost: RaftHost;
  readonly electionTimeoutMs: number;
  /** The hash of this member's keys. */
  readonly hashKv: (revision: number, deadline: number) => Promise<HashKvResult>;
  /** Collects the stats of all members, which have their state hashes. */
  readonly stats: () => Promise<StatsResult>;
  /** Gets the stats of each round, so that the health checks need no requests of their own. */
  readonly onStats: (members: readonly MemberStats[]) => void;
}

interface Mismatch {
  /** The state machine whose hash differs. Installing a snapshot replaces it, which clears the mismatch. */
  readonly machine: StateMachine;
  /** The voters that agree with each other. */
  quorum: readonly MemberId[];
  /** Rounds until the next `hashKv`. */
  skipping: number;
  skipNext: number;
}

export class CorruptionCheck implements RaftHostObserver {
  readonly #options: CorruptionCheckOptions;
  #mismatch: Mismatch | undefined;
  #rounds: Timer | undefined;
  #transfers: Timer | undefined;

  constructor(options: CorruptionCheckOptions) {
    this.#options = options;
  }

  get hasMismatch(): boolean {
    return this.#mismatch?.machine === this.#options.raftHost.machine;
  }

  start(): void {
    const { clock, log } = this.#options;
    this.#rounds = clock.every(ROUND_MS, () => {
      this.#round().catch((error) => log.warn({ error: String(error) }, "could not run the health checks"));
    });
  }

  stop(): void {
    this.#rounds?.cancel();
    this.#transfers?.cancel();
  }

  async #round(): Promise<void> {
    const { raftHost, stats, onStats } = this.#options;
    const { machine } = raftHost;
    const members = decodeMemberStats(await stats());
    if (!raftHost.isRunning) return;
    onStats(members);
    // A snapshot has replaced the state from which this member's stats were read.
    if (machine !== raftHost.machine) return;
    const found = agreeingQuorum(raftHost.id, members, raftHost.conf.voters);
    // Without a comparable quorum, the round is inconclusive.
    if (found === undefined) return;
    if (found.isSame) {
      this.#mismatch = undefined;
      return;
    }
    const mismatch = this.#recordMismatch(machine, found.voters);
    if (mismatch.skipping-- > 0) return;
    mismatch.skipping = mismatch.skipNext;
    mismatch.skipNext = Math.min(SKIPPED_MAX, 2 * mismatch.skipNext + 1);
    const compared = members.filter(({ member }) => member.id === raftHost.id || found.voters.includes(member.id));
    const revision = Math.min(...compared.map(({ now }) => now!.revision));
    const keysDiffer = await this.#keysDiffer(found.voters, revision);
    if (keysDiffer && this.hasMismatch && raftHost.isRunning) await raftHost.failDiverged();
  }

  #recordMismatch(machine: StateMachine, quorum: readonly MemberId[]): Mismatch {
    const { clock, log, electionTimeoutMs } = this.#options;
    if (this.#mismatch?.machine !== machine) {
      this.#mismatch = { machine, quorum, skipping: 0, skipNext: 0 };
      log.error(
        { quorum: quorum.map(formatId) },
        "the state hash of this member differs from that of a quorum: replace the member (docs/operations/troubleshooting.md#state-hash-mismatch)",
      );
    }
    this.#mismatch.quorum = quorum;
    this.#transfers ??= clock.every(TRANSFER_TIMEOUTS * electionTimeoutMs, () => this.#giveUpLeadership());
    this.#giveUpLeadership();
    return this.#mismatch;
  }

  /** As the leader, this member could spread its state to others in a snapshot. */
  #giveUpLeadership(): void {
    const { clock, raftHost } = this.#options;
    if (this.hasMismatch) detach(clock, raftHost.transferLeadership(this.#mismatch!.quorum));
  }

  /** True only if a quorum of voters agrees on the hash of the keys, and this member has a different one. */
  async #keysDiffer(voters: readonly MemberId[], revision: number): Promise<boolean> {
    const { clock, raftHost, hashKv } = this.#options;
    const deadline = clock.now() + HASH_KV_TIMEOUT_MS;
    const requests = voters.map((id) => raftHost.callPeer(id, { kind: "hashKv", revision }, deadline));
    // A member may be down, have compacted the revision, or run a release without this call. That is inconclusive.
    const [own, ...others] = await Promise.all(
      [hashKv(revision, deadline), ...requests].map((hash) => hash.catch(() => undefined)),
    );
    if (own === undefined) return false;
    // The hash depends on the compact revision too.
    const hashes = others.flatMap((other) => (other?.compactRevision === own.compactRevision ? [other.hash] : []));
    const hasQuorum = (hash: number): boolean =>
      hashes.filter((each) => each === hash).length >= majority(raftHost.conf.voters.length);
    return hashes.some((hash) => hash !== own.hash && hasQuorum(hash));
  }
}
