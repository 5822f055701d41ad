/** Backpressure: an application starts more calls at once than the cluster can handle. */

import { getEventListeners } from "node:events";
import { describe, expect, test } from "vitest";
import type { StoreError } from "../../../src/base/errors.ts";
import { leaseId, revision } from "../../../src/base/ids.ts";
import { Admission } from "../../../src/client/admission.ts";
import type { Clock } from "../../../src/platform/clock.ts";
import { LARGEST_LIMITS } from "../../../src/platform/limits.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { defaultResponse, responseOf, Script } from "./scripted.ts";

const LIMITS = { calls: 2, bytes: 100, waitingCalls: 3, waitingBytes: 1_000 };

function open(limits = LIMITS) {
  const world = new SimulatedWorld({ seed: 1 });
  let blockedMs = 0;
  const clock: Clock = {
    now: () => world.clock.now() + blockedMs,
    wallNow: () => world.clock.wallNow(),
    after: (ms, callback) => world.clock.after(ms, callback),
    every: (ms, callback) => world.clock.every(ms, callback),
    defer: (callback) => world.clock.defer(callback),
  };
  const ends: string[] = [];
  const admission = new Admission(clock, limits);
  const call = (name: string, size = 1, timeoutMs = 1_000, signal?: AbortSignal): void => {
    const entered = admission.enter(size);
    if (entered !== false) {
      ends.push(entered === true ? name : `${name} ${entered.error.code}`);
      return;
    }
    admission.wait(size, clock.now() + timeoutMs, signal).then(
      () => ends.push(name),
      (error: StoreError) => ends.push(`${name} ${error.code} ${error.outcome}`),
    );
  };
  return { world, clock, admission, call, ends, block: (ms: number) => (blockedMs += ms) };
}

describe("Admission", () => {
  test("admits calls in FIFO order, and rejects at once when the queue is full", async () => {
    const { world, admission, call, ends } = open();
    for (const name of ["1", "2", "3", "4", "5", "6"]) call(name);
    expect(ends).toEqual(["1", "2", "6 TOO_MANY_REQUESTS"]);
    admission.leave(1);
    call("7");
    call("8");
    for (let i = 0; i < 3; i++) admission.leave(1);
    await world.runFor(1);
    expect(ends.slice(3)).toEqual(["8 TOO_MANY_REQUESTS", "3", "4", "5", "7"]);
  });

  test("also limits bytes, and admits an oversized call alone", async () => {
    const { world, admission, call, ends } = open();
    call("large", 500);
    call("60", 60);
    call("50", 50);
    call("too much", 900);
    admission.leave(500);
    await world.runFor(1);
    expect(ends).toEqual(["large", "too much TOO_MANY_REQUESTS", "60"]);
    admission.leave(60);
    await world.runFor(1);
    expect(ends.at(-1)).toBe("50");
  });

  test("a call that gives up has the outcome rejected, and frees its capacity", async () => {
    const { world, admission, call, ends } = open();
    const aborter = new AbortController();
    call("1");
    call("2");
    call("late", 1, 100);
    call("aborted", 1, 1_000, aborter.signal);
    call("patient", 1, 1_000, aborter.signal);
    await world.runFor(110);
    admission.leave(1);
    await world.runFor(1);
    expect(ends.slice(2)).toEqual(["late DEADLINE_EXCEEDED rejected", "aborted"]);
    aborter.abort();
    await world.runFor(1);
    expect(ends.at(-1)).toBe("patient CANCELLED rejected");
    expect(getEventListeners(aborter.signal, "abort")).toEqual([]);
    for (const name of ["a", "b", "c"]) call(name);
    expect(ends.length).toBe(5);
    admission.close("closed");
    await world.runFor(1);
    expect(ends.slice(5)).toEqual(["a", "b", "c"].map((name) => `${name} CANCELLED rejected`));
  });

  test("time that the application spends issuing calls does not count towards the timeout", async () => {
    const { world, admission, call, ends, block } = open();
    for (const name of ["1", "2", "first"]) call(name);
    block(1_500);
    call("last");
    await world.runFor(900);
    for (let i = 0; i < 2; i++) admission.leave(1);
    await world.runFor(1);
    expect(ends).toEqual(["1", "2", "first", "last"]);
  });
});

describe("a client", () => {
  /** Responds to writes one by one, `perMs` per millisecond. */
  async function slow(perMs: number) {
    const script = await Script.open(1);
    const waiting: (() => void)[] = [];
    let most = 0;
    script.world.clock.every(1, () => {
      for (const answer of waiting.splice(0, perMs)) answer();
    });
    script.member(1).respond = (request) => {
      if (request.kind === "leaseKeepAlive") {
        return Promise.resolve(responseOf({ kind: "leaseKeepAlive", id: request.id, ttl: 10 }));
      }
      if (request.kind !== "put") return Promise.resolve(defaultResponse(request));
      return new Promise((resolve) => {
        waiting.push(() => resolve(responseOf({ kind: "put", revision: revision(5) })));
        most = Math.max(most, waiting.length);
      });
    };
    await script.settle(script.client.get("connects"));
    const burst = async (puts: number) => {
      const begun = script.world.clock.now();
      const ends: string[] = [];
      const all = Array.from({ length: puts }, (_, i) =>
        script.client.put(`${i}`, "").then(
          () => ends.push("ok"),
          ({ code, outcome }: StoreError) => ends.push(`${code} ${outcome}`),
        ),
      );
      await script.settle(Promise.all(all));
      const acknowledged = ends.filter((end) => end === "ok").length;
      return { ends, acknowledged, goodput: acknowledged / (script.world.clock.now() - begun) };
    };
    return { script, burst, most: () => most };
  }

  test("keeps its write throughput however many writes start at once", async () => {
    const { burst, most } = await slow(20);
    const few = await burst(5_000);
    expect(few.acknowledged).toBe(5_000);
    const many = await burst(70_000);
    expect(many.acknowledged).toBeGreaterThan(60_000);
    expect(many.goodput / few.goodput).toBeGreaterThan(0.9);
    // The other writes are rejected before the first response arrives.
    expect(new Set(many.ends.slice(0, 70_000 - many.acknowledged))).toEqual(new Set(["TOO_MANY_REQUESTS rejected"]));
    expect(most()).toBeLessThanOrEqual(2_048);
  });

  test("reads and keep-alives do not wait behind its writes", async () => {
    const { script, burst } = await slow(1);
    const writes = burst(3_000);
    const begun = script.world.clock.now();
    const calls = Promise.all([script.client.get("a"), script.client.lease.keepAliveOnce(leaseId(7n))]);
    // The burst advances the clock too, so read the clock when the calls complete.
    expect(await script.settle(calls.then(() => script.world.clock.now() - begun))).toBeLessThan(50);
    expect((await script.settle(writes)).acknowledged).toBe(3_000);
  });

  test("its queued reads and writes share one budget of memory, which each call returns", async () => {
    const script = await Script.open(1, { limits: { ...LARGEST_LIMITS, clientQueueBytes: 100_000 } });
    const { client } = script;
    const burst = async (signal?: AbortSignal) => {
      // 2,048 of each kind are in flight, and the budget has room for 74 more.
      const calls = Array.from({ length: 4_400 }, (_, i) =>
        i % 2 === 0 ? client.put("k", "", { signal }) : client.get("k", { signal }),
      );
      const codes = calls.map((call) => call.then(() => "ok").catch(({ code }: StoreError) => code));
      return (await Promise.all(codes)).filter((code) => code === "TOO_MANY_REQUESTS").length;
    };
    const rejected = 4_400 - 2 * 2_048 - 74;
    expect(await script.settle(burst())).toBe(rejected);
    const controller = new AbortController();
    const aborted = burst(controller.signal);
    controller.abort();
    expect(await script.settle(aborted)).toBe(rejected);
    expect(await script.settle(burst())).toBe(rejected);
  });
});
