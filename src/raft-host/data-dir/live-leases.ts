/**
 * The leases that go on when a running cluster goes back (docs/internals/design/backups.md#after-a-recovery). A lock
 * may be one key on a lease, and its holder may ignore a failed keep-alive. So such a key must neither vanish nor
 * expire while its holder runs.
 */
import { copyBytes } from "../../base/bytes.ts";
import type { Lease } from "../../lease/lease.ts";
import type { Clock } from "../../platform/clock.ts";
import { endsWithLease } from "../../protocol/lock-keys.ts";
import type { PutRequest } from "../../protocol/requests.ts";
import { isTtlOf } from "../../protocol/ttl-puts.ts";
import type { LiveLease } from "../../state-machine/command.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";

/** In seconds. A lease that lasts longer probably has data, such as a cache, which must go back. */
const LIVE_TTL_MAX = 300;
/** The founder has all values in memory. So the leases with a value that is too large for a lock share a budget. */
const SMALL_VALUE_BYTES = 1 << 10;
const LARGE_VALUES_BYTES_MAX = 32 << 20;
const STEPS_PER_ITERATION = 500;

export interface LiveLeases {
  readonly leases: readonly LiveLease[];
  /** The present keys of these leases. */
  readonly puts: readonly PutRequest[];
}

/** `sealed` is the last state of the running cluster. It no longer changes, so the scan may yield. */
export async function liveLeasesOf(sealed: StateMachine, clock: Clock): Promise<LiveLeases> {
  const leases: LiveLease[] = [];
  const puts: PutRequest[] = [];
  let budget = LARGE_VALUES_BYTES_MAX;
  let steps = 0;
  const pause = (): Promise<void> => new Promise((resolve) => clock.defer(resolve));

  /** None if they exceed the budget. */
  async function putsOf({ id, keys }: Lease): Promise<readonly PutRequest[]> {
    const own: PutRequest[] = [];
    let left = budget;
    for (const number of keys) {
      if (++steps % STEPS_PER_ITERATION === 0) await pause();
      const key = sealed.store.keys.nameOf(number).slice();
      // A key in a queue would get another place and another fencing token. A key with a `ttl` is data.
      if (endsWithLease({ key, lease: id }) || isTtlOf(key, id)) continue;
      const value = copyBytes(sealed.rangeOne({ kind: "range", key })!.kvs[0]!.value);
      if (value.length > SMALL_VALUE_BYTES) left -= value.length;
      if (left < 0) return [];
      own.push({ kind: "put", key, value, lease: id });
    }
    budget = left;
    return own;
  }

  for (const lease of sealed.lessor.leases()) {
    if (++steps % STEPS_PER_ITERATION === 0) await pause();
    const own = lease.grantedTtl <= LIVE_TTL_MAX ? await putsOf(lease) : [];
    if (own.length === 0) continue;
    for (const put of own) puts.push(put);
    // Only a failed keep-alive tells a holder that one of its keys is gone.
    const isRenewable = lease.isRenewable && own.length === lease.keyCount;
    leases.push({ id: lease.id, ttl: lease.grantedTtl, owner: lease.owner, isRenewable });
  }
  return { leases, puts };
}
