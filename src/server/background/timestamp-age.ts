/**
 * The age of the last timestamp (docs/internals/design/locks.md#ttl-clock). Each member measures it by its own clocks:
 * by the monotonic one while it runs, and by the wall clock across a stop. A new leader counts the age that a quorum of
 * the voters has reached. So no clock is compared with another, and one wrong clock of three changes nothing.
 */
import { messageOf } from "../../base/errors.ts";
import { type MemberId, type Term, term } from "../../base/ids.ts";
import { TIMESTAMP_INTERVAL_MS } from "../../lease/timestamp.ts";
import type { Position } from "../../lease/ttl-clock.ts";
import type { Clock, Timer } from "../../platform/clock.ts";
import type { Disk } from "../../platform/disk.ts";
import type { Logger } from "../../platform/log.ts";
import { voteResult } from "../../raft/quorum.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import { TERM_START } from "../../storage/data-dir.ts";
import { readTextFile, writeTextFile } from "../../storage/text-file.ts";

/** How often a member checks whether its wall clock was set. A crash before the check counts that step as downtime. */
const STEP_CHECK_MS = 5_000;
/** A saved time may be this far from the measured one. A leader counts this much less. */
export const AGE_ERROR_MS = 1_000;

/** When the timestamps of a term had the offset 0. It is the same for all of them, so it is rarely saved. */
interface TermStart {
  readonly term: Term;
  readonly at: number;
}

export interface TimestampAgeOptions {
  readonly clock: Clock;
  readonly disk: Disk;
  readonly log: Logger;
  readonly electionTimeoutMs: number;
  readonly raftHost: Pick<RaftHost, "id" | "conf" | "soft" | "machine" | "lastIndexAtStart" | "callPeer">;
  /** The last timestamp does not fit this member's wall clock, as after that was set. */
  readonly onStep: () => void;
}

export class TimestampAge implements RaftHostObserver {
  readonly #options: TimestampAgeOptions;
  /** By the monotonic clock. */
  #measured: TermStart | undefined;
  /** By the wall clock. */
  #saved: TermStart | undefined;
  #saving: Promise<void> | undefined;
  #stepCheck: Timer | undefined;
  #isStopped = false;

  constructor(options: TimestampAgeOptions) {
    this.#options = options;
  }

  /** Call this before the Raft host starts. Without the file, this member has seen no time pass. */
  async load(): Promise<void> {
    const { clock, disk } = this.#options;
    const [, number, at] = /^(\d{1,15}) (-?\d{1,15})\n$/.exec((await readTextFile(disk, TERM_START)) ?? "") ?? [];
    if (at === undefined) return;
    this.#saved = { term: term(Number(number)), at: Number(at) };
    this.#measured = { ...this.#saved, at: this.#saved.at - clock.wallNow() + clock.now() };
  }

  start(): void {
    this.onSnapshotInstalled(this.#options.raftHost.machine);
  }

  onSnapshotInstalled(machine: StateMachine): void {
    const { raftHost } = this.#options;
    machine.timestamps.onTimestamp = () => {
      const isReplayed = machine.applied.index < raftHost.lastIndexAtStart;
      this.#measure(!isReplayed && machine.timestamps.last?.term === raftHost.soft.term);
    };
    if (machine.timestamps.last !== undefined) this.#measure(false);
  }

  stop(): void {
    this.#isStopped = true;
    this.#stepCheck?.cancel();
  }

  async close(): Promise<void> {
    await this.#saving;
  }

  serve(position: Position): { readonly kind: "timestampAge"; readonly ms: number } {
    return { kind: "timestampAge", ms: this.#own(position) };
  }

  /** This member's measure for that timestamp, in milliseconds. 0 if it has none. */
  #own({ term, offsetMs }: Position): number {
    const { clock, raftHost } = this.#options;
    const { isCopy, last, ttlClock } = raftHost.machine.timestamps;
    let ms = this.#measured?.term === term ? clock.now() - this.#measured.at - offsetMs : 0;
    if (isCopy && ttlClock.reading.term === term) ms = clock.wallNow() - last!.time;
    return Math.max(0, Math.floor(ms));
  }

  /** The highest age that a quorum of the voters has reached now. It waits for a voter only if that could raise it. */
  agreed(): Promise<number> {
    const { clock, raftHost } = this.#options;
    const [{ conf, machine }, askedAt] = [raftHost, clock.now()];
    const ages = new Map<MemberId, number>();
    const vote = (ms: number) => voteResult(conf, new Map(ages.entries().map(([voter, age]) => [voter, age >= ms])));
    const { promise, resolve } = Promise.withResolvers<number>();
    for (const voter of new Set([...conf.voters, ...conf.votersOutgoing])) {
      void this.#ask(voter, machine.timestamps.ttlClock.reading).then((ms) => {
        ages.set(voter, ms - (clock.now() - askedAt));
        const reached = Math.max(0, ...ages.values().filter((age) => vote(age) === "won"));
        if (vote(reached + TIMESTAMP_INTERVAL_MS) === "lost") resolve(reached);
      });
    }
    return promise;
  }

  /** A voter that is silent has seen no time pass. */
  async #ask(voter: MemberId, { term, offsetMs }: Position): Promise<number> {
    const { clock, raftHost, electionTimeoutMs } = this.#options;
    if (voter === raftHost.id) return this.#own({ term, offsetMs });
    return raftHost.callPeer(voter, { kind: "timestampAge", term, offsetMs }, clock.now() + electionTimeoutMs).then(
      ({ ms }) => ms,
      () => 0,
    );
  }

  /**
   * A timestamp of the running leader replaces the measure, so that neither drift nor a wrong clock lasts. Any other may
   * be long past, so it counts only if it is the first of its term.
   */
  #measure(isCurrent: boolean): void {
    const { clock, raftHost } = this.#options;
    const { term, offsetMs } = raftHost.machine.timestamps.ttlClock.reading;
    if (isCurrent || term > (this.#measured?.term ?? 0)) this.#measured = { term, at: clock.now() - offsetMs };
    this.#saveIfChanged();
  }

  #saveIfChanged(): void {
    const { clock, disk, log, raftHost, onStep } = this.#options;
    if (this.#measured === undefined || this.#isStopped) return;
    const offset = clock.wallNow() - clock.now();
    this.#stepCheck ??= clock.after(STEP_CHECK_MS, () => {
      this.#stepCheck = undefined;
      if (raftHost.machine.lessor.size === 0) return;
      // By the timestamp's own time, because the clock may have been set before the timestamp was applied.
      const { last, ttlClock } = raftHost.machine.timestamps;
      const wallAgeMs = clock.wallNow() - (last?.time ?? NaN);
      if (Math.abs(wallAgeMs - this.#own(ttlClock.reading)) > AGE_ERROR_MS) onStep();
      this.#saveIfChanged();
    });
    const next = { term: this.#measured.term, at: Math.ceil(this.#measured.at + offset) };
    if (next.term === this.#saved?.term && Math.abs(next.at - this.#saved.at) <= AGE_ERROR_MS) return;
    this.#saved = next;
    const write = async (): Promise<void> => {
      if (this.#saved === next) await writeTextFile(disk, TERM_START, `${next.term} ${next.at}\n`);
    };
    this.#saving = (this.#saving?.then(write) ?? write()).catch((error: unknown) => {
      // The next check tries again.
      if (this.#saved === next) this.#saved = undefined;
      log.debug({ error: messageOf(error) }, "could not save the age of the last timestamp");
    });
  }
}
