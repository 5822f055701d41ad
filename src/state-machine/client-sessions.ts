/**
 * Client sessions deduplicate writes: a write is applied once, even if the client retries it (thesis 6.3;
 * docs/internals/spec/member.md#exactly-once-writes). A client gives each write a sequence number. Its session caches
 * the result of each write until the client has acknowledged the result. A retry gets the cached result.
 *
 *    sequence   1 2 3 4 | 5 6 7 8 ...        lowest = 5: the writes below are acknowledged, and rejected if retried
 *                       ^ lowest
 *
 * Sessions are replicated, and each flush persists them. Most results are acknowledged before the next flush, so they
 * never reach the disk.
 */
import { StoreError } from "../base/errors.ts";
import { revision } from "../base/ids.ts";
import { NumberMap } from "../base/number-map.ts";
import { type Budget, type Slices, sortInSlices } from "../kv/time-slicing.ts";
import { countIn } from "../protocol/chunked-results.ts";
import { decodeError, decodeResult, encodeError, encodeResult } from "../protocol/codec.ts";
import type { Result } from "../protocol/responses.ts";
import type { Envelope } from "./command.ts";
import {
  type ClientRecord,
  clientKey,
  encodeClient,
  type OperationRecord,
  RESULT_FORM,
  type ResultForm,
} from "./records.ts";
import { resultSize } from "./result-size.ts";
import type { StateHash } from "./state-hash.ts";
import type { StateStore } from "./state-store.ts";

/** A client may have this many sequence numbers in flight, counted from its lowest unacknowledged write. */
export const INFLIGHT_WRITES_MAX = 1_024;
/** A larger result is not cached. A retry then learns only that the write was applied, and at which revision. */
export const RESULT_BYTES_MAX: number = 16 << 10;
/**
 * If no caller on this member waits for a result, the member builds the result only up to this size. A result that is
 * truncated for this reason is larger than `RESULT_BYTES_MAX`, so no member caches it.
 */
export const BUILT_BYTES_MAX: number = 1 << 20;

export interface ClientSessionLimits {
  /** If the cached results exceed this many bytes, the oldest are evicted. Their writes still count as applied. */
  readonly resultBytes: number;
  /** Above this number of clients, the least recently active client is evicted. */
  readonly clients: number;
  /**
   * The maximum number of writes to remember, for all clients together. Above this, the least recently active client is
   * evicted.
   */
  readonly operations: number;
}

const LIMITS: ClientSessionLimits = { resultBytes: 64 << 20, clients: 65_536, operations: 1 << 20 };

interface CachedOperation extends OperationRecord {
  form: ResultForm;
  bytes: Uint8Array | undefined;
  readonly client: ClientSession;
  /** Neighbours in the list of results that may be evicted. */
  older: CachedOperation | undefined;
  newer: CachedOperation | undefined;
}

class ClientSession {
  readonly id: number;
  readonly user: number;
  lastIndex: number;
  lastPosition: number;
  lastSequence: number;
  lowest: number;
  readonly operations: NumberMap<CachedOperation> = new NumberMap();
  /** The persisted record is out of date. */
  isDirty = false;
  /** Neighbours in the LRU list of clients. */
  older: ClientSession | undefined = undefined;
  newer: ClientSession | undefined = undefined;

  constructor({ id, user, lastIndex, lastPosition, lastSequence, lowest }: Omit<ClientRecord, "operations">) {
    this.id = id;
    this.user = user;
    this.lastIndex = lastIndex;
    this.lastPosition = lastPosition;
    this.lastSequence = lastSequence;
    this.lowest = lowest;
  }
}

/** An intrusive doubly linked list, oldest first. */
class LinkedList<T extends { older: T | undefined; newer: T | undefined }> {
  oldest: T | undefined;
  newest: T | undefined;

  push(one: T): void {
    one.older = this.newest;
    one.newer = undefined;
    if (this.newest === undefined) this.oldest = one;
    else this.newest.newer = one;
    this.newest = one;
  }

  remove(one: T): void {
    if (one.older === undefined) this.oldest = one.newer;
    else one.older.newer = one.newer;
    if (one.newer === undefined) this.newest = one.older;
    else one.newer.older = one.older;
    one.older = undefined;
    one.newer = undefined;
  }
}

export interface ClientSessionMetrics {
  readonly clients: number;
  readonly operations: number;
  readonly resultBytes: number;
  /** Clients that registered since this process opened the state. */
  readonly registrations: number;
  /** Retried writes that were deduplicated since this process opened the state. */
  readonly hits: number;
}

export class LoadedClientSessions {
  readonly clients: Map<number, ClientSession> = new Map();
  readonly lru: LinkedList<ClientSession> = new LinkedList();
  readonly results: LinkedList<CachedOperation> = new LinkedList();
  operations = 0;
  resultBytes = 0;
}

/** Time-sliced, because 65,536 clients with a million writes take seconds. The records may have any order. */
export function* loadClientSessions(records: readonly ClientRecord[], budget: Budget): Slices<LoadedClientSessions> {
  const loaded = new LoadedClientSessions();
  const results: CachedOperation[] = [];
  // All members must evict clients in the same order. Requests may share an entry, so also compare their positions.
  const lru = yield* sortInSlices(
    [...records],
    (a, b) => a.lastIndex - b.lastIndex || a.lastPosition - b.lastPosition,
    budget,
  );
  for (const record of lru) {
    const client = new ClientSession(record);
    loaded.clients.set(client.id, client);
    loaded.lru.push(client);
    for (const each of record.operations) {
      const operation: CachedOperation = { ...each, client, older: undefined, newer: undefined };
      client.operations.set(each.sequence, operation);
      if (operation.form === RESULT_FORM.result) results.push(operation);
    }
    loaded.operations += record.operations.length;
    budget.left -= 1 + record.operations.length;
    if (budget.left <= 0) yield;
  }
  const byAge = yield* sortInSlices(results, (a, b) => a.index - b.index || a.position - b.position, budget);
  for (const operation of byAge) {
    loaded.results.push(operation);
    loaded.resultBytes += operation.bytes!.length;
    budget.left -= 1;
    if (budget.left <= 0) yield;
  }
  return loaded;
}

/**
 * When this many clients are dirty, their records are written without waiting for the flush. This takes a few
 * milliseconds.
 */
const DIRTY_MAX = 1_000;

export class ClientSessions {
  readonly #store: StateStore;
  readonly #hash: StateHash;
  readonly #limits: ClientSessionLimits;
  readonly #clients: Map<number, ClientSession>;
  readonly #lru: LinkedList<ClientSession>;
  readonly #results: LinkedList<CachedOperation>;
  #dirty: ClientSession[] = [];
  #operations: number;
  #resultBytes: number;
  #registrations = 0;
  #hits = 0;

  constructor(
    store: StateStore,
    hash: StateHash,
    loaded: LoadedClientSessions = new LoadedClientSessions(),
    limits: ClientSessionLimits = LIMITS,
  ) {
    this.#store = store;
    this.#hash = hash;
    this.#limits = limits;
    this.#clients = loaded.clients;
    this.#lru = loaded.lru;
    this.#results = loaded.results;
    this.#operations = loaded.operations;
    this.#resultBytes = loaded.resultBytes;
  }

  get metrics(): ClientSessionMetrics {
    return {
      clients: this.#clients.size,
      operations: this.#operations,
      resultBytes: this.#resultBytes,
      registrations: this.#registrations,
      hits: this.#hits,
    };
  }

  /** The user that registered the client. Undefined if there is no such client. */
  userOf(clientId: number): number | undefined {
    return this.#clients.get(clientId)?.user;
  }

  /** Undefined if there is no such client. */
  record(clientId: number): ClientRecord | undefined {
    const client = this.#clients.get(clientId);
    return client === undefined ? undefined : recordOf(client);
  }

  /**
   * Looks up a write, without side effects. Returns `undefined` for a new write. For a duplicate, returns the cached
   * result, or throws the cached error or `RESULT_EVICTED`.
   *
   * Throws `CLIENT_SESSION_EXPIRED`, `DUPLICATE_SEQUENCE` or `TOO_MANY_INFLIGHT_WRITES` if the write must not be applied.
   */
  lookup({ clientId, sequence, lowestUnacknowledged }: Envelope): Result | undefined {
    const client = this.#clients.get(clientId);
    if (client === undefined) throw new StoreError("CLIENT_SESSION_EXPIRED", { details: { clientId } });
    const lowest = Math.max(client.lowest, lowestUnacknowledged);
    if (sequence < lowest) throw new StoreError("DUPLICATE_SEQUENCE", { details: { clientId, sequence, lowest } });
    const operation = client.operations.get(sequence);
    if (operation !== undefined) return cachedResultOf(operation);
    if (sequence - lowest >= INFLIGHT_WRITES_MAX) {
      throw new StoreError("TOO_MANY_INFLIGHT_WRITES", { details: { clientId, sequence, lowest } });
    }
    return undefined;
  }

  /**
   * Updates the session after a request. `fresh` is the result of a new write. It is undefined if `lookup` has returned
   * a cached result or thrown.
   */
  applied(envelope: Envelope, index: number, position: number, fresh: WriteCompletion | undefined): void {
    const { clientId, sequence, lowestUnacknowledged } = envelope;
    const client = this.#clients.get(clientId);
    if (client === undefined) return;
    client.lastIndex = index;
    client.lastPosition = position;
    if (this.#lru.newest !== client) {
      this.#lru.remove(client);
      this.#lru.push(client);
    }
    if (lowestUnacknowledged > client.lowest) this.#acknowledge(client, lowestUnacknowledged);
    if (sequence > client.lastSequence) client.lastSequence = sequence;
    const hash = this.#hash;
    hash.number(clientId);
    hash.number(sequence);
    hash.number(client.lowest);
    if (fresh !== undefined) {
      const operation = operationOf(client, sequence, index, position, fresh);
      client.operations.set(sequence, operation);
      this.#operations += 1;
      hash.word(operation.form);
      if (operation.form === RESULT_FORM.result && fresh.outcome.ok) {
        this.#results.push(operation);
        this.#resultBytes += operation.bytes!.length;
        hash.word(resultSize(fresh.outcome.result));
      }
      this.#enforceLimits();
    } else if (client.operations.get(sequence) !== undefined) this.#hits += 1;
    this.#markDirty(client);
  }

  register(index: number, user: number, id: number = index): void {
    // The same command may arrive twice, if a message between members was duplicated.
    if (this.#clients.has(id)) return;
    const client = new ClientSession({
      id,
      user,
      lastIndex: index,
      lastPosition: 0,
      lastSequence: 0,
      lowest: 1,
    });
    this.#clients.set(id, client);
    this.#lru.push(client);
    this.#registrations += 1;
    this.#hash.number(id);
    this.#markDirty(client);
    this.#enforceLimits();
  }

  /** Removes the session, unless the client has written meanwhile. */
  expire(clientId: number, lastSequence: number): void {
    const client = this.#clients.get(clientId);
    if (client?.lastSequence === lastSequence) this.#evictClient(client);
  }

  /** Removes all sessions. */
  clear(): void {
    while (this.#lru.oldest !== undefined) this.#evictClient(this.#lru.oldest);
  }

  /** Clients without a write after the entry at `index`, the least recently active first. */
  idleSince(index: number, limit: number): { readonly id: number; readonly lastSequence: number }[] {
    const idle: { id: number; lastSequence: number }[] = [];
    let client = this.#lru.oldest;
    while (client !== undefined && client.lastIndex <= index && idle.length < limit) {
      idle.push({ id: client.id, lastSequence: client.lastSequence });
      client = client.newer;
    }
    return idle;
  }

  /** Call this before each flush. */
  save(): void {
    for (const client of this.#dirty) {
      client.isDirty = false;
      client.operations.trim();
      if (this.#clients.get(client.id) === client)
        this.#store.write(clientKey(client.id), encodeClient(recordOf(client)));
    }
    this.#dirty = [];
  }

  #enforceLimits(): void {
    while (this.#resultBytes > this.#limits.resultBytes) {
      const operation = this.#results.oldest!;
      this.#evictResult(operation);
      operation.form = RESULT_FORM.evicted;
      operation.bytes = undefined;
      this.#markDirty(operation.client);
    }
    // Never evict the newest client: it is the one that is writing.
    while (this.#clients.size > this.#limits.clients || this.#operations > this.#limits.operations) {
      const client = this.#lru.oldest!;
      if (client === this.#lru.newest) return;
      this.#evictClient(client);
    }
  }

  #acknowledge(client: ClientSession, lowest: number): void {
    const { operations } = client;
    // A client may skip many sequence numbers. Then iterate over its writes instead of all numbers, so that the loop
    // stays short.
    if (lowest - client.lowest <= 2 * operations.size) {
      for (let sequence = client.lowest; sequence < lowest; sequence++) {
        const operation = operations.get(sequence);
        if (operation !== undefined) this.#removeAcknowledged(operation);
      }
    } else {
      for (const operation of operations.values()) if (operation.sequence < lowest) this.#removeAcknowledged(operation);
    }
    client.lowest = lowest;
  }

  #removeAcknowledged(operation: CachedOperation): void {
    operation.client.operations.delete(operation.sequence);
    this.#operations -= 1;
    if (operation.form === RESULT_FORM.result) this.#evictResult(operation);
  }

  #evictResult(operation: CachedOperation): void {
    this.#results.remove(operation);
    this.#resultBytes -= operation.bytes!.length;
  }

  #evictClient(client: ClientSession): void {
    this.#clients.delete(client.id);
    this.#lru.remove(client);
    for (const operation of client.operations.values())
      if (operation.form === RESULT_FORM.result) this.#evictResult(operation);
    this.#operations -= client.operations.size;
    this.#hash.number(client.id);
    this.#store.delete(clientKey(client.id));
  }

  #markDirty(client: ClientSession): void {
    if (client.isDirty) return;
    client.isDirty = true;
    this.#dirty.push(client);
    // Write now, so that the flush has little left to do.
    if (this.#dirty.length >= DIRTY_MAX) this.save();
  }
}

/** The result of a new write. */
export interface WriteCompletion {
  readonly outcome: { readonly ok: true; readonly result: Result } | { readonly ok: false; readonly error: StoreError };
  /** The result is truncated, because it grew too large. */
  readonly isTruncated: boolean;
  /** The revision of the store after the write. */
  readonly revision: number;
}

function operationOf(
  client: ClientSession,
  sequence: number,
  index: number,
  position: number,
  completion: WriteCompletion,
): CachedOperation {
  const { outcome, isTruncated, revision: at } = completion;
  let form: ResultForm = RESULT_FORM.evicted;
  let bytes: Uint8Array | undefined;
  if (!outcome.ok) {
    const { error } = outcome;
    if (error.outcome !== "applied") {
      form = RESULT_FORM.rejected;
      bytes = new Uint8Array(encodeError(error));
    }
  } else if (isBarePut(outcome.result) && !isTruncated) {
    // All members must cache the same result. If this member has truncated the result, `prevKv` may be missing only
    // here. The other members then do not cache the result, because it is too large.
    form = RESULT_FORM.put;
  } else if (!isTruncated && isCacheable(outcome.result)) {
    form = RESULT_FORM.result;
    // A copy, because the encoder reuses its buffer.
    bytes = new Uint8Array(encodeResult(outcome.result));
  }
  return {
    sequence,
    index,
    position,
    form,
    revision: form === RESULT_FORM.rejected ? 0 : at,
    bytes,
    client,
    older: undefined,
    newer: undefined,
  };
}

/** Each key-value takes at least 8 bytes. To decode and measure thousands of them would block the event loop. */
function isCacheable(result: Result): boolean {
  return 8 * countIn(result) <= RESULT_BYTES_MAX && resultSize(result) <= RESULT_BYTES_MAX;
}

/** Whether the result is that of a put, and has nothing but the revision. */
function isBarePut(result: Result): boolean {
  return result.kind === "put" && result.prevKv === undefined && result.ttl === undefined;
}

function cachedResultOf({ form, revision: at, bytes }: CachedOperation): Result {
  switch (form) {
    case RESULT_FORM.put:
      return { kind: "put", revision: revision(at) };
    case RESULT_FORM.result:
      return decodeResult(bytes!);
    case RESULT_FORM.rejected:
      throw decodeError(bytes!);
    case RESULT_FORM.evicted:
      throw new StoreError("RESULT_EVICTED", { outcome: "applied", details: { revision: at } });
  }
}

function recordOf({
  id,
  user,
  lastIndex,
  lastPosition,
  lastSequence,
  lowest,
  operations,
}: ClientSession): ClientRecord {
  return {
    id,
    user,
    lastIndex,
    lastPosition,
    lastSequence,
    lowest,
    operations: operations.values().sort((a, b) => a.sequence - b.sequence),
  };
}
