import { equalBytes, unshared } from "../../base/bytes.ts";
import { malformedRequest, StoreError } from "../../base/errors.ts";
import { type Revision, revision } from "../../base/ids.ts";
import { Printable } from "../../base/printable.ts";
import { check, object, positive, type Schema, textOrBytes } from "../../base/validate.ts";
import { boundTo } from "../../client/bound-keys.ts";
import {
  bytesOf,
  CALL_OPTIONS,
  type GetOptions,
  type RequestOptions,
  SIGNAL_OPTION,
  type StoredKeyValue,
} from "../../client/kv.ts";
import { iterate } from "../../client/loops.ts";
import type { ClientView } from "../../client/namespace.ts";
import { op } from "../../client/txn.ts";
import { createdAt, foreignKey, hasOtherName, isNewLeader, prefixOf } from "../../lock-queue/queue.ts";
import type { ResponseHeader } from "../../protocol/key-value.ts";
import type { Compare } from "../../protocol/requests.ts";
import { ClientCallContext, clientSchema, type WaitOptions } from "../call-context.ts";
import { type Session, sessionSchema } from "../session.ts";
import { Contender } from "./contender.ts";

/** The leader: the oldest key in the queue. */
const FIRST: GetOptions = { prefix: true, sort: { by: "create", order: "ascend" }, limit: 1 };

const RESUMED: Schema<Parameters<typeof Election.resume>[2]> = object(
  { key: textOrBytes, fencingToken: positive },
  "key",
  "fencingToken",
);

/** The current leader of an election. */
export interface LeaderResponse {
  readonly header: ResponseHeader;
  /** The leader's key-value. Its value is the one that the leader proclaimed. */
  readonly kv: StoredKeyValue;
}

/**
 * Leader election: one candidate in an election. Candidates wait in a FIFO queue. The oldest one leads until it resigns
 * or its session ends. Applications that use etcd's concurrency package can campaign in the same election.
 *
 * **After a process pause, a leader may not know yet that it has been replaced.** To fence off its late writes, put
 * them in a transaction with the condition `isLeader()`. In another database, store `fencingToken` with each read and
 * each write, and reject lower tokens (docs/guide/fencing.md).
 *
 * @example
 * await using session = await Session.open(client, { ttl: 10 });
 * const election = new Election(session, "locks/scheduler");
 * await election.campaign("node-1", { signal });
 * while (!election.signal.aborted) await client.txn().if(election.isLeader()).then(op.put("tick", "...")).commit();
 */
export class Election extends Printable {
  /** The candidate's session. The leadership is lost when the session expires or is closed. */
  readonly session: Session;
  /** The candidate's key: `<name>/<lease in hexadecimal>`. */
  readonly key: Uint8Array;
  readonly #contender: Contender;
  /** The header of the last `proclaim` response. */
  #proclaimed: ResponseHeader | undefined;

  /** Writes nothing yet: `campaign()` enters the election. Throws `INVALID_REQUEST` if the name is empty. */
  constructor(session: Session, name: string | Uint8Array) {
    super();
    check(sessionSchema, session, "session");
    this.session = session;
    this.#contender = new Contender(session, name, "election");
    this.key = this.#contender.queueKey.key;
  }

  /**
   * Resumes a leadership that an earlier `Election` with the same lease has won. The next `proclaim` shows whether that
   * candidate is still the leader. Throws `INVALID_REQUEST` if `key` does not belong to this session.
   */
  static resume(
    session: Session,
    name: string | Uint8Array,
    leader: { readonly key: string | Uint8Array; readonly fencingToken: number },
  ): Election {
    const election = new Election(session, name);
    check(RESUMED, leader, "leader");
    if (!equalBytes(bytesOf(leader.key, "leader key"), election.key)) {
      throw malformedRequest("the leader key belongs to another election or another session");
    }
    election.#contender.resume(revision(leader.fencingToken));
    return election;
  }

  /**
   * The fencing token: the create revision of `key`. `undefined` before `campaign()` and after `resign()`. Use `signal`
   * to detect a lost leadership.
   */
  get fencingToken(): Revision | undefined {
    return this.#contender.fencingToken;
  }

  /** The header of the response that made this candidate the leader, or of its last `proclaim`. */
  get header(): ResponseHeader | undefined {
    return this.#proclaimed ?? this.#contender.header;
  }

  /**
   * Aborts when this candidate is no longer the leader: with `ELECTION_NOT_LEADER` when `resign` starts, and with
   * `SESSION_LOST` when the session ends or another client deletes `key`. `LockHandle.signal` says how soon. Each new
   * leadership has a new signal, so read it after `campaign()`. While this candidate is not the leader, the signal is
   * aborted.
   */
  get signal(): AbortSignal {
    return this.#contender.signal;
  }

  /** Throws the reason of `signal` if the leadership may be lost. It checks the clock, and sends no request. */
  assertHeld(): void {
    this.#contender.assertHeld();
  }

  /**
   * Enters the election with this value, and waits until this candidate is the leader. If it already is, only the value
   * changes.
   *
   * Throws `SESSION_LOST` if the session expires or is closed during the wait. Throws `ELECTION_NOT_LEADER` if
   * `resign()` is called, or if another client deletes the candidate's key. The session is then still alive, so you can
   * campaign again. Throws `CANCELLED` if `signal` aborts, and `DEADLINE_EXCEEDED` after `timeoutMs`. The candidate
   * then leaves the queue.
   */
  async campaign(value: string | Uint8Array, options: WaitOptions = {}): Promise<void> {
    check(CALL_OPTIONS, options);
    if (this.#contender.isEntering) throw malformedRequest("an earlier campaign() on this Election is still pending");
    await this.#contender.enter(unshared(bytesOf(value, "value")), options, true);
    this.#proclaimed = undefined;
  }

  /**
   * Changes the leader's value. Throws `ELECTION_NOT_LEADER` if this candidate is no longer the leader. Also throws the
   * errors of a write. After an error with the outcome "unknown", the value may have changed, or may still change.
   */
  async proclaim(value: string | Uint8Array, options: RequestOptions = {}): Promise<void> {
    check(CALL_OPTIONS, options);
    const bytes = bytesOf(value, "value");
    const { fencingToken } = this;
    if (fencingToken === undefined) throw new StoreError("ELECTION_NOT_LEADER");
    const { client, lease } = this.session;
    this.session.assertHeld();
    const { succeeded, header } = await client
      .txn(options)
      .if(createdAt(this.key, fencingToken))
      .then(op.put(this.key, bytes, { lease }))
      .commit();
    if (!succeeded) {
      if (this.fencingToken === fencingToken) this.#contender.lose();
      throw new StoreError("ELECTION_NOT_LEADER");
    }
    if (this.fencingToken === fencingToken) this.#proclaimed = header;
  }

  /**
   * Gives up the leadership or the place in the queue, so that the next candidate becomes the leader. Returns false if
   * this candidate was not in the queue. Throws the same errors as `Mutex.unlock`.
   */
  async resign(options: WaitOptions = {}): Promise<boolean> {
    check(CALL_OPTIONS, options);
    return (await this.#contender.leave(options)) ?? false;
  }

  /**
   * Returns a condition for `txn().if()` that holds while this candidate is the leader. Throws `ELECTION_NOT_LEADER` if
   * it is not the leader.
   */
  isLeader(): Compare {
    const { fencingToken } = this;
    if (fencingToken === undefined) throw new StoreError("ELECTION_NOT_LEADER");
    return boundTo(this.session.client.host.prefix, createdAt(this.key, fencingToken));
  }

  /**
   * Reads the current leader. Throws `ELECTION_NO_LEADER` if there is none, and `INVALID_REQUEST` if the oldest key under
   * `<name>/` is no candidate of this election.
   */
  async leader(options: RequestOptions = {}): Promise<LeaderResponse> {
    check(CALL_OPTIONS, options);
    return leaderOf(this.session.client, this.#contender.queueKey.prefix, options);
  }

  /** Observes the leader, like `observeElection`. You do not have to be a candidate. */
  observe(
    options: { readonly signal?: AbortSignal | undefined } = {},
  ): AsyncGenerator<LeaderResponse, void, undefined> {
    check(SIGNAL_OPTION, options);
    return observe(this.session.client, this.#contender.queueKey.prefix, options);
  }
}

async function leaderOf(client: ClientView, prefix: Uint8Array, options: RequestOptions): Promise<LeaderResponse> {
  const { header, kvs } = await client.get(prefix, { ...FIRST, ...options });
  const kv = kvs[0];
  if (kv === undefined) throw new StoreError("ELECTION_NO_LEADER");
  return asLeader(prefix, header, kv);
}

/** The oldest key under the prefix may be data, or belong to another election. Candidates behind it get the same error. */
function asLeader(prefix: Uint8Array, header: ResponseHeader, kv: StoredKeyValue): LeaderResponse {
  if (hasOtherName({ prefix }, kv)) throw foreignKey({ kind: "election", prefix }, kv);
  return { header, kv };
}

/**
 * Observes the leader of an election and its value: yields the current leader, then each change. While there is no
 * leader, the loop waits. A slow reader may miss some leaders, but never the latest one. The iteration stops when you
 * leave the loop or call `return()`. If `signal` aborts, it rejects with `CANCELLED`. It rejects with `INVALID_REQUEST`
 * if the oldest key under `<name>/` is no candidate of this election.
 *
 * @example
 * for await (const { kv } of observeElection(client, "locks/scheduler", { signal })) console.log("leader:", kv.text());
 */
export function observeElection(
  client: ClientView,
  name: string | Uint8Array,
  options: { readonly signal?: AbortSignal | undefined } = {},
): AsyncGenerator<LeaderResponse, void, undefined> {
  check(clientSchema, client, "client");
  check(SIGNAL_OPTION, options);
  return observe(client, prefixOf(bytesOf(name, "name of an election"), "election"), options);
}

function observe(
  client: ClientView,
  prefix: Uint8Array,
  { signal }: { readonly signal?: AbortSignal | undefined },
): AsyncGenerator<LeaderResponse, void, undefined> {
  return iterate(client.host.clock, signal, (stop) => leaders(client, prefix, stop));
}

async function* leaders(client: ClientView, prefix: Uint8Array, signal: AbortSignal): AsyncGenerator<[LeaderResponse]> {
  using context = new ClientCallContext(client, { signal });
  let sent: Pick<StoredKeyValue, "key" | "modRevision"> | undefined;
  for (;;) {
    const { header, kvs } = await context.retry((call) => client.get(prefix, { ...FIRST, ...call }));
    let at = kvs[0] === undefined ? undefined : { header, kv: kvs[0], next: header.revision + 1 };
    try {
      at ??= await firstPut(client, prefix, header.revision, context);
      // After a lost watch, do not report the same leader and value again.
      const isNew = isNewLeader(sent, at.kv);
      // The caller may modify the bytes that it gets.
      const key = at.kv.key.slice();
      sent = { key, modRevision: at.kv.modRevision };
      if (isNew) yield [asLeader(prefix, at.header, at.kv)];
      await using watch = client.watch(key, { startRevision: at.next, signal: context.signal });
      leads: for await (const batch of watch) {
        for (const { type, kv } of batch.events) {
          if (type === "delete") break leads;
          sent = { key, modRevision: kv.modRevision };
          yield [asLeader(prefix, batch.header, kv)];
        }
      }
    } catch (error) {
      // After `COMPACTED`, events are lost, so reread the current leader immediately.
      if (!StoreError.is(error, "COMPACTED")) await context.backoffAfter(error);
    }
  }
}

/** Waits for the first candidate of an election that has none. */
async function firstPut(
  client: ClientView,
  prefix: Uint8Array,
  from: Revision,
  context: ClientCallContext,
): Promise<{ readonly header: ResponseHeader; readonly kv: StoredKeyValue; readonly next: number }> {
  await using watch = client.watch(prefix, {
    prefix: true,
    startRevision: from,
    noDelete: true,
    signal: context.signal,
  });
  for await (const { header, events } of watch) {
    const kv = events[0]?.kv;
    if (kv !== undefined) return { header, kv, next: kv.modRevision + 1 };
  }
  throw new StoreError("CANCELLED");
}
