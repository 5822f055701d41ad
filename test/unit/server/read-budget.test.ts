/** The budget of reads in progress, with a real state machine and tiny sizes, on virtual time. */
import { expect, onTestFinished, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { prng } from "../../../src/base/prng.ts";
import type { RangeRequest, Request, TxnRequest } from "../../../src/protocol/requests.ts";
import type { RangeResult, Response, ResultOf, TxnResult } from "../../../src/protocol/responses.ts";
import { Server } from "../../../src/server/server.ts";
import { ReadBudget, type StartRead } from "../../../src/server/services/read-budget.ts";
import { ReadScheduler } from "../../../src/server/services/read-scheduler.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import { budget } from "../../support/budget.ts";
import { failure } from "../../support/failure.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, finishRead, Member, put, text } from "../../support/state.ts";

const KEYS = 40;
/** An upper bound for what one key counts. */
const KEY_BYTES = 700;
const LIMIT_BYTES = KEYS * KEY_BYTES;
const SMALL_KEYS = 3;
/** The scheduler's slices would read all keys at once. */
const SLICE_STEPS = 8;

const name = (i: number): string => `k/${String(i).padStart(2, "0")}`;
const first = (keys: number): RangeRequest => ({ kind: "range", key: bytes("k/"), rangeEnd: bytes(name(keys)) });

type Read = RangeRequest | TxnRequest;
type ReadResult = RangeResult | TxnResult;

function setUp(seed: number = testSeed()) {
  const world = new SimulatedWorld({ seed });
  const { clock } = world;
  const member = new Member();
  for (let i = 0; i < KEYS; i++) member.apply(put(name(i), "first"));
  const { machine } = member;
  const reads = new ReadBudget({
    clock,
    scheduler: new ReadScheduler(clock, new MemoryBudget()),
    limits: { readBytes: LIMIT_BYTES, readsInProgressBytes: LIMIT_BYTES },
    smallBytes: SMALL_KEYS * KEY_BYTES,
  });
  const starts: Read[] = [];
  const startOf = (request: Read): StartRead<ReadResult> => {
    return (max) => {
      starts.push(request);
      const sliced = request.kind === "txn" ? machine.startTxnRead(request, max) : machine.startRange(request, max);
      return Object.assign(Object.create(sliced), { step: () => sliced.step(SLICE_STEPS) });
    };
  };
  const read = (request: Read, timeoutMs = 60_000, signal?: AbortSignal): Promise<ReadResult> =>
    reads.run(startOf(request), { callerDeadline: clock.now() + timeoutMs, signal });
  /** Reads all keys, and leaves the result unsent until the returned function is called. */
  const fill = (): Promise<() => void> => world.settle(read(first(KEYS)).then((result) => reads.retain(result)!));
  const isPinned = (): boolean => {
    member.apply(put("other", ""));
    member.ask({ kind: "compact", revision: machine.revision });
    return machine.store.compactableRevision < machine.compactRevision;
  };
  return { world, member, reads, starts, read, fill, isPinned };
}

test("a large read waits without a result and a pin, and then reads the current revision", async () => {
  const { world, member, reads, read, fill, isPinned } = setUp();
  const release = await fill();
  const [full, old] = [reads.bytes, member.machine.revision];
  const waiting = [read(first(30)), read({ kind: "txn", compare: [], success: [first(30)], failure: [] })];
  const atOld = failure(read({ ...first(30), revision: old }));
  await world.runFor(1_000);
  expect([reads.bytes, isPinned()]).toEqual([full, false]);
  member.dropAll();
  release();
  await expect(world.settle(Promise.all(waiting))).resolves.toMatchObject(waiting.map(() => ({ revision: old + 1 })));
  expect(await world.settle(atOld)).toMatchObject({ code: "COMPACTED" });
});

test("small reads pass those that wait, and large ones do not", async () => {
  const { world, read, fill, starts } = setUp();
  const release = await fill();
  const done: number[] = [];
  const noted = (keys: number): Promise<unknown> => read(first(keys)).then(() => done.push(keys));
  const all = [noted(KEYS)];
  await world.runFor(10);
  starts.length = 0;
  // There is room for the first of these.
  all.push(noted(SMALL_KEYS + 2), noted(20), noted(SMALL_KEYS));
  await world.runFor(10);
  expect(done).toEqual([SMALL_KEYS]);
  release();
  await world.settle(Promise.all(all));
  expect(done).toEqual([SMALL_KEYS, KEYS, SMALL_KEYS + 2, 20]);
  expect(starts).toHaveLength(3 + 3);
});

test("the oldest read never starts over because of younger ones", async () => {
  const { world, read, starts } = setUp();
  const requests = Array.from({ length: 6 }, () => first(KEYS));
  await world.settle(Promise.all(requests.map((request) => read(request))));
  expect(requests.map((request) => starts.filter((each) => each === request).length)).toEqual([1, 2, 2, 2, 2, 2]);
});

test("if more reads arrive than can be sent, most of what can be sent is in time", async () => {
  const { world, reads, read } = setUp();
  const [timeoutMs, sendMs] = [5_000, 300];
  const inTime: number[] = [];
  for (let i = 0; i < 120; i++, await world.runFor(200)) {
    const deadline = world.clock.now() + timeoutMs;
    const send = (result: ReadResult) => {
      world.clock.after(sendMs, reads.retain(result)!);
      if (world.clock.now() + sendMs <= deadline) inTime.push(i);
    };
    read(first(KEYS), timeoutMs).then(send, () => {});
  }
  expect(inTime.filter((i) => i >= 70 && i < 100).length).toBeGreaterThanOrEqual(18);
});

test("a wait ends at the deadline, by the signal, and when the member stops", async () => {
  const { world, reads, read, fill } = setUp();
  const release = await fill();
  const controller = new AbortController();
  const errors = [read(first(20), 100), read(first(20), 60_000, controller.signal), read(first(20))].map(failure);
  await world.runFor(200);
  controller.abort();
  reads.stop();
  errors.push(failure(read(first(20))));
  expect(await world.settle(Promise.all(errors))).toMatchObject([
    { code: "DEADLINE_EXCEEDED", outcome: "rejected", message: expect.stringContaining("other large reads") },
    { code: "CANCELLED" },
    { code: "STOPPED" },
    { code: "STOPPED" },
  ]);
  release();
  expect(reads.bytes).toBe(0);
});

test("a waiter of a long queue gets its turn while large reads wait", async () => {
  const world = new SimulatedWorld({ seed: testSeed() });
  // The budget is 16 MiB.
  const process = { ...world.host("a").boot(), memoryLimitBytes: 128 << 20 };
  const server = await world.settle(Server.open(process, { name: "a", bootstrap: { kind: "alone" } }));
  onTestFinished(() => world.host("a").kill("process"));
  const ask = <Q extends Request>(request: Q) =>
    server.handle(request, { timeoutMs: 60_000 }) as Promise<Response<ResultOf<Q>>>;
  const lock = { name: bytes("lock"), lease: leaseId(1n) };
  const { header } = await world.settle(ask({ kind: "enqueue", ...lock, ttl: 600, value: bytes("") }));
  await world.settle(Promise.all(Array.from({ length: 1_000 }, (_, i) => ask(put(`lock/${i + 2}`, "")))));
  await world.settle(ask({ kind: "put", key: bytes(name(0)), value: new Uint8Array(1 << 20) }));
  const large: TxnRequest = { kind: "txn", compare: [], success: Array(9).fill(first(1)), failure: [] };
  const release = await world.settle(ask(large).then(({ result }) => server.retain(result)!));
  let isRead = false;
  const waiting = [ask(large).then(() => (isRead = true))];
  await world.runFor(100);
  // A large value of one key waits too.
  waiting.push(ask({ kind: "range", key: bytes(name(0)) }).then(() => (isRead = true)));
  await world.runFor(100);

  const turn = ask({ kind: "awaitTurn", ...lock, token: header.revision, waitMs: 1_000 });
  await expect(world.settle(turn)).resolves.toMatchObject({ result: { state: "first" } });
  expect(isRead).toBe(false);
  release();
  await world.settle(Promise.all(waiting));
});

test("a long list of leases waits while an unsent result takes the budget", async () => {
  const world = new SimulatedWorld({ seed: testSeed() });
  // The budget is 16 MiB.
  const process = { ...world.host("a").boot(), memoryLimitBytes: 128 << 20 };
  const server = await world.settle(Server.open(process, { name: "a", bootstrap: { kind: "alone" } }));
  onTestFinished(() => world.host("a").kill("process"));
  const ask = (request: Request) => server.handle(request, { timeoutMs: 60_000 });
  for (let id = 1; id <= 30_000; id++) server.raftHost.machine.lessor.grant(leaseId(id), 600);
  await world.settle(ask({ kind: "put", key: bytes(name(0)), value: new Uint8Array(1 << 20) }));
  const large: TxnRequest = { kind: "txn", compare: [], success: Array(15).fill(first(1)), failure: [] };
  const release = await world.settle(ask(large).then(({ result }) => server.retain(result)!));
  let isListed = false;
  const listing = ask({ kind: "leaseList" }).finally(() => (isListed = true));
  await world.runFor(100);
  const written = await world.settle(ask({ kind: "put", key: bytes(name(1)), value: bytes("meanwhile") }));
  expect(isListed).toBe(false);
  release();
  const { header, result } = await world.settle(listing);
  expect(result).toHaveProperty("leases.length", 30_000);
  expect(header.revision).toBe(written.header.revision);
});

function contentOf(result: ReadResult): string {
  const ranges = result.kind === "range" ? [result] : (result.results as readonly RangeResult[]);
  return ranges.map(({ kvs }) => kvs.map(({ key, value }) => `${text(key)}=${text(value)}`).join()).join(";");
}

test("reads among writes, compactions, aborts and timeouts are linearizable, stay in the budget and all end", async () => {
  const outcomes = new Set<string>();
  for (let round = 0; round < budget(10, 500); round++) {
    const seed = testSeed() + round;
    const random = prng(seed);
    const below = (count: number): number => Math.floor(random() * count);
    const { world, member, reads, starts, read, isPinned } = setUp(seed);
    const { clock } = world;
    const { machine } = member;
    const pause = (): Promise<void> =>
      new Promise((resolve) => (below(4) === 0 ? void clock.after(below(5), resolve) : clock.defer(resolve)));
    const range = (keys: number): RangeRequest => ({ ...first(keys), sortOrder: below(4) === 0 ? "descend" : "none" });
    const requests = Array.from({ length: 8 }, (): Read => {
      if (below(3) > 0) return range(1 + below(KEYS));
      return { kind: "txn", compare: [], success: [range(1 + below(15)), range(1 + below(15))], failure: [] };
    });
    /** What each request returns at each revision. */
    const expected = new Map<number, string[]>();
    const note = (): void => {
      const readNow = (each: Read): ReadResult =>
        each.kind === "txn" ? finishRead(machine.startTxnRead(each)) : finishRead(machine.startRange(each));
      expected.set(machine.revision, requests.map(readNow).map(contentOf));
    };
    note();
    let calls = 0;
    let unsentBytes = 0;
    const reader = async (): Promise<void> => {
      for (let i = 0; i < 6; i++) {
        const [which, fate, before] = [below(requests.length), below(5), machine.revision];
        const controller = new AbortController();
        if (fate === 0) void pause().then(() => controller.abort());
        calls += 1;
        try {
          const result = await read(requests[which]!, fate === 1 ? below(5) : 60_000, controller.signal);
          const content = contentOf(result);
          if (result.revision < before) expect.fail(`seed ${seed}: a stale read`);
          if (content !== expected.get(result.revision)![which]) expect.fail(`seed ${seed}: wrong keys`);
          const release = reads.retain(result);
          const size = release === undefined ? 0 : 500 * content.split("=").length;
          unsentBytes += size;
          if (unsentBytes > LIMIT_BYTES) expect.fail(`seed ${seed}: ${unsentBytes} bytes are unsent`);
          await pause();
          unsentBytes -= size;
          release?.();
        } catch (error) {
          if (!StoreError.is(error) || fate > 1) throw error;
          outcomes.add(error.code);
        }
      }
    };
    const writer = async (): Promise<void> => {
      for (let i = 0; i < 30; i++) {
        member.apply(put(name(below(KEYS)), `${i}`));
        note();
        if (below(3) === 0) member.ask({ kind: "compact", revision: machine.revision });
        machine.compactStep(100);
        await pause();
      }
    };
    await world.settle(Promise.all([writer(), ...Array.from({ length: 10 }, reader)]));
    await world.runFor(1);
    expect([reads.bytes, isPinned()], `seed ${seed}`).toEqual([0, false]);
    if (starts.length > calls) outcomes.add("started over");
  }
  expect([...outcomes].filter((each) => each !== "TIMEOUT").sort()).toEqual([
    "CANCELLED",
    "DEADLINE_EXCEEDED",
    "started over",
  ]);
});
