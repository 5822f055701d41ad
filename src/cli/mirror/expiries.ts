/**
 * When the mirror's copies of keys with a lease expire. A watch shows no keep-alives. So each copy outlives the lease that
 * the source has last reported by a few seconds, and in that time the mirror asks again
 * (docs/internals/design/code.md#mirror).
 */
import { toByteString, unshared } from "../../base/bytes.ts";
import { type LeaseId, NO_LEASE } from "../../base/ids.ts";
import type { Client } from "../../client/client.ts";
import type { Clock } from "../../platform/clock.ts";
import type { KeyValue } from "../../protocol/key-value.ts";
import { TTL_MAX } from "../../protocol/requests.ts";
import { readKeys } from "./diff.ts";
import { type RetryOptions, withRetry } from "./retry.ts";

/** The seconds that the mirror has to extend a copy. */
const MARGIN = 3;
/** A search for due copies visits all of them, so it runs at most this often. */
export const CHECK_INTERVAL_MS = 250;
/** How many leases the source is asked about at once. */
const LOOKUPS_MAX = 128;

/** What the source has said about a lease. The times are those of its client's clock. */
export interface Expiry {
  /** The TTL for a copy, in seconds. */
  readonly ttl: number;
  /** The lease lasts at least until then. */
  readonly earliest: number;
  /** By then it has expired, unless it was renewed. The copy lasts `MARGIN` seconds longer. */
  readonly dueAt: number;
  /** The lease does not exist. A lease without time left does, and a keep-alive may still renew it. */
  readonly isGone: boolean;
}

/** A key as the source has it now. */
interface Latest {
  readonly kv: KeyValue;
  /** Undefined if the key has no lease. */
  readonly expiry: Expiry | undefined;
}

export interface ExpiringCopy extends Pick<KeyValue, "key" | "lease" | "modRevision"> {
  readonly dueAt: number;
}

/** Has one entry for each copy that the mirror may have to extend. */
export class Expiries {
  readonly #from: Client;
  readonly #clock: Clock;
  readonly #copies = new Map<string, ExpiringCopy>();
  #nextCheck = Infinity;

  constructor(from: Client) {
    this.#from = from;
    this.#clock = from.host.clock;
  }

  /** Reads the keys, and right afterwards their leases. Undefined for a key that does not exist. */
  async read(keys: readonly Uint8Array[], options: RetryOptions): Promise<readonly (Latest | undefined)[]> {
    if (keys.length === 0) return [];
    const found = await withRetry(this.#from, options, (call) => readKeys(this.#from, keys, call));
    const leases = found.map((kv) => kv?.lease ?? NO_LEASE);
    const expiries = await this.#fetchExpiries(leases, options);
    return found.map((kv) => kv && { kv, expiry: expiries.get(kv.lease) });
  }

  /**
   * When the copy of each key expires, if it does. A later put may have replaced the key's lease. The copy must last
   * until the watch reports that put, so it gets the expiry of the new lease.
   */
  async of(sources: readonly KeyValue[], options: RetryOptions): Promise<ReadonlyMap<KeyValue, Expiry | undefined>> {
    const leases = sources.map(({ lease }) => lease);
    const byLease = await this.#fetchExpiries(leases, options);
    const expiries = new Map(sources.map((source) => [source, byLease.get(source.lease)]));
    const outdated = sources.filter((source) => expiries.get(source)?.isGone);
    const keys = outdated.map(({ key }) => key);
    for (const [at, latest] of (await this.read(keys, options)).entries()) {
      const source = outdated[at]!;
      if (latest?.kv.createRevision === source.createRevision) expiries.set(source, latest.expiry);
    }
    return expiries;
  }

  /** Asks the source. A lease that is gone counts as expiring now. */
  async #fetchExpiries(leases: readonly LeaseId[], options: RetryOptions): Promise<ReadonlyMap<LeaseId, Expiry>> {
    const expiries = new Map<LeaseId, Expiry>();
    const askOne = (lease: LeaseId): Promise<void> =>
      withRetry(this.#from, options, async (call) => {
        const askedAt = this.#clock.now();
        const { ttl, grantedTtl } = await this.#from.lease.timeToLive(lease, call);
        // During an election, etcd may report that a lease never expires.
        const left = Math.max(0, Math.min(ttl, grantedTtl));
        // The source rounds down to whole seconds.
        const dueAt = this.#clock.now() + (left + 1) * 1_000;
        const earliest = askedAt + left * 1_000;
        // etcd also reports a negative TTL for an overdue lease, but with its granted TTL.
        const isGone = ttl < 0 && grantedTtl === 0;
        expiries.set(lease, { ttl: Math.min(left + 1 + MARGIN, TTL_MAX), earliest, dueAt, isGone });
      });
    const distinct = [...new Set(leases)].filter((lease) => lease !== NO_LEASE);
    for (let i = 0; i < distinct.length; i += LOOKUPS_MAX) {
      await Promise.all(distinct.slice(i, i + LOOKUPS_MAX).map(askOne));
    }
    return expiries;
  }

  /** The destination has got this key, with the TTL of `expiry`. */
  record({ key, lease, modRevision }: KeyValue, { dueAt }: Expiry): void {
    // The key may be a view of a whole response.
    this.#copies.set(toByteString(key), { key: unshared(key), lease, modRevision, dueAt });
    this.#nextCheck = Math.min(this.#nextCheck, dueAt);
  }

  forget(key: Uint8Array): void {
    this.#copies.delete(toByteString(key));
  }

  /** Whether it is time for `takeDue`. */
  get isDue(): boolean {
    return this.#clock.now() >= this.#nextCheck;
  }

  /** The copies that expire within `MARGIN` seconds. The caller records or forgets each of them. */
  takeDue(): readonly ExpiringCopy[] {
    const now = this.#clock.now();
    const due: ExpiringCopy[] = [];
    let next = Infinity;
    for (const copy of this.#copies.values()) {
      if (copy.dueAt <= now) due.push(copy);
      else next = Math.min(next, copy.dueAt);
    }
    this.#nextCheck = Math.max(next, now + CHECK_INTERVAL_MS);
    return due;
  }

  /** The copies whose lease the source has renewed since they were written. */
  async renewed(options: RetryOptions): Promise<readonly ExpiringCopy[]> {
    const copies = [...this.#copies.values()];
    const leases = copies.map(({ lease }) => lease);
    const expiries = await this.#fetchExpiries(leases, options);
    const now = this.#clock.now();
    return copies.filter(({ lease, dueAt }) => expiries.get(lease)!.earliest > dueAt || dueAt <= now);
  }
}
