/** How the listener for the etcd v3 API handles errors, framing and incomplete messages. */

import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { describe, expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId, revision, term } from "../../../src/base/ids.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import {
  FRAME_PREFIX_BYTES,
  framed,
  MessageDeframer,
  percentEncoded,
  timeoutOf,
} from "../../../src/protocol/etcd/framing.ts";
import { CALLS } from "../../../src/protocol/etcd/messages.ts";
import { errorOf, grpcErrorOf, neverProposed } from "../../../src/protocol/etcd/status.ts";
import type { KeyValue } from "../../../src/protocol/key-value.ts";
import type { Result } from "../../../src/protocol/responses.ts";
import type { WireWatchResponse } from "../../../src/protocol/watch.ts";
import { Gateway } from "../../../src/server/etcd/gateway.ts";
import { GrpcListener } from "../../../src/server/etcd/grpc-server.ts";
import type { Caller, Unary } from "../../../src/server/etcd/handlers.ts";
import { unaryHandlers } from "../../../src/server/etcd/unary.ts";
import { watchHandler } from "../../../src/server/etcd/watch.ts";
import type { Service } from "../../../src/server/service.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import type { HttpExchange } from "../../../src/transport/http-exchange.ts";
import { MemoryBudget, unlimitedAccount } from "../../../src/transport/memory-budget.ts";
import { STAMP, serviceOf } from "../../support/service.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

describe("errors", () => {
  const put = { kind: "put", key: bytes("a"), value: bytes("b") } as const;
  const range = { kind: "range", key: bytes("a") } as const;

  test.each([
    ["TIMEOUT", "unknown"],
    ["LEADER_CHANGED", "unknown"],
    ["LEADER_CHANGED", "rejected"],
    ["STOPPED", "unknown"],
    ["CANCELLED", "unknown"],
    ["DEADLINE_EXCEEDED", "rejected"],
  ] as const)("%s of a write with the outcome %s does not trigger a retry", (code, outcome) => {
    const rejection = grpcErrorOf(new StoreError(code, { outcome }), put);
    expect(rejection).toMatchObject({ code: 14, message: "etcdserver: request timed out" });
  });

  test("of a request that was never proposed have the outcome rejected", () => {
    const { code, message } = neverProposed();
    expect(errorOf(code, message)).toMatchObject({ code: "UNAVAILABLE", outcome: "rejected" });
  });

  test.each([
    [put, "rejected", true],
    [put, "unknown", false],
    [{ kind: "lock", name: bytes("a") }, "rejected", false],
  ] as const)("of a stopping member allow a retry only if that is safe (%#)", async (request, outcome, isRetried) => {
    const handle = () => Promise.reject(new StoreError("STOPPED", { outcome }));
    const handlers = unaryHandlers(serviceOf(new NodeClock(), { handle }));
    const handler = handlers.find(({ method }) => method === CALLS[request.kind]) as Unary<unknown, unknown>;
    const error = await handler.handle(request, {} as Caller, undefined).catch((error: unknown) => error);
    expect(grpcErrorOf(error, request).message === neverProposed().message).toBe(isRetried);
  });

  test.each([true, false])(
    "of a stopping member allow the retry of a lock only while it is held: %s",
    async (isHeld) => {
      let isDelayed = true;
      const handle = () => {
        isDelayed = isHeld;
        return Promise.reject(new StoreError("STOPPED", { outcome: "rejected" }));
      };
      const handlers = unaryHandlers(serviceOf(new NodeClock(), { handle, isDelayed: () => isDelayed }));
      const handler = handlers.find(({ method }) => method === CALLS.lock) as Unary<unknown, unknown>;
      const request = { kind: "lock", name: bytes("a") } as const;
      const error = await handler.handle(request, {} as Caller, undefined).catch((error: unknown) => error);
      expect(grpcErrorOf(error, request).message === neverProposed().message).toBe(isHeld);
    },
  );

  test("of a read keep their own message", () => {
    expect(grpcErrorOf(new StoreError("LEADER_CHANGED", { outcome: "unknown" }), range)).toMatchObject({
      code: 14,
      message: "etcdserver: leader changed",
    });
  });

  test("of a real etcd map to quorate's codes", () => {
    expect(errorOf(5, "etcdserver: requested lease not found")).toMatchObject({
      code: "LEASE_NOT_FOUND",
      outcome: "rejected",
    });
    const lost = errorOf(14, "etcdserver: request timed out, possibly due to connection lost");
    expect(lost).toMatchObject({ code: "TIMEOUT", outcome: "unknown" });
  });
});

describe("framing", () => {
  const frame = (text: string): Uint8Array =>
    framed(Uint8Array.of(...new Uint8Array(FRAME_PREFIX_BYTES), ...bytes(text)));

  test("reassembles messages split at any point, and accounts for all buffered bytes", () => {
    const stream = Uint8Array.of(...frame("one"), ...frame(""), ...frame("three"));
    for (let first = 0; first <= stream.length; first++) {
      for (let second = first; second <= stream.length; second++) {
        const held = unlimitedAccount();
        const messages = new MessageDeframer(100, held);
        const found: string[] = [];
        for (const part of [stream.slice(0, first), stream.slice(first, second), stream.slice(second)]) {
          messages.push(part, (message) => found.push(new TextDecoder().decode(message)));
        }
        expect(found).toEqual(["one", "", "three"]);
        expect(held.bytes).toBe(0);
      }
    }
  });

  test("reassembles the same messages if it reserves their memory", () => {
    const stream = Uint8Array.of(...frame("the first"), ...frame(""), ...frame("the third"));
    for (let size = 1; size <= stream.length; size++) {
      const [messages, found] = [new MessageDeframer(100), [] as Uint8Array[]];
      for (let at = 0; at < stream.length; at += size) {
        messages.push(stream.slice(at, at + size), (message) => found.push(message));
        messages.reserve();
      }
      expect(found.map((message) => new TextDecoder().decode(message))).toEqual(["the first", "", "the third"]);
    }
  });

  test("rejects compressed messages, and oversized ones before they arrive", () => {
    const rejection = (front: readonly number[]): unknown => {
      try {
        new MessageDeframer(100).push(Uint8Array.from(front), () => {});
      } catch (error) {
        return error;
      }
      return undefined;
    };
    expect(rejection([1, 0, 0, 0, 1])).toMatchObject({ code: 12 });
    expect(rejection([0, 0, 0, 0, 101])).toMatchObject({
      code: 8,
      message: "grpc: received message larger than max (101 vs. 100)",
    });
  });

  test("parses timeouts and percent-encodes messages as gRPC specifies", () => {
    expect(timeoutOf("5S")).toBeGreaterThanOrEqual(5_000);
    // A candidate may wait for months.
    expect(timeoutOf("2400H")).toBeGreaterThanOrEqual(100 * 86_400_000);
    expect(timeoutOf(undefined)).toBe(Infinity);
    // gRPC allows eight digits, but etcd's gateway accepts more.
    expect(timeoutOf("5000000000n")).toBe(timeoutOf("5S"));
    expect(() => timeoutOf("5 seconds")).toThrow("malformed");
    expect(percentEncoded("100 % für alle\n")).toBe("100 %25 f%C3%BCr alle%0A");
  });
});

describe("incomplete messages", () => {
  test("that come byte by byte take little more memory than their bytes", () => {
    setFlagsFromString("--expose-gc");
    const collect: () => void = runInNewContext("gc");
    const messages = new MessageDeframer(1 << 20);
    collect();
    const before = process.memoryUsage().heapUsed;
    for (let i = 0; i < 300_000; i++) messages.push(Uint8Array.of(i === 2 ? 15 : 0), () => {});
    collect();
    expect(process.memoryUsage().heapUsed - before).toBeLessThan(10 << 20);
    expect(messages.bufferedBytes).toBe(300_000);
  });

  /** A member whose memory budget fills up after a call has begun, or while it runs. */
  const full = (
    result: Result = { kind: "put", revision: revision(2) },
    fills: "before the request" | "after the request" | "never" = "never",
  ): { ask: (isGrpc: boolean, body: Uint8Array) => Promise<unknown>; budget: MemoryBudget } => {
    const header = { ...STAMP, revision: revision(2), raftTerm: term(1) };
    const service = serviceOf(new NodeClock(), { handle: (async () => ({ header, result })) as Service["handle"] });
    const handlers = unaryHandlers(service);
    const budget = new MemoryBudget(8 << 20);
    const options = { service, handlers, maxMessageBytes: 100 };
    const grpc = new GrpcListener({ ...options, meter: { receivedBytes: 0, sentBytes: 0 } });
    const gateway = new Gateway(options);
    const ask = (isGrpc: boolean, body: Uint8Array): Promise<unknown> =>
      new Promise((resolve) => {
        let status: unknown;
        const path = isGrpc ? "/etcdserverpb.KV/Put" : "/v3/kv/put";
        const account = budget.open(() => {});
        const exchange: HttpExchange = {
          account,
          request: { version: "2", method: "POST", path, headers: {}, remote: "" },
          onData() {},
          onEnd() {},
          onAbort() {},
          onWritable() {},
          consumed() {},
          write() {},
          abort() {},
          writable: true,
          bufferedBytes: 0,
          capacityBytes: 1 << 20,
          respond(code, headers) {
            status = headers["grpc-status"] ?? code;
          },
          end: (trailers) => resolve(trailers?.["grpc-status"] ?? status),
        };
        (isGrpc ? grpc : gateway).serve(exchange);
        if (fills === "before the request") account.buffer(6 << 20);
        exchange.onData(body);
        if (fills === "after the request") account.buffer(6 << 20);
        if (fills === "before the request") account.buffer(-6 << 20);
      });
    return { ask, budget };
  };

  test("of all callers share one limit, over gRPC and over the gateway", async () => {
    const { ask, budget } = full(undefined, "before the request");
    expect(await ask(true, Uint8Array.of(0, 0, 0, 0, 9, 1))).toBe("8");
    expect(await ask(false, bytes("{"))).toBe(429);
    expect(budget.bytes).toBe(0);
  });

  test("a response too large for the budget fails the call instead of closing the connection", async () => {
    const value = new Uint8Array(1 << 20);
    const kv = {
      key: value,
      value,
      createRevision: revision(2),
      modRevision: revision(2),
      version: 1,
      lease: leaseId(0n),
    };
    const responseTo = (result: Result) => full(result).ask(true, Uint8Array.of(0, 0, 0, 0, 3, 0x0a, 1, 0x61));
    expect(await responseTo({ kind: "range", revision: revision(2), more: false, count: 1, kvs: [kv] })).toBe("8");
    // No client retries after this status.
    expect(await responseTo({ kind: "put", revision: revision(2), prevKv: kv })).toBe("9");
  });

  test("of other callers do not fail a put that was applied", async () => {
    const { ask } = full(undefined, "after the request");
    expect(await ask(true, Uint8Array.of(0, 0, 0, 0, 3, 0x0a, 1, 0x61))).toBe("0");
  });

  test("after a request are no reason to reject that request", async () => {
    expect(await full().ask(true, Uint8Array.of(0, 0, 0, 0, 3, 0x0a, 1, 0x61, 1, 0, 0, 0, 0))).toBe("0");
  });
});

test("replayed events are stamped with their last revision: clients go on from the stamp", () => {
  const kv = (at: number): KeyValue => ({
    key: bytes("a"),
    value: bytes("b"),
    createRevision: revision(2),
    modRevision: revision(at),
    version: at,
    lease: leaseId(0n),
  });
  const news = { created: false, canceled: false, compactRevision: 0, cancelReason: "", fragment: false, watchId: 0 };
  const header = { ...STAMP, revision: revision(900), raftTerm: term(1) };
  const sent: WireWatchResponse[] = [];
  const service = serviceOf(new VirtualClock(), {
    watch: (outlet) => ({
      request: () => outlet.send({ ...news, header, events: [5, 7].map((at) => ({ type: "put", kv: kv(at) })) }),
      resume() {},
      close() {},
    }),
  });
  const caller = {
    timeoutMs: 1,
    requireLeader: false,
    apiVersion: "",
    userAgent: "",
    isGateway: false,
    isKeepAlive: false,
    identity: 0,
  };
  const call = { ...caller, remote: "", account: unlimitedAccount(), writable: true, end() {} };
  const serving = watchHandler(service).open({ ...call, send: (response) => sent.push(response) });
  serving.receive({ kind: "create", key: bytes("a") });
  expect(sent.map(({ header: { revision: at } }) => at)).toEqual([7]);
});

test("only etcd's clients get Go's words for a timeout", () => {
  const { code, message } = grpcErrorOf(new StoreError("DEADLINE_EXCEEDED"));
  expect([code, message]).toEqual([4, "context deadline exceeded"]);
  // etcd 3.4 sends them with the status UNKNOWN.
  for (const status of [4, 2]) {
    expect(errorOf(status, message)).toMatchObject({
      code: "DEADLINE_EXCEEDED",
      message: "quorate: the call has timed out",
    });
  }
});
