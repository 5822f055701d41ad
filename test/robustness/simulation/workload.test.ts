/**
 * Tests the workload and the checkers together against a tiny store: first a correct one, then with one bug at a time.
 */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { clusterId, memberId, NO_LEASE, revision, term } from "../../../src/base/ids.ts";
import { prng } from "../../../src/base/prng.ts";
import type { RequestOp } from "../../../src/protocol/requests.ts";
import type { Response, Result } from "../../../src/protocol/responses.ts";
import { checkLinearizability } from "../../../src/testing/checkers/linearizability.ts";
import { INITIAL, type ModelResult, type ModelState, step } from "../../../src/testing/checkers/model.ts";
import { History, type HistoryOpResult, type HistoryRequest } from "../../../src/testing/history.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { runFor } from "../../support/clock.ts";
import { checkSerializable } from "../framework/checkers/serializable.ts";
import { type Call, KvWorkload } from "../framework/workloads/kv.ts";
import { fromValue, toValue } from "../framework/workloads/values.ts";

type Bug = "none" | "stale read" | "lost write" | "rejected but applied" | "applied twice" | "wrong old state";

/** A store that responds after a delay, applies the request in between, and sometimes does not respond. */
function store(clock: VirtualClock, bug: Bug): { call: Call; requests: HistoryRequest[] } {
  const random = prng(99);
  const requests: HistoryRequest[] = [];
  let state: ModelState = INITIAL;
  const states: ModelState[] = [INITIAL];
  const old = (): ModelState => states[Math.max(0, states.length - 3)]!;
  const apply = (request: HistoryRequest): ModelResult => {
    const after = step(state, request);
    if (after.state !== state) states.push(after.state);
    state = after.state;
    return after.result;
  };
  const wait = (ms: number): Promise<void> => new Promise((resolve) => clock.after(ms, resolve));
  const perform = async (request: HistoryRequest): Promise<Response<Result>> => {
    await wait(random() * 10);
    const dice = random();
    const read = request.kind === "get";
    if (dice < 0.05) throw new StoreError("NO_LEADER", { outcome: "rejected" });
    if (dice < 0.1) {
      if (random() < 0.5) clock.after(random() * 200, () => apply(request));
      throw new StoreError("TIMEOUT", { outcome: "unknown" });
    }
    const planted = bug !== "none" && random() < 0.1;
    if (planted && bug === "rejected but applied" && request.kind === "put") {
      apply(request);
      throw new StoreError("NO_LEADER", { outcome: "rejected" });
    }
    let answer: ModelResult;
    let at: number;
    if (read && (request.serializable === true || (planted && bug === "stale read"))) {
      const seen = request.serializable === true ? state : old();
      const shown = planted && bug === "wrong old state" && states.length > 3 ? old() : seen;
      answer = step(shown, request).result;
      at = seen.revision;
    } else if (planted && bug === "lost write" && request.kind === "put") {
      answer = { kind: "put" };
      at = state.revision + 1;
    } else {
      answer = apply(request);
      at = state.revision;
      if (planted && bug === "applied twice" && request.kind === "put") apply(request);
    }
    await wait(random() * 10);
    return respond(answer, at);
  };
  return { call: ((request: RequestOp) => perform(toHistory(request))) as unknown as Call, requests };
}

const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

function toHistory(request: RequestOp): HistoryRequest {
  if (request.kind === "put") return { kind: "put", key: text(request.key), value: fromValue(request.value) };
  if (request.kind === "txn") {
    return {
      kind: "txn",
      compare: request.compare.map((compare) => {
        if (compare.target !== "mod") throw new TypeError("the workload compares mod revisions");
        return { key: text(compare.key), target: "mod", is: compare.modRevision };
      }),
      success: request.success.map((op) => toHistory(op) as never),
      failure: request.failure.map((op) => toHistory(op) as never),
    };
  }
  const range = {
    key: text(request.key),
    ...(request.rangeEnd === undefined ? {} : { end: text(request.rangeEnd) }),
  };
  if (request.kind === "deleteRange") return { kind: "delete", ...range };
  return { kind: "get", ...range, serializable: request.serializable === true };
}

function respond(answer: ModelResult, at: number): Response<Result> {
  const one = (result: HistoryOpResult): Result => {
    if (result.kind === "put") return { kind: "put", revision: revision(at) };
    if (result.kind === "delete") {
      return { kind: "deleteRange", revision: revision(at), deleted: result.deleted, prevKvs: [] };
    }
    const kvs = result.kvs.map((kv) => ({
      key: encodeUtf8(kv.key),
      value: encodeUtf8(kv.value),
      createRevision: revision(kv.create),
      modRevision: revision(kv.mod),
      version: kv.version,
      lease: NO_LEASE,
    }));
    return { kind: "range", revision: revision(at), kvs, more: false, count: kvs.length };
  };
  const result =
    answer.kind === "txn"
      ? ({
          kind: "txn",
          revision: revision(at),
          succeeded: answer.succeeded,
          results: answer.results.map(one),
        } as Result)
      : one(answer);
  return {
    header: { clusterId: clusterId(1), memberId: memberId(1), revision: revision(at), raftTerm: term(1) },
    result,
  };
}

async function play(bug: Bug, seed: number): Promise<{ history: History; workload: KvWorkload }> {
  const clock = new VirtualClock();
  const history = new History();
  const { call } = store(clock, bug);
  const workload = new KvWorkload({
    clock,
    random: prng(seed),
    history,
    calls: [call, call, call, call],
    keys: 4,
    thinkMs: 20,
  });
  workload.start();
  await runFor(clock, 10_000);
  void workload.stop();
  await runFor(clock, 10_000);
  return { history, workload };
}

describe("the key-value workload", () => {
  test("writes an eighth of its values as 1 to 64 KiB, and detects any corruption", () => {
    const texts = Array.from({ length: 4_000 }, (_, i) => `v${i}`);
    const values = texts.map((text) => toValue(text));
    expect(values.map(fromValue)).toEqual(texts);
    const long = values.filter(({ length }) => length >= 1_024);
    expect(long.length).toBeGreaterThan(400);
    expect(long.length).toBeLessThan(600);
    expect(Math.max(...long.map(({ length }) => length))).toBeGreaterThan(60 << 10);
    expect(Math.max(...texts.map((text) => toValue(text, 2_000).length))).toBeLessThanOrEqual(2_000);
    const [one, other] = [long[0]!, long.find(({ length }) => length > long[0]!.length)!];
    const mixed = other.slice();
    mixed.set(one.subarray(-100), other.length - 100);
    for (const damaged of [mixed, one.subarray(1), one.subarray(0, -1), other.subarray(0, one.length)]) {
      expect(texts).not.toContain(fromValue(damaged));
    }
  });

  test("passes every checker against a correct store that sometimes drops responses", async () => {
    for (const seed of [1, 2, 3]) {
      const { history, workload } = await play("none", seed);
      expect(workload.unexpected).toEqual([]);
      expect(workload.inFlight).toBe(0);
      expect(workload.counts.ok).toBeGreaterThan(500);
      expect(workload.counts.unknown).toBeGreaterThan(10);
      expect(checkLinearizability(history.operations())).toEqual({ verdict: "ok" });
      expect(checkSerializable(history.records)).toEqual({ verdict: "ok" });
    }
  });

  test.each(["stale read", "lost write", "rejected but applied", "applied twice"] as const)(
    "detects a store with the bug %s",
    async (bug) => {
      const { history } = await play(bug, 1);
      expect(checkLinearizability(history.operations()).verdict).toBe("violation");
    },
  );

  test("only the serializable checker detects a read that shows another revision's state", async () => {
    const { history } = await play("wrong old state", 1);
    expect(checkLinearizability(history.operations())).toEqual({ verdict: "ok" });
    expect(checkSerializable(history.records).verdict).toBe("violation");
  });
});
