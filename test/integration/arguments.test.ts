/**
 * Invalid arguments from untyped callers: misspelled options, wrong types, missing values. Each gives one specific
 * error and has no effect.
 */
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { afterAll, describe, expect, it } from "vitest";
import * as quorate from "../../src/index.ts";
import {
  type Client,
  ConfigWatcher,
  compare,
  connect,
  Election,
  initializeOnce,
  Mutex,
  Node,
  observeElection,
  op,
  restoreSnapshot,
  Session,
  StoreError,
  saveSnapshot,
  snapshotStatus,
  stm,
} from "../../src/index.ts";
import { temporaryDir } from "../support/directory.ts";
import { openClient, openNode } from "../support/node.ts";

type Given = readonly unknown[];
/** A function as plain JavaScript calls it. */
type Untyped = (...given: Given) => unknown;

const node = await openNode({}, afterAll);
const client = node.client();
const remote = await openClient({ endpoints: [node.clientUrl!] }, afterAll);
const session = await Session.open(client);
await client.put("a", "1");

const revision = async (): Promise<number> => (await client.get("a")).header.revision;

/** Makes the call, and for a stream waits for its first response. Returns the error, or `undefined`. */
async function errorOf(call: () => unknown): Promise<unknown> {
  try {
    const made = await call();
    if (typeof made !== "object" || made === null) return undefined;
    if (Symbol.asyncIterator in made && "return" in made) {
      const stream = made as AsyncIterableIterator<unknown>;
      const first = stream.next();
      const opened = "opened" in stream ? (stream.opened as () => Promise<unknown>)() : first;
      opened.catch(() => {});
      // An accepted watch or observer would wait for ever.
      await Promise.race([first, opened, client.get("a").then(() => client.get("a"))]);
      first.catch(() => {});
      // A generator handles this only after its next response, which may never come. Closing the client ends it.
      stream.return?.().catch(() => {});
    } else if ("close" in made) await (made.close as () => Promise<void>)();
    return undefined;
  } catch (error) {
    return error;
  }
}

/** Every public call, with valid arguments. The last one is its options. */
function calls(of: Client): Readonly<Record<string, readonly [Untyped, Given]>> {
  const method = (target: object, name: string): Untyped => {
    const call = Reflect.get(target, name) as Untyped;
    return (...given) => Reflect.apply(call, target, given);
  };
  const member = node.id;
  const url = ["ws://127.0.0.1:1"];
  const lease = session.lease;
  const app = of.namespace("app/");
  return {
    get: [method(of, "get"), ["a", { limit: 1 }]],
    level: [method(of, "children"), ["a", { limit: 1 }]],
    put: [method(of, "put"), ["a", "2", { prevKv: true }]],
    delete: [method(of, "delete"), ["none", { prevKv: true }]],
    txn: [(options) => Reflect.apply(of.txn, of, [options]).then(op.get("a")).commit(), [{ timeoutMs: 5_000 }]],
    watch: [method(of, "watch"), ["a", { prevKv: true }]],
    getAndWatch: [
      async (...given) => ((await method(of, "getAndWatch")(...given)) as { watch: unknown }).watch,
      ["a", {}],
    ],
    compact: [method(of, "compact"), [0, { physical: false }]],
    moveLeader: [method(of, "moveLeader"), [member, {}]],
    status: [method(of, "status"), [node.clientUrl, {}]],
    stats: [method(of, "stats"), [{ pastMs: 1 }]],
    hashKv: [method(of, "hashKv"), [node.clientUrl, { revision: 0 }]],
    snapshot: [method(of, "snapshot"), [{}]],
    namespace: [method(of, "namespace"), ["app/"]],
    "namespace.get": [method(app, "get"), ["a", {}]],
    "namespace.put": [method(app, "put"), ["a", "2", {}]],
    "namespace.delete": [method(app, "delete"), ["none", {}]],
    "namespace.watch": [method(app, "watch"), ["a", {}]],
    "lease.grant": [method(of.lease, "grant"), [60, {}]],
    "lease.revoke": [method(of.lease, "revoke"), [77n, {}]],
    "lease.keepAliveOnce": [method(of.lease, "keepAliveOnce"), [lease, {}]],
    "lease.keepAlive": [method(of.lease, "keepAlive"), [lease, {}]],
    "lease.timeToLive": [method(of.lease, "timeToLive"), [lease, { keys: true }]],
    "lease.details": [method(of.lease, "details"), [{ by: "expiry" }]],
    "lease.list": [method(of.lease, "list"), [{}]],
    "members.list": [method(of.members, "list"), [{ linearizable: true }]],
    "members.add": [method(of.members, "add"), [["not an address"], { isLearner: true }]],
    "members.remove": [method(of.members, "remove"), [77n, {}]],
    "members.replace": [method(of.members, "replace"), [77n, {}]],
    "members.update": [method(of.members, "update"), [77n, url, {}]],
    "members.promote": [method(of.members, "promote"), [77n, {}]],
    "alarms.list": [method(of.alarms, "list"), [{}]],
    "alarms.activate": [method(of.alarms, "activate"), [{ member: 77n, alarm: "corrupt" }, {}]],
    "alarms.disarm": [method(of.alarms, "disarm"), [{ member, alarm: "nospace" }, {}]],
    "op.get": [
      (...given) =>
        of
          .txn()
          .then(Reflect.apply(op.get, op, given))
          .commit(),
      ["a", {}],
    ],
    "op.put": [
      (...given) =>
        of
          .txn()
          .then(Reflect.apply(op.put, op, given))
          .commit(),
      ["a", "2", {}],
    ],
    "op.delete": [
      (...given) =>
        of
          .txn()
          .then(Reflect.apply(op.delete, op, given))
          .commit(),
      ["none", {}],
    ],
    "op.txn": [
      (...given) =>
        of
          .txn()
          .then(Reflect.apply(op.txn, op, given))
          .commit(),
      [[], [op.get("a")], []],
    ],
    ...Object.fromEntries(
      (["version", "createRevision", "modRevision", "value", "lease"] as const).map((name) => [
        `compare.${name}`,
        [
          (...given: Given) =>
            of
              .txn()
              .if(Reflect.apply(compare[name], compare, given))
              .commit(),
          ["a", "=", name === "value" ? "1" : name === "lease" ? 0n : 1, {}],
        ],
      ]),
    ),
    "txn.if": [(each) => Reflect.apply(of.txn().if, of.txn(), [each]).commit(), [compare.version("a", "=", 1)]],
    "txn.then": [(each) => Reflect.apply(of.txn().then, of.txn(), [each]).commit(), [op.get("a")]],
    "txn.else": [(each) => Reflect.apply(of.txn().else, of.txn(), [each]).commit(), [op.get("a")]],
    request: [method(of, "request"), [{ kind: "status" }, {}]],
    "Session.open": [method(Session, "open"), [of, { ttl: 60 }]],
    "new Mutex": [(...given) => Reflect.construct(Mutex, given), [session, "mutex"]],
    "mutex.tryLock": [method(new Mutex(session, "mutex"), "tryLock"), [{}]],
    "mutex.lock": [method(new Mutex(session, "mutex"), "lock"), [{}]],
    "new Election": [(...given) => Reflect.construct(Election, given), [session, "x"]],
    "election.campaign": [method(new Election(session, "x"), "campaign"), ["1", {}]],
    "election.leader": [method(new Election(session, "none"), "leader"), [{}]],
    "Election.resume": [
      method(Election, "resume"),
      [session, "x", { key: new Election(session, "x").key, fencingToken: 1 }],
    ],
    observeElection: [observeElection as Untyped, [of, "none", {}]],
    stm: [stm as Untyped, [of, () => 1, { prefetch: ["a"] }]],
    "ConfigWatcher.open": [method(ConfigWatcher, "open"), [of, "config", (value: unknown) => value, {}]],
    initializeOnce: [initializeOnce as Untyped, [of, "once", () => {}, {}]],
    saveSnapshot: [saveSnapshot as Untyped, [of, join(temporaryDir(), "x.snap"), {}]],
    snapshotStatus: [snapshotStatus as Untyped, ["none.snap"]],
    restoreSnapshot: [restoreSnapshot as Untyped, [{ file: "none.snap", dir: join(temporaryDir(), "x") }]],
    connect: [connect as Untyped, [{ timeoutMs: 100 }]],
    "Node.open": [method(Node, "open"), [{}]],
    "node.client": [method(node, "client"), [{}]],
    formatId: [quorate.formatId as Untyped, [1n]],
    parseId: [quorate.parseId as Untyped, ["1"]],
    leaseId: [quorate.leaseId as Untyped, [1]],
    memberId: [quorate.memberId as Untyped, [1]],
    revision: [quorate.revision as Untyped, [1]],
  };
}

const isOptions = (value: unknown): value is object =>
  typeof value === "object" && value !== null && Object.getPrototypeOf(value) === Object.prototype;

describe("an unknown option", () => {
  it("of Node.open is rejected with a suggestion, before anything is written", async () => {
    const misspelled: object = { dri: join(temporaryDir(), "data") };
    const error = await errorOf(() => Node.open(misspelled));
    expect(error).toMatchObject({ code: "BAD_CONFIG", outcome: "rejected" });
    expect(String(error)).toContain("unknown option dri: did you mean dir?");
  });

  it.each([
    ["get", { prefx: true }, "prefix"],
    ["get", { keys_only: true }, "keysOnly"],
    ["put", { leese: 1n }, "lease"],
    ["put", { prevKV: true }, "prevKv"],
    ["delete", { timeout: 100 }, "timeoutMs"],
    ["watch", { startRevison: 1 }, "startRevision"],
    ["connect", { endpoint: "127.0.0.1:7400" }, "endpoints"],
    ["Session.open", { tll: 5 }, "ttl, in seconds"],
    ["stm", { isolationLevel: "Serializable" }, "isolation"],
  ])("of %s (%o) is rejected with the suggestion %s", async (name, options, meant) => {
    const [call, given] = calls(client)[name]!;
    const error = await errorOf(() => call(...given.slice(0, -1), options));
    expect(error).toBeInstanceOf(StoreError);
    expect(String(error)).toContain(`did you mean ${meant}?`);
  });

  it("is rejected by every public call that takes options, and none of them writes", async () => {
    const before = await revision();
    const taken: string[] = [];
    for (const of of [client, remote]) {
      for (const [name, [call, given]] of Object.entries(calls(of))) {
        const options = given.at(-1);
        if (!isOptions(options) || name === "txn.then" || name === "txn.else" || name === "txn.if") continue;
        const error = await errorOf(() => call(...given.slice(0, -1), { ...options, bogusOption: 1 }));
        if (!StoreError.is(error) || !error.message.includes("bogusOption")) taken.push(`${name}: ${error}`);
      }
    }
    expect(taken).toEqual([]);
    expect(await revision()).toBe(before);
  });
});

describe("a known option with the wrong type", () => {
  it.each([
    ["get", { prefix: "yes" }, "prefix"],
    ["put", { prevKv: 1 }, "prevKv"],
    ["put", { signal: new AbortController() }, "signal"],
    ["Node.open", { heartbeatIntervalMs: "100" }, "heartbeatIntervalMs"],
    ["Node.open", { peers: [{ name: "n1" }] }, "peers[0].peerUrl"],
  ])("of %s (%o) is rejected with its name", async (name, options, option) => {
    const before = await revision();
    const [call, given] = calls(client)[name]!;
    const error = await errorOf(() => call(...given.slice(0, -1), options));
    expect(error).toBeInstanceOf(StoreError);
    expect(String(error)).toContain(option);
    expect(await revision()).toBe(before);
  });
});

describe("connect", () => {
  it("accepts a single endpoint as a string", async () => {
    const endpoints: unknown = node.clientUrl;
    const one = await connect({ endpoints } as Parameters<typeof connect>[0]);
    const { kvs } = await one.get("a");
    expect(kvs).toHaveLength(1);
    await one.close();
  });
});

/** Missing or empty options are valid, and so is any string where one is expected. */
function isWrong(value: unknown, right: unknown): boolean {
  if (typeof right === "string") return typeof value !== "string";
  return !isOptions(right) || (value !== undefined && !(isOptions(value) && Object.keys(value).length === 0));
}

const HANG_MS = 20_000;

async function inTime(answer: Promise<unknown>): Promise<unknown> {
  const limit = new AbortController();
  const hang = delay(HANG_MS, "no answer", { signal: limit.signal }).catch(() => {});
  return Promise.race([answer, hang]).finally(() => limit.abort());
}

describe("arguments of any wrong type", () => {
  const WRONG: Given = [undefined, null, -1, Number.NaN, 5n, true, "x", [null], { x: 1 }, () => {}, Symbol("s")];

  it.each(["in process", "over a socket"])("never cause a raw TypeError or a hang, %s", async (way) => {
    const raw: string[] = [];
    for (const [name, [call, given]] of Object.entries(calls(way === "in process" ? client : remote))) {
      for (const [i] of given.entries()) {
        for (const wrong of WRONG) {
          if (!isWrong(wrong, given[i])) continue;
          const before = await revision();
          const what = `${name}, argument ${i}: ${typeof wrong} ${String(wrong)}`;
          const error = await inTime(errorOf(() => call(...given.with(i, wrong))));
          if (error === undefined) continue;
          // The id constructors throw `RangeError`.
          if (!StoreError.is(error) && !(error instanceof RangeError)) raw.push(`${what}: ${error}`);
          if ((await revision()) !== before) raw.push(`${what}: refused, but something was written`);
        }
      }
    }
    expect(raw).toEqual([]);
  });
});
