import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { ERRORS, type ErrorCode, type Outcome, StoreError, type StoreErrorOptions } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { type ClientOperation, Registration, Registrations } from "../../../src/client/exactly-once.ts";
import { finalError, isFinal, nextStep } from "../../../src/client/retry.ts";
import { op } from "../../../src/client/txn.ts";
import { backlogged, type OperationId } from "../../../src/protocol/channel.ts";
import { ruleOf } from "../../../src/protocol/request-table.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { INFLIGHT_WRITES_MAX } from "../../../src/state-machine/client-sessions.ts";
import { COMMAND_ERRORS } from "../../../src/state-machine/state-machine.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { inProcessClient } from "../../support/in-process-client.ts";
import { testSeed } from "../../support/seed.ts";
import { type Member, NOTHING, PUT, responseOf, Script } from "./scripted.ts";

const seed = testSeed();

/** Members that register each client under a new id, and respond to writes as scripted. */
async function open(count: number, options: { timeoutMs?: number } = {}) {
  const script = await Script.open(count, { exactlyOnce: true, ...options });
  let registered = 100;
  let asked = 0;
  const writes: { readonly member: number; readonly operation: OperationId }[] = [];
  const answers: (StoreError | "ok" | "never")[] = [];
  for (const member of script.members) {
    member.respond = async (request, { operation }) => {
      if (request.kind === "register") {
        asked += 1;
        return responseOf({ kind: "register", clientId: ++registered });
      }
      if (ruleOf(request, "changes") !== "store") return NOTHING;
      if (operation === undefined) expect.fail("a write without a number");
      const { clientId, sequence, lowestUnacknowledged } = operation;
      writes.push({ member: member.id, operation: { clientId, sequence, lowestUnacknowledged } });
      const next = answers.shift() ?? "ok";
      if (next === "never") return new Promise(() => {});
      if (next !== "ok") throw next;
      return PUT;
    };
  }
  return {
    script,
    client: script.client,
    writes,
    /** Scripts the results of the next writes, in order. Later writes succeed. */
    meets: (...next: (StoreError | "ok" | "never")[]) => void answers.push(...next),
    get registrations() {
      return asked;
    },
  };
}

const failing = (code: ErrorCode, outcome: Outcome = "rejected", more: StoreErrorOptions = {}): StoreError =>
  new StoreError(code, { outcome, ...more });
const LOST = failing("CONNECTION_LOST", "unknown");

describe("a client's writes", () => {
  test("share one registration, which the first write triggers", async () => {
    const rig = await open(1);
    await rig.script.settle(rig.client.get("a"));
    expect(rig.registrations).toBe(0);
    await rig.script.settle(Promise.all(Array.from({ length: 5 }, (_, i) => rig.client.put(`k${i}`, ""))));
    expect(rig.registrations).toBe(1);
    expect(rig.writes.map(({ operation }) => operation)).toEqual(
      Array.from({ length: 5 }, (_, i) => ({ clientId: 101, sequence: i + 1, lowestUnacknowledged: 1 })),
    );
    await rig.script.settle(rig.client.put("a", ""));
    expect(rig.writes.at(-1)?.operation).toEqual({ clientId: 101, sequence: 6, lowestUnacknowledged: 6 });
  });

  const numbered: readonly (readonly [string, boolean, (client: Client) => Promise<unknown>])[] = [
    ["put", true, (client) => client.put("a", "")],
    ["delete", true, (client) => client.delete("a")],
    ["txn", true, (client) => client.txn().then(op.put("a", "")).commit()],
    ["a txn that may write", true, (client) => client.txn().then(op.get("a")).else(op.delete("a")).commit()],
    ["compact", true, (client) => client.compact(1)],
    ["lease.grant", true, (client) => client.lease.grant(5)],
    ["lease.revoke", true, (client) => client.lease.revoke(leaseId(5))],
    ["get", false, (client) => client.get("a")],
    ["a txn that reads", false, (client) => client.txn().then(op.get("a")).commit()],
    ["lease.timeToLive", false, (client) => client.lease.timeToLive(leaseId(5))],
    ["members.list", false, (client) => client.members.list()],
    ["members.remove", false, (client) => client.members.remove(leaseId(5) as never)],
  ];
  test.each(numbered)("carry a sequence number: %s", async (_, isNumber, call) => {
    const rig = await open(1);
    // How the call handles a response of the wrong kind does not matter here.
    await rig.script.settle(call(rig.client).catch(() => {}));
    expect(rig.writes.length).toBe(isNumber ? 1 : 0);
    expect(rig.registrations).toBe(isNumber ? 1 : 0);
  });

  test("are retried on other members with the same sequence number after an unknown outcome, and resolve once", async () => {
    const rig = await open(3);
    rig.meets(LOST, failing("LEADER_CHANGED", "unknown"), failing("TIMEOUT", "unknown"), failing("NO_LEADER"));
    expect((await rig.script.settle(rig.client.put("a", ""))).revision).toBe(5);
    expect(rig.writes.map(({ operation }) => operation.sequence)).toEqual([1, 1, 1, 1, 1]);
    expect(new Set(rig.writes.map(({ member }) => member)).size).toBe(3);
  });

  test("keep their sequence number if a connection with a backlog rejects them", async () => {
    const rig = await open(1);
    for (const answers of [[backlogged()], [LOST, backlogged()]]) {
      rig.meets(...answers);
      await rig.script.settle(rig.client.put("a", ""));
    }
    expect(rig.writes.map(({ operation }) => operation.sequence)).toEqual([1, 1, 2, 2, 2]);
  });

  test("are retried in process too, on the same member", async () => {
    const rig = await open(1);
    const random = { next: () => 0, bytes: (length: number) => new Uint8Array(length) };
    const { clock } = rig.script.world;
    await using client = inProcessClient({ clock, random, channel: rig.script.member(1).within(clock) });
    rig.meets(failing("LEADER_CHANGED", "unknown"), failing("TIMEOUT", "unknown"));
    await rig.script.settle(client.put("a", ""));
    expect(rig.writes.map(({ operation }) => operation.sequence)).toEqual([1, 1, 1]);
    rig.meets(failing("STOPPED", "unknown"));
    expect((await rig.script.failure(client.put("a", ""))).error).toMatchObject({
      code: "STOPPED",
      outcome: "unknown",
    });
  });

  test("with an unknown outcome are acknowledged too, so the next write fences off attempts still in flight", async () => {
    const rig = await open(1, { timeoutMs: 300 });
    rig.meets(LOST, LOST, LOST, LOST, LOST, LOST, LOST, LOST, LOST, LOST, LOST, LOST, LOST);
    const { error } = await rig.script.failure(rig.client.put("a", ""));
    expect(error).toMatchObject({ code: "CONNECTION_LOST", outcome: "unknown" });
    await rig.script.settle(rig.client.put("a", "", { timeoutMs: 5_000 }));
    expect(rig.writes.at(-1)?.operation).toEqual({ clientId: 101, sequence: 2, lowestUnacknowledged: 2 });
  });
});

describe("the outcome covers all attempts of a call", () => {
  interface Case {
    readonly name: string;
    readonly meets: readonly (StoreError | "ok" | "never")[];
    readonly ends: { readonly code: ErrorCode; readonly outcome: Outcome } | "answered";
    /** The expected number of registrations. Default 1. */
    readonly registrations?: number;
  }
  const expired = failing("CLIENT_SESSION_EXPIRED");
  const cases: readonly Case[] = [
    {
      name: "a rejection that is no member's fault",
      meets: [failing("REQUEST_TOO_LARGE")],
      ends: { code: "REQUEST_TOO_LARGE", outcome: "rejected" },
    },
    {
      name: "the same after an unknown attempt",
      meets: [LOST, failing("REQUEST_TOO_LARGE")],
      ends: { code: "REQUEST_TOO_LARGE", outcome: "unknown" },
    },
    {
      name: "too many requests",
      meets: [failing("TOO_MANY_REQUESTS")],
      ends: { code: "TOO_MANY_REQUESTS", outcome: "rejected" },
    },
    {
      name: "too many requests after an unknown attempt",
      meets: [LOST, failing("TOO_MANY_REQUESTS")],
      ends: { code: "TOO_MANY_REQUESTS", outcome: "unknown" },
    },
    {
      name: "the ledger's rejection",
      meets: [failing("LEASE_NOT_FOUND")],
      ends: { code: "LEASE_NOT_FOUND", outcome: "rejected" },
    },
    {
      name: "the ledger's rejection settles an unknown attempt",
      meets: [LOST, failing("LEASE_NOT_FOUND")],
      ends: { code: "LEASE_NOT_FOUND", outcome: "rejected" },
    },
    {
      name: "the ledger's word that it was applied",
      meets: [LOST, failing("RESULT_EVICTED", "applied")],
      ends: { code: "RESULT_EVICTED", outcome: "applied" },
    },
    { name: "a registration that has expired", meets: [expired], ends: "answered", registrations: 2 },
    {
      name: "one that has expired after definite rejections",
      meets: [failing("NO_LEADER"), expired],
      ends: "answered",
      registrations: 2,
    },
    {
      name: "one that has expired after an unknown attempt",
      meets: [LOST, expired],
      ends: { code: "CLIENT_SESSION_EXPIRED", outcome: "unknown" },
    },
    {
      name: "an acknowledged sequence after an unknown attempt",
      meets: [LOST, failing("DUPLICATE_SEQUENCE")],
      ends: { code: "DUPLICATE_SEQUENCE", outcome: "unknown" },
    },
    {
      name: "rejections until the timeout",
      meets: Array.from({ length: 60 }, () => failing("NO_LEADER")),
      ends: { code: "NO_LEADER", outcome: "rejected" },
    },
    {
      name: "the same after an unknown attempt",
      meets: [LOST, ...Array.from({ length: 60 }, () => failing("NO_LEADER"))],
      ends: { code: "NO_LEADER", outcome: "unknown" },
    },
  ];
  test.each(cases)("$name", async ({ meets, ends, registrations = 1 }) => {
    const rig = await open(2, { timeoutMs: 3_000 });
    rig.meets(...meets);
    const call = rig.client.put("a", "");
    if (ends === "answered") await rig.script.settle(call);
    else expect((await rig.script.failure(call)).error).toMatchObject(ends);
    expect(rig.registrations).toBe(registrations);
    const numbers = new Set(rig.writes.map(({ operation }) => `${operation.clientId}.${operation.sequence}`));
    expect(numbers.size).toBe(registrations);
  });

  test("an error that becomes unknown keeps its text, its details and its cause", () => {
    const error = failing("REQUEST_TOO_LARGE", "rejected", { message: "m", details: { n: 1 } });
    expect(finalError(error, true)).toMatchObject({
      outcome: "unknown",
      message: "m",
      details: { n: 1 },
      cause: error,
    });
    expect(finalError(error, false)).toBe(error);
    const other = new TypeError("a bug");
    expect(finalError(other, true)).toBe(other);
  });

  test("only an error from the state machine is final", () => {
    for (const code of [
      "NO_LEADER",
      "TOO_MANY_REQUESTS",
      "CLIENT_SESSION_EXPIRED",
      "DUPLICATE_SEQUENCE",
      "EMPTY_KEY",
    ] as const) {
      expect(isFinal(failing(code))).toBe(false);
    }
    expect(isFinal(failing("KEY_NOT_FOUND"))).toBe(true);
    // An error with an unknown outcome cannot have come from the state machine.
    expect(isFinal(failing("KEY_NOT_FOUND", "unknown"))).toBe(false);
    expect(nextStep(failing("INTERNAL", "unknown"), 1, 3, true)).toBe("fail");
    expect(nextStep(failing("DISK_FULL", "unknown"), 1, 3, true)).toBe("retry");
    expect(nextStep(failing("DISK_FULL", "unknown"), 1, 0, true)).toBe("fail");
  });
});

test("exactly the state machine's errors for a write with a sequence number are final", () => {
  /** State machine errors that such a write never gets, or gets before it is evaluated. */
  const others: readonly ErrorCode[] = [
    "LEADER_CHANGED",
    "STOPPED",
    "MEMBER_NOT_FOUND",
    "MEMBER_EXISTS",
    "PEER_URL_EXISTS",
    "TOO_MANY_LEARNERS",
    "MEMBER_NOT_LEARNER",
    "NO_SPACE",
    "CLIENT_SESSION_EXPIRED",
    "DUPLICATE_SEQUENCE",
    "TOO_MANY_INFLIGHT_WRITES",
    "UNAUTHENTICATED",
    "PERMISSION_DENIED",
    "ROOT_USER_MISSING",
    "ROOT_ROLE_MISSING",
    "USER_NOT_FOUND",
    "USER_EXISTS",
    "ROLE_NOT_FOUND",
    "ROLE_EXISTS",
    "ROLE_NOT_GRANTED",
    "PERMISSION_NOT_GRANTED",
    "INVALID_AUTH_MANAGEMENT",
  ];
  for (const code of Object.keys(ERRORS) as ErrorCode[]) {
    const isApplied = code === "RESULT_TOO_LARGE" || code === "RESULT_EVICTED";
    const expected = COMMAND_ERRORS.has(code) && !others.includes(code);
    expect(`${code} ${isFinal(failing(code, isApplied ? "applied" : "rejected"))}`).toBe(`${code} ${expected}`);
  }
});

describe("giving up", () => {
  test("nothing can have been applied before the registration", async () => {
    const rig = await open(1);
    const { respond: answer } = rig.script.member(1);
    rig.script.member(1).respond = () => new Promise(() => {});
    const aborter = new AbortController();
    const aborted = rig.script.caught(rig.client.put("a", "", { signal: aborter.signal }));
    const late = rig.script.caught(rig.client.put("b", "", { timeoutMs: 400 }));
    rig.script.world.clock.after(100, () => aborter.abort());
    expect((await rig.script.settle(aborted)).error).toMatchObject({ code: "CANCELLED", outcome: "rejected" });
    expect(await rig.script.settle(late)).toMatchObject({
      afterMs: 400,
      error: { code: "DEADLINE_EXCEEDED", outcome: "rejected" },
    });
    expect(rig.writes).toEqual([]);
    rig.script.member(1).respond = answer;
  });

  test("a registration continues for other calls when the call that started it times out", async () => {
    const rig = await open(1);
    const { respond: answer } = rig.script.member(1);
    let stalled = true;
    rig.script.member(1).respond = (request, options) =>
      stalled
        ? new Promise((_, reject) =>
            rig.script.world.clock.after(Math.min(500, options.timeoutMs), () => reject(failing("TIMEOUT"))),
          )
        : answer(request, options);
    const short = rig.script.caught(rig.client.put("a", "", { timeoutMs: 200 }));
    const long = rig.client.put("b", "", { timeoutMs: 9_000 });
    // Longer than a registration may take.
    rig.script.world.clock.after(6_000, () => {
      stalled = false;
    });
    expect((await rig.script.settle(short)).error).toMatchObject({ outcome: "rejected" });
    expect((await rig.script.settle(long)).revision).toBe(5);
    expect(rig.writes.map(({ operation }) => operation.sequence)).toEqual([1]);
  });

  test("an abort during a write's backoff has the outcome unknown", async () => {
    const rig = await open(1);
    rig.meets(...Array.from({ length: 50 }, () => LOST));
    const aborter = new AbortController();
    rig.script.world.clock.after(700, () => aborter.abort());
    const { error } = await rig.script.failure(rig.client.put("a", "", { signal: aborter.signal }));
    expect(error).toMatchObject({ code: "CANCELLED", outcome: "unknown" });
  });

  test("the outcome is unknown if all members die after the write was sent", async () => {
    const rig = await open(2);
    const { respond: answer } = rig.script.member(1);
    const dies = async (member: Member, request: Request): Promise<never> => {
      for (const each of rig.script.members) each.dies();
      expect(request.kind).toBe("put");
      throw failing("CONNECTION_LOST", "unknown", { message: `member ${member.id} died` });
    };
    for (const member of rig.script.members) {
      member.respond = (request, options) =>
        request.kind === "register" ? answer(request, options) : dies(member, request);
    }
    const { error } = await rig.script.failure(rig.client.put("a", ""));
    expect(error).toMatchObject({ code: "UNAVAILABLE", outcome: "unknown" });
  });
});

describe("registrations", () => {
  test("a slow call does not block others: a full registration leads to a new one", async () => {
    const rig = await open(1, { timeoutMs: 30_000 });
    await rig.script.settle(rig.client.put("first", ""));
    rig.meets("never");
    const slow = rig.client.put("slow", "").catch((error: unknown) => error);
    for (let i = 0; i < INFLIGHT_WRITES_MAX + 10; i++) await rig.script.settle(rig.client.put(`k${i}`, ""));
    expect(rig.registrations).toBe(2);
    const under = (id: number): OperationId[] =>
      rig.writes.map(({ operation }) => operation).filter(({ clientId }) => clientId === id);
    expect(under(101).length).toBe(1 + INFLIGHT_WRITES_MAX);
    expect(under(101).at(-1)).toMatchObject({ sequence: 1 + INFLIGHT_WRITES_MAX, lowestUnacknowledged: 2 });
    expect(under(102).at(-1)).toEqual({ clientId: 102, sequence: 11, lowestUnacknowledged: 11 });
    await rig.client.close();
    void slow;
  });

  test("many calls at once take as many registrations as they need", async () => {
    const rig = await open(1);
    const calls = Array.from({ length: 2 * INFLIGHT_WRITES_MAX + 1 }, (_, i) => rig.client.put(`k${i}`, ""));
    await rig.script.settle(Promise.all(calls));
    const numbers = rig.writes.map(({ operation }) => `${operation.clientId}.${operation.sequence}`);
    expect(new Set(numbers).size).toBe(2 * INFLIGHT_WRITES_MAX + 1);
    for (const { operation } of rig.writes) {
      expect(operation.sequence - operation.lowestUnacknowledged).toBeLessThan(INFLIGHT_WRITES_MAX);
    }
  });

  test("an expired registration is not reused", async () => {
    const rig = await open(1);
    rig.meets(failing("CLIENT_SESSION_EXPIRED"));
    await rig.script.settle(rig.client.put("a", ""));
    await rig.script.settle(rig.client.put("b", ""));
    expect(rig.writes.map(({ operation }) => operation.clientId)).toEqual([101, 102, 102]);
  });

  test(`sequence numbers are unique, and the lowest never passes a pending call (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.array(fc.oneof(fc.constant("take" as const), fc.nat(2_000)), { maxLength: 3_000 }), (moves) => {
        const registration = new Registration(5, 0);
        const open: ClientOperation[] = [];
        let taken = 0;
        for (const move of moves) {
          if (move === "take") {
            const operation = registration.take(0);
            if (operation === undefined) {
              expect(open.length).toBeGreaterThan(0);
              continue;
            }
            open.push(operation);
            const lowest = Math.min(...open.map(({ sequence }) => sequence));
            expect(operation).toMatchObject({ clientId: 5, sequence: ++taken, lowestUnacknowledged: lowest });
            expect(operation.sequence - operation.lowestUnacknowledged).toBeLessThan(INFLIGHT_WRITES_MAX);
          } else {
            for (const ended of open.splice(move % Math.max(1, open.length), 1)) registration.complete(ended);
          }
        }
      }),
      { seed },
    );
  });

  test("their number is bounded", async () => {
    const registrations = new Registrations(new SimulatedWorld({ seed }).clock);
    let ids = 0;
    while (registrations.hasCapacity) await registrations.add(async () => ++ids);
    for (let i = 0; i < ids * INFLIGHT_WRITES_MAX; i++) expect(registrations.take()).toBeDefined();
    expect(registrations.take()).toBeUndefined();
    expect(ids * INFLIGHT_WRITES_MAX).toBe(1 << 16);
  });
});

test("without exactly-once there is no registration and no sequence number, and an unknown outcome is final", async () => {
  const script = await Script.open(2, { exactlyOnce: false });
  for (const member of script.members) member.rejects("CONNECTION_LOST", { outcome: "unknown" });
  const { error } = await script.failure(script.client.put("a", ""));
  expect(error).toMatchObject({ code: "CONNECTION_LOST", outcome: "unknown" });
  const calls = script.members.flatMap((member) => member.calls);
  expect(calls.map(({ request }) => request.kind)).toEqual(["put"]);
  expect(calls[0]?.options.operation).toBeUndefined();
});
