/** Finds a job by its id, and lists the jobs of a state. */
import { compareBytes, decodeUtf8 } from "../../../base/bytes.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import { following, prefixEnd } from "../../../protocol/range.ts";
import type { RangeRequest } from "../../../protocol/requests.ts";
import { pagesOf } from "../../../transport/pagination.ts";
import { wallNowOf } from "../add/add.ts";
import { type IndexedJob, type JobFolder, NOT_RUN, placeOf, timeOfId } from "../format.ts";
import { type QueueHost, warnOfUnreadable } from "../host.ts";
import type { JobState } from "../job.ts";

/** A job's index key, or its key in `next/`. A held job has no `time`, so it is 0. */
export interface Found extends IndexedJob {
  readonly folder: JobFolder;
  /** The revision of the read. */
  readonly readAt: number;
  /** The JSON text, if the key itself has it. */
  readonly data?: string | undefined;
}

export interface FoundWithData extends Found {
  readonly data: string;
  /** The revision that has added the job. Undefined in `failed/` and `next/`. */
  readonly addedAt?: number | undefined;
}

function foundOf(host: QueueHost, folder: JobFolder, kv: KeyValue, readAt: number): Found | undefined {
  const job = decode(host, folder, kv);
  if (job === undefined) warnOfUnreadable(host, kv);
  return job && { ...NOT_RUN, time: 0, ...job, folder, readAt };
}

function decode({ format }: QueueHost, folder: JobFolder, kv: KeyValue) {
  switch (folder) {
    case "ready":
    case "delayed":
      return format.waitingJobOf(folder, kv);
    case "inbox":
    case "held":
      return format.heldJobOf(kv);
    case "next":
      return format.nextJobOf(kv);
    case "running":
      return format.runningJobOf(kv);
    case "failed":
      return format.failureOf(kv);
  }
}

export function stateOf(host: QueueHost, { folder, time }: Found): JobState {
  if (folder === "inbox" || folder === "next") return "held";
  return folder === "delayed" && time <= wallNowOf(host) ? "ready" : folder;
}

/** Reads at one revision, because the job may move meanwhile. */
export async function find(host: QueueHost, id: string, call: RequestOptions): Promise<FoundWithData | undefined> {
  const { client, format } = host;
  const { revision, kvs } = await client.get(format.dataKey(id), call);
  const [data] = kvs;
  const get = async (key: Uint8Array) => (await client.get(key, { revision, ...call })).kvs[0];
  const read = async (folder: JobFolder, key: Uint8Array): Promise<Found | undefined> => {
    const kv = await get(key);
    return kv && foundOf(host, folder, kv, revision);
  };
  const { group, tick, number, ...hint } = placeOf(await get(format.hintKey(id)));
  const head = group === undefined ? {} : placeOf(await get(format.headKey(group)));
  const time = hint.time ?? head.time ?? timeOfId(id);
  if (data === undefined) {
    const job = (await read("next", format.nextKey(id))) ?? (await read("failed", format.timedKey("failed", time, id)));
    return job as FoundWithData | undefined;
  }
  const withData = (job: Found) => ({ ...job, data: decodeUtf8(data.value), addedAt: data.createRevision });
  const reads = (["ready", "delayed"] as const).map((folder) => read(folder, format.timedKey(folder, time, id)));
  if (group !== undefined && tick !== undefined) reads.push(read("inbox", format.inboxKey(group, tick, id)));
  if (group !== undefined && number !== undefined) reads.push(read("held", format.heldKey(group, number)));
  const hinted = (await Promise.all(reads)).find((job) => job?.id === id);
  if (hinted !== undefined) return withData(hinted);
  // `running/` is short. Only a job that version 1 has added or moved needs the other two.
  const spans = (["running", "delayed", "ready"] as const).map((folder) => spanOf(folder, format.folder(folder)));
  for await (const jobs of scan(host, spans, call, revision)) {
    const job = jobs.find((each) => each.id === id);
    if (job !== undefined) return withData(job);
  }
  return undefined;
}

/** The failed job with this id that has failed last. */
export async function findFailed(
  host: QueueHost,
  id: string,
  call: RequestOptions,
): Promise<FoundWithData | undefined> {
  let last: Found | undefined;
  for await (const jobs of list(host, { state: "failed" }, call)) last = jobs.findLast((job) => job.id === id) ?? last;
  return last as FoundWithData | undefined;
}

interface Span {
  readonly folder: JobFolder;
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
}

const spanOf = (folder: JobFolder, key: Uint8Array, rangeEnd = prefixEnd(key)): Span => ({ folder, key, rangeEnd });

/** The ranges of keys that hold the jobs of a state. `group` narrows only those that are sorted by group. */
export function spansOf({ format }: QueueHost, state: JobState, now: number, group?: string): readonly Span[] {
  const whole = (folder: JobFolder): Span => spanOf(folder, format.folder(folder));
  const [delayed, notDue] = [whole("delayed"), format.timedKey("delayed", now + 1)];
  if (state === "ready") return [{ ...delayed, rangeEnd: notDue }, whole("ready")];
  if (state === "delayed") return [{ ...delayed, key: notDue }];
  if (state !== "held") return [whole(state)];
  const held = (["held", "inbox"] as const).map((folder) =>
    group === undefined ? whole(folder) : spanOf(folder, format.groupFolder(folder, group)),
  );
  return [...held, whole("next")];
}

export interface Selection {
  readonly state: JobState;
  readonly group?: string | undefined;
  /** A key. The spans of each state are in the order of their keys. */
  readonly after?: Uint8Array | undefined;
}

/** In pages, all at one revision. */
export async function* list(
  host: QueueHost,
  { state, group, after }: Selection,
  call: RequestOptions,
): AsyncGenerator<readonly Found[]> {
  const from = (key: Uint8Array) => (after !== undefined && compareBytes(after, key) >= 0 ? following(after) : key);
  const spans = spansOf(host, state, wallNowOf(host), group)
    .map((span) => ({ ...span, key: from(span.key) }))
    .filter(({ key, rangeEnd }) => compareBytes(key, rangeEnd) < 0);
  for await (const jobs of scan(host, spans, call))
    yield jobs.filter((job) => group === undefined || job.group === group);
}

async function* scan(
  host: QueueHost,
  spans: readonly Span[],
  call: RequestOptions,
  at?: number,
): AsyncGenerator<readonly Found[]> {
  let revision = at;
  for (const { folder, key, rangeEnd } of spans) {
    const range: RangeRequest = { kind: "range", key, rangeEnd, revision };
    for await (const { result } of pagesOf(range, (page) => host.client.request(page, call))) {
      const readAt = (revision ??= result.revision);
      yield result.kvs.flatMap((kv) => foundOf(host, folder, kv, readAt) ?? []);
    }
  }
}

/** Reads the data of a listed job. */
export async function withData(
  { client, format }: QueueHost,
  job: Found,
  call: RequestOptions,
): Promise<FoundWithData> {
  const data = job.data ?? (await client.getText(format.dataKey(job.id), { revision: job.readAt, ...call }));
  return { ...job, data: data ?? "" };
}
