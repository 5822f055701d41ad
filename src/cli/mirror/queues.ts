/** The job queues of a single copy. They come after all other keys, which their jobs may need. */
import { concatBytes, fromByteString, toByteString } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { escapeControls, quoted } from "../../base/printable.ts";
import type { Client } from "../../client/client.ts";
import { op } from "../../client/txn.ts";
import {
  entryOf,
  foldersCutBy,
  jobsOf,
  keysOfQueue,
  planCopy,
  type QueueKeys,
  queuesOf,
  readQueue,
  type Step,
} from "../../concurrency/queue/copy.ts";
import type { KeyValue } from "../../protocol/key-value.ts";
import { SLASH } from "../../protocol/lock-keys.ts";
import { fail } from "../exit.ts";
import { keysOf, type PairsOptions, readKeys } from "./diff.ts";
import { type RetryOptions, withRetry } from "./retry.ts";
import type { MirrorWriter } from "./writer.ts";

type Options = PairsOptions & RetryOptions;

/** A message names at most this many groups. */
const GROUPS_LISTED = 10;
const RUN_WORKER = "run a worker on the restored store (--from)";

interface SourceQueue extends QueueKeys {
  readonly name: Uint8Array;
  readonly revision: number;
}

/** The copy of a queue that has been planned. */
interface Progress {
  /** The batches that are left, the next one last. */
  readonly batches: (readonly Step[])[];
  readonly groupsLeftOut: Set<string>;
  /** The byte strings of the keys that have been written. */
  readonly written: Set<string>;
  /** The next batch was sent, and may have been written. */
  isInDoubt?: boolean;
}

/** It outlasts an outage. A new plan would copy those jobs again that the destination has finished meanwhile. */
export class QueueCopies {
  readonly #from: Client;
  readonly #to: Client;
  readonly #options: Options;
  /** By the byte string of the name. */
  readonly #queues = new Map<string, SourceQueue>();
  readonly #keys = new Set<string>();
  /** `shared` counts the jobs that both clusters have. */
  readonly #leftOut: { readonly name: Uint8Array; readonly shared: number }[] = [];
  readonly #groupProblems: string[] = [];
  #done = 0;
  #progress: Progress | undefined;
  copiedKeys = 0;
  /** The jobs that the destination has already, or has ended. */
  keptJobs = 0;

  private constructor(from: Client, to: Client, options: Options) {
    this.#from = from;
    this.#to = to;
    this.#options = options;
  }

  /** Reads the source. Throws if the prefix has only a part of a queue. */
  static async find(from: Client, to: Client, options: Options): Promise<QueueCopies> {
    await refuseCutQueue(from, options);
    const names = new Set<string>();
    for await (const kv of keysOf(from, options)) {
      const entry = entryOf(kv);
      if (entry !== undefined && entry.place === undefined) names.add(entry.queue);
    }
    const copies = new QueueCopies(from, to, options);
    for (const name of names) await copies.#read(fromByteString(name));
    return copies;
  }

  async #read(name: Uint8Array): Promise<void> {
    const [from, prefix] = [this.#from, toByteString(this.#options.prefix)];
    const queue = await withRetry(from, this.#options, async (call) => {
      const { revision } = await from.get(concatBytes([name, Uint8Array.of(SLASH)]), call);
      const { entries, revisions } = await readQueue(from, name, { ...call, revision });
      // The prefix may select schedules, each of which is one key.
      return { name, revision, revisions, entries: entries.filter(({ key }) => toByteString(key).startsWith(prefix)) };
    });
    this.#queues.set(toByteString(name), queue);
    for (const key of keysOfQueue(name, queue.entries)) this.#keys.add(key);
  }

  /** Whether the sync must leave this key of the source alone. A job that is newer than the read of its queue is not copied. */
  has({ key, createRevision }: KeyValue): boolean {
    if (this.#queues.size === 0) return false;
    const isNewer = (name: string): boolean => createRevision > (this.#queues.get(name)?.revision ?? Infinity);
    return this.#keys.has(toByteString(key)) || queuesOf(key).some(isNewer);
  }

  /** What the user must know if the mirror ends now. */
  get unfinished(): string | undefined {
    if (this.#progress === undefined) return undefined;
    const advice =
      "Stop its workers, and run this command again. Jobs that they have finished by then run a second time";
    return `${textOf([...this.#queues.values()][this.#done]!)} may be partly copied, and its groups then wait for the rest. ${advice}`;
  }

  /** Says what was left out, and what to do. */
  get problems(): readonly string[] {
    if (this.#leftOut.length === 0) return this.#groupProblems;
    const shared = this.#leftOut.reduce((sum, queue) => sum + queue.shared, 0);
    const cause = "because both clusters have jobs of groups there, and a merge would lose some";
    const skip = `the jobs that --to has finished${shared === 0 ? "" : `, and the ${shared} that --to still has`}`;
    const advice = `To run the jobs, ${RUN_WORKER}. That worker must skip ${skip}`;
    return [`left out ${this.#leftOut.map(textOf).join(" and ")}, ${cause}. ${advice}`, ...this.#groupProblems];
  }

  /** After an error, another call goes on. */
  async copy(writer: MirrorWriter): Promise<void> {
    for (const queue of [...this.#queues.values()].slice(this.#done)) {
      const progress = (this.#progress ??= await this.#plan(queue));
      if (progress !== undefined) {
        while (progress.batches.length > 0) await this.#writeNext(writer, queue, progress);
        this.#report(queue, progress);
      }
      this.#progress = undefined;
      this.#done += 1;
    }
  }

  async #plan(queue: SourceQueue): Promise<Progress | undefined> {
    const target = await withRetry(this.#to, this.#options, (call) => readQueue(this.#to, queue.name, call));
    const plan = planCopy(queue.name, queue, target);
    if (plan !== undefined)
      return { batches: plan.batches.toReversed(), groupsLeftOut: new Set(plan.groupsLeftOut), written: new Set() };
    const theirs = jobsOf(target.entries);
    const shared = [...jobsOf(queue.entries).keys()].filter((id) => theirs.has(id)).length;
    this.#leftOut.push({ name: queue.name, shared });
    return undefined;
  }

  async #writeNext(writer: MirrorWriter, { revision }: SourceQueue, progress: Progress): Promise<void> {
    const { batches, groupsLeftOut, written, isInDoubt } = progress;
    const steps = batches.at(-1)!;
    const keys = steps.flatMap((step) => step.keys);
    const found = await withRetry(this.#from, this.#options, (call) => readKeys(this.#from, keys, call, revision));
    const puts = found.map((kv) => op.put(kv!.key, kv!.value));
    const txns = steps.map((step) => ({
      key: step.keys[0]!,
      op: op.txn(step.compare, puts.splice(0, step.keys.length)),
    }));
    progress.isInDoubt = true;
    const results = await writer.writeEach(txns);
    progress.isInDoubt = false;
    batches.pop();
    const half = steps.length >>> 1;
    if (results === undefined) return void batches.push(steps.slice(half), steps.slice(0, half));
    for (const [i, { keys, group }] of steps.entries()) {
      // A repeated step fails at its own keys. If a new job has taken the group instead, another of its batches fails too.
      if (results[i] || isInDoubt) for (const key of keys) written.add(toByteString(key));
      else if (group !== undefined) groupsLeftOut.add(group);
    }
  }

  #report(queue: SourceQueue, { groupsLeftOut, written }: Progress): void {
    this.copiedKeys += written.size;
    for (const { key, group } of jobsOf(queue.entries).values())
      if (!written.has(toByteString(key)) && !groupsLeftOut.has(group!)) this.keptJobs += 1;
    if (groupsLeftOut.size === 0) return;
    const names = [...groupsLeftOut].slice(0, GROUPS_LISTED).map((group) => escapeControls(JSON.stringify(group)));
    const more = groupsLeftOut.size > names.length ? ` and ${groupsLeftOut.size - names.length} more` : "";
    this.#groupProblems.push(
      `left out jobs of the groups ${names.join(", ")}${more} of ${textOf(queue)}, because their places in --to are taken. ` +
        `To run them, ${RUN_WORKER}. That worker must skip all other jobs, which --to has got, or they run twice`,
    );
  }
}

const textOf = ({ name }: Pick<SourceQueue, "name">): string => `the queue ${escapeControls(quoted(name))}`;

/** Each job has keys in several folders. A copy of only some could lose the job, or stop its group. */
async function refuseCutQueue(from: Client, options: Options): Promise<void> {
  const { prefix } = options;
  for (let at = prefix.indexOf(SLASH, 1); at > 0 && at < prefix.length - 1; at = prefix.indexOf(SLASH, at + 1)) {
    const name = prefix.subarray(0, at);
    for (const folder of foldersCutBy(name, prefix)) {
      // The user may be allowed to read only the prefix.
      const start = toByteString(prefix).startsWith(toByteString(folder)) ? prefix : folder;
      const kv = await withRetry(from, options, (call) => from.get(start, { ...call, prefix: true, limit: 1 })).then(
        ({ kvs }) => kvs[0],
        (error: unknown) => (StoreError.is(error, "PERMISSION_DENIED") ? undefined : Promise.reject(error)),
      );
      if (kv === undefined || entryOf(kv)?.queue !== toByteString(name)) continue;
      const advice = `To copy the queue, pass --prefix ${escapeControls(quoted(prefix.subarray(0, at + 1)))}`;
      fail(
        "error",
        `--prefix has only some of the keys of the jobs in ${textOf({ name })}, so nothing was copied. ${advice}`,
      );
    }
  }
}
