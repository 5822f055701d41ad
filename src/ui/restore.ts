/** Writes deleted keys again, and overwrites nothing. Job queues come last, because their jobs may need the other keys. */
import { fromByteString, toByteString } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { op } from "../client/txn.ts";
import { byKey, entryOf, keysOfQueue, mayBeEntry, planCopy, readQueue, type Step } from "../concurrency/queue/copy.ts";
import { isAbsent } from "../concurrency/queue/writes.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import { type FolderContext, MAX_TXN_KEYS, type PastKey, unleased } from "./folder-operations.ts";

/** etcd allows at most 1.5 MiB in a transaction. */
const MAX_TXN_BYTES = 1 << 20;

/** What a restore has not written. */
export interface LeftOut extends PastKey {
  /** The key is the name of a queue. Otherwise its value is too large for a put with a compare. */
  readonly isQueue?: true;
}

/** The bytes that a key-value takes in a transaction. The key appears twice: in the compare and in the put. */
const sizeOf = ({ key, value }: KeyValue): number => 2 * key.length + value.length;
const putOf = ({ key, value }: KeyValue) => op.put(key, value);

/** Reports the count of restored keys so far. If `given` has a key twice, the first one counts. */
export async function restore(work: FolderContext, given: readonly PastKey[], onProgress: (count: number) => void) {
  const { client, changed } = work;
  const keys = byKey(given.toReversed());
  const pastOf = (key: Uint8Array): PastKey => keys.get(toByteString(key))!;
  const leftOut: LeftOut[] = [];
  let count = 0;

  /** Returns false if a group has not got all of its jobs. */
  async function write(steps: readonly Step[], read?: ReadonlyMap<string, KeyValue>): Promise<boolean> {
    const pastKeys = steps.flatMap((step) => step.keys.map(pastOf));
    const values = read ?? byKey(await unleased(work, pastKeys));
    const kvs = steps.map((step) => step.keys.flatMap((key) => values.get(toByteString(key)) ?? []));
    try {
      if (steps.length === 1 || kvs.flat().reduce((sum, kv) => sum + sizeOf(kv), 0) <= MAX_TXN_BYTES) {
        const txn = client.txn().then(...steps.map(({ compare }, i) => op.txn(compare, kvs[i]!.map(putOf))));
        const { results, header } = await txn.commit();
        changed(header.revision);
        count += kvs.filter((_, i) => results[i]!.succeeded).flat().length;
        onProgress(count);
        return steps.every(({ group }, i) => group === undefined || results[i]!.succeeded);
      }
    } catch (error) {
      if (!StoreError.is(error, "REQUEST_TOO_LARGE")) throw error;
    }
    if (steps.length === 1) {
      leftOut.push(...pastKeys);
      return true;
    }
    const half = steps.length >>> 1;
    const isFirstWhole = await write(steps.slice(0, half), values);
    return (await write(steps.slice(half), values)) && isFirstWhole;
  }

  const candidates = [...keys.values()].filter(({ key }) => mayBeEntry(key));
  const found = (await unleased(work, candidates)).flatMap((kv) => entryOf(kv) ?? []);
  const queues = [...Map.groupBy(found, ({ queue }) => queue)];
  const ofQueues = new Set(queues.flatMap(([queue, entries]) => keysOfQueue(fromByteString(queue), entries)));
  const others = given.filter((one) => pastOf(one.key) === one && !one.exists && !ofQueues.has(toByteString(one.key)));
  for (let i = 0; i < others.length; i += MAX_TXN_KEYS)
    await write(others.slice(i, i + MAX_TXN_KEYS).map(({ key }) => ({ keys: [key], compare: [isAbsent(key)] })));

  for (const [queue, entries] of queues) {
    const name = fromByteString(queue);
    const revision = entries.reduce((oldest, { key }) => Math.min(oldest, pastOf(key).revision), Infinity);
    // The folder may be only a part of the queue, or its deletion may have stopped early.
    const whole = [...(await readQueue(client, name, { revision })).entries, ...entries];
    const plan = planCopy(name, { entries, revisions: keys }, await readQueue(client, name, {}), whole);
    let isWhole = plan?.groupsLeftOut.length === 0;
    for (const steps of plan?.batches ?? []) isWhole = (await write(steps)) && isWhole;
    if (!isWhole) leftOut.push({ key: name, revision, isQueue: true });
  }
  return { count, leftOut };
}
