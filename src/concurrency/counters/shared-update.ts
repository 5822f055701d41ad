/**
 * Read-modify-write of one key, for counters and rate limits. A client's calls for a key form batches, and each batch
 * takes one read and one compare-and-swap. So callers in one process never conflict with each other.
 */

import { Cancellation } from "../../base/abort.ts";
import { toByteString } from "../../base/bytes.ts";
import { forCaller, StoreError } from "../../base/errors.ts";
import { quoted } from "../../base/printable.ts";
import type { RequestOptions } from "../../client/kv.ts";
import { rejectYielding } from "../../client/loops.ts";
import type { ClientView } from "../../client/namespace.ts";
import { type Clock, sleep } from "../../platform/clock.ts";
import type { KeyValue } from "../../protocol/key-value.ts";
import type { PutRequest, TxnRequest } from "../../protocol/requests.ts";
import type { RangeResult } from "../../protocol/responses.ts";
import { ClientCallContext } from "../call-context.ts";
import { perClient } from "../per-client.ts";

/** How a key stores a state of the type `S`. */
export interface StateFormat<S> {
  /** Names the call in messages, such as "increment". */
  readonly name: string;
  /** Throws `INVALID_VALUE`. */
  decode(kv: KeyValue | undefined): S;
  encode(state: S, replaced: KeyValue | undefined): Pick<PutRequest, "value" | "ttl" | "ignoreLease">;
}

/** What one call does. It runs again after each conflict. If it returns no `state`, or throws, it changes nothing. */
export type Step<S, R> = (state: S) => { readonly state?: S; readonly result: R };

interface Call<S> {
  readonly step: Step<S, unknown>;
  readonly deadline: number;
  readonly settled: PromiseWithResolvers<unknown>;
  /** True while a write with the change of this call may be applied. */
  isWriting: boolean;
}

/** An estimate of the heap that a waiting call takes, without its key. */
const CALL_BYTES = 5 << 10;
/** The budget of a client's waiting calls. A small memory limit lowers it. */
const WAITING_BYTES_MAX = 128 << 20;
const WINS_PER_PAUSE = 8;
const PAUSE_MS_MAX = 100;

interface ClientUpdates {
  /** A `KeyUpdates` for each format and whole key. A key without calls has no entry. */
  readonly keys: Map<string, unknown>;
  waitingBytes: number;
  rejection?: Promise<never> | undefined;
}

const updatesOf = perClient((): ClientUpdates => ({ keys: new Map(), waitingBytes: 0 }));

/** Applies `step` to the state in `key`, atomically, and returns its result. */
export async function update<S, R>(
  client: ClientView,
  key: Uint8Array,
  format: StateFormat<S>,
  step: Step<S, R>,
  { signal, timeoutMs = client.host.timeoutMs }: RequestOptions,
): Promise<R> {
  const { clock, prefix, queueBytes = Infinity } = client.host;
  if (key.length === 0) throw new StoreError("EMPTY_KEY");
  const updates = updatesOf(client);
  if (updates.waitingBytes >= Math.min(queueBytes, WAITING_BYTES_MAX)) return rejectionOf(updates, clock);

  const what = (): string => `the ${format.name} of ${quoted(key)}`;
  using context = new ClientCallContext(client, { signal, timeoutMs, what });
  if (context.ended !== undefined) return await rejectYielding(clock, context.ended);
  const name = `${format.name} ${toByteString(prefix)}${toByteString(key)}`;
  const ofKey =
    (updates.keys.get(name) as KeyUpdates<S> | undefined) ??
    new KeyUpdates(client, key, format, () => updates.keys.delete(name));
  updates.keys.set(name, ofKey);

  const call: Call<S> = { step, deadline: clock.now() + timeoutMs, settled: Promise.withResolvers(), isWriting: false };
  const bytes = CALL_BYTES + 2 * name.length;
  updates.waitingBytes += bytes;
  ofKey.add(call);
  try {
    return (await context.until(call.settled.promise)) as R;
  } catch (error) {
    throw forCaller(error, call.isWriting ? "unknown" : "rejected");
  } finally {
    updates.waitingBytes -= bytes;
    ofKey.remove(call);
  }
}

/**
 * The calls above the budget share one error, because an error for each would exhaust the heap in a flood. They get it
 * after the event loop has run, so a caller that retries in a loop does not starve the waiting calls.
 */
function rejectionOf(updates: ClientUpdates, clock: Clock): Promise<never> {
  updates.rejection ??= new Promise((_, reject) => {
    const message = "quorate: too many calls of increment and rateLimit are waiting in this client. Retry later";
    const error = new StoreError("TOO_MANY_REQUESTS", { message });
    clock.defer(() => {
      updates.rejection = undefined;
      reject(error);
    });
  });
  return updates.rejection;
}

/** The calls of one client for one key. */
class KeyUpdates<S> {
  readonly #client: ClientView;
  readonly #key: Uint8Array;
  readonly #format: StateFormat<S>;
  /** The calls for the next batch. They must not join this one, because its read may be older than they are. */
  #waiting = new Set<Call<S>>();
  #batch = new Set<Call<S>>();
  /** Aborts when no caller waits for the batch any more, so that its request does not delay the next batch. */
  #abandoned = new Cancellation();
  /** The writes since the last conflict. */
  #wins = 0;

  constructor(client: ClientView, key: Uint8Array, format: StateFormat<S>, onIdle: () => void) {
    this.#client = client;
    this.#key = key;
    this.#format = format;
    // Calls that begin together get into the first batch.
    void Promise.resolve().then(() => this.#run(onIdle));
  }

  add(call: Call<S>): void {
    this.#waiting.add(call);
  }

  remove(call: Call<S>): void {
    this.#waiting.delete(call);
    if (this.#batch.delete(call) && this.#batch.size === 0) this.#abandoned.abort(() => new StoreError("CANCELLED"));
  }

  /** Never rejects. */
  async #run(onIdle: () => void): Promise<void> {
    const { clock } = this.#client.host;
    while (this.#waiting.size > 0) {
      [this.#batch, this.#waiting, this.#abandoned] = [this.#waiting, new Set(), new Cancellation()];
      let pauseMs = 0;
      try {
        pauseMs = await this.#commitBatch();
      } catch (error) {
        for (const { settled } of this.#batch) settled.reject(error);
      }
      // Callers that call again at once get into the next batch.
      await new Promise<void>((resolve) => clock.defer(resolve));
      if (pauseMs > 0 && this.#waiting.size > 0) await sleep(clock, pauseMs);
    }
    onIdle();
  }

  /** Settles the calls, and returns how long to pause. Never resends a write: on etcd, that could apply it twice. */
  async #commitBatch(): Promise<number> {
    const [client, key] = [this.#client, this.#key];
    const { clock } = client.host;
    let deadline = 0;
    for (const call of this.#batch) deadline = Math.max(deadline, call.deadline);
    const options = () => ({ signal: this.#abandoned, timeoutMs: Math.max(1, deadline - clock.now()) });
    const read = { kind: "range", key } as const;
    let [kv] = (await client.send(read, options())).result.kvs;
    for (;;) {
      const { state, settle } = this.#applySteps(this.#format.decode(kv));
      if (state === undefined) {
        settle();
        return 0;
      }
      const swap: TxnRequest = {
        kind: "txn",
        compare: [{ key, result: "equal", target: "mod", modRevision: kv?.modRevision ?? 0 }],
        success: [{ kind: "put", key, ...this.#format.encode(state, kv) }],
        failure: [read],
      };
      const sentAt = clock.now();
      const { result } = await client.send(swap, options()).catch((error: unknown) => {
        if (StoreError.is(error) && error.outcome === "rejected") this.#noteNotWritten();
        throw error;
      });
      if (result.succeeded) {
        settle();
        return pauseMsAfter(++this.#wins, clock.now() - sentAt);
      }
      this.#noteNotWritten();
      this.#wins = 0;
      [kv] = (result.results[0] as RangeResult).kvs;
    }
  }

  /** `state` is undefined if no call changes it. `settle` gives each call its result. */
  #applySteps(stored: S): { readonly state: S | undefined; readonly settle: () => void } {
    let state: S | undefined;
    const settlers = [...this.#batch].map((call) => {
      try {
        const next = call.step(state ?? stored);
        call.isWriting = next.state !== undefined;
        state = next.state ?? state;
        return () => call.settled.resolve(next.result);
      } catch (error) {
        return () => call.settled.reject(error);
      }
    });
    const settle = (): void => {
      for (const settler of settlers) settler();
    };
    return { state, settle };
  }

  #noteNotWritten(): void {
    for (const call of this.#batch) call.isWriting = false;
  }
}

/**
 * A client that wins all the time would starve one that is farther from the leader. So it pauses for 2 commit times after
 * each 8 wins, for 4 after each 16, and so on. Some pause is then long enough for the other client's round trip.
 */
function pauseMsAfter(wins: number, commitMs: number): number {
  if (wins % WINS_PER_PAUSE !== 0) return 0;
  const rounds = wins / WINS_PER_PAUSE;
  const largestPowerOfTwo = rounds & -rounds;
  return Math.min(PAUSE_MS_MAX, 2 * largestPowerOfTwo * commitMs);
}

export function invalidValue(kv: KeyValue, why: string): StoreError {
  return new StoreError("INVALID_VALUE", {
    message: `quorate: the value of ${quoted(kv.key)} is invalid: ${why}`,
    details: { revision: kv.modRevision },
  });
}
