/**
 * How a worker finds jobs. It keeps only the first page of `ready/` and of `delayed/`.
 *
 * A worker sends no transaction that only reads. A stop cancels its reads, and older releases of etcd do not support that there.
 */
import { toByteString } from "../../../base/bytes.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import type { RangeRequest } from "../../../protocol/requests.ts";
import type { RangeResult } from "../../../protocol/responses.ts";
import type { ClientCallContext } from "../../call-context.ts";
import type { IndexedJob, WaitingFolder } from "../format.ts";
import { type QueueHost, warnOfUnreadable } from "../host.ts";
import { LONG_KEYS, PAGE_KEYS, type Page, Scan } from "./scan.ts";

export const WAITING_FOLDERS: readonly WaitingFolder[] = ["ready", "delayed"];

export interface WaitingJob extends IndexedJob {
  readonly folder: WaitingFolder;
  readonly hash: number;
  /** The keys of one millisecond are sorted by id, so this revision orders their jobs. */
  readonly order: number;
  /** When this worker first saw the job, on the client's clock. */
  readonly seenAt: number;
}

export class Backlog {
  /** When the last read was sent. */
  readAt: number = -Infinity;
  /** True if a new read may find other jobs. */
  isStale: boolean = true;
  /** Since when the page has lacked a ready job that ranks another worker first. */
  lacksOthersSince: number = Infinity;
  readonly #host: QueueHost;
  readonly #scans: Record<WaitingFolder, Scan>;
  /** Whether a job with this hash ranks this worker first. */
  readonly #isOwn: (hash: number) => boolean;
  /** By key, as a byte string. */
  #jobs = new Map<string, WaitingJob>();
  /** The last read of `ready/`, if it has reached the end of the folder. The watch then keeps the page up to date. */
  #complete: Pick<Page, "from" | "revision"> | undefined;
  /** The puts in `ready/` that the watch has reported since the read in flight began. */
  #putsDuringRead: KeyValue[] | undefined;
  #hasMore = false;
  #shortened: PromiseWithResolvers<void> | undefined;

  constructor(host: QueueHost, isOwn: (hash: number) => boolean) {
    this.#host = host;
    this.#scans = { ready: new Scan(host, "ready"), delayed: new Scan(host, "delayed") };
    this.#isOwn = isOwn;
  }

  get jobs(): Iterable<WaitingJob> {
    return this.#jobs.values();
  }

  /** Resolves when the backlog fits into a page again. Undefined if it is not long now. */
  get shortened(): Promise<void> | undefined {
    return this.#shortened?.promise;
  }

  /** Makes the next read begin at the start. */
  rewind(): void {
    for (const folder of WAITING_FOLDERS) this.#scans[folder].rewind();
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
    if (folder === "ready" && !this.#isOwn(this.#host.format.hashOf(folder, kv.key))) {
      // The job is probably claimed before this worker's turn. So one read then covers all such puts.
      const isFirst = this.lacksOthersSince === Infinity;
      if (isFirst) this.lacksOthersSince = this.#host.client.host.clock.now();
      return isFirst;
    }
    // If the page lacked an earlier job, this one would overtake it.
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

  /** Replaces the page. Jobs that are not wanted are left out, and do not hide the jobs behind them. */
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
    const pages = await Promise.all(WAITING_FOLDERS.map((folder) => this.#scans[folder].read(send)));

    const jobs = new Map<string, WaitingJob>();
    for (const [i, page] of pages.entries()) {
      const [folder, before] = [WAITING_FOLDERS[i]!, jobs.size];
      const scan = this.#scans[folder];
      for (const kv of page.kvs) {
        const key = toByteString(kv.key);
        const job = this.#jobOf(folder, key, kv);
        if (job === undefined || !isWanted(job)) continue;
        if (jobs.size === before) scan.include(key);
        jobs.set(key, job);
      }
      scan.include(page.next);
      if (page.hasMore && jobs.size === before) this.isStale = true;
      if (folder === "ready") this.#noteReady(page, jobs.size > before);
    }
    this.#jobs = jobs;
    this.#hasMore = pages.some(({ hasMore }) => hasMore);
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
    const job = this.#host.format.waitingJobOf(folder, kv);
    if (job === undefined) return void warnOfUnreadable(this.#host, kv);
    const [hash, seenAt] = [this.#host.format.hashOf(folder, kv.key), this.#host.client.host.clock.now()];
    return Object.assign(job, { folder, hash, order: job.order ?? job.modRevision, seenAt });
  }
}
