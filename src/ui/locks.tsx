/** The "Locks" view: the holder of each lock, the leader of each election, their waiters, and the TTLs of leases. */

import { useRef } from "preact/hooks";
import { decodeUtf8, encodeUtf8 } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { formatId, type LeaseId } from "../base/ids.ts";
import type { Client } from "../client/client.ts";
import { type LockQueueEntry, lockStatus } from "../concurrency/locks/status.ts";
import { READERS } from "../lock-queue/sharing.ts";
import { ignorePermissionDenied, searchIntervalMs, searchLeases } from "./leased-prefixes.ts";
import { useQueryParam } from "./location.ts";
import { StaleBanner, useRevisions } from "./revision-picker.tsx";
import { timeOf } from "./revision-times.ts";
import { MASK } from "./secrets.ts";
import { ErrorBanner, type UiSession, useQuery, useSession } from "./session.tsx";
import { displayValue, duration, formatCount, keyName, NO_VALUE, pluralize, toAddress, truncate } from "./text.ts";

const MAX_QUEUES = 50;
const MAX_LEASES = 50;
const MAX_WAITERS = 20;
/** The mark of a shared lock ends with these two. */
const [BRACKET, SPACE] = [0x5d, 0x20];

interface QueuedSession {
  readonly lease: LeaseId;
  /** The value of the session's key, without the mark of a shared lock. It is "" if it is secret. */
  readonly value: string;
  /** Such as "4312@web-7", if the value says only that. This is no data of an application, so it is never hidden. */
  readonly process: string | undefined;
  /** Such as "weight 8" or "reader". */
  readonly share: string | undefined;
  /** `undefined` if the lease is not among those that the view has loaded. */
  readonly ttl: number | undefined;
  readonly grantedTtl: number;
}

interface Queue {
  readonly name: Uint8Array;
  /**
   * The create revision of the holder's key. It is the fencing token: it is higher than that of every earlier holder.
   */
  readonly fencingToken: number;
  /** The revision at which the holder acquired the lock, unless that history is compacted. */
  readonly since: number | undefined;
  /** The number of holders that the oldest key allows. `undefined` if it is exclusive. */
  readonly permits: number | undefined;
  /** So many of the first `contenders` hold the lock. */
  readonly holders: number;
  readonly contenders: readonly QueuedSession[];
  readonly count: number;
}

function describe({
  kv,
  pid,
  host,
  permits,
  weight,
}: LockQueueEntry): Pick<QueuedSession, "value" | "process" | "share"> {
  const bytes =
    permits === undefined ? kv.value : kv.value.subarray(kv.value.indexOf(SPACE, kv.value.indexOf(BRACKET)) + 1);
  const { text } = displayValue(kv.key, bytes);
  const process = `${pid}@${host}`;
  return {
    value: text === MASK ? "" : truncate(text),
    process: decodeUtf8(bytes) === process ? truncate(process) : undefined,
    share: permits === READERS ? "reader" : weight === undefined ? undefined : `weight ${formatCount(weight)}`,
  };
}

/**
 * The revision since which a session holds the lock: when it joined the queue, or when its last predecessor left. A
 * real etcd's history is too slow for this query.
 */
async function heldSince(client: Client, name: Uint8Array, fencingToken: number, signal: AbortSignal) {
  const options = { prefix: true, noPut: true, prevKv: true, onlyReadable: true } as const;
  const watch = client.watch(name, { ...options, startRevision: fencingToken + 1, signal });
  let since = fencingToken;
  try {
    const { revision } = await watch.opened();
    watch.requestProgress();
    for await (const batch of watch) {
      for (const { kv, prevKv } of batch.events)
        if ((prevKv?.createRevision ?? fencingToken) < fencingToken) since = kv.modRevision;
      if (batch.revision >= revision) return since;
    }
  } catch (error) {
    if (!StoreError.is(error, "COMPACTED")) throw error;
  }
  return undefined;
}

/** Reads the queues whose names begin with `prefix`. `known` has the queues of the last response. */
async function read(client: Client, session: UiSession, prefix: string, known: readonly Queue[], signal: AbortSignal) {
  const { leases, more, locks: names } = await searchLeases(client, session, signal);
  const byId = new Map(leases.map((lease) => [lease.id, lease]));
  const start = toAddress(encodeUtf8(prefix));
  const matches = [...names.keys()].filter((address) => address.startsWith(start));
  const queues = matches
    .sort()
    .slice(0, MAX_QUEUES)
    .map(async (address): Promise<Queue | undefined> => {
      const name = names.get(address)!;
      // A linearizable read would cost the other members work too.
      const options = { limit: MAX_WAITERS, serializable: true, signal };
      const status = await lockStatus(client, name.subarray(0, -1), options).catch(ignorePermissionDenied);
      const contenders = status === undefined ? [] : [...status.holders, ...status.waiters];
      if (status === undefined || contenders.length === 0) return undefined;
      const { kv, permits } = contenders[0]!;
      const [fencingToken, holders, count] = [
        kv.createRevision,
        status.holders.length,
        contenders.length + status.omitted,
      ];
      // Shared holders have no common start.
      const same =
        session.isEtcd || permits !== undefined
          ? { since: undefined }
          : known.find((queue) => queue.fencingToken === fencingToken && toAddress(queue.name) === address);
      const since = same === undefined ? await heldSince(client, name, fencingToken, signal) : same.since;
      return {
        ...{ name, count, fencingToken, since, permits, holders },
        contenders: contenders.map((entry) => {
          const { ttl, grantedTtl = 1 } = byId.get(entry.kv.lease) ?? {};
          return { lease: entry.kv.lease, ...describe(entry), ttl, grantedTtl };
        }),
      };
    });
  return {
    leases,
    more,
    queues: (await Promise.all(queues)).filter((queue) => queue !== undefined),
    left: Math.max(0, matches.length - MAX_QUEUES),
  };
}

export function Locks() {
  const session = useSession();
  const [prefix, setPrefix] = useQueryParam("prefix");
  const known = useRef<readonly Queue[]>([]);
  const { response, error } = useQuery(
    async (client, signal) => {
      const found = await read(client, session, prefix, known.current, signal);
      known.current = found.queues;
      return found;
    },
    searchIntervalMs(session),
    prefix,
  );
  const { samples = [], isStale = false } = useRevisions().revisions ?? {};
  const isOutdated = isStale || error !== undefined;
  return (
    <>
      <h1 class="visually-hidden">Locks</h1>
      <ErrorBanner error={error} />
      {isStale && <StaleBanner shows="at most the locks from before" />}
      <div class={isOutdated ? "locks stale" : "locks"}>
        <section>
          <div class="section-header">
            <h2>Locks and elections</h2>
            <input
              class="mono"
              type="search"
              placeholder="Filter by prefix"
              aria-label="Filter locks by prefix"
              value={prefix}
              onInput={({ currentTarget }) => setPrefix(currentTarget.value)}
            />
          </div>
          <div class="card">
            {response?.queues.map(({ name, fencingToken, since, permits, holders, contenders, count }) => (
              <div class="queue" key={toAddress(name)}>
                <h3>
                  <span class="key">{keyName(name.subarray(0, -1))}</span>{" "}
                  <span class="muted">
                    {since !== undefined && `since ${timeOf(samples, since)}, `}
                    {permits === undefined
                      ? `fencing token ${formatCount(fencingToken)}`
                      : permits === READERS
                        ? "read lock"
                        : `semaphore, ${pluralize(permits, "permit")}`}
                  </span>
                </h3>
                <ol>
                  {contenders.map((contender, i) => (
                    <li key={i} class={i < holders ? "holder" : ""}>
                      <span
                        class="position"
                        role="img"
                        aria-label={i < holders ? "holder" : `waiter ${i - holders + 1}`}
                      >
                        {i < holders ? "●" : i - holders + 1}
                      </span>
                      <span>
                        <span class="key">
                          {contender.process ??
                            ((!session.isMasked && contender.value) || `lease ${formatId(contender.lease)}`)}
                        </span>{" "}
                        {contender.share !== undefined && <span class="chip">{contender.share}</span>}
                      </span>
                      <TimeLeft {...contender} />
                    </li>
                  ))}
                </ol>
                {count > contenders.length && (
                  <p class="muted small">
                    and{" "}
                    {holders === MAX_WAITERS
                      ? pluralize(count - contenders.length, "more holder or waiter", "more holders or waiters")
                      : pluralize(count - contenders.length, "more waiter")}
                  </p>
                )}
              </div>
            ))}
            {response !== undefined && response.left > 0 && (
              <p class="muted empty">
                {pluralize(response.left, "more lock or election", "more locks or elections")} not shown.
              </p>
            )}
            {response?.more === true && (
              <p class="muted empty">
                There are more leases than the web UI can search, so locks may be missing here. Search Keys for a lock's
                name.
              </p>
            )}
            {response?.queues.length === 0 && !response.more && (
              <p class="muted empty">No locks or elections{prefix !== "" && " with this prefix"}.</p>
            )}
          </div>
        </section>
        <section>
          <div class="section-header">
            <h2>Leases</h2> <span class="muted">next to expire first</span>
          </div>
          <table class="card rows">
            <thead>
              <tr>
                <th>attached keys</th>
                <th>remaining TTL</th>
              </tr>
            </thead>
            <tbody>
              {response?.leases.slice(0, MAX_LEASES).map(({ id, key, keys, ttl, grantedTtl }) => (
                <tr key={String(id)}>
                  <td>
                    {key === undefined ? (
                      <span class="muted">no key</span>
                    ) : (
                      <a class="key" href={`#/keys/${toAddress(key)}`}>
                        {keyName(key)}
                      </a>
                    )}
                    {keys > 1 && <span class="muted"> and {pluralize(keys - 1, "other")}</span>}
                  </td>
                  <td>
                    <TimeLeft ttl={ttl} grantedTtl={grantedTtl} />
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
          {response !== undefined && response.leases.length > MAX_LEASES && (
            <p class="muted empty">
              {response.more ? "More leases" : pluralize(response.leases.length - MAX_LEASES, "more lease")} will expire
              later.
            </p>
          )}
          {response?.leases.length === 0 && <p class="muted empty">No leases.</p>}
        </section>
      </div>
    </>
  );
}

function TimeLeft({ ttl, grantedTtl }: Pick<QueuedSession, "ttl" | "grantedTtl">) {
  if (ttl === undefined) return <span class="ttl">{NO_VALUE}</span>;
  return (
    <span class="ttl">
      <meter
        min={0}
        low={grantedTtl / 3}
        optimum={grantedTtl}
        max={grantedTtl}
        value={ttl}
        aria-label="Remaining TTL"
      />
      <span>{ttl <= 0 ? "expired" : ttl < 120 ? `${ttl} s` : duration(ttl * 1_000)}</span>
    </span>
  );
}
