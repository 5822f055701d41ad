/** The ranges of keys that hold the jobs of each state, and how they are read. */
import type { RequestOptions } from "../../../client/kv.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import { prefixEnd } from "../../../protocol/range.ts";
import type { RangeRequest } from "../../../protocol/requests.ts";
import { pagesOf } from "../../../transport/pagination.ts";
import { type IndexedJob, type JobFolder, NOT_RUN, PRIORITIES } from "../format.ts";
import { type QueueHost, wallNowOf, warnOfUnreadable } from "../host.ts";
import type { JobState, Priority } from "../job.ts";

/** A job's index key, or its key in `next/`. A held job has no `time`, so it is 0. */
export interface Found extends IndexedJob {
  readonly folder: JobFolder;
  /** The revision of the read. */
  readonly readAt: number;
  /** The JSON text, if it has been read. */
  readonly data?: string | undefined;
  /** See `Failure`. */
  readonly hinted?: boolean | undefined;
  /** True if this is the job as a repeated add has replaced it. The key is then that of `next/`. */
  readonly isReplaced?: boolean | undefined;
}

interface Place {
  readonly folder: JobFolder;
  /** Only for a waiting folder. */
  readonly priority?: Priority | undefined;
}

export interface Span extends Place {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
}

export function foundOf(host: QueueHost, place: Place, kv: KeyValue, readAt: number): Found | undefined {
  const job = decode(host, place, kv);
  if (job === undefined) warnOfUnreadable(host, kv);
  return job && { ...NOT_RUN, time: 0, ...job, folder: place.folder, readAt };
}

function decode({ format }: QueueHost, { folder, priority = "normal" }: Place, kv: KeyValue) {
  switch (folder) {
    case "ready":
    case "delayed":
      return format.waitingJobOf(folder, priority, kv);
    case "inbox":
    case "held":
      return format.heldJobOf(kv);
    case "next":
      return format.repeatedAddOf(kv);
    case "running":
      return format.runningJobOf(kv);
    case "failed":
      return format.failureOf(kv);
  }
}

export function stateOf(host: QueueHost, { folder, time }: Found, now: number = wallNowOf(host)): JobState {
  if (folder === "inbox" || folder === "next") return "held";
  return folder === "delayed" && time <= now ? "ready" : folder;
}

export function wholeFolder({ format }: QueueHost, folder: JobFolder, priority?: Priority): Span {
  const key = format.folder(folder, priority);
  return { folder, priority, key, rangeEnd: prefixEnd(key) };
}

/** The ranges of keys that hold the jobs of a state. `group` narrows only those that are sorted by group. */
export function spansOf(host: QueueHost, state: JobState, now: number, group?: string): readonly Span[] {
  const { format } = host;
  if (state === "running" || state === "failed") return [wholeFolder(host, state)];
  if (state === "held") {
    return (["held", "inbox"] as const).map((folder) => {
      const key = group === undefined ? format.folder(folder) : format.groupFolder(folder, group);
      return { folder, key, rangeEnd: prefixEnd(key) };
    });
  }
  return PRIORITIES.flatMap((priority) => {
    const [delayed, notDue] = [wholeFolder(host, "delayed", priority), format.waitingKey("delayed", priority, now + 1)];
    if (state === "delayed") return [{ ...delayed, key: notDue }];
    return [{ ...delayed, rangeEnd: notDue }, wholeFolder(host, "ready", priority)];
  });
}

/** Reads all spans at one revision: `at`, or that of the first read. */
export async function* scan(
  host: QueueHost,
  spans: readonly Span[],
  call: RequestOptions,
  at?: number,
): AsyncGenerator<readonly Found[]> {
  let revision = at;
  for (const span of spans) {
    const range: RangeRequest = { kind: "range", key: span.key, rangeEnd: span.rangeEnd, revision };
    for await (const { result } of pagesOf(range, (page) => host.client.request(page, call))) {
      const readAt = (revision ??= result.revision);
      yield result.kvs.flatMap((kv) => foundOf(host, span, kv, readAt) ?? []);
    }
  }
}
