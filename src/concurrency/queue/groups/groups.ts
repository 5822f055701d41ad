/**
 * A group has one *head*, which is an ordinary job. Its other jobs are *held*, under rising numbers. `heads/<group>` and
 * `tails/<group>` exist only while the group has a head.
 */
import type { RequestOptions } from "../../../client/kv.ts";
import type { RequestOp } from "../../../protocol/requests.ts";
import { type HeldJob, heldValue, type JobFields, NOT_RUN, placeOf, placeValue, waitingValue } from "../format.ts";
import { type QueueHost, wallNowOf, warnOfUnreadable } from "../host.ts";
import { deleteOf, isUnchanged, put, type Write } from "../writes.ts";

/** Each further read of a gap covers this many times as many numbers. */
const GAP_GROWTH = 16;

/**
 * The head goes to the back of `ready/`, so groups take turns. This writes no hint, because the same transaction may have
 * an `op.add` with this id.
 */
function makeHead(host: QueueHost, { id, group, priority }: HeldJob, number: number): RequestOp[] {
  const [{ format }, time] = [host, wallNowOf(host)];
  return [
    put(format.waitingKey("ready", priority, time, id), waitingValue({ ...NOT_RUN, group, number })),
    put(format.headKey(group), placeValue({ id, time, number })),
  ];
}

/** Moves jobs from the inbox to the end of their group. */
export async function append(
  host: QueueHost,
  group: string,
  jobs: readonly HeldJob[],
  call: RequestOptions,
): Promise<Write> {
  const { client, format } = host;
  const tailKey = format.tailKey(group);
  const [tail] = (await client.get(tailKey, call)).kvs;
  const last = placeOf(tail).number ?? 0;
  const moves = jobs.flatMap((job, i) => {
    const number = last + 1 + i;
    const index =
      number === 1
        ? makeHead(host, job, 1)
        : [put(format.heldKey(group, number), heldValue(job.id, group, job.priority))];
    return [deleteOf(job.key), put(format.hintKey(job.id), placeValue({ group, number })), ...index];
  });
  return {
    compare: [isUnchanged({ key: tailKey, modRevision: tail?.modRevision ?? 0 }), ...jobs.map(isUnchanged)],
    success: [...moves, put(tailKey, placeValue({ number: last + jobs.length }))],
  };
}

/**
 * Makes the first held job the head, or ends the group. Each transaction that ends a head must contain this. If one of
 * these conditions fails, it never holds again, so call this again.
 */
export async function handOver(
  host: QueueHost,
  { group, number = 0 }: Pick<JobFields, "group" | "number">,
  call: RequestOptions = {},
): Promise<Write> {
  if (group === undefined) return { compare: [], success: [] };
  const { client, format } = host;
  const tailKey = format.tailKey(group);
  let [kv] = (await client.get(format.heldKey(group, number + 1), call)).kvs;
  const [tail] = kv === undefined ? (await client.get(tailKey, call)).kvs : [];
  const last = placeOf(tail).number ?? 0;
  // Removed jobs leave a gap. etcd counts a whole range despite a limit, so each read covers only a part of the group.
  for (
    let [from, span] = [number + 1, GAP_GROWTH];
    kv === undefined && from <= last;
    from += span, span *= GAP_GROWTH
  ) {
    const rangeEnd = format.heldKey(group, Math.min(from + span, last + 1));
    [kv] = (await client.get(format.heldKey(group, from), { rangeEnd, limit: 1, ...call })).kvs;
  }
  if (kv === undefined) {
    const isSameTail = isUnchanged({ key: tailKey, modRevision: tail?.modRevision ?? 0 });
    return { compare: [isSameTail], success: [deleteOf(format.headKey(group)), deleteOf(tailKey)] };
  }
  const next = format.heldJobOf(kv);
  if (next !== undefined)
    return { compare: [isUnchanged(next)], success: [deleteOf(next.key), ...makeHead(host, next, next.number)] };
  warnOfUnreadable(host, kv);
  return await handOver(host, { group, number: number + 1 }, call);
}
