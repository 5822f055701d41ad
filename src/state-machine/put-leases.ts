/** The leases that the puts of one command use, grant and revoke (decision 45). */
import { StoreError } from "../base/errors.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";
import { NO_KEY } from "../kv/key-index.ts";
import type { Store } from "../kv/store.ts";
import type { PutLeases } from "../kv/txn.ts";
import type { Lessor } from "../lease/lessor.ts";
import { type PutRequest, TTL_MAX } from "../protocol/requests.ts";
import { DEDICATED_IDS, dedicatedLease, dedicatedPrefix, isDedicated, namedLease } from "../protocol/ttl-puts.ts";
import type { Envelope } from "./command.ts";

/**
 * The distance to the next id, if one is taken. It is odd, so the search reaches every id. It is large, so the search
 * does not take the ids of the next revisions.
 */
const ID_STEP = 0x1e37_79b1;

export interface LeaseContext {
  readonly store: Store;
  readonly lessor: Lessor;
  readonly counts: { leasesGranted: number; leasesRevoked: number };
}

export class CommandLeases implements PutLeases {
  readonly #context: LeaseContext;
  readonly #caller: Pick<Envelope, "user" | "clientId">;
  /** The ids that the puts checked so far have chosen for their new leases. */
  #named: Set<LeaseId> | undefined;
  /** The dedicated leases that keys had before their puts. */
  #replaced: LeaseId[] | undefined;

  constructor(context: LeaseContext, caller: Pick<Envelope, "user" | "clientId">) {
    this.#context = context;
    this.#caller = caller;
  }

  check(put: PutRequest): void {
    const id = namedLease(put);
    if (put.ttl !== undefined && put.ttl > TTL_MAX) throw new StoreError("LEASE_TTL_TOO_LARGE");
    if (id === undefined) return;
    if (put.ttl === undefined) {
      if (!this.#isTaken(id)) throw new StoreError("LEASE_NOT_FOUND");
    } else if (this.#isTaken(id)) throw new StoreError("LEASE_EXISTS", { details: { leaseId: id } });
    else (this.#named ??= new Set()).add(id);
  }

  grant(put: PutRequest, ttl: number): { readonly id: LeaseId; readonly grantedTtl: number } {
    const { store, lessor, counts } = this.#context;
    const prefix = dedicatedPrefix(put.key);
    const key = store.keys.find(put.key);
    const before = key === NO_KEY ? NO_LEASE : lessor.leaseOf(key);
    if (isDedicated(before, prefix)) (this.#replaced ??= []).push(before);
    counts.leasesGranted += 1;
    return lessor.grant(namedLease(put) ?? this.#freeId(prefix), ttl, this.#caller.user);
  }

  /** Call this after the command's last operation, because a later put may attach its key to a replaced lease. */
  revokeReplaced(): void {
    if (this.#replaced === undefined) return;
    const { lessor, counts } = this.#context;
    for (const id of this.#replaced) {
      const lease = lessor.lookup(id);
      // Two keys with the same checksum may have shared the lease, so it may be revoked already.
      if (lease === undefined || lease.keys !== undefined) continue;
      lessor.revoke(id);
      counts.leasesRevoked += 1;
    }
  }

  #isTaken(id: LeaseId): boolean {
    return this.#context.lessor.lookup(id) !== undefined || this.#named?.has(id) === true;
  }

  /**
   * With the revision, a key's new lease gets another id than the earlier ones, whose expiry may still be in flight.
   * With the client's random id, other users cannot guess it.
   */
  #freeId(prefix: bigint): LeaseId {
    let suffix = (this.#caller.clientId % DEDICATED_IDS) + this.#context.store.revision;
    for (; ; suffix += ID_STEP) {
      suffix %= DEDICATED_IDS;
      const id = dedicatedLease(prefix, suffix);
      if (id !== NO_LEASE && !this.#isTaken(id)) return id;
    }
  }
}
