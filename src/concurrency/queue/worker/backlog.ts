/**
 * How a worker finds the jobs of one priority. Its *view* has only the first page of `ready/` and of `delayed/`.
 *
 * A worker sends no transaction that only reads. A stop cancels its reads, and older releases of etcd do not support that there.
 */
import { toByteString } from "../../../base/bytes.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import type { RangeRequest } from "../../../protocol/requests.ts";
import type { RangeResult } from "../../../protocol/responses.ts";
import type { ClientCallContext } from "../../call-context.ts";
import { type IndexedJob, isRetry, type WaitingFolder } from "../format.ts";
import { type QueueHost, warnOfUnreadable } from "../host.ts";
import type { Priority } from "../job.ts";
import { LONG_KEYS, PAGE_KEYS, type Page, Scan } from "./scan.ts";

export interface WaitingJob extends IndexedJob {
  readonly folder: WaitingFolder;
  readonly hash: number;
  /** The keys of one millisecond are sorted by id, so this revision orders their jobs. */
  readonly order: number;
  /** When this worker first saw the job, on the client's clock. */
  readonly seenAt: number;
}

export class Backlog {
  readonly priority: Priority;
  /** When the last read was sent. */
  readAt: number = -Infinity;
  /** True if a new read may find other jobs. */
  isStale: boolean = true;
  /** Since when the view has lacked a ready job that ranks another worker first. */
  lacksOthersSince: number = Infinity;
  readonly #host: QueueHost;
  readonly #scans: Record<WaitingFolder, Scan>;
  /** Finds the fresh jobs behind a page of due retries. It is never rewound, so it passes each retry about once. */
  readonly #freshScan: Scan;
  /** Whether a job with this hash ranks this worker first. */
  readonly #isOwn: (hash: number) => boolean;
  /** By key, as a byte string. */
  #jobs = new Map<string, WaitingJob>();
  /** The last read of `ready/`, if it has reached the end of the folder. The watch then keeps the view up to date. */
  #complete: Pick<Page, "from" | "revision"> | undefined;
  /** The puts in `ready/` that the watch has reported since the read in flight began. */
  #putsDuringRead: KeyValue[] | undefined;
  #hasMore = false;
  #mayHideFresh = false;
  #shortened: PromiseWithResolvers<void> | undefined;

  constructor(host: QueueHost, priority: Priority, isOwn: (hash: number) => boolean) {
    this.#host = host;
    this.priority = priority;
    this.#scans = { ready: new Scan(host, "ready", priority), delayed: new Scan(host, "delayed", priority) };
    this.#freshScan = new Scan(host, "delayed", priority);
    this.#isOwn = isOwn;
  }

  get jobs(): MapIterator<WaitingJob> {
    return this.#jobs.values();
  }

  hasDueJob(wallNow: number): boolean {
    for (const { folder, time } of this.jobs) if (folder === "ready" || time <= wallNow) return true;
    return false;
  }

  /** Resolves when the backlog fits into a page again. Undefined if it is not long now. */
  get shortened(): Promise<void> | undefined {
    return this.#shortened?.promise;
  }

  /** Makes the next read begin at the start. */
  rewind(): void {
    for (const scan of Object.values(this.#scans)) scan.rewind();
    this.invalidate();
  }

  /** No job may be claimed before the next read. */
  invalidate(): void {
    this.readAt = -Infinity;
    this.isStale = true;
  }

  /** Call this for each put that a watch reports. Returns whether the worker must wake up. */
  notePut(folder: WaitingFolder, kv: KeyValue): boolean {
    const [key, scan] = [toByteString(kv.key), this.#scans[folder]];
    if (folder === "delayed" && key >= scan.end) return false;
    if (folder === "ready" && this.#putsDuringRead !== undefined && this.#putsDuringRead.length < PAGE_KEYS) {
      this.#putsDuringRead.push(kv);
      return false;
    }
    const complete = folder === "ready" ? this.#complete : undefined;
    if (complete !== undefined && kv.modRevision <= complete.revision && key >= complete.from) return false;
    scan.include(key);
    if (folder === "delayed") this.#freshScan.include(key);
    if (folder === "ready" && !this.#isOwn(this.#host.format.hashOf(folder, this.priority, kv.key))) {
      // The job is probably claimed before this worker's turn. So one read then covers all such puts.
      const isFirst = this.lacksOthersSince === Infinity;
      if (isFirst) this.lacksOthersSince = this.#host.client.host.clock.now();
      return isFirst;
    }
    // If the view lacked an earlier job, this one would overtake it.
    const mayJoin = complete !== undefined && !this.isStale && this.#jobs.size < PAGE_KEYS;
    const job = mayJoin && kv.modRevision > complete.revision ? this.#jobOf(folder, key, kv) : undefined;
    if (job === undefined) this.isStale = true;
    else this.#jobs.set(key, job);
    return true;
  }

  remove(jobs: readonly WaitingJob[]): void {
    for (const { key } of jobs) this.#jobs.delete(toByteString(key));
    this.isStale ||= this.#hasMore;
  }

  /** Replaces the view. Jobs that are not wanted are left out, and do not hide the jobs behind them. */
  async read(context: ClientCallContext, isWanted: (job: WaitingJob) => boolean): Promise<void> {
    const { client } = this.#host;
    const puts: KeyValue[] = [];
    this.readAt = client.host.clock.now();
    this.isStale = false;
    this.lacksOthersSince = Infinity;
    this.#complete = undefined;
    this.#putsDuringRead = puts;
    const send = async (range: RangeRequest): Promise<RangeResult> =>
      (await context.retryWithoutSignal(() => client.send(range, { signal: context.cancellation }))).result;
    const { ready, delayed } = this.#scans;
    const [readyPage, delayedPage, freshPage] = await Promise.all([
      ready.read(send),
      delayed.read(send),
      this.#mayHideFresh ? this.#freshScan.read(send) : undefined,
    ]);

    const jobs = new Map<string, WaitingJob>();
    /** Returns whether the page has a job to keep. */
    const keep = (folder: WaitingFolder, scan: Scan, page: Page, isKept: (job: WaitingJob) => boolean): boolean => {
      let hasJobs = false;
      for (const kv of page.kvs) {
        const key = toByteString(kv.key);
        const job = this.#jobOf(folder, key, kv);
        if (job === undefined || !isKept(job)) continue;
        if (!hasJobs) scan.include(key);
        hasJobs = true;
        jobs.set(key, job);
      }
      scan.include(page.next);
      return hasJobs;
    };
    const hasReady = keep("ready", ready, readyPage, isWanted);
    const hasDelayed = keep("delayed", delayed, delayedPage, isWanted);
    const hasFresh = freshPage && keep("delayed", this.#freshScan, freshPage, (job) => !isRetry(job) && isWanted(job));
    if ((readyPage.hasMore && !hasReady) || (delayedPage.hasMore && !hasDelayed)) this.isStale = true;
    this.#mayHideFresh = delayedPage.hasMore && jobs.values().some(isRetry);
    // A free place may be reserved for a fresh job, so the worker must not sleep before it has looked.
    if (this.#mayHideFresh && !hasFresh && freshPage?.hasMore !== false) this.isStale = true;
    this.#noteReady(readyPage, hasReady);
    this.#jobs = jobs;
    this.#hasMore = readyPage.hasMore || delayedPage.hasMore;
    this.#putsDuringRead = undefined;
    for (const kv of puts) this.notePut("ready", kv);
  }

  #noteReady({ from, revision, hasMore, count }: Page, hasJobs: boolean): void {
    if (!hasMore) this.#complete = { from, revision };
    if (count === undefined) return;
    if (hasJobs && count >= LONG_KEYS) this.#shortened ??= Promise.withResolvers();
    if (hasJobs && count > PAGE_KEYS) return;
    this.#shortened?.resolve();
    this.#shortened = undefined;
  }

  #jobOf(folder: WaitingFolder, key: string, kv: KeyValue): WaitingJob | undefined {
    const known = this.#jobs.get(key);
    if (known?.modRevision === kv.modRevision) return known;
    const job = this.#host.format.waitingJobOf(folder, this.priority, kv);
    if (job === undefined) return void warnOfUnreadable(this.#host, kv);
    const [hash, seenAt] = [
      this.#host.format.hashOf(folder, this.priority, kv.key),
      this.#host.client.host.clock.now(),
    ];
    return Object.assign(job, { folder, hash, order: job.order ?? job.modRevision, seenAt });
  }
}
