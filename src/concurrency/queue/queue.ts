/** The public API of a job queue (docs/guide/jobs.md). */
import { concatBytes, decodeUtf8, encodeUtf8, toHex } from "../../base/bytes.ts";
import { malformedRequest, messageOf, StoreError, tooLarge } from "../../base/errors.ts";
import { quoted } from "../../base/printable.ts";
import {
  check,
  count,
  type Fields,
  func,
  object,
  positive,
  type Schema,
  schema,
  seconds,
  signal,
  text,
} from "../../base/validate.ts";
import { boundTo } from "../../client/bound-keys.ts";
import { bytesOf, CALL, CALL_OPTIONS, putRequest, type RequestOptions } from "../../client/kv.ts";
import type { ClientView } from "../../client/namespace.ts";
import { compare, type Op, op } from "../../client/txn.ts";
import { eagerReader, type StandardSchemaV1, type Validated } from "../../client/value-schema.ts";
import { prefixEnd } from "../../protocol/range.ts";
import { clientSchema } from "../call-context.ts";
import { type FailedJob, failedJobs } from "./failed-jobs.ts";
import { QueueFormat, waitingValue } from "./format.ts";
import type { QueueHost } from "./host.ts";
import type { Job, WorkOptions } from "./job.ts";
import { QueueWorker } from "./worker.ts";

/** Options of a new job. */
export interface AddOptions {
  /**
   * The id of the job, of at most 256 bytes. While a job with this id is waiting or running, another one is not added.
   * Default: a random id.
   */
  readonly id?: string | undefined;
  /** The job is due after this many milliseconds, by the wall clock. With 0 or less, it is ready at once. Default 0. */
  readonly delayMs?: number | undefined;
}

/** The result of `Queue.counts`. */
export interface QueueCounts {
  /** Jobs that are due, and wait for a worker. */
  readonly ready: number;
  /** Jobs that wait for their `delayMs`, or for their next attempt. */
  readonly delayed: number;
  /** Jobs that a worker has claimed. */
  readonly running: number;
  /** Jobs that wait until somebody retries or removes them. */
  readonly failed: number;
}

const DATA_BYTES_MAX = 64 << 10;
const ID_BYTES_MAX = 256;
const ADD: Fields<AddOptions> = { id: text, delayMs: schema("a finite number", Number.isFinite) };
const ADD_OP_OPTIONS: Schema<AddOptions> = object(ADD);
const ADD_OPTIONS: Schema<AddOptions & RequestOptions> = object({ ...ADD, ...CALL });
const WORK_OPTIONS: Schema<WorkOptions> = object({
  concurrency: positive,
  attempts: positive,
  backoffMs: count,
  ttl: seconds,
  signal,
});

/** A job's data key, stored or not. */
interface DataKey {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly modRevision: number;
}

/**
 * A durable job queue. A job can be added in the transaction that causes it, and its own writes commit together with its
 * end. No job is dropped: it stays until it is finished, or until somebody removes it from the failed jobs.
 *
 * `T` is the data that a worker gets, and `Input` the data that `add` takes. They differ if the schema converts values.
 *
 * @example
 * const mails = new Queue(client, "queues/mail", v.object({ to: v.string() }));
 * await mails.add({ to: "ada@example.com" });
 * await mails.work(({ data, signal }) => send(data.to, signal), { concurrency: 4, signal });
 */
export class Queue<T = unknown, Input = T> {
  /** Operations for a transaction, for `commitAndRelease`, or for the `commit` of a job. A transaction's namespace must contain the queue. */
  readonly op: {
    /**
     * Like `Queue.add`, as a part of a transaction. In its result, `succeeded` says whether the job was added. It throws
     * at once, so the schema must not be asynchronous.
     */
    readonly add: (data: Input, options?: AddOptions) => Op<{ readonly succeeded: boolean }>;
  };
  readonly #host: QueueHost;
  readonly #name: Uint8Array;
  readonly #read: (data: DataKey) => Validated<T> | Promise<Validated<T>>;
  #generatedIds = 0;

  /**
   * Sends no request. The queue has the keys below `<name>/`, so keep nothing else there. `schema` is a Standard Schema
   * (zod, valibot and others), or a function that returns the value or throws. It checks each job when it is added, and
   * before it runs. Throws `INVALID_REQUEST`.
   */
  constructor(
    client: ClientView,
    name: string | Uint8Array,
    schema: StandardSchemaV1<Input, T> | ((value: unknown) => T | Promise<T>) = (value) => value as T,
  ) {
    check(clientSchema, client, "client");
    this.#name = bytesOf(name, "name of a queue");
    if (this.#name.length === 0) throw malformedRequest("the name of a queue is empty");
    this.#host = { client, format: new QueueFormat(this.#name), who: `the queue ${quoted(this.#name)}` };
    this.#read = eagerReader(schema, ({ value }: DataKey) => JSON.parse(decodeUtf8(value)));
    this.op = { add: (data, options = {}) => this.#addNow(data, options) };
  }

  /**
   * Adds a job. `data` is stored as JSON, of at most 64 KiB. `added` is false if a job with this id is waiting or running.
   *
   * Throws `INVALID_VALUE` if the data is no JSON or the schema rejects it, `REQUEST_TOO_LARGE`, and the errors of a write.
   * After the outcome "unknown", the job may be added, and may even be finished. So a second `add` can run it twice.
   */
  async add(
    data: Input,
    options: AddOptions & RequestOptions = {},
  ): Promise<{ readonly id: string; readonly added: boolean }> {
    check(ADD_OPTIONS, options);
    const { signal, timeoutMs } = options;
    const { id, validated, add } = this.#prepare(data, options);
    requireValid(await validated);
    const { results } = await this.#host.client.txn().then(add).commit({ signal, timeoutMs });
    return { id, added: results[0].succeeded };
  }

  #addNow(data: Input, options: AddOptions): Op<{ readonly succeeded: boolean }> {
    check(ADD_OP_OPTIONS, options);
    const { validated, add } = this.#prepare(data, options);
    if ("then" in validated) {
      validated.catch(() => {});
      throw malformedRequest(`op.add cannot wait for the asynchronous schema of ${this.#host.who}`);
    }
    requireValid(validated);
    return add;
  }

  /** The schema checks the JSON, and not `data`, because a worker gets only that. */
  #prepare(data: Input, { id = this.#newId(), delayMs = 0 }: AddOptions) {
    const { client, format } = this.#host;
    const idBytes = bytesOf(id, "job id").length;
    if (idBytes === 0 || idBytes > ID_BYTES_MAX) throw malformedRequest(`a job id has 1 to ${ID_BYTES_MAX} bytes`);
    const [key, value, now] = [format.dataKey(id), jsonOfData(data), client.host.clock.wallNow()];
    const indexKey =
      delayMs > 0 ? format.timedKey("delayed", Math.ceil(now + delayMs), id) : format.timedKey("ready", now, id);
    const { prefix } = client.host;
    const put = (key: Uint8Array, value: string | Uint8Array): Op => ({
      request: boundTo(prefix, putRequest(key, value, {})),
    });
    const puts = [put(key, value), put(indexKey, waitingValue({ attempts: 0, losses: 0 }))];
    const add = op.txn([boundTo(prefix, compare.version(key, "=", 0))], puts);
    return { id, add, validated: this.#read({ key, value, modRevision: 0 }) };
  }

  /** The counter keeps the jobs of one millisecond in order. */
  #newId(): string {
    const counter = (this.#generatedIds++ & 0xffff).toString(16).padStart(4, "0");
    return counter + toHex(this.#host.client.host.random.bytes(14));
  }

  /**
   * Runs `fn` for each job, until `signal` aborts. Any number of processes may call this. Jobs start in about the order in
   * which they became due.
   *
   * A job is finished when `fn` returns, or with its `commit`. If `fn` throws, the job is tried again after a backoff, and
   * the error is logged as a warning. If the worker crashes, the job runs again. So effects outside the store happen at
   * least once. A stop, a crash and an outage use up no attempt, but a timeout does while the worker still renews its lease.
   * A job also fails if it loses its worker five times in a row.
   *
   * Resolves if `signal` aborts, and throws `CANCELLED` if the client closes. Waits out an outage and a full store, and throws
   * other errors, such as `PERMISSION_DENIED`. In each case, it first waits until all calls of `fn` have returned.
   */
  async work(fn: (job: Job<T>) => unknown, options: WorkOptions = {}): Promise<void> {
    check(func(), fn, "the job callback");
    check(WORK_OPTIONS, options);
    const { concurrency = 1, attempts = 20, backoffMs = 1_000, ttl = 10, signal } = options;
    const { prefix, queueMetrics } = this.#host.client.host;
    const metrics = queueMetrics(decodeUtf8(concatBytes([prefix, this.#name])));
    const worker = { fn, read: this.#read, concurrency, attempts, backoffMs, ttl, signal };
    await new QueueWorker(this.#host, metrics, worker).run();
  }

  /** Iterates over the jobs that had failed when the loop began, oldest first. Throws the same errors as `client.list`. */
  failed(options: RequestOptions = {}): AsyncGenerator<FailedJob, void, undefined> {
    check(CALL_OPTIONS, options);
    return failedJobs(this.#host, options);
  }

  /** Counts the jobs, all at one revision. Throws the errors of a read. */
  async counts(options: RequestOptions = {}): Promise<QueueCounts> {
    check(CALL_OPTIONS, options);
    const { client, format } = this.#host;
    const [delayed, notDue] = [format.folder("delayed"), format.timedKey("delayed", client.host.clock.wallNow() + 1)];
    const countOf = (key: Uint8Array, rangeEnd = prefixEnd(key)) => op.get(key, { rangeEnd, countOnly: true });
    const { results } = await client
      .txn()
      .then(
        countOf(format.folder("ready")),
        countOf(delayed, notDue),
        countOf(notDue, prefixEnd(delayed)),
        countOf(format.folder("running")),
        countOf(format.folder("failed")),
      )
      .commit(options);
    const [ready, due, later, running, failed] = results;
    return { ready: ready.count + due.count, delayed: later.count, running: running.count, failed: failed.count };
  }
}

function jsonOfData(data: unknown): Uint8Array {
  let json: string | undefined;
  try {
    json = JSON.stringify(data);
  } catch (cause) {
    throw new StoreError("INVALID_VALUE", {
      explanation: `the data of a job must be JSON: ${messageOf(cause)}`,
      cause,
    });
  }
  if (json === undefined)
    throw new StoreError("INVALID_VALUE", { explanation: `the data of a job must be JSON, not ${typeof data}` });
  const bytes = encodeUtf8(json);
  if (bytes.length > DATA_BYTES_MAX) throw tooLarge(bytes.length, DATA_BYTES_MAX);
  return bytes;
}

function requireValid(validated: Validated<unknown>): void {
  if ("error" in validated) throw validated.error;
}
