import { StoreError } from "../../../../src/base/errors.ts";
import { type RandomSource, randomInt } from "../../../../src/base/prng.ts";
import type { Client } from "../../../../src/client/client.ts";
import type { Watch, WatchOptions } from "../../../../src/client/watch.ts";
import { type Clock, sleep } from "../../../../src/platform/clock.ts";
import { type EventsByRevision, matching, type WatchedBatch, type WatchedRecord } from "../checkers/watches.ts";
import { fromValue } from "./values.ts";

/** Options of `WatchWorkload`. */
interface WatchWorkloadOptions {
  readonly clock: Clock;
  readonly random: RandomSource;
  /** One for each reader. */
  readonly clients: readonly Client[];
}

interface Kind {
  readonly name: string;
  readonly key: string;
  readonly end?: string;
  readonly options: WatchOptions;
  /** The longest pause after a batch, in milliseconds. Most batches have none. */
  readonly pauseMs?: number;
  /** After this many batches, the reader closes its watch and resumes it. */
  readonly batches?: number;
  /** The longest pause before the reader resumes, in milliseconds. Missed events may be compacted by then. */
  readonly sleepMs?: number;
}

const ALL = { key: "k", end: "l" } as const;
const KINDS: readonly Kind[] = [
  { name: "steady", ...ALL, options: { startRevision: 1, prevKv: true } },
  { name: "one key", key: "k0", options: {} },
  { name: "slow", ...ALL, options: { prevKv: true }, pauseMs: 1_500 },
  { name: "again and again", ...ALL, options: { startRevision: 1 }, batches: 5 },
  { name: "with progress", ...ALL, options: { progressNotify: true, prevKv: true } },
  { name: "leader or not", ...ALL, options: { requireLeader: false } },
  { name: "sleeper", ...ALL, options: { startRevision: 1 }, batches: 3, sleepMs: 8_000 },
  { name: "light sleeper", ...ALL, options: { startRevision: 1, prevKv: true }, batches: 2, sleepMs: 3_000 },
];

const PAUSE_CHANCE = 0.1;

interface Reader {
  readonly kind: Kind;
  readonly segments: { readonly start: number; readonly batches: WatchedBatch[]; compacted?: number }[];
  watch: Watch | undefined;
}

/**
 * Clients that watch keys in different ways, and record the events. Some are slow, and some resume their watch later.
 */
export class WatchWorkload {
  readonly #options: WatchWorkloadOptions;
  readonly #readers: Reader[] = [];
  readonly #finished: Promise<void>[] = [];
  /** Watches that ended with `COMPACTED`. */
  compacted = 0;
  /** Errors of readers before `stop()`. */
  readonly failures: string[] = [];
  #stopping = false;
  #hurrying = false;

  constructor(options: WatchWorkloadOptions) {
    this.#options = options;
  }

  start(): void {
    this.#options.clients.forEach((client, i) => {
      const reader: Reader = { kind: KINDS[i % KINDS.length]!, segments: [], watch: undefined };
      this.#readers.push(reader);
      this.#finished.push(
        this.#read(client, reader).catch((error) => {
          if (!this.#stopping) this.failures.push(`${reader.kind.name}: ${String(error)}`);
        }),
      );
    });
  }

  /**
   * From now on, no reader begins a pause. Current pauses end within 8 s. If a watch is still behind later, it has lost
   * events.
   */
  hurry(): void {
    this.#hurrying = true;
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#readers.map(({ watch }) => watch?.close()));
    await Promise.all(this.#finished);
  }

  /** Everything that the readers saw, for `checkWatches()`. */
  records(): readonly WatchedRecord[] {
    return this.#readers.map(({ kind: { name, key, end, options }, segments }) => ({
      name,
      key,
      end,
      prevKv: options.prevKv === true,
      segments: [...segments],
    }));
  }

  /** The readers that have not opened a watch yet, or have not reported the last change of their keys. */
  behind(happened: EventsByRevision): readonly string[] {
    const revisions = [...happened.keys()].sort((a, b) => b - a);
    const late = this.#readers.filter(({ kind, segments }) => {
      // A simulation calls this after every event, so look only at the last batch.
      const batches = segments.findLast((segment) => segment.batches.length > 0)?.batches;
      const reported = Math.max(batches?.at(-1)?.revision ?? 0, (segments.at(-1)?.start ?? 1) - 1);
      const last = revisions.find((revision) => matching(kind, happened.get(revision)!).length > 0) ?? 0;
      const start = segments[0]?.start;
      return start === undefined || (reported < last && start <= last);
    });
    return late.map(({ kind }) => kind.name);
  }

  async #read(client: Client, reader: Reader): Promise<void> {
    const { clock, random } = this.#options;
    const { key, end, options, pauseMs = 0, batches = Infinity, sleepMs = 0 } = reader.kind;
    let next = options.startRevision;
    while (!this.#stopping) {
      const watch = client.watch(key, { ...options, rangeEnd: end, startRevision: next });
      reader.watch = watch;
      const segment: Reader["segments"][number] = { start: next ?? 0, batches: [] };
      try {
        const header = await watch.opened();
        reader.segments.push(next === undefined ? { ...segment, start: header.revision + 1 } : segment);
      } catch (error) {
        if (next === undefined || !StoreError.is(error, "COMPACTED")) throw error;
        next = this.#passOver(reader, segment, error);
        continue;
      }
      const known = reader.segments.at(-1)!;
      try {
        next = await this.#follow(watch, known, { batches, pauseMs });
      } catch (error) {
        if (!StoreError.is(error, "COMPACTED")) throw error;
        next = this.#passOver(reader, known, error);
      }
      if (sleepMs > 0 && !this.#hurrying) await sleep(clock, random() * sleepMs);
    }
  }

  /** Returns the revision from which to resume. */
  async #follow(
    watch: Watch,
    segment: Reader["segments"][number],
    { batches, pauseMs }: { readonly batches: number; readonly pauseMs: number },
  ): Promise<number> {
    const { clock, random } = this.#options;
    for await (const { revision, events } of watch) {
      segment.batches.push({
        revision,
        events: events.map(({ type, kv, prevKv }) => ({
          revision: kv.modRevision,
          type,
          key: kv.keyText(),
          value: fromValue(kv.value),
          ...(prevKv === undefined ? {} : { previous: fromValue(prevKv.value) }),
        })),
      });
      if (segment.batches.length >= batches) break;
      const pause = pauseMs === 0 || this.#hurrying || random() > PAUSE_CHANCE ? 0 : randomInt(random, 0, pauseMs);
      if (pause > 0) await sleep(clock, pause);
    }
    return (segment.batches.at(-1)?.revision ?? segment.start - 1) + 1;
  }

  /** The reader lost all events before the compact revision, and resumes there. */
  #passOver(reader: Reader, segment: Reader["segments"][number], error: StoreError): number {
    const { compactRevision } = error.details as { readonly compactRevision: number };
    segment.compacted = compactRevision;
    if (!reader.segments.includes(segment)) reader.segments.push(segment);
    this.compacted += 1;
    return compactRevision;
  }
}
