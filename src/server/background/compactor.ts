/**
 * Auto-compaction of the history (etcd-semantics 3.4). Only the leader proposes compactions, but every member tracks
 * the age of revisions, because it may be the next leader.
 *
 * Unlike etcd, the compactor does not wait for the end of an interval if there are very many old revisions, because
 * they would fill the memory.
 */
import { badConfig } from "../../base/errors.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";

export const AUTO_COMPACTION_MODES = ["periodic", "revision"] as const;
export type AutoCompactionMode = (typeof AUTO_COMPACTION_MODES)[number];

/** The minimum history to keep, in milliseconds or in revisions. */
export type Retention =
  { readonly mode: "periodic"; readonly ms: number } | { readonly mode: "revision"; readonly revisions: number };

const HOUR_MS = 3_600_000;
/** Longer than any member runs. */
const RETENTION_MAX_MS = 100 * 365 * 24 * HOUR_MS;
/** The longest interval between two compactions, however much history is kept. */
const INTERVAL_MAX_MS = HOUR_MS;
/** How often the revision is sampled per interval. */
const SAMPLES = 10;
/**
 * With this many old revisions, the compactor does not wait for the end of the interval. If the store has more keys
 * than that, the limit is the number of keys, because a compaction visits each key.
 */
const MANY_REVISIONS = 100_000;
/** How often the compactor checks whether there are `MANY_REVISIONS`. */
const MANY_INTERVAL_MS = 1_000;

/** The units of Go's durations. */
const UNIT_MS: Readonly<Record<string, number>> = {
  ns: 1e-6,
  us: 1e-3,
  µs: 1e-3,
  ms: 1,
  s: 1_000,
  m: 60_000,
  h: HOUR_MS,
};

/**
 * Parses etcd's two settings. A bare number means hours, or revisions. A period may be written as a Go duration ("10m",
 * "1h30m"). Returns `undefined` for 0, which disables auto-compaction. Throws `BAD_CONFIG`.
 */
export function parseRetention(mode: string, retention: string | number | undefined): Retention | undefined {
  if (mode !== "periodic" && mode !== "revision") {
    throw badConfig(`autoCompactionMode must be ${AUTO_COMPACTION_MODES.join(" or ")}, not ${String(mode)}`);
  }
  if (mode === "revision") {
    if (retention === undefined)
      throw badConfig("autoCompactionMode revision needs autoCompactionRetention: the number of revisions to keep");
    const revisions = parseNumber(retention);
    if (revisions === undefined || !Number.isSafeInteger(revisions)) {
      throw badConfig(`autoCompactionRetention must be a number of revisions, not ${String(retention)}`);
    }
    return revisions === 0 ? undefined : { mode, revisions };
  }
  const hours = retention === undefined ? 1 : parseNumber(retention);
  const ms = hours === undefined ? parseDuration(String(retention)) : hours * HOUR_MS;
  if (ms === undefined || ms > RETENTION_MAX_MS || (hours !== undefined && !Number.isSafeInteger(hours))) {
    throw badConfig(`autoCompactionRetention must be whole hours or a period such as 10m, not ${String(retention)}`);
  }
  if (ms > 0 && ms < 1) throw badConfig(`autoCompactionRetention must be at least 1 ms, not ${String(retention)}`);
  return ms === 0 ? undefined : { mode, ms };
}

function parseNumber(retention: string | number): number | undefined {
  if (typeof retention === "number") return retention >= 0 ? retention : undefined;
  return typeof retention === "string" && /^\d{1,16}$/.test(retention) ? Number(retention) : undefined;
}

function parseDuration(text: string): number | undefined {
  if (text.length > 64 || !/^(?:\d+(?:\.\d+)?(?:ns|us|µs|ms|s|m|h))+$/.test(text)) return undefined;
  let ms = 0;
  for (const [, count, unit] of text.matchAll(/(\d+(?:\.\d+)?)(ns|us|µs|ms|s|m|h)/g))
    ms += Number(count) * UNIT_MS[unit!]!;
  return ms;
}

export interface AutoCompactorOptions {
  /** Undefined: nothing is compacted. */
  readonly retention: Retention | undefined;
  /** With the mode "revision": how often the number of revisions is checked. */
  readonly autoCompactionIntervalMs: number;
  readonly clock: Clock;
  readonly log: Logger;
  readonly raftHost: Pick<RaftHost, "soft" | "propose"> & {
    readonly machine: Pick<StateMachine, "revision" | "compactRevision"> & {
      readonly metrics: Pick<StateMachine["metrics"], "keys">;
    };
  };
}

export class AutoCompactor implements RaftHostObserver {
  readonly #options: AutoCompactorOptions;
  readonly #timers: Timer[] = [];
  #running = false;
  /** The revision at each sample, oldest first. */
  readonly #samples: number[] = [];
  /**
   * The time of roughly every `MANY_REVISIONS`th revision. With these marks, a fast-growing history need not wait for
   * the next sample.
   */
  readonly #marks: { readonly atMs: number; readonly revision: number }[] = [];
  /** The revision of the last compaction. */
  #last = 0;
  #lastAt = 0;
  /**
   * The delay until the next compaction. At first it is the whole retention, because the age of revisions from before
   * the start is unknown.
   */
  #waitMs = 0;

  constructor(options: AutoCompactorOptions) {
    this.#options = options;
  }

  start(): void {
    const { clock, retention, autoCompactionIntervalMs } = this.#options;
    if (retention === undefined) return;
    this.#lastAt = clock.now();
    if (retention.mode === "revision") {
      const count = (): number => this.#options.raftHost.machine.revision - retention.revisions;
      this.#timers.push(
        clock.every(autoCompactionIntervalMs, () => this.#compactNew(count())),
        clock.every(MANY_INTERVAL_MS, () => this.#compactMany(count())),
      );
      return;
    }
    const intervalMs = Math.min(retention.ms, INTERVAL_MAX_MS);
    const sampleMs = intervalMs / SAMPLES;
    const most = Math.floor(retention.ms / sampleMs) + 1;
    this.#waitMs = retention.ms;
    this.#samples.push(this.#options.raftHost.machine.revision);
    const sample = (): void => {
      this.#compactPeriodic(intervalMs);
      this.#samples.push(this.#options.raftHost.machine.revision);
      if (this.#samples.length > most) this.#samples.shift();
    };
    const mark = (): void => {
      if (this.#compactMany(this.#oldEnough(retention.ms))) this.#waitMs = intervalMs;
    };
    this.#timers.push(clock.every(sampleMs, sample), clock.every(MANY_INTERVAL_MS, mark));
  }

  stop(): void {
    for (const timer of this.#timers) timer.cancel();
  }

  /** Does nothing, and returns false, if the compaction would remove only a few revisions. */
  #compactMany(to: number): boolean {
    const { metrics, compactRevision } = this.#options.raftHost.machine;
    const many = Math.max(MANY_REVISIONS, metrics.keys);
    return to - Math.max(0, compactRevision) >= many && this.#compact(to);
  }

  /** The newest marked revision that is at least `ms` old, or 0. */
  #oldEnough(ms: number): number {
    const marks = this.#marks;
    const [atMs, revision] = [this.#options.clock.now(), this.#options.raftHost.machine.revision];
    if (revision - (marks.at(-1)?.revision ?? 0) >= MANY_REVISIONS) marks.push({ atMs, revision });
    while (marks.length > 1 && atMs - marks[1]!.atMs >= ms) marks.shift();
    const oldest = marks[0];
    return oldest !== undefined && atMs - oldest.atMs >= ms ? oldest.revision : 0;
  }

  #compactNew(to: number): void {
    if (to > 0 && to !== this.#last) this.#compact(to);
  }

  #compactPeriodic(intervalMs: number): void {
    const to = this.#samples[0]!;
    if (this.#options.clock.now() - this.#lastAt < this.#waitMs || to === this.#last) return;
    if (this.#compact(to)) this.#waitMs = intervalMs;
  }

  /** Returns false if this member is not the leader, or if the previous compaction is not applied yet. */
  #compact(to: number): boolean {
    const { raftHost, clock, log } = this.#options;
    const { role, term } = raftHost.soft;
    if (role !== "leader" || this.#running) return false;
    this.#running = true;
    const reached = (): void => {
      this.#last = to;
      this.#lastAt = clock.now();
    };
    // No deadline: the entry is in this leader's log, and can be lost only if the leader changes.
    raftHost
      .propose({ kind: "compact", revision: to }, Infinity, { onlyInTerm: term })
      .then(
        ({ outcome }) => {
          if (outcome.ok || outcome.error.code === "COMPACTED") {
            reached();
            log.info({ revision: to }, "automatic compaction applied");
          } else log.warn({ revision: to, code: outcome.error.code }, "automatic compaction was rejected, retrying");
        },
        () => {}, // The next leader compacts.
      )
      .finally(() => {
        this.#running = false;
      });
    return true;
  }
}
