/** Lists and counts the jobs of a state. */
import { compareBytes } from "../../../base/bytes.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import { op } from "../../../client/txn.ts";
import { following, prefixEnd } from "../../../protocol/range.ts";
import { type Place, placeOf, type WaitingFolder } from "../format.ts";
import { type QueueHost, wallNowOf } from "../host.ts";
import { inParallel } from "../in-parallel.ts";
import type { JobState, Priority, QueueCounts } from "../job.ts";
import { type Located, locateByHint, repeatedJobOf, searchIndexes } from "./find.ts";
import { type Found, type Span, scan, spansOf, stateOf } from "./spans.ts";

export const STATES: readonly JobState[] = ["ready", "delayed", "held", "running", "failed"];
/** Each repeated add that no worker has dealt with takes several reads. Further jobs show at their old times. */
const REPEATED_ADDS_MAX = 100;
/** The lowest `maxTxnOps` that a queue works with. */
const TXN_READS_MAX = 9;

interface Repeated {
  readonly added: Found;
  /** The waiting job that it replaces. */
  readonly old: Found | undefined;
}

async function repeatedAdds(host: QueueHost, call: RequestOptions, at?: number) {
  const { client, format } = host;
  const range = { prefix: true, keysOnly: true, limit: REPEATED_ADDS_MAX, revision: at, ...call };
  const response = await client.get(format.folder("next"), range);
  const [revision, located] = [at ?? response.revision, [] as Located[]];
  await inParallel([...response.kvs.entries()], async ([i, kv]) => {
    located[i] = await locateByHint(host, format.idOfNext(kv), call, revision);
  });
  const repeated = (await searchIndexes(host, located, call)).flatMap(({ job, next }): Repeated | [] =>
    next ? { added: repeatedJobOf(host, job, next), old: job?.folder === "running" ? undefined : job } : [],
  );
  return { revision, repeated };
}

export interface Selection {
  readonly state: JobState;
  readonly group?: string | undefined;
  /** The key of a job of this state. */
  readonly after?: Uint8Array | undefined;
}

/** In pages, all at one revision. The jobs that a repeated add has replaced come last. */
export async function* list(
  host: QueueHost,
  { state, group, after }: Selection,
  call: RequestOptions,
): AsyncGenerator<readonly Found[]> {
  const [{ format }, now] = [host, wallNowOf(host)];
  const isWaiting = state !== "running" && state !== "failed";
  const { revision, repeated } = isWaiting ? await repeatedAdds(host, call) : { revision: undefined, repeated: [] };
  const replacedIds = new Set(repeated.map(({ old }) => old?.id));
  const isInGroup = (job: Found): boolean => group === undefined || job.group === group;
  const isAmongRepeated = after !== undefined && format.isSameFolder(after, format.folder("next"));
  const spans = isAmongRepeated ? [] : spansAfter(host, spansOf(host, state, now, group), after);
  for await (const jobs of scan(host, spans, call, revision))
    yield jobs.filter((job) => isInGroup(job) && !replacedIds.has(job.id));
  const added = repeated.map((each) => each.added).filter((job) => isInGroup(job) && stateOf(host, job, now) === state);
  yield isAmongRepeated ? added.filter(({ key }) => compareBytes(key, after) > 0) : added;
}

/** The spans are in the order of the priorities, and not in that of their keys. */
function spansAfter({ format }: QueueHost, spans: readonly Span[], after: Uint8Array | undefined): readonly Span[] {
  const index = after === undefined ? -1 : spans.findIndex(({ key }) => format.isSameFolder(key, after));
  if (after === undefined || index < 0) return spans;
  const [first, rest] = [spans[index]!, spans.slice(index + 1)];
  const key = compareBytes(after, first.key) < 0 ? first.key : following(after);
  return compareBytes(key, first.rangeEnd) < 0 ? [{ ...first, key }, ...rest] : rest;
}

export async function countsOf(host: QueueHost, call: RequestOptions): Promise<QueueCounts> {
  const [{ client, format }, now] = [host, wallNowOf(host)];
  const spans = STATES.flatMap((state) => spansOf(host, state, now).map((span) => ({ ...span, state })));
  const folders = (["workers", "next"] as const).map((folder) => format.folder(folder));
  const ranges = [...folders.map((key) => ({ key, rangeEnd: prefixEnd(key) })), ...spans];
  const read = (some: typeof ranges, revision?: number) => {
    const reads = some.map(({ key, rangeEnd }) => op.get(key, { rangeEnd, revision, countOnly: true }));
    return client
      .txn()
      .then(...reads)
      .commit(call);
  };
  const { results, revision } = await read(ranges.slice(0, TXN_READS_MAX));
  const [workers, next, ...jobs] = [...results, ...(await read(ranges.slice(TXN_READS_MAX), revision)).results];
  const counts = { ready: 0, delayed: 0, held: 0, running: 0, failed: 0, workers: workers!.count };
  for (const [i, { state }] of spans.entries()) counts[state] += jobs[i]!.count;
  for (const { added, old } of next!.count === 0 ? [] : (await repeatedAdds(host, call, revision)).repeated) {
    counts[stateOf(host, added, now)] += 1;
    if (old !== undefined) counts[stateOf(host, old, now)] -= 1;
  }
  return counts;
}

/** The jobs of all states. */
export const totalOf = (counts: QueueCounts): number => STATES.reduce((sum, state) => sum + counts[state], 0);

/** For how many milliseconds the oldest ready job of each priority has been due. */
export async function readyAgesOf(host: QueueHost, call: RequestOptions): Promise<Record<Priority, number>> {
  const [{ client, format }, now] = [host, wallNowOf(host)];
  const ages = { high: 0, normal: 0, low: 0 };
  await inParallel(spansOf(host, "ready", now), async ({ folder, priority = "normal", key, rangeEnd }) => {
    const [kv] = (await client.get(key, { rangeEnd, limit: 1, keysOnly: true, ...call })).kvs;
    const time = kv && format.timedIndexOf(folder as WaitingFolder, priority, kv)?.time;
    ages[priority] = Math.max(ages[priority], now - (time ?? now));
  });
  return ages;
}

/** The heads that have been the first job of their group for the longest time. Only a hand-over puts the key of a head. */
export async function oldestHeads(
  { client, format }: QueueHost,
  limit: number,
  call: RequestOptions,
): Promise<readonly Place[]> {
  const { kvs } = await client.get(format.folder("heads"), { prefix: true, sort: { by: "mod" }, limit, ...call });
  return kvs.map((kv) => ({ ...placeOf(kv), group: format.groupOfHead(kv) }));
}
