/**
 * Read-modify-write of one key, for counters and rate limits. A client's calls for a key form batches, and each batch
 * takes one compare-and-swap. So callers in one process never conflict with each other.
 */

import { Cancellation } from "../../base/abort.ts";
import { compareBytes, toByteString } from "../../base/bytes.ts";
import { forCaller, StoreError } from "../../base/errors.ts";
import { quoted } from "../../base/printable.ts";
import type { RequestOptions, SendOptions } from "../../client/kv.ts";
import { rejectYielding } from "../../client/loops.ts";
import type { ClientView } from "../../client/namespace.ts";
import { type Clock, sleep } from "../../platform/clock.ts";
import type { Compare, PutRequest, TxnRequest } from "../../protocol/requests.ts";
import type { RangeResult } from "../../protocol/responses.ts";
import { ClientCallContext } from "../call-context.ts";
import { perClient } from "../per-client.ts";
import { Guesses } from "./guesses.ts";
import { Pauses } from "./pauses.ts";

/** How a key stores a state of the type `S`. */
export interface StateFormat<S> {
  /** Names the call in messages, such as "increment". */
  readonly name: string;
  /** Says why `decode` has rejected a value. */
  readonly invalid: string;
  /** `value` is undefined if the key is absent. Returns undefined if the value is invalid. */
  decode(value: Uint8Array | undefined): S | undefined;
  encode(state: S, exists: boolean): Put;
}

type Put = Pick<PutRequest, "value" | "ttl" | "ignoreLease">;

/** What one call does. It may run on a wrong guess, and again after each conflict. If it returns no `state`, or throws, it changes nothing. */
export type Step<S, R> = (state: S) => { readonly state?: S; readonly result: R };

interface Call<S> {
  readonly step: Step<S, unknown>;
  readonly deadline: number;
  readonly settled: PromiseWithResolvers<unknown>;
  /** True while a write with the change of this call may be applied. */
  isWriting: boolean;
}

/** What a batch does if the key has the value `expected`. */
interface Plan {
  readonly expected: Uint8Array | undefined;
  /** Undefined if no call changes the value. */
  readonly put: Put | undefined;
  /** The calls whose changes are in `put`. */
  readonly writers: readonly { isWriting: boolean }[];
  /** Gives each call its result. */
  readonly settle: () => void;
}

/** An estimate of the heap that a waiting call takes, without its key. */
const CALL_BYTES = 5 << 10;
/** The budget of a client's waiting calls. A small memory limit lowers it. */
const WAITING_BYTES_MAX = 128 << 20;

interface ClientUpdates {
  /** A `KeyUpdates` for each format and whole key. A key without calls has no entry. */
  readonly keys: Map<string, unknown>;
  readonly guesses: Guesses;
  waitingBytes: number;
  rejection?: Promise<never> | undefined;
}

const updatesOf = perClient((): ClientUpdates => ({ keys: new Map(), guesses: new Guesses(), waitingBytes: 0 }));

/** The key with the prefix of its namespace, as a byte string. */
export function wholeKeyOf({ host }: ClientView, key: Uint8Array): string {
  return toByteString(host.prefix) + toByteString(key);
}

/** Applies `step` to the state in `key`, atomically, and returns its result. */
export async function update<S, R>(
  client: ClientView,
  key: Uint8Array,
  format: StateFormat<S>,
  step: Step<S, R>,
  { signal, timeoutMs = client.host.timeoutMs }: RequestOptions,
): Promise<R> {
  const { clock, queueBytes = Infinity } = client.host;
  if (key.length === 0) throw new StoreError("EMPTY_KEY");
  const updates = updatesOf(client);
  if (updates.waitingBytes >= Math.min(queueBytes, WAITING_BYTES_MAX)) return rejectionOf(updates, clock);

  const what = (): string => `the ${format.name} of ${quoted(key)}`;
  using context = new ClientCallContext(client, { signal, timeoutMs, what });
  if (context.ended !== undefined) return await rejectYielding(clock, context.ended);
  const name = `${format.name} ${wholeKeyOf(client, key)}`;
  const ofKey =
    (updates.keys.get(name) as KeyUpdates<S> | undefined) ?? new KeyUpdates(client, key, format, updates, name);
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
  readonly #updates: ClientUpdates;
  /** The name in `#updates`. */
  readonly #name: string;
  readonly #pauses = new Pauses();
  /** The calls for the next batch. They must not join this one, because its read may be older than they are. */
  #waiting = new Set<Call<S>>();
  #batch = new Set<Call<S>>();
  /** Aborts when no caller waits for the batch any more, so that its request does not delay the next batch. */
  #abandoned = new Cancellation();

  constructor(client: ClientView, key: Uint8Array, format: StateFormat<S>, updates: ClientUpdates, name: string) {
    this.#client = client;
    this.#key = key;
    this.#format = format;
    this.#updates = updates;
    this.#name = name;
    // Calls that begin together get into the first batch.
    void Promise.resolve().then(() => this.#run());
  }

  add(call: Call<S>): void {
    this.#waiting.add(call);
  }

  remove(call: Call<S>): void {
    this.#waiting.delete(call);
    if (this.#batch.delete(call) && this.#batch.size === 0) this.#abandoned.abort(() => new StoreError("CANCELLED"));
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    const { clock } = this.#client.host;
    while (this.#waiting.size > 0) {
      [this.#batch, this.#waiting, this.#abandoned] = [this.#waiting, new Set(), new Cancellation()];
      let pauseMs = 0;
      try {
        pauseMs = await this.#commitBatch();
      } catch (error) {
        this.#updates.guesses.noteFailure();
        for (const { settled } of this.#batch) settled.reject(error);
      }
      // Callers that call again at once get into the next batch.
      await new Promise<void>((resolve) => clock.defer(resolve));
      if (pauseMs > 0 && this.#waiting.size > 0) await sleep(clock, pauseMs);
    }
    this.#updates.keys.delete(this.#name);
  }

  /** Settles the calls, and returns how long to pause. */
  async #commitBatch(): Promise<number> {
    const [{ host }, { guesses }] = [this.#client, this.#updates];
    const { clock } = host;
    const guess = guesses.valueOf(this.#name, clock.now());
    // Only valid values are remembered.
    let plan = this.#plan(guess, this.#format.decode(guess)!);
    // Only a write confirms a guess. On etcd, a wrong guess with a `ttl` would also grant and revoke a lease.
    const isUsable = plan.put !== undefined && !(plan.put.ttl !== undefined && host.isFallingBack());
    let isGuess = isUsable && guesses.areMostlyRight;
    if (!isGuess) {
      plan = this.#planFor(await this.#read());
      if (isUsable) guesses.score(areEqual(guess, plan.expected));
    }
    for (; plan.put !== undefined; isGuess = false) {
      const sentAt = clock.now();
      const found = await this.#swap(plan, plan.put).catch((error: unknown) => {
        // The real value may deny the calls, which a full store allows.
        if (isGuess && StoreError.is(error, "NO_SPACE") && error.outcome === "rejected") return this.#read();
        throw error;
      });
      if (isGuess) guesses.score(found === undefined);
      if (found === undefined) {
        guesses.remember(this.#name, plan.put.value, clock.now(), plan.put.ttl);
        plan.settle();
        return this.#pauses.msAfterWin(sentAt, clock.now());
      }
      this.#pauses.noteConflict(isGuess);
      plan = this.#planFor(found);
    }
    guesses.remember(this.#name, plan.expected, clock.now());
    plan.settle();
    return 0;
  }

  async #read(): Promise<RangeResult> {
    return (await this.#client.send({ kind: "range", key: this.#key }, this.#options())).result;
  }

  /**
   * Returns undefined if it has written, and otherwise the key as it is. Never resends the write: on etcd, that could apply
   * it twice.
   *
   * It compares the value, because a recovery can give a remembered revision to another value. A key that has expired and
   * returned with an equal value is no different: a plan depends only on the value, and names no lease.
   */
  async #swap({ expected, writers }: Plan, put: Put): Promise<RangeResult | undefined> {
    const key = this.#key;
    const isExpected: Compare =
      expected === undefined
        ? { key, result: "equal", target: "version", version: 0 }
        : { key, result: "equal", target: "value", value: expected };
    const swap: TxnRequest = {
      kind: "txn",
      compare: [isExpected],
      success: [{ kind: "put", key, ...put }],
      failure: [{ kind: "range", key }],
    };
    const setWriting = (isWriting: boolean): void => {
      for (const call of writers) call.isWriting = isWriting;
    };
    setWriting(true);
    try {
      const { result } = await this.#client.send(swap, this.#options());
      if (result.succeeded) return undefined;
      setWriting(false);
      return result.results[0] as RangeResult;
    } catch (error) {
      if (StoreError.is(error) && error.outcome === "rejected") setWriting(false);
      throw error;
    }
  }

  /** A request lasts as long as the most patient caller waits. */
  #options(): SendOptions {
    let deadline = 0;
    for (const call of this.#batch) deadline = Math.max(deadline, call.deadline);
    return { signal: this.#abandoned, timeoutMs: Math.max(1, deadline - this.#client.host.clock.now()) };
  }

  /** Throws `INVALID_VALUE`. */
  #planFor({ kvs: [kv] }: RangeResult): Plan {
    const stored = this.#format.decode(kv?.value);
    if (stored !== undefined) return this.#plan(kv?.value, stored);
    throw new StoreError("INVALID_VALUE", {
      message: `quorate: the value of ${quoted(kv!.key)} is invalid: ${this.#format.invalid}`,
      details: { revision: kv!.modRevision },
    });
  }

  /** `stored` is the state in the value `expected`. */
  #plan(expected: Uint8Array | undefined, stored: S): Plan {
    let state: S | undefined;
    const writers: Call<S>[] = [];
    const settlers = [...this.#batch].map((call) => {
      try {
        const next = call.step(state ?? stored);
        if (next.state !== undefined) writers.push(call);
        state = next.state ?? state;
        return () => call.settled.resolve(next.result);
      } catch (error) {
        return () => call.settled.reject(error);
      }
    });
    const settle = (): void => {
      for (const settler of settlers) settler();
    };
    const put = state === undefined ? undefined : this.#format.encode(state, expected !== undefined);
    return { expected, put, writers, settle };
  }
}

function areEqual(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a === undefined || b === undefined ? a === b : compareBytes(a, b) === 0;
}
