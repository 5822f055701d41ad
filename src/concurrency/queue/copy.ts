/**
 * Copies a queue into a store that may have the same queue, with running workers: for `quorate mirror`, and for the restores
 * of the web UI. A copy key by key would mix two jobs with one id, or with one number in a group.
 *
 * - A job is copied whole, in one transaction, and only if the target lacks its id. Nothing is overwritten.
 * - Each store numbers a group's jobs by itself. So the queue is left out if the target has other jobs of groups.
 * - A group gets its keys in `heads/` and `tails/` first, and its head last. In between, no job of it runs, and new jobs
 *   line up behind the numbered ones. A later copy knows such a group, and completes the queue.
 */
import { compareBytes, decodeUtf8, toByteString, unshared } from "../../base/bytes.ts";
import type { ReadOptions } from "../../client/kv.ts";
import type { ClientView } from "../../client/namespace.ts";
import type { KeyValue } from "../../protocol/key-value.ts";
import type { Compare } from "../../protocol/requests.ts";
import { parsedOrUndefined } from "../json.ts";
import {
  type PossibleFolder,
  PRIORITIES,
  placeOf,
  placeValue,
  possibleFoldersOf,
  QueueFormat,
  scheduleOf,
  WAITING_FOLDERS,
} from "./format.ts";
import type { Priority } from "./job.ts";
import { hasValue, isUnchanged } from "./writes.ts";

/** A step has at most four keys, and etcd allows 128 reads in a transaction. */
const BATCH_STEPS = 32;

/** A key that shows by its name and its value that it belongs to a queue. The keys in `data/` and `at/` do not. */
export interface Entry extends Pick<KeyValue, "key" | "modRevision"> {
  /** The name of the queue, as a byte string. */
  readonly queue: string;
  readonly folder: string;
  /** Only for the keys of a job. */
  readonly id?: string | undefined;
  /** Only for a job that has a place in its group. */
  readonly group?: string | undefined;
  /** A job in the inbox has none yet. */
  readonly number?: number | undefined;
  /** The value, only in `heads/` and `tails/`. */
  readonly place?: string | undefined;
}

/** The keys of a queue at one revision, without their values. */
export interface QueueKeys {
  readonly entries: readonly Entry[];
  /** The mod revision of each key, by its byte string. Other keys may be among them. */
  readonly revisions: ReadonlyMap<string, number>;
}

/** A transaction that puts keys with the values of the source. */
export interface Step {
  readonly keys: readonly Uint8Array[];
  readonly compare: readonly Compare[];
  /** If the conditions of such a step fail, the group has not got all of its jobs. */
  readonly group?: string | undefined;
}

export interface CopyPlan {
  /** Write the batches in this order, and never two in one transaction. */
  readonly batches: readonly (readonly Step[])[];
  /** The groups that cannot take their jobs. */
  readonly groupsLeftOut: readonly string[];
}

type Fields = Pick<Entry, "id" | "group" | "number" | "place">;

function fieldsOf(format: QueueFormat, folder: string, priority: Priority, kv: KeyValue): Fields | undefined {
  switch (folder) {
    case "ready":
    case "delayed":
      return format.waitingJobOf(folder, priority, kv);
    case "running":
      return format.runningJobOf(kv);
    case "held":
      return format.heldJobOf(kv);
    case "inbox": {
      const job = format.heldJobOf(kv);
      return job && { id: job.id, group: job.group };
    }
    case "failed":
    case "next": {
      const job = folder === "next" ? format.repeatedAddOf(kv) : format.failureOf(kv);
      // An application's own value may have a `version` and `data` too. A failure lacks its data if that was deleted.
      return job && parsedOrUndefined(job.data || "0") !== undefined ? { id: job.id } : undefined;
    }
    case "heads":
    case "tails": {
      const fields = placeOf(kv);
      const place = placeValue(fields);
      return place === decodeUtf8(kv.value) ? { number: fields.number, place } : undefined;
    }
    default:
      return folder === "schedules" && scheduleOf(kv) ? {} : undefined;
  }
}

/** The keys of workers are never copied. */
const foldersOf = (key: Uint8Array): readonly PossibleFolder[] =>
  possibleFoldersOf(key).filter(({ kind }) => kind !== "workers");

/** The names, as byte strings, of the queues that could have this key. An id may itself look like the key of a queue. */
export function queuesOf(key: Uint8Array): readonly string[] {
  return foldersOf(key).map(({ queue }) => toByteString(queue));
}

/** False if the name alone shows that `entryOf` returns undefined. */
export function mayBeEntry(key: Uint8Array): boolean {
  return foldersOf(key).some(({ kind }) => kind !== "data" && kind !== "at");
}

export function entryOf(kv: KeyValue): Entry | undefined {
  if (kv.lease) return undefined;
  for (const { queue, kind: folder, priority } of foldersOf(kv.key)) {
    const fields = fieldsOf(new QueueFormat(queue), folder, priority, kv);
    if (fields === undefined) continue;
    const [{ id, group, number, place }, { key, modRevision }] = [fields, kv];
    // The key may be a view of a whole response.
    return { queue: toByteString(queue), folder, key: unshared(key), modRevision, id, group, number, place };
  }
  return undefined;
}

export async function readQueue(client: ClientView, name: Uint8Array, options: ReadOptions): Promise<QueueKeys> {
  const [entries, revisions, queue] = [[] as Entry[], new Map<string, number>(), toByteString(name)];
  for await (const kv of client.list(new QueueFormat(name).key(""), options)) {
    const entry = entryOf(kv);
    if (entry?.queue === queue) entries.push(entry);
    revisions.set(toByteString(kv.key), kv.modRevision);
  }
  return { entries, revisions };
}

/** The byte strings of the keys that only the steps of a plan may copy. Other keys are the application's, or leftovers. */
export function keysOfQueue(name: Uint8Array, entries: readonly Entry[]): readonly string[] {
  const format = new QueueFormat(name);
  return entries
    .flatMap(({ key, id, group, place }) => [
      ...(place === undefined ? [key] : []),
      ...(id === undefined ? [] : [format.dataKey(id), format.hintKey(id)]),
      ...(group === undefined ? [] : [format.headKey(group), format.tailKey(group)]),
    ])
    .map(toByteString);
}

/** If `prefix` may have keys of the jobs or groups of this queue, returns the folders that show whether it has jobs. */
export function foldersCutBy(name: Uint8Array, prefix: Uint8Array): readonly Uint8Array[] {
  const format = new QueueFormat(name);
  const folders = [
    ...PRIORITIES.flatMap((priority) => WAITING_FOLDERS.map((folder) => format.folder(folder, priority))),
    ...(["running", "failed", "inbox", "held", "next"] as const).map((folder) => format.folder(folder)),
  ];
  const others = [format.dataKey(""), format.hintKey(""), format.headKey(""), format.tailKey("")];
  const start = toByteString(prefix);
  const overlaps = (folder: string): boolean => folder.startsWith(start) || start.startsWith(folder);
  return [...folders, ...others].map(toByteString).some(overlaps) ? folders : [];
}

/** Identifies the inbox of a group, if this is one of its keys. */
export function inboxOf(kv: KeyValue | undefined): string | undefined {
  const entry = kv && entryOf(kv);
  return entry?.folder === "inbox" ? JSON.stringify([entry.queue, entry.group]) : undefined;
}

type Ordered = Pick<Entry, "key" | "modRevision" | "number">;

/** The order in a group. Only the mod revisions order an inbox, and the keys within one revision. */
export function compareJobs(a: Ordered, b: Ordered): number {
  const last = Number.MAX_SAFE_INTEGER;
  return (a.number ?? last) - (b.number ?? last) || a.modRevision - b.modRevision || compareBytes(a.key, b.key);
}

const inFolder = (entries: readonly Entry[], folder: string): Entry[] =>
  entries.filter((entry) => entry.folder === folder);

/** The jobs that wait or run, by id: the index key, or else the key in `next/`. */
export function jobsOf(entries: readonly Entry[]): ReadonlyMap<string, Entry> {
  const indexes = entries.filter(({ id, folder }) => id !== undefined && folder !== "next" && folder !== "failed");
  return new Map([...inFolder(entries, "next"), ...indexes].map((job) => [job.id!, job]));
}

/** By the byte string of the key. */
export const byKey = <T extends Pick<KeyValue, "key">>(items: readonly T[]): ReadonlyMap<string, T> =>
  new Map(items.map((item) => [toByteString(item.key), item]));

const byGroup = (jobs: ReadonlyMap<string, Entry>): ReadonlyMap<string, readonly Entry[]> =>
  Map.groupBy([...jobs.values()].filter(({ group }) => group !== undefined).sort(compareJobs), ({ group }) => group!);

const isHead = ({ folder, number }: Entry): boolean => number !== undefined && folder !== "held";

/** The steps of one group. */
interface GroupPlan {
  /** Puts the group's keys in `heads/` and `tails/`. */
  readonly first: readonly Step[];
  readonly held: readonly Step[];
  readonly inbox: readonly Step[];
  readonly head: readonly Step[];
  /** The target has the group's tail, but not its head. */
  readonly hasBegun: boolean;
  /** The group, if its head has passed a job that was deleted by hand. Only such a job leaves its data behind. */
  readonly skipped: readonly string[];
}

/**
 * Returns undefined if the queue must be left out. If `source` has only some keys of its queue, `whole` has the entries of
 * the others too.
 */
export function planCopy(
  name: Uint8Array,
  source: Pick<QueueKeys, "entries"> & { readonly revisions: ReadonlyMap<string, unknown> },
  target: QueueKeys,
  whole: readonly Entry[] = source.entries,
): CopyPlan | undefined {
  const format = new QueueFormat(name);
  const [jobs, wholeJobs, targetJobs] = [jobsOf(source.entries), jobsOf(whole), jobsOf(target.entries)];
  const [wholeKeys, targetKeys, targetGroups] = [byKey(whole), byKey(target.entries), byGroup(targetJobs)];
  const revisionOf = (key: Uint8Array): number => target.revisions.get(toByteString(key)) ?? 0;
  const isMissing = (key: Uint8Array): boolean => revisionOf(key) === 0 && source.revisions.has(toByteString(key));
  const isAsRead = (key: Uint8Array): Compare => isUnchanged({ key, modRevision: revisionOf(key) });
  const hasData = ({ id }: Entry): boolean => isMissing(format.dataKey(id!)) || revisionOf(format.dataKey(id!)) > 0;
  const bodyOf = ({ id }: Entry): Uint8Array[] => [format.dataKey(id!), format.hintKey(id!), format.nextKey(id!)];

  /** Puts those of the keys that the target lacks, unless one of the keys has changed there. */
  function stepsOf(all: readonly Uint8Array[], guard: readonly Compare[] = [], group?: string): Step[] {
    const keys = all.filter(isMissing);
    return keys.length === 0 ? [] : [{ keys, compare: [...all.map(isAsRead), ...guard], group }];
  }

  /** Whether this job of a group in the target has the place that the source has for it. */
  function isSame({ id, group, number = Infinity }: Entry): boolean {
    const [job, tail] = [wholeJobs.get(id!), wholeKeys.get(toByteString(format.tailKey(group!)))];
    return job?.group === group && (job!.number === undefined ? number > (tail?.number ?? 0) : number === job!.number);
  }

  /** Undefined if the group cannot take the jobs that it lacks. */
  function planGroup(group: string, members: readonly Entry[]): GroupPlan | undefined {
    // The keys are from two deletions, between which the group has begun anew.
    if (members.filter(isHead).length > 1) return undefined;
    const theirs = targetGroups.get(group) ?? [];
    const [head, same] = [theirs.find(isHead), new Set(theirs.filter(isSame).map(({ id }) => id))];
    const sameHead = head && same.has(head.id) ? wholeJobs.get(head.id!) : undefined;
    const hasEnded = (job: Entry): boolean => sameHead !== undefined && compareJobs(job, sameHead) < 0;
    // Even a head without data hands over to the next job, when it fails.
    const missing = members.filter((job) => !same.has(job.id) && !hasEnded(job) && (hasData(job) || isHead(job)));
    const wasSkipped = (job: Entry): boolean =>
      hasEnded(job) && !targetJobs.has(job.id!) && revisionOf(format.dataKey(job.id!)) > 0;
    const last = missing.findLast(({ number }) => number)?.number ?? 0;
    const ends = [format.headKey(group), format.tailKey(group)] as const;
    const [headPlace, tail] = ends.map((key) => (isMissing(key) ? wholeKeys : targetKeys).get(toByteString(key)));
    // The worker of a running head may have looked for the next job already.
    const standsStill = head ? sameHead && head.folder !== "running" : headPlace;
    const hasRoom =
      (tail?.number ?? 0) >= last && theirs.every(({ id, number = Infinity }) => same.has(id) || number > last);
    if ((last > 0 && !(standsStill && hasRoom)) || missing.some(({ id }) => targetJobs.has(id!))) return undefined;
    // This fails once the head has moved, or a new job has become the head.
    const guard = last === 0 ? [] : [head ? isAsRead(head.key) : hasValue(ends[0], headPlace!.place!)];
    const stepsOfAll = (some: readonly Entry[]): Step[] =>
      some.flatMap((job) => stepsOf([job.key, ...bodyOf(job)], guard, group));
    return {
      first: last > 0 || sameHead ? stepsOf(ends, head && [isAsRead(head.key)], group) : [],
      held: stepsOfAll(inFolder(missing, "held")),
      inbox: stepsOfAll(inFolder(missing, "inbox")),
      head: stepsOfAll(missing.filter(isHead)),
      hasBegun: last > 0 && !head && revisionOf(ends[1]) > 0,
      skipped: members.some(wasSkipped) ? [group] : [],
    };
  }

  function planPlainJobs(): Step[] {
    const newFailures = inFolder(target.entries, "failed").filter(({ key }) => !wholeKeys.has(toByteString(key)));
    const failedIds = new Set(newFailures.map(({ id }) => id));
    // The source may have the data of a job without its index key, beside an earlier failure of its id.
    return [...new Map([...wholeJobs, ...jobs])].flatMap(([id, job]) => {
      const [found, dataKey] = [targetJobs.get(id), format.dataKey(id)];
      // Only a delete by hand leaves an index key without its data.
      if (found)
        return found.folder !== "next" && isMissing(dataKey) ? stepsOf(bodyOf(job), [isAsRead(found.key)]) : [];
      if (!jobs.has(id) || job.group !== undefined || failedIds.has(id)) return [];
      if (job.folder === "next") return stepsOf(bodyOf(job));
      return hasData(job) ? stepsOf([job.key, ...bodyOf(job)]) : [];
    });
  }

  /** A hint permits the retry of a failure. The target may have deleted it for a later add, so it never comes alone. */
  function planFailures(): Step[] {
    const failures = inFolder(source.entries, "failed").sort((a, b) => compareBytes(a.key, b.key));
    const lastKeys = new Map(failures.map(({ id, key }) => [id, key]));
    const hasJob = (id: string): boolean => jobs.has(id) || targetJobs.has(id);
    return failures.flatMap(({ id, key }) =>
      stepsOf(isMissing(key) && lastKeys.get(id) === key && !hasJob(id!) ? [key, format.hintKey(id!)] : [key]),
    );
  }

  const [groups, groupsLeftOut] = [[] as GroupPlan[], [] as string[]];
  for (const [group, members] of byGroup(jobs)) {
    const plan = planGroup(group, members);
    if (plan === undefined) groupsLeftOut.push(group);
    else groups.push(plan);
  }
  const addsJobs = groups.some(({ held, inbox, head }) => held.length + inbox.length + head.length > 0);
  const isMixed = [...targetGroups.values()]
    .flat()
    .some((job) => groupsLeftOut.length > 0 || (addsJobs && !isSame(job)));
  if (isMixed && !groups.some(({ hasBegun }) => hasBegun)) return undefined;
  const phases = [
    groups.flatMap(({ first }) => first),
    groups.flatMap(({ held }) => held),
    groups.flatMap(({ inbox }) => inbox),
    planPlainJobs(),
    planFailures(),
    groups.flatMap(({ head }) => head),
    // Last, because a schedule at once adds the jobs of the ticks that it has missed.
    inFolder(source.entries, "schedules").flatMap(({ key }) => stepsOf([key])),
  ];
  for (const { skipped } of groups) groupsLeftOut.push(...skipped);
  return { batches: phases.flatMap(batchesOf), groupsLeftOut };
}

/** The jobs of a batch get one revision, so the keys of a group must ascend in it. */
function batchesOf(steps: readonly Step[]): readonly (readonly Step[])[] {
  const batches: Step[][] = [];
  for (const step of steps) {
    const [batch, { group, keys }] = [batches.at(-1), step];
    const last = batch?.at(-1);
    const overtakes = group !== undefined && group === last?.group && compareBytes(keys[0]!, last.keys[0]!) < 0;
    if (batch === undefined || batch.length === BATCH_STEPS || overtakes) batches.push([step]);
    else batch.push(step);
  }
  return batches;
}
