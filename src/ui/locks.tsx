/** The "Locks" view: the holder of each lock, the leader of each election, their waiters, and the TTLs of leases. */
import { useRef } from "preact/hooks";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import { useMoments } from "./revision-picker.tsx";
import { timeOf } from "./revision-times.ts";
import { type PageSession, Trouble, useAnswer, useSession } from "./session.tsx";
import { duration, grouped, keyName, many, short, shown, toAddress } from "./text.ts";

const REFRESH_MS = 5_000;
/** Longer for a real etcd, where the view sends one request per lease. */
const ETCD_REFRESH_MS = 10_000;
/** While the member knows no leader, it responds only when this timeout expires. */
const LEADERLESS_MS = 1_000;
const QUEUES_MAX = 50;
const LEASES_MAX = 50;
const WAITERS_MAX = 20;

interface QueuedSession {
  readonly who: string;
  readonly ttl: number;
  readonly grantedTtl: number;
}

interface Queue {
  readonly name: Uint8Array;
  /**
   * The create revision of the holder's key. It is the fencing token: it is higher than that of every earlier holder.
   */
  readonly token: number;
  /** The revision at which the holder acquired the lock, unless that history is compacted. */
  readonly since: number | undefined;
  readonly places: readonly QueuedSession[];
  readonly count: number;
}

/** Each session waits in a queue with its own key. The key ends in the id of the session's lease. */
const suffix = (lease: bigint): string => `/${BigInt.asUintN(64, lease).toString(16)}`;

/** A user may see its own key in a queue without permission to read the whole queue. */
function unlessRefused(error: unknown): undefined {
  if (!StoreError.is(error, "PERMISSION_DENIED")) throw error;
}

/**
 * The revision since which a session holds the lock: when it joined the queue, or when its last predecessor left. A
 * real etcd's history is too slow for this query.
 */
async function heldSince(client: Client, name: Uint8Array, token: number, signal: AbortSignal) {
  const options = { prefix: true, noPut: true, prevKv: true, onlyReadable: true } as const;
  const watch = client.watch(name, { ...options, startRevision: token + 1, signal });
  let since = token;
  try {
    const { revision } = await watch.opened();
    watch.requestProgress();
    for await (const batch of watch) {
      for (const { kv, prevKv } of batch.events) if ((prevKv?.createRevision ?? token) < token) since = kv.modRevision;
      if (batch.revision >= revision) return since;
    }
  } catch (error) {
    if (!StoreError.is(error, "COMPACTED")) throw error;
  }
  return undefined;
}

/** `known` has the queues of the last response. */
async function read(client: Client, { isEtcd, leader }: PageSession, known: readonly Queue[], signal: AbortSignal) {
  const timeoutMs = leader === undefined && !isEtcd ? LEADERLESS_MS : REFRESH_MS;
  const { header, leases, more } = await client.lease.details({ by: "expiry", signal, timeoutMs });
  const byId = new Map(leases.map((lease) => [lease.id, lease]));
  const names = new Map<string, Uint8Array>();
  for (const { id, key } of leases) {
    if (key === undefined || !toAddress(key).endsWith(suffix(id))) continue;
    const name = key.subarray(0, key.length - suffix(id).length + 1);
    names.set(toAddress(name), name);
  }
  const queues = [...names.keys()]
    .sort()
    .slice(0, QUEUES_MAX)
    .map(async (address): Promise<Queue | undefined> => {
      const name = names.get(address)!;
      // A linearizable read would cost the other members work too.
      const order = { prefix: true, sort: { by: "create" }, limit: WAITERS_MAX, serializable: true } as const;
      const found = await client.get(name, { ...order, signal }).catch(unlessRefused);
      const { kvs, count } = found ?? { kvs: [], count: 0 };
      const places = kvs.filter(({ key, lease }) => toAddress(key).endsWith(suffix(lease)));
      if (places.length === 0) return undefined;
      const token = places[0]!.createRevision;
      const same = isEtcd ? { since: undefined } : known.find((queue) => queue.token === token);
      const since = same === undefined ? await heldSince(client, name, token, signal) : same.since;
      return {
        ...{ name, count, token, since },
        places: places.map(({ key, value, lease }) => {
          const { ttl = 0, grantedTtl = 1 } = byId.get(lease) ?? {};
          return {
            who: value.length > 0 ? short(shown(key, value).text) : `lease ${suffix(lease).slice(1)}`,
            ttl,
            grantedTtl,
          };
        }),
      };
    });
  return {
    leases,
    more,
    newest: { time: Date.now(), revision: header.revision },
    queues: (await Promise.all(queues)).filter((queue) => queue !== undefined),
    left: Math.max(0, names.size - QUEUES_MAX),
  };
}

export function Locks() {
  const session = useSession();
  const known = useRef<readonly Queue[]>([]);
  const { answer, error } = useAnswer(
    async (client, signal) => {
      const found = await read(client, session, known.current, signal);
      known.current = found.queues;
      return found;
    },
    session.isEtcd ? ETCD_REFRESH_MS : REFRESH_MS,
  );
  const moments = useMoments(answer?.newest);
  return (
    <>
      <h1 class="unseen">Locks</h1>
      <Trouble error={error} />
      <div class="locks">
        <section>
          <div class="head">
            <h2>Who has it, and who waits</h2>
          </div>
          <div class="sheet">
            {answer?.queues.map(({ name, token, since, places, count }) => (
              <div class="queue" key={toAddress(name)}>
                <h3>
                  <span class="key">{keyName(name.subarray(0, -1))}</span>{" "}
                  <span class="soft">
                    {since !== undefined && `since ${timeOf(moments, since)}, `}token {grouped(token)}
                  </span>
                </h3>
                <ol>
                  {places.map((place, i) => (
                    <li key={place.who} class={i === 0 ? "holds" : ""}>
                      <span class="turn" role="img" aria-label={i === 0 ? "has it" : `waits as number ${i}`}>
                        {i === 0 ? "●" : i}
                      </span>
                      <span class="key">{place.who}</span>
                      <Left {...place} />
                    </li>
                  ))}
                </ol>
                {count > places.length && <p class="soft small">{many(count - places.length, "more")} wait.</p>}
              </div>
            ))}
            {answer !== undefined && answer.left > 0 && (
              <p class="soft empty">{many(answer.left, "more lock")} or elections are not shown.</p>
            )}
            {answer?.queues.length === 0 && <p class="soft empty">There is no lock or election to show.</p>}
          </div>
        </section>
        <section>
          <div class="head">
            <h2>Leases</h2> <span class="soft">those that end first</span>
          </div>
          <table class="sheet rows">
            <thead>
              <tr>
                <th>what ends with it</th>
                <th>time left</th>
              </tr>
            </thead>
            <tbody>
              {answer?.leases.slice(0, LEASES_MAX).map(({ id, key, keys, ttl, grantedTtl }) => (
                <tr key={String(id)}>
                  <td>
                    {key === undefined ? (
                      <span class="soft">no key</span>
                    ) : (
                      <a class="key" href={`#/keys/${toAddress(key)}`}>
                        {keyName(key)}
                      </a>
                    )}
                    {keys > 1 && <span class="soft"> and {many(keys - 1, "other")}</span>}
                  </td>
                  <td>
                    <Left ttl={ttl} grantedTtl={grantedTtl} />
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
          {answer !== undefined && (answer.more || answer.leases.length > LEASES_MAX) && (
            <p class="soft empty">
              {answer.more
                ? "There are more leases than the page can read, so it may not show all locks."
                : `${many(answer.leases.length - LEASES_MAX, "more lease")} end later.`}
            </p>
          )}
          {answer?.leases.length === 0 && <p class="soft empty">There is no lease to show.</p>}
        </section>
      </div>
    </>
  );
}

function Left({ ttl, grantedTtl }: Pick<QueuedSession, "ttl" | "grantedTtl">) {
  return (
    <span class="left">
      <meter min={0} low={grantedTtl / 3} optimum={grantedTtl} max={grantedTtl} value={ttl} aria-label="Time left" />
      <span>{ttl <= 0 ? "over" : ttl < 120 ? `${ttl} s` : duration(ttl * 1_000)}</span>
    </span>
  );
}
