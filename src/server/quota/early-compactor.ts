/**
 * Early compaction: with the default retention, history yields to live data
 * (docs/internals/design/memory.md#early-compaction). The members may have different limits. So each one decides for
 * itself, and asks the leader to compact.
 */
import { StoreError } from "../../base/errors.ts";
import { revision, type Term } from "../../base/ids.ts";
import type { Clock } from "../../platform/clock.ts";
import type { Limits } from "../../platform/limits.ts";
import type { Logger } from "../../platform/log.ts";
import type { Result } from "../../protocol/responses.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { MemberQuotas, Quota } from "./quota.ts";

/** A compaction visits each key. That is not worthwhile for less history than this share of a quota. */
const WORTHWHILE = 0.05;
/** A quota is near at this share. That is below the warnings, so that history alone causes none. */
const NEAR = 0.75;
/** A little less than half, so that the middle of the history from before a start still counts after some writes. */
const ABOUT_HALF = 0.45;
/** Only a write or a spare that lacks room takes away younger history. */
const KEPT_MS = 10_000;
/** A compaction is near if this many times the history would cause one. */
const NEAR_GROWTH = 2;
/** From then on, idle watchers get the newest revision whenever this share of the history is new. */
const NOTIFY_SHARE = 1 / 8;
/** More than an hour of checks. */
const SAMPLES_MAX = 4_096;
const ASK_TIMEOUT_MS = 5_000;

export interface EarlyCompactorOptions {
  readonly clock: Clock;
  readonly log: Logger;
  readonly quotas: MemberQuotas;
  readonly limits: Pick<Limits, "historyBytes">;
  /** A retention that the user has set is a guarantee, so nothing is compacted early. */
  readonly autoCompactionRetention?: string | number | undefined;
  /** Sends the newest revision to the watchers that do not have it. */
  readonly notifyWatchers: () => void;
  readonly raftHost: Pick<RaftHost, "id" | "soft" | "machine" | "propose" | "callPeer" | "hurryCompaction">;
}

type CompactResult = Extract<Result, { readonly kind: "compact" }>;

interface Sample {
  readonly atMs: number;
  readonly revision: number;
  /** Each quota's `totalHistoryBytes`. A compaction at this revision leaves only what was added since. */
  readonly totals: readonly number[];
}

export class EarlyCompactor {
  readonly #options: EarlyCompactorOptions;
  /** Oldest first. */
  #samples: Sample[] = [];
  /** When the watchers were last notified. */
  #notified: Sample | undefined;
  /** The revision of the compaction that this member waits for. `Infinity` until the leader has responded. */
  #awaited = -1;
  /** The leader's own proposal in flight. */
  #proposal: Promise<CompactResult> | undefined;
  /** The leader of this term has a retention of its own. */
  #rejectedIn: Term | undefined;
  #hasLogged = false;

  constructor(options: EarlyCompactorOptions) {
    this.#options = options;
  }

  /** Whether history yields to live data, as far as this member knows. */
  get isEnabled(): boolean {
    const { autoCompactionRetention, raftHost } = this.#options;
    return autoCompactionRetention === undefined && this.#rejectedIn !== raftHost.soft.term;
  }

  /** Call this for each new state machine. Its history has an unknown age, so it counts as new, and as evenly spread. */
  restart(): void {
    const { quotas, raftHost } = this.#options;
    const now = this.#now();
    const middle = Math.floor((Math.max(0, raftHost.machine.compactRevision) + now.revision) / 2);
    const totals = quotas.map((quota) => quota.totalHistoryBytes - quota.historyBytes / 2);
    this.#samples = [{ ...now, revision: middle, totals }, now];
    this.#notified = undefined;
  }

  /** Whether a compaction would make room for a request that adds `recordBytes`. */
  canMakeRoom(quota: Quota, recordBytes: number): boolean {
    return this.isEnabled && quota.liveBytes + quota.costOf(recordBytes) <= (1 - WORTHWHILE) * quota.bytes;
  }

  /** Call this while a write lacks room. Compacts the older half of the history, or less if that keeps `KEPT_MS`. */
  makeRoom(quota: Quota): void {
    const { raftHost } = this.#options;
    if (raftHost.machine.compactionPending) raftHost.hurryCompaction();
    if (this.#isBusy) return;
    const half = this.#halfOf(quota);
    const old = this.#samples.findLast((sample) => this.#isOld(sample) && sample.revision < half.revision);
    const isEnough = old !== undefined && this.#freedAt(old, quota) >= (WORTHWHILE / 2) * quota.bytes;
    this.#requestCompaction(isEnough && !this.#isOld(half) ? old : half, quota);
  }

  /** The same, while a spare lacks room for the history. */
  makeRoomForSpare(name: "disk" | "memory"): void {
    const [disk, memory] = this.#options.quotas;
    this.makeRoom(name === "disk" ? disk : memory);
  }

  /** Call this each second, between two entries. */
  check(): void {
    if (this.#options.autoCompactionRetention !== undefined) return;
    const now = this.#now();
    if (now.revision !== this.#samples.at(-1)?.revision) this.#samples.push(now);
    const { compactRevision } = this.#options.raftHost.machine;
    while (this.#samples.length > SAMPLES_MAX || (this.#samples[0] ?? now).revision <= compactRevision) {
      if (this.#samples.shift() === undefined) break;
    }
    if (!this.isEnabled) return;
    this.#notifyIfDue(now);
    if (this.#isBusy) return;
    for (const quota of this.#options.quotas) {
      if (!this.#hasTooMuchHistory(quota)) continue;
      const half = this.#halfOf(quota);
      if (this.#isOld(half) && !this.#isBusy) this.#requestCompaction(half, quota);
    }
  }

  /**
   * The leader's side. Resolves with the compact revision, which is lower than `to` if another compaction was in flight.
   * Rejects with `NO_SPACE` if the user has set a retention.
   */
  async serve(to: number, deadline: number): Promise<CompactResult> {
    const { raftHost, autoCompactionRetention } = this.#options;
    const { role, term } = raftHost.soft;
    if (role !== "leader") throw new StoreError("LEADER_CHANGED");
    if (autoCompactionRetention !== undefined) throw new StoreError("NO_SPACE");
    this.#proposal ??= raftHost
      .propose({ kind: "compact", revision: to }, deadline, { onlyInTerm: term })
      .then(
        (): CompactResult => ({ kind: "compact", revision: revision(Math.max(0, raftHost.machine.compactRevision)) }),
      )
      .finally(() => {
        this.#proposal = undefined;
      });
    return this.#proposal;
  }

  /** The counts are in flux until the last compaction has removed its records. */
  get #isBusy(): boolean {
    const { compactRevision, compactionPending } = this.#options.raftHost.machine;
    return compactionPending || compactRevision < this.#awaited;
  }

  /** With `growth`: whether that many times the history would be too much. */
  #hasTooMuchHistory(quota: Quota, growth: number = 1): boolean {
    const grownBytes = growth * quota.historyBytes;
    if (quota.name === "memory" && grownBytes > this.#options.limits.historyBytes) return true;
    const usedBytes = quota.usedBytes - quota.historyBytes + grownBytes;
    return usedBytes >= NEAR * quota.bytes && grownBytes >= WORTHWHILE * quota.bytes;
  }

  #now(): Sample {
    const { clock, quotas, raftHost } = this.#options;
    const totals = quotas.map((quota) => quota.totalHistoryBytes);
    return { atMs: clock.now(), revision: raftHost.machine.revision, totals };
  }

  #isOld({ atMs }: Sample): boolean {
    return this.#options.clock.now() - atMs >= KEPT_MS;
  }

  #addedSince({ totals }: Sample, quota: Quota): number {
    return quota.totalHistoryBytes - totals[this.#options.quotas.indexOf(quota)]!;
  }

  #freedAt(sample: Sample, quota: Quota): number {
    return sample.revision <= this.#options.raftHost.machine.compactRevision
      ? 0
      : quota.historyBytes - this.#addedSince(sample, quota);
  }

  /** The oldest sample at which a compaction frees about half of the history. */
  #halfOf(quota: Quota): Sample {
    return (
      this.#samples.find((sample) => this.#freedAt(sample, quota) >= ABOUT_HALF * quota.historyBytes) ?? this.#now()
    );
  }

  /** Keeps idle watchers ahead of a compaction that is near. Not sooner: some clients take each response for a change. */
  #notifyIfDue(now: Sample): void {
    const since = this.#notified;
    const isDue = (quota: Quota): boolean =>
      this.#hasTooMuchHistory(quota, NEAR_GROWTH) &&
      (since === undefined || this.#addedSince(since, quota) >= NOTIFY_SHARE * quota.historyBytes);
    if (!this.#options.quotas.some(isDue)) return;
    this.#notified = now;
    this.#options.notifyWatchers();
  }

  #requestCompaction(sample: Sample, quota: Quota): void {
    const { raftHost, clock } = this.#options;
    const { leader, term } = raftHost.soft;
    if (leader === undefined || sample.revision <= raftHost.machine.compactRevision) return;
    const deadline = clock.now() + ASK_TIMEOUT_MS;
    const asked =
      leader === raftHost.id
        ? this.serve(sample.revision, deadline)
        : raftHost.callPeer(leader, { kind: "compact", revision: sample.revision }, deadline);
    this.#awaited = Infinity;
    asked.then(
      (result) => {
        this.#awaited = result.revision;
        this.#logOnce(sample, quota);
      },
      (error: unknown) => {
        // After any other error, the next check asks again.
        if (StoreError.is(error, "NO_SPACE")) this.#rejectedIn = term;
        this.#awaited = -1;
      },
    );
  }

  #logOnce(sample: Sample, quota: Quota): void {
    if (this.#hasLogged) return;
    this.#hasLogged = true;
    const { clock, log, raftHost } = this.#options;
    log.warn(
      {
        quota: quota.name,
        revision: sample.revision,
        keptRevisions: raftHost.machine.revision - sample.revision,
        keptSeconds: Math.floor((clock.now() - sample.atMs) / 1_000),
      },
      "compacted early, because history takes too much room: set autoCompactionRetention to guarantee more history",
    );
  }
}
