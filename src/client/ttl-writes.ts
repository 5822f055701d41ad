/**
 * Writes that have a put with a `ttl`. A member grants the lease in the same command. etcd cannot, so
 * there the client grants the leases first, and revokes those that stay unused
 * (docs/internals/design/locks.md#puts-with-a-ttl).
 */
import type { Abortable } from "../base/abort.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import type { LeaseId } from "../base/ids.ts";
import type { Clock } from "../platform/clock.ts";
import type { Random } from "../platform/random.ts";
import type { PutRequest, Request, RequestOp, TxnRequest } from "../protocol/requests.ts";
import type { OpResult, Response, ResultOf } from "../protocol/responses.ts";
import {
  DEDICATED_IDS,
  dedicatedLease,
  dedicatedPrefix,
  namedLease,
  replaceTtlPuts,
  type TtlPut,
  ttlPutsOf,
} from "../protocol/ttl-puts.ts";
import { Admission, type AdmissionLimits, type Priority, sizeOf } from "./admission.ts";
import type { SendOptions } from "./kv.ts";
import { isUnsupported } from "./retry.ts";

/** If all writes granted their leases at once, the leases could expire before the keys are written. */
const LIMITS: AdmissionLimits = { calls: 512, bytes: 8 << 20, waitingCalls: 65_536, waitingBytes: 64 << 20 };

export interface TtlWritesHost {
  readonly clock: Clock;
  readonly random: Random;
  readonly timeoutMs: number;
  /** Sends the request as it is. */
  send<Q extends Request>(request: Q, options: SendOptions, priority: Priority): Promise<Response<ResultOf<Q>>>;
}

type Write = PutRequest | TxnRequest;

export class TtlWrites {
  readonly #host: TtlWritesHost;
  readonly #admission: Admission;
  #isFallingBack = false;

  constructor(host: TtlWritesHost) {
    this.#host = host;
    this.#admission = new Admission(host.clock, LIMITS);
  }

  get isFallingBack(): boolean {
    return this.#isFallingBack;
  }

  send(request: Write, options: SendOptions, priority: Priority): Promise<Response> {
    const { clock, timeoutMs } = this.#host;
    const deadline = clock.now() + (options.timeoutMs ?? timeoutMs);
    const { signal } = options;
    if (this.isFallingBack) return this.#fallBack(request, deadline, signal, priority);
    return this.#host.send(request, options, priority).catch((error: unknown) => {
      if (!isUnsupported(error)) throw error;
      this.#isFallingBack = true;
      return this.#fallBack(request, deadline, signal, priority);
    });
  }

  close(message: string): void {
    this.#admission.close(message);
  }

  async #fallBack(request: Write, until: number, signal: Abortable | undefined, priority: Priority): Promise<Response> {
    if (priority === "urgent") return this.#grantFirst(request, until, signal, priority);
    const size = sizeOf(request);
    const entered = this.#admission.enter(size);
    if (typeof entered === "object") throw entered.error;
    const deadline = entered ? until : await this.#admission.wait(size, until, signal);
    try {
      return await this.#grantFirst(request, deadline, signal, priority);
    } finally {
      this.#admission.leave(size);
    }
  }

  async #grantFirst(
    request: Write,
    deadline: number,
    signal: Abortable | undefined,
    priority: Priority,
  ): Promise<Response> {
    const { clock, random } = this.#host;
    const send = async <Q extends Request>(one: Q): Promise<Response<ResultOf<Q>>> =>
      this.#host.send(one, { signal, timeoutMs: Math.max(1, deadline - clock.now()) }, priority);
    const ids = new Map<PutRequest, LeaseId>();
    /** The granted TTLs. */
    const ttls = new Map<LeaseId, number>();
    /** The leases that may exist, and that no key is attached to. */
    const unused = new Set<LeaseId>();
    const grant = async (put: TtlPut): Promise<void> => {
      const named = namedLease(put);
      const id = named ?? dedicatedLease(dedicatedPrefix(put.key), Math.floor(random.next() * DEDICATED_IDS));
      ids.set(put, id);
      // Both branches may name the same id.
      if (named !== undefined && unused.has(id)) return;
      unused.add(id);
      try {
        ttls.set(id, (await send({ kind: "leaseGrant", id, ttl: put.ttl } as const)).result.ttl);
      } catch (error) {
        if (isRejected(error)) unused.delete(id);
        // etcd keeps the earlier leases of the key until they expire, so a key that is put often has many.
        if (named !== undefined || !StoreError.is(error, "LEASE_EXISTS")) throw error;
        await grant(put);
      }
    };
    /** Finds the puts that ran, and completes their results as a member would. */
    const complete = (op: RequestOp, result: OpResult): OpResult => {
      if (op.kind === "txn" && result.kind === "txn") {
        const ops = result.succeeded ? op.success : op.failure;
        return { ...result, results: result.results.map((each, i) => complete(ops[i]!, each)) };
      }
      if (op.kind !== "put" || result.kind !== "put" || op.ttl === undefined) return result;
      const id = ids.get(op)!;
      unused.delete(id);
      return namedLease(op) === undefined ? result : { ...result, ttl: ttls.get(id) };
    };
    try {
      for (const granted of await Promise.allSettled(ttlPutsOf(request).map(grant))) {
        // Whether or not the lease was granted, no key was written.
        if (granted.status === "rejected") throw forCaller(granted.reason, "rejected");
      }
      const plain = replaceTtlPuts(request, (put) => ({ ...put, ttl: undefined, lease: ids.get(put) }));
      const { header, result } = await send(plain).catch((error: unknown) => {
        // Any branch may have run, so its leases must stay. The others expire.
        if (!isRejected(error)) unused.clear();
        throw error;
      });
      return { header, result: complete(request, result) };
    } finally {
      // Revoke the leases even if the caller has given up, because their TTL may be days. But do not make it wait.
      const hasGivenUp = signal?.aborted === true || clock.now() >= deadline;
      const revoke = async (id: LeaseId): Promise<unknown> =>
        hasGivenUp ? this.#host.send({ kind: "leaseRevoke", id }, {}, priority) : send({ kind: "leaseRevoke", id });
      const revoking = Promise.allSettled([...unused].map(revoke));
      if (!hasGivenUp) await revoking;
    }
  }
}

function isRejected(error: unknown): boolean {
  return StoreError.is(error) && error.outcome === "rejected";
}
