/** Finds locks and elections. Each has keys that end with their lease, below one prefix. */
import { StoreError } from "../base/errors.ts";
import type { LeaseId } from "../base/ids.ts";
import type { Client } from "../client/client.ts";
import type { RequestOptions } from "../client/kv.ts";
import { holderOf, possibleFoldersOf } from "../concurrency/queue/format.ts";
import { endsWithLease, SLASH } from "../protocol/lock-keys.ts";
import type { LeaseDetails } from "../protocol/responses.ts";
import type { UiSession } from "./session.tsx";
import { toAddress } from "./text.ts";

const REFRESH_MS = 5_000;
/** Longer for a real etcd, where the search sends one request per lease. */
const ETCD_REFRESH_MS = 10_000;
/** While the member knows no leader, it responds only when this timeout expires. */
const NO_LEADER_TIMEOUT_MS = 1_000;
/** The search lists the keys of at most this many leases. */
const MAX_LISTED_LEASES = 50;
/** It lists the keys of a lease only up to this number. A lock has at most 64 names. */
const MAX_KEYS_OF_LEASE = 100;

export const searchIntervalMs = ({ isEtcd }: UiSession): number => (isEtcd ? ETCD_REFRESH_MS : REFRESH_MS);

/** A user may see its own key below a prefix without permission to read the whole prefix. */
export function ignorePermissionDenied(error: unknown): undefined {
  if (!StoreError.is(error, "PERMISSION_DENIED")) throw error;
}

/** `undefined` if the key does not end with its lease. */
function prefixOf(lease: LeaseId, key: Uint8Array | undefined): Uint8Array | undefined {
  if (key === undefined || !endsWithLease({ key, lease })) return undefined;
  const slashAt = key.lastIndexOf(SLASH);
  // A lock has a name.
  return slashAt > 0 ? key.subarray(0, slashAt + 1) : undefined;
}

/**
 * The prefixes by their address. The list of leases shows only one key of each, but a lock may have several names, and a
 * session several locks. Each such lease costs a request, so their number is limited.
 */
async function prefixesOf(client: Client, leases: readonly LeaseDetails[], options: RequestOptions) {
  const prefixes = new Map<string, Uint8Array>();
  const add = (lease: LeaseId, key: Uint8Array | undefined): void => {
    const prefix = prefixOf(lease, key);
    if (prefix !== undefined) prefixes.set(toAddress(prefix), prefix);
  };
  for (const { id, key } of leases) add(id, key);
  const hasLock = ({ id, key }: LeaseDetails): boolean => prefixOf(id, key) !== undefined;
  const withSeveral = leases.filter(({ keys }) => keys > 1).sort((a, b) => Number(hasLock(b)) - Number(hasLock(a)));
  const listed = withSeveral.filter(({ keys }) => keys <= MAX_KEYS_OF_LEASE).slice(0, MAX_LISTED_LEASES);
  await Promise.all(
    listed.map(async ({ id }) => {
      const lease = await client.lease.timeToLive(id, { ...options, keys: true }).catch(ignorePermissionDenied);
      for (const key of lease?.keys ?? []) add(id, key);
    }),
  );
  return { prefixes, isIncomplete: withSeveral.some((lease) => hasLock(lease) && !listed.includes(lease)) };
}

/**
 * Searches the leases that expire first. `locks` has the prefixes of locks and elections by their address. With `more`,
 * some may be missing.
 */
export async function searchLeases(client: Client, { isEtcd, leader }: UiSession, signal: AbortSignal) {
  const timeoutMs = leader === undefined && !isEtcd ? NO_LEADER_TIMEOUT_MS : REFRESH_MS;
  const { leases, more } = await client.lease.details({ by: "expiry", signal, timeoutMs });
  const { prefixes: locks, isIncomplete } = await prefixesOf(client, leases, { signal, timeoutMs });
  // The keys of a queue's workers end with their lease too.
  const candidates = [...locks].filter(([, name]) =>
    possibleFoldersOf(name).some(({ prefix, kind }) => kind === "workers" && prefix.length === name.length),
  );
  await Promise.all(
    candidates.map(async ([address, prefix]) => {
      // A lock may be named "workers" too.
      const options = { prefix: true, limit: 1, serializable: true, signal };
      const [kv] = (await client.get(prefix, options).catch(ignorePermissionDenied))?.kvs ?? [];
      if (kv !== undefined && holderOf(kv) !== undefined) locks.delete(address);
    }),
  );
  return { leases, more: more || isIncomplete, locks };
}
