import { decodeUtf8, encodeUtf8 } from "../../../../src/base/bytes.ts";
import { formatId } from "../../../../src/base/ids.ts";
import { type RandomSource, randomInt } from "../../../../src/base/prng.ts";
import { type Clock, sleep } from "../../../../src/platform/clock.ts";
import type { KeyValue } from "../../../../src/protocol/key-value.ts";
import type { Compare, RequestOp } from "../../../../src/protocol/requests.ts";
import type { OpResult, Response, Result, ResultOf } from "../../../../src/protocol/responses.ts";
import type {
  History,
  HistoryCompare,
  HistoryKeyValue,
  HistoryOp,
  HistoryOpResult,
  HistoryRequest,
  HistoryResult,
} from "../../../../src/testing/history.ts";
import type { RunRecord } from "../checkers/run-record.ts";
import { fromValue, toValue } from "./values.ts";
import { Workload } from "./workload.ts";

/** Sends one request. Rejects with a `StoreError`. */
export type Call = <Q extends RequestOp>(
  request: Q,
  options: { readonly timeoutMs: number },
) => Promise<Response<ResultOf<Q>>>;

/** Options of `KvWorkload`. */
interface KvWorkloadOptions {
  readonly clock: Clock;
  readonly random: RandomSource;
  readonly history: History<RunRecord>;
  /** One for each client. */
  readonly calls: readonly Call[];
  readonly keys?: number;
  readonly timeoutMs?: number;
  /** Mean pause of a client between two operations, in milliseconds. Default 100. */
  readonly thinkMs?: number;
  /** The length of the longest value. An eighth of the values has 1 KiB or more. Default and highest: 65,536. */
  readonly valueBytes?: number;
  /** What a client does in one turn. Default: a mixture of all requests. */
  readonly turn?: Turn;
  /** The number of the first client, if several workloads share the history. Default 0. */
  readonly firstProcess?: number;
}

/**
 * One turn of a client. `perform` sends a request and records it. It resolves with `undefined` if the request fails.
 */
export type Turn = (
  perform: (request: HistoryRequest) => Promise<HistoryResult | undefined>,
  random: RandomSource,
  process: number,
) => Promise<void>;

/**
 * Clients that read and write a few keys, and record everything in a `History`. Without the option `turn`, each value
 * is written by one request only, so a read shows which write it comes from.
 */
export class KvWorkload extends Workload {
  readonly #options: KvWorkloadOptions;
  /** For each key, the `mod` that was read last. The next compare-and-set expects this `mod`. */
  readonly #lastSeen = new Map<string, number>();
  #values = 0;

  constructor(options: KvWorkloadOptions) {
    super();
    this.#options = options;
  }

  start(): void {
    const first = this.#options.firstProcess ?? 0;
    this.#options.calls.forEach((call, i) => {
      this.finished.push(this.#client(call, first + i));
    });
  }

  async #client(call: Call, process: number): Promise<void> {
    const { clock, random } = this.#options;
    const think = this.#options.thinkMs ?? 100;
    while (!this.isStopping) {
      await sleep(clock, random() * 2 * think);
      if (this.isStopping) return;
      const { turn } = this.#options;
      if (turn === undefined) await this.perform(call, process, this.#draw());
      else await turn((request) => this.perform(call, process, request), random, process);
    }
  }

  /** Never rejects. Resolves with `undefined` if the request fails. */
  async perform(call: Call, process: number, request: HistoryRequest): Promise<HistoryResult | undefined> {
    const { clock, history, valueBytes, timeoutMs = 5_000 } = this.#options;
    const op = history.invoke(clock.now(), process, request);
    const done = await this.call(async () => toResult(await call(toRequest(request, valueBytes), { timeoutMs })));
    const end = { time: clock.now(), process, op };
    if ("value" in done) {
      this.#learn(done.value);
      history.add({ type: "ok", ...end, result: done.value });
      return done.value;
    }
    // An error with the outcome "applied" gives the client no result, so it is recorded like "unknown".
    const type = done.error?.outcome === "rejected" ? "fail" : "info";
    history.add({ type, ...end, error: done.error?.code ?? String(this.unexpected.at(-1)) });
    return undefined;
  }

  #learn(result: HistoryResult): void {
    for (const one of result.kind === "txn" ? result.results : [result]) {
      if (one.kind === "get") for (const kv of one.kvs) this.#lastSeen.set(kv.key, kv.mod);
    }
  }

  #draw(): HistoryRequest {
    const { random } = this.#options;
    const keys = this.#options.keys ?? 5;
    const key = (): string => `k${randomInt(random, 0, keys - 1)}`;
    const value = (): string => `v${++this.#values}`;
    const dice = random();
    if (dice < 0.3) return { kind: "put", key: key(), value: value() };
    if (dice < 0.55) return { kind: "get", key: key() };
    if (dice < 0.62) return { kind: "get", key: "k", end: "l" };
    if (dice < 0.72) return { kind: "get", key: key(), serializable: true };
    if (dice < 0.8) return { kind: "delete", key: key() };
    if (dice < 0.92) {
      const target = key();
      return {
        kind: "txn",
        compare: [{ key: target, target: "mod", is: this.#lastSeen.get(target) ?? 0 }],
        success: [{ kind: "put", key: target, value: value() }],
        failure: [{ kind: "get", key: target }],
      };
    }
    const one = randomInt(random, 0, keys - 1);
    const other = (one + 1) % keys;
    return {
      kind: "txn",
      compare: [],
      success: [
        { kind: "get", key: "k", end: "l" },
        { kind: "put", key: `k${one}`, value: value() },
        keys > 1 && random() < 0.5 ? { kind: "delete", key: `k${other}` } : { kind: "get", key: `k${one}` },
      ],
      failure: [],
    };
  }
}

function toRequest(request: HistoryRequest, valueBytes?: number): RequestOp {
  const toOps = (ops: readonly HistoryOp[]): readonly RequestOp[] => ops.map((op) => toOp(op, valueBytes));
  if (request.kind !== "txn") return toOp(request, valueBytes);
  return {
    kind: "txn",
    compare: request.compare.map((compare) => toCompare(compare, valueBytes)),
    success: toOps(request.success),
    failure: toOps(request.failure),
  };
}

function toOp(op: HistoryOp, valueBytes: number | undefined): RequestOp {
  const key = encodeUtf8(op.key);
  if (op.kind === "put") return { kind: "put", key, value: toValue(op.value, valueBytes) };
  const rangeEnd = op.end === undefined ? undefined : encodeUtf8(op.end);
  if (op.kind === "delete") return { kind: "deleteRange", key, rangeEnd };
  return { kind: "range", key, rangeEnd, serializable: op.serializable === true };
}

function toCompare(compare: HistoryCompare, valueBytes: number | undefined): Compare {
  const key = encodeUtf8(compare.key);
  if (compare.target === "value") {
    return { key, result: "equal", target: "value", value: toValue(compare.is, valueBytes) };
  }
  if (compare.target === "mod") return { key, result: "equal", target: "mod", modRevision: compare.is };
  if (compare.target === "create") return { key, result: "equal", target: "create", createRevision: compare.is };
  return { key, result: "equal", target: "version", version: compare.is };
}

function toResult(response: Response<Result>): HistoryResult {
  const { header, result } = response;
  const stamp = { member: formatId(header.memberId), revision: header.revision };
  if (result.kind === "txn") {
    return { ...stamp, kind: "txn", succeeded: result.succeeded, results: result.results.map(toOpResult) };
  }
  return { ...stamp, ...toOpResult(result) };
}

function toOpResult(result: Result | OpResult): HistoryOpResult {
  if (result.kind === "range") return { kind: "get", kvs: result.kvs.map(toKeyValue) };
  if (result.kind === "deleteRange") return { kind: "delete", deleted: result.deleted };
  if (result.kind === "put") return { kind: "put" };
  throw new TypeError(`this workload sends no ${result.kind}`);
}

export function toKeyValue(kv: KeyValue): HistoryKeyValue {
  return {
    key: decodeUtf8(kv.key),
    value: fromValue(kv.value),
    create: kv.createRevision,
    mod: kv.modRevision,
    version: kv.version,
  };
}
