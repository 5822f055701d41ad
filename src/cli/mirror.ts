/**
 * Mirroring from a source cluster to a destination: first writes every key that differs, and then replicates each
 * change. It skips leased keys, because their sessions exist only in the source.
 */
import { setTimeout as delay, setImmediate as nextTurn } from "node:timers/promises";
import { equalBytes, toByteString } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import { compare, type Op, op } from "../client/txn.ts";
import type { Watch } from "../client/watch.ts";
import { isRetryable } from "../concurrency/call-context.ts";
import { Session } from "../concurrency/session.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import { mirrorMarkerKey, Pairs, type PairsOptions } from "./diff.ts";
import { fail, textOf } from "./exit.ts";
import type { CallLimits } from "./globals.ts";

export interface MirrorOptions extends PairsOptions {
  /**
   * Allows a destination that already has keys. Keys that the source does not have are deleted from the destination.
   */
  readonly replace: boolean;
  /** Called after each full sync, with the number of keys in the destination. */
  readonly onCopied: (keys: number) => void;
  /** Called after a transient error. The mirror then retries. */
  readonly onRetry: (why: string) => void;
}

/** etcd allows 128 operations in a transaction, and one of them writes the marker key (see `MirrorWriter`). */
const MAX_BATCH_CHANGES = 127;
const MAX_BATCH_BYTES = 1 << 20;
/** If a mirror is killed, its marker key expires after this many seconds. */
const TTL = 10;
const RETRY_DELAY_MS = 500;

/** Without a value, the key was deleted. */
interface CopiedChange {
  readonly key: Uint8Array;
  readonly value: Uint8Array | undefined;
}

/** Runs until it is interrupted, or until an error that is not retryable. */
export async function mirror(from: Client, to: Client, options: MirrorOptions): Promise<void> {
  const { prefix, call, replace, onCopied, onRetry } = options;
  const { kvs } = await to.get(prefix, { ...call, prefix: true, limit: 2, keysOnly: true });
  const marker = mirrorMarkerKey(options);
  if (!replace && kvs.some(({ key }) => !equalBytes(key, marker))) {
    fail(
      "error",
      "--to already holds keys. With --replace they are overwritten, and deleted if --from does not have them",
    );
  }
  while (!call.signal.aborted) {
    try {
      await using copy = await MirrorWriter.open(to, options);
      const { header, kvs } = await from.get(marker, call);
      // Mirroring a cluster to itself would delete its locks, and copy the mirror's own writes forever.
      if (kvs.some(copy.isOwn)) fail("badArguments", "--from and --to are the same cluster");
      const pairs = new Pairs(from, to, options);
      for await (const { key, from: original, to: there } of pairs) {
        const value = mirroredValue(original);
        const isSame =
          there !== undefined && there.lease === 0n && value !== undefined && equalBytes(value, there.value);
        if (!isSame && (value !== undefined || there !== undefined)) await copy.change(key, value);
      }
      await copy.write();
      onCopied(pairs.from.keys - pairs.from.leased);
      const { signal } = call;
      await copy.follow(from.watch(prefix, { prefix: true, startRevision: header.revision + 1, signal }));
    } catch (error) {
      if (call.signal.aborted) return;
      const isMissed = StoreError.is(error, "COMPACTED") || StoreError.is(error, "SESSION_LOST");
      if (!isMissed && !isRetryable(error, to)) throw error;
      // The next full sync picks up the changes that were missed.
      onRetry(textOf(error));
      await delay(RETRY_DELAY_MS);
    }
  }
}

function mirroredValue(kv: KeyValue | undefined): Uint8Array | undefined {
  return kv === undefined || kv.lease !== 0n ? undefined : kv.value;
}

/**
 * Writes changes to the destination. Each transaction also does a compare-and-swap on the marker key (`mirrorMarkerKey`). So a
 * retried transaction is applied only once, and a second mirror is fenced off.
 */
class MirrorWriter implements AsyncDisposable {
  readonly #to: Client;
  readonly #options: MirrorOptions;
  readonly #session: Session;
  readonly #markerKey: Uint8Array;
  /** The mod revision of the marker key. */
  #markerRevision = 0;
  /** The latest change of each key. Older ones are not written. */
  readonly #changes = new Map<string, CopiedChange>();
  #bytes = 0;

  private constructor(to: Client, options: MirrorOptions, session: Session) {
    this.#to = to;
    this.#options = options;
    this.#session = session;
    this.#markerKey = mirrorMarkerKey(options);
  }

  static async open(to: Client, options: MirrorOptions): Promise<MirrorWriter> {
    // If the grant's response is lost, the lease expires by itself.
    const session = await withRetry(to, options, (call) => Session.open(to, { ttl: TTL, ...call }));
    const copy = new MirrorWriter(to, options, session);
    try {
      await copy.write();
      return copy;
    } catch (error) {
      await copy[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Whether this mirror wrote the marker key. */
  readonly isOwn = (marker: KeyValue): boolean => marker.lease === this.#session.lease;

  [Symbol.asyncDispose](): Promise<void> {
    return this.#session[Symbol.asyncDispose]();
  }

  /** Adds a change to the next transaction. Without a value, deletes the key. */
  async change(key: Uint8Array, value: Uint8Array | undefined): Promise<void> {
    if (equalBytes(key, this.#markerKey)) return;
    const size = key.length + (value?.length ?? 0);
    if (this.#changes.size === MAX_BATCH_CHANGES || this.#bytes + size > MAX_BATCH_BYTES) await this.write();
    this.#changes.set(toByteString(key), { key, value });
    this.#bytes += size;
  }

  async follow(watch: Watch): Promise<void> {
    for (let reading = watch.next(); ; ) {
      const { value: batch } = await reading;
      if (batch === undefined) return;
      for (const { kv, type } of batch.events)
        await this.change(kv.key, type === "put" ? mirroredValue(kv) : undefined);
      reading = watch.next();
      let hasMore = false;
      const onSettled = (): void => void (hasMore = true);
      reading.then(onSettled, onSettled);
      await nextTurn();
      // Under load, the next changes have arrived by now. Write them in the same transaction.
      if (!hasMore) await this.write();
    }
  }

  async write(): Promise<void> {
    await this.#write([...this.#changes.values()]);
    this.#changes.clear();
    this.#bytes = 0;
  }

  async #write(changes: readonly CopiedChange[]): Promise<void> {
    try {
      await this.#commit(changes.map(({ key, value }) => (value === undefined ? op.delete(key) : op.put(key, value))));
    } catch (error) {
      const [first] = changes;
      if (first === undefined || !StoreError.is(error, "REQUEST_TOO_LARGE")) throw error;
      if (changes.length > 1) {
        const half = changes.length >>> 1;
        await this.#write(changes.slice(0, half));
        await this.#write(changes.slice(half));
      } else await this.#writeAlone(first);
    }
  }

  /**
   * Writes a change that fits into its own request, but not into a transaction with the marker key. The transactions
   * before and after it prove that no other mirror has written meanwhile.
   */
  async #writeAlone({ key, value }: CopiedChange): Promise<void> {
    await this.#commit([]);
    await withRetry(this.#to, this.#options, async (call) => {
      this.#session.assertHeld();
      await (value === undefined ? this.#to.delete(key, call) : this.#to.put(key, value, call));
    });
    await this.#commit([]);
  }

  async #commit(changes: readonly Op[]): Promise<void> {
    const { onRetry } = this.#options;
    const { lease } = this.#session;
    await withRetry(this.#to, this.#options, async (call) => {
      for (;;) {
        this.#session.assertHeld();
        const written = await this.#to
          .txn(call)
          .if(compare.modRevision(this.#markerKey, "=", this.#markerRevision))
          .then(op.put(this.#markerKey, "", { lease }), ...changes)
          .commit();
        // An earlier attempt may have been applied, and only its response was lost.
        const marker = written.succeeded ? written.revision : await this.#ownMarkerRevision(call);
        if (marker !== undefined) {
          this.#markerRevision = marker;
          return;
        }
        onRetry("another mirror is writing to --to, or did a few seconds ago");
        await delay(RETRY_DELAY_MS, undefined, call);
      }
    });
  }

  /**
   * The revision at which this mirror wrote the marker key, or `undefined` if it has not written it yet. Throws
   * `SESSION_LOST` if the key has expired, or now belongs to another mirror.
   */
  async #ownMarkerRevision(call: CallLimits): Promise<number | undefined> {
    const [marker] = (await this.#to.get(this.#markerKey, call)).kvs;
    if (marker?.lease === this.#session.lease) return marker.modRevision;
    if (this.#markerRevision > 0) throw new StoreError("SESSION_LOST");
    return undefined;
  }
}

/** Retries while the destination is unreachable. */
async function withRetry<T>(
  to: Client,
  { call, onRetry }: MirrorOptions,
  attempt: (call: CallLimits) => Promise<T>,
): Promise<T> {
  for (;;) {
    try {
      return await attempt(call);
    } catch (error) {
      if (call.signal.aborted || !isRetryable(error, to)) throw error;
      onRetry(textOf(error));
      await delay(RETRY_DELAY_MS, undefined, call);
    }
  }
}
