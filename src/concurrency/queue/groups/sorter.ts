/**
 * An add cannot know the end of its group, so it puts the job into `inbox/`. Each worker has a *sorter*, which numbers these
 * jobs in the order of their commits.
 */
import { compareBytes } from "../../../base/bytes.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import { following, prefixEnd } from "../../../protocol/range.ts";
import type { ClientCallContext } from "../../call-context.ts";
import { BatchSize } from "../batch-size.ts";
import type { HeldJob } from "../format.ts";
import { type QueueHost, warnOfUnreadable } from "../host.ts";
import { inParallel, PARALLEL } from "../in-parallel.ts";
import { Passes } from "../passes.ts";
import { commitWrite } from "../writes.ts";
import { append } from "./groups.ts";

const PAGE_KEYS = 256;
/** This many jobs fit into one transaction, with the default limits of etcd. */
const BATCH_JOBS_MAX = 32;
/** The winner of a collision counts as gone if it has moved no job for this long. */
const WINNER_MS = 1_000;

/** The lowest and the highest of a group's keys that the watch has reported. */
interface Span {
  first: Uint8Array;
  last: Uint8Array;
}

/** The adds that the watch has reported, up to a revision. It reports whole revisions, in their order. */
interface Reported {
  /** By group. */
  readonly spans: Map<string, Span>;
  keys: number;
  revision: number;
}

export class Sorter {
  readonly #host: QueueHost;
  readonly #context: ClientCallContext;
  readonly #passes: Passes;
  /** The groups that are being sorted in the background. The promises never reject. */
  readonly #background = new Map<string, Promise<void>>();
  /** The next pass throws it. */
  #backgroundFailure: { readonly error: unknown } | undefined;
  readonly #batchJobs = new BatchSize(BATCH_JOBS_MAX);
  /** Undefined if the inbox may have other jobs too. The next pass then reads all of it. */
  #reported: Reported | undefined;

  constructor(host: QueueHost, context: ClientCallContext) {
    this.#host = host;
    this.#context = context;
    this.#passes = new Passes(host, context);
  }

  /** Call this for each put in the inbox, and without one if the watch may have missed some. */
  wake(kv?: KeyValue): void {
    const group = kv && this.#host.format.heldJobOf(kv)?.group;
    const reported = this.#reported;
    if (kv === undefined || group === undefined || reported === undefined || ++reported.keys > PAGE_KEYS) {
      this.#reported = undefined;
    } else {
      const span = reported.spans.get(group) ?? { first: kv.key, last: kv.key };
      if (compareBytes(kv.key, span.first) < 0) span.first = kv.key;
      if (compareBytes(kv.key, span.last) > 0) span.last = kv.key;
      reported.spans.set(group, span);
      reported.revision = kv.modRevision;
    }
    this.#passes.wake();
  }

  /** `index` returns the place of this worker among all workers. */
  run(index: () => number): Promise<void> {
    return this.#passes.run(index, () => this.#pass());
  }

  /** A read of the whole inbox takes etcd time for each deleted key, until a compaction. So adds cause only short reads. */
  async #pass(): Promise<void> {
    if (this.#backgroundFailure !== undefined) throw this.#backgroundFailure.error;
    const reported = this.#reported;
    this.#reported = { spans: new Map(), keys: 0, revision: 0 };
    try {
      if (reported === undefined || reported.keys === 0 || this.#background.size > 0) await this.#sortAll();
      else await inParallel([...reported.spans], ([group, span]) => this.#sortSpan(group, span, reported.revision));
    } catch (error) {
      this.#reported = undefined;
      throw error;
    }
  }

  /** A later job must wait, because an add before it may lie outside of the span. */
  async #sortSpan(group: string, { first, last }: Span, revision: number): Promise<void> {
    const range = { rangeEnd: following(last), maxModRevision: revision, signal: this.#context.signal };
    const { kvs } = await this.#host.client.get(first, range);
    await this.#sort(
      group,
      kvs.flatMap((kv) => this.#jobOf(kv) ?? []),
    );
  }

  /** The last group of a page may be long, and would delay the others. So the next page begins after that group. */
  async #sortAll(): Promise<void> {
    const [{ client, format }, { signal }] = [this.#host, this.#context];
    for (let from = format.folder("inbox"); ;) {
      // etcd counts a whole range despite a limit. So a read ends before the next long group.
      const [long] = [...this.#background.keys()]
        .map((group) => format.groupFolder("inbox", group))
        .filter((start) => compareBytes(start, from) >= 0)
        .sort(compareBytes);
      const rangeEnd = long ?? prefixEnd(format.folder("inbox"));
      if (compareBytes(from, rangeEnd) === 0) {
        from = prefixEnd(rangeEnd);
        continue;
      }
      const { kvs, more } = await client.get(from, { rangeEnd, limit: PAGE_KEYS, signal });
      const jobs = kvs.flatMap((kv) => this.#jobOf(kv) ?? []);
      const last = more ? jobs.at(-1)?.group : undefined;
      if (last !== undefined) await this.#sortInBackground(last);
      const whole = jobs.filter(({ group }) => group !== last && !this.#background.has(group));
      await inParallel([...Map.groupBy(whole, ({ group }) => group)], ([group, inbox]) => this.#sort(group, inbox));
      if (!more && long === undefined) return;
      const after = more ? following(kvs.at(-1)!.key) : prefixEnd(rangeEnd);
      const end = last === undefined ? after : prefixEnd(format.groupFolder("inbox", last));
      from = compareBytes(after, end) > 0 ? after : end;
    }
  }

  async #sortInBackground(group: string): Promise<void> {
    if (this.#background.has(group)) return;
    if (this.#background.size >= PARALLEL) await Promise.race(this.#background.values());
    const [{ client, format }, { signal }] = [this.#host, this.#context];
    let isSorted = false;
    const sort = async (): Promise<void> => {
      const inbox: HeldJob[] = [];
      for await (const kv of client.list(format.groupFolder("inbox", group), { signal })) {
        const job = this.#jobOf(kv);
        if (job !== undefined) inbox.push(job);
      }
      if (!(await this.#sort(group, inbox))) await this.#awaitWinner(group, inbox.at(-1)!);
      isSorted = true;
    };
    const end = (): void => {
      this.#background.delete(group);
      // The passes have skipped the group meanwhile.
      this.#reported = undefined;
      if (isSorted) this.wake();
    };
    const noteFailure = (error: unknown): void => void (this.#backgroundFailure = { error });
    this.#background.set(group, this.#passes.attempt(sort).catch(noteFailure).then(end));
  }

  /** Waits while another worker moves the jobs up to `last`. A new read of the long inbox would only collide again. */
  async #awaitWinner(group: string, last: HeldJob): Promise<void> {
    const [{ client, format }, { signal }] = [this.#host, this.#context];
    const revisionOf = async (key: Uint8Array) => (await client.get(key, { signal })).kvs[0]?.modRevision ?? 0;
    for (let before: number | undefined; (await revisionOf(last.key)) > 0;) {
      const tail = await revisionOf(format.tailKey(group));
      if (tail === before) return;
      before = tail;
      await this.#context.pause(WINNER_MS);
    }
  }

  #jobOf(kv: KeyValue): HeldJob | undefined {
    const job = this.#host.format.heldJobOf(kv);
    if (job === undefined) warnOfUnreadable(this.#host, kv);
    return job;
  }

  /**
   * `inbox` must be the group's whole inbox up to one revision, because the keys of skewed clocks are in any order. Returns
   * false after a collision.
   */
  async #sort(group: string, inbox: HeldJob[]): Promise<boolean> {
    const [host, call] = [this.#host, { signal: this.#context.signal }];
    // The sort is stable, so the ticks order the jobs of one transaction.
    inbox.sort((a, b) => a.modRevision - b.modRevision);
    for (let moved = 0; moved < inbox.length;) {
      const batch = inbox.slice(moved, moved + this.#batchJobs.max);
      try {
        if (!(await commitWrite(host, await append(host, group, batch, call), call))) {
          this.#reported = undefined;
          this.#passes.noteCollision();
          return false;
        }
        moved += batch.length;
      } catch (error) {
        if (!this.#batchJobs.shrinkAfter(error, batch.length)) throw error;
      }
    }
    return true;
  }
}
