/** A worker has a backlog for each priority, and takes jobs from the most urgent one that has any. */
import type { KeyValue } from "../../../protocol/key-value.ts";
import type { ClientCallContext } from "../../call-context.ts";
import { PRIORITIES } from "../format.ts";
import type { QueueHost } from "../host.ts";
import { Backlog, type WaitingJob } from "./backlog.ts";
import { choose, type Situation } from "./ranks.ts";
import { watchPrefix } from "./wake-ups.ts";

/** What a worker does next. */
export type Step =
  | { readonly kind: "start"; readonly backlog: Backlog; readonly jobs: readonly WaitingJob[] }
  | { readonly kind: "read"; readonly backlogs: readonly Backlog[] }
  | { readonly kind: "wait"; readonly ms: number };

export class Backlogs {
  readonly #host: QueueHost;
  /** The most urgent first. */
  readonly #all: readonly Backlog[];

  /** `isOwn` says whether a job with this hash ranks the worker first. */
  constructor(host: QueueHost, isOwn: (hash: number) => boolean) {
    this.#host = host;
    this.#all = PRIORITIES.map((priority) => new Backlog(host, priority, isOwn));
  }

  rewind(): void {
    for (const backlog of this.#all) backlog.rewind();
  }

  invalidate(): void {
    for (const backlog of this.#all) backlog.invalidate();
  }

  /** The watches run until the context ends. */
  watch(context: ClientCallContext, wake: () => void): readonly Promise<void>[] {
    const { client, format } = this.#host;
    const onDelayed = (kv?: KeyValue): void => {
      if (kv === undefined) this.rewind();
      else {
        const priority = format.priorityOfDelayed(kv.key);
        if (!this.#all.find((backlog) => backlog.priority === priority)?.notePut("delayed", kv)) return;
      }
      wake();
    };
    const ready = this.#all.map((backlog) => {
      const onReady = (kv?: KeyValue): void => {
        if (kv === undefined) backlog.rewind();
        else if (!backlog.notePut("ready", kv)) return;
        wake();
      };
      // With a long backlog, each worker would get an event for each job, and need none of them.
      const options = { resumed: () => backlog.shortened };
      return watchPrefix(client, format.folder("ready", backlog.priority), context, onReady, options);
    });
    return [...ready, watchPrefix(client, format.allDelayed, context, onDelayed)];
  }

  /** `read` has the backlogs that the worker has just read. */
  nextStep(situation: Situation, read: ReadonlySet<Backlog>): Step {
    const stale: Backlog[] = [];
    let ms = Infinity;
    for (const [i, backlog] of this.#all.entries()) {
      // The worker with the lowest rank may be busy, so a less urgent job would overtake this one.
      const isEager = this.#all.some((other, j) => j > i && other.hasDueJob(situation.wallNow));
      const rankMs = isEager ? 0 : situation.rankMs;
      const viewAge = read.has(backlog) ? "new" : situation.now - backlog.readAt;
      const { jobs, waitMs } = choose(backlog.jobs, situation, viewAge, rankMs);
      if (jobs.length > 0 && ms > 0) return { kind: "start", backlog, jobs };
      if (jobs.length > 0) break;
      const readInMs = backlog.isStale ? 0 : Math.min(waitMs, backlog.lacksOthersSince + rankMs - situation.now);
      if (readInMs <= 0 && !read.has(backlog)) stale.push(backlog);
      ms = Math.min(ms, readInMs);
    }
    return stale.length > 0 ? { kind: "read", backlogs: stale } : { kind: "wait", ms };
  }
}
