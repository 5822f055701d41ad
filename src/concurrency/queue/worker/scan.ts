/**
 * The range in which a worker reads the first page of `ready/` or of `delayed/`. It begins where jobs can be, and ends soon
 * after now. Otherwise each read would scan all deleted and all delayed keys, which slows down the whole cluster.
 */
import { fromByteString, toByteString } from "../../../base/bytes.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import { TOP } from "../../../protocol/range.ts";
import type { RangeRequest } from "../../../protocol/requests.ts";
import type { RangeResult } from "../../../protocol/responses.ts";
import type { WaitingFolder } from "../format.ts";
import type { QueueHost } from "../host.ts";
import type { Priority } from "../job.ts";
import { RESCAN_MS } from "../passes.ts";

export const PAGE_KEYS = 256;
/** From this many jobs on, a backlog is *long*. */
export const LONG_KEYS: number = 4 * PAGE_KEYS;
/** If a bounded read has not filled its page, the next one covers this many times as much time. */
const GROWTH = 4;

export interface Page {
  readonly kvs: readonly KeyValue[];
  readonly revision: number;
  /** The first key of the read, as a byte string. */
  readonly from: string;
  /** The key after the page, as a byte string. */
  readonly next: string;
  /** Whether due jobs may follow. */
  readonly hasMore: boolean;
  /** The number of keys up to the end of the folder. Undefined in a long backlog. */
  readonly count: number | undefined;
}

export class Scan {
  readonly #host: QueueHost;
  readonly #folder: WaitingFolder;
  readonly #priority: Priority;
  /** The first key of the next read, as a byte string. */
  #from: string;
  /** etcd counts a whole range despite a limit. So in a long backlog, a read ends at this time, a few pages on. */
  #until = Infinity;
  #stepMs = 0;

  constructor(host: QueueHost, folder: WaitingFolder, priority: Priority) {
    this.#host = host;
    this.#folder = folder;
    this.#priority = priority;
    this.#from = this.#keyAt(0);
  }

  /** No job from this key on is due soon. A ready job never waits for a clock, even if its writer's clock is far ahead. */
  get end(): string {
    return this.#keyAt(this.#endTime);
  }

  rewind(): void {
    this.#from = this.#keyAt(0);
  }

  /** The next read begins at this key, or before. */
  include(key: string): void {
    if (key < this.#from) this.#from = key;
  }

  /** The caller must then `include` the first key that it wants to read again, or else the page's `next`. */
  async read(send: (range: RangeRequest) => Promise<RangeResult>): Promise<Page> {
    const [from, isBounded] = [this.#from, this.#until < this.#endTime];
    const end = isBounded ? this.#keyAt(this.#until) : this.end;
    // A put that is reported during the read lowers this again.
    this.#from = TOP;
    const range: RangeRequest = {
      kind: "range",
      key: fromByteString(from),
      rangeEnd: fromByteString(end),
      limit: PAGE_KEYS,
    };
    const { kvs, more, count, revision } =
      from < end ? await send(range) : { kvs: [], more: false, count: 0, revision: 0 };
    const total = isBounded ? undefined : count;
    if (!more) {
      this.#widen();
      return { kvs, revision, from, next: isBounded && from > end ? from : end, hasMore: isBounded, count: total };
    }
    const [first, last] = [this.#timeOf(kvs[0]!), this.#timeOf(kvs.at(-1)!)];
    this.#stepMs = Math.max(0, last - first) + 1;
    this.#until = isBounded || count >= LONG_KEYS ? last + 2 * this.#stepMs : Infinity;
    // The keys of one millisecond are sorted by id. So the job that was added first may be on the next page.
    const whole = first < last ? kvs.slice(0, kvs.findLastIndex((kv) => this.#timeOf(kv) < last) + 1) : kvs;
    return { kvs: whole, revision, from, next: `${toByteString(whole.at(-1)!.key)}\0`, hasMore: true, count: total };
  }

  #widen(): void {
    this.#stepMs *= GROWTH;
    this.#until += this.#stepMs;
    if (this.#until > this.#host.client.host.clock.wallNow()) this.#until = Infinity;
  }

  get #endTime(): number {
    return this.#folder === "ready" ? Infinity : this.#host.client.host.clock.wallNow() + RESCAN_MS + 1;
  }

  #keyAt(time: number): string {
    return toByteString(this.#host.format.waitingKey(this.#folder, this.#priority, time));
  }

  /** A malformed key counts as the latest, which ends the bound. */
  #timeOf(kv: KeyValue): number {
    return this.#host.format.timedIndexOf(this.#folder, this.#priority, kv)?.time ?? Number.MAX_SAFE_INTEGER;
  }
}
