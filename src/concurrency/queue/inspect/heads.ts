/** What the held jobs of a group wait for. */
import type { Client } from "../../../client/client.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import { type Place, placeOf } from "../format.ts";
import { type QueueHost, queueHost, wallNowOf } from "../host.ts";
import type { StoredJob } from "../job.ts";
import { oldestHeads } from "./list.ts";
import { spansOf } from "./spans.ts";
import { storedJob } from "./stored-jobs.ts";

/** If more groups have held jobs, the oldest heads show which of them have waited longest. */
const GROUPS_MAX = 20;

export interface WaitingGroup {
  readonly group: string;
  /** For how long the head has been the first job. */
  readonly waitedMs: number;
  readonly held: number;
  /** Undefined if it has just ended, or if somebody has deleted its keys. */
  readonly head: StoredJob | undefined;
}

/** The `id` of the group's head, and the `time` since which it is the head. Both are undefined if the group has none. */
export async function placeOfHead({ client, format }: QueueHost, group: string, call: RequestOptions): Promise<Place> {
  return placeOf((await client.get(format.headKey(group), call)).kvs[0]);
}

/** The only job of the group that is ready, delayed or running. */
export async function headJob(host: QueueHost, group: string, call: RequestOptions): Promise<StoredJob | undefined> {
  const { id } = await placeOfHead(host, group, call);
  const job = id === undefined ? undefined : await storedJob(host, id, call);
  return job?.group === group && job.state !== "failed" ? job : undefined;
}

export async function countHeld(host: QueueHost, group: string, call: RequestOptions): Promise<number> {
  const reads = spansOf(host, "held", 0, group).map(({ key, rangeEnd }) =>
    host.client.get(key, { rangeEnd, countOnly: true, ...call }),
  );
  return (await Promise.all(reads)).reduce((sum, { count }) => sum + count, 0);
}

/** The groups with held jobs whose heads have been first for the longest time. */
export async function waitingGroups(
  client: Client,
  name: Uint8Array,
  limit: number,
  call: RequestOptions,
): Promise<readonly WaitingGroup[]> {
  const host = queueHost(client, name);
  const { format } = host;
  // The oldest heads alone would not do: hundreds of them may hold no job.
  const { entries, more } = await client.children(format.folder("held"), { limit: GROUPS_MAX, ...call });
  const names = new Set([
    ...entries.flatMap(({ key }) => format.groupOfFolder("held", key) ?? []),
    ...(more ? await oldestHeads(host, GROUPS_MAX, call) : []).flatMap(({ group }) => group ?? []),
  ]);
  const now = wallNowOf(host);
  const groups = await Promise.all(
    [...names].map(async (group) => {
      const [{ time = now }, held] = await Promise.all([placeOfHead(host, group, call), countHeld(host, group, call)]);
      return { group, waitedMs: Math.max(0, now - time), held };
    }),
  );
  const oldest = groups.filter(({ held }) => held > 0).sort((a, b) => b.waitedMs - a.waitedMs);
  return await Promise.all(
    oldest.slice(0, limit).map(async (each) => ({ ...each, head: await headJob(host, each.group, call) })),
  );
}
