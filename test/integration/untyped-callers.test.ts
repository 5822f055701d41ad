/**
 * Members never diverge, whether an application mutates its arguments and results or an untyped caller passes odd
 * values. A request has the same effect on all members, or is rejected before it is proposed.
 */
import { describe, expect, test, vi } from "vitest";
import type { Op } from "../../src/client/txn.ts";
import {
  type Client,
  type Compare,
  compare,
  type MemberId,
  memberId,
  op,
  type ResponseHeader,
} from "../../src/index.ts";
import { bytes, expectSame, expectSameOrRejected, sharedCluster, untyped } from "../support/embedded-cluster.ts";

const put = (more: object) => ({ kind: "put", key: bytes("odd"), value: bytes("2"), ...more });

const when = (client: Client, condition: Compare, then: Op) => client.txn().if(condition).then(then).commit();

function resizable(): Uint8Array {
  // Resizable buffers are newer than our type library.
  const buffer: ArrayBuffer = new (untyped(ArrayBuffer))(16, { maxByteLength: 32 });
  return new Uint8Array(buffer, 8);
}

const txn = (more: object) => ({ kind: "txn", compare: [], success: [], failure: [], ...more });
/** An object whose getter returns a different value on each read. */
const fickle = (name: string, ...values: unknown[]): object => {
  let asked = 0;
  return Object.defineProperty({}, name, { enumerable: true, get: () => values[asked++ % values.length] });
};
const withGetter = (request: object, name: string, ...values: unknown[]): object =>
  Object.defineProperty({ ...request }, name, Object.getOwnPropertyDescriptor(fickle(name, ...values), name)!);
class Odd extends Uint8Array {
  override get length(): number {
    return 2.5;
  }
}

/** Everything that a caller without types might give where a flag, a number, an id, bytes or a list belongs. */
describe("a caller without types", () => {
  const CASES: readonly (readonly [string, (client: Client) => Promise<unknown>])[] = [
    ["`prevKv: 1` of a deletion", (client) => client.delete("odd", untyped({ prevKv: 1 }))],
    ["`ignoreLease: 'yes'`", (client) => client.put("odd", "2", untyped({ ignoreLease: "yes" }))],
    ["`ignoreValue: {}`", (client) => client.put("odd", "", untyped({ ignoreValue: {} }))],
    ["a lease that is a number", (client) => client.put("odd", "2", untyped({ lease: 5 }))],
    ["a lease that is a text", (client) => client.put("odd", "2", untyped({ lease: "5" }))],
    ["a lease beyond 64 bits", (client) => client.put("odd", "2", untyped({ lease: 1n << 70n }))],
    [
      "a version that is a text",
      (client) => when(client, compare.version("odd", "=", untyped("1")), op.put("odd", "2")),
    ],
    ["a version that is NaN", (client) => when(client, compare.version("odd", "=", Number.NaN), op.put("odd", "2"))],
    ["a version that is -0", (client) => when(client, compare.version("new", "=", -0), op.put("new", "2"))],
    ["a version of 2^53", (client) => when(client, compare.version("odd", "<", 2 ** 53), op.put("odd", "2"))],
    ["a version between two", (client) => when(client, compare.version("odd", "<", 1.5), op.put("odd", "2"))],
    [
      "`keysOnly: 1` within a transaction",
      (client) =>
        client
          .txn()
          .then(op.put("odd", "2"), op.get("first", untyped({ keysOnly: 1, countOnly: "" })))
          .commit(),
    ],
    [
      "a limit that is a text within a transaction",
      (client) =>
        client
          .txn()
          .then(op.put("odd", "2"), op.get("first", untyped({ limit: "1" })))
          .commit(),
    ],
    ["a TTL that is a text", (client) => client.lease.grant(untyped("60"))],
    ["a TTL that is NaN", (client) => client.lease.grant(Number.NaN)],
    ["a TTL of 60.5", (client) => client.lease.grant(60.5)],
    ["a lease id that is a number", (client) => client.lease.grant(60, untyped({ id: 77 }))],
    ["a revocation by text", (client) => client.lease.revoke(untyped("77"))],
    ["a compaction that is a text", (client) => client.compact(untyped("1"))],
    ["`physical: 1`", (client) => client.compact(1, untyped({ physical: 1 }))],
    ["an alarm by number", (client) => client.alarms.activate(untyped({ member: 7, alarm: "nospace" }))],
    ["a member's id that is a text", (client) => client.members.update(untyped("7"), ["ws://127.0.0.1:1"])],
    ["a key that is an array", (client) => client.request(untyped(put({ key: [1, 2, 3] })))],
    [
      "a value that is a DataView",
      (client) => client.request(untyped(put({ value: new DataView(new ArrayBuffer(4)) }))),
    ],
    ["a value that is an ArrayBuffer", (client) => client.request(untyped(put({ value: new ArrayBuffer(4) })))],
    ["a value of 16-bit numbers", (client) => client.request(untyped(put({ value: Uint16Array.of(1, 2) })))],
    [
      "a value in shared memory",
      (client) => client.request(untyped(put({ value: new Uint8Array(new SharedArrayBuffer(4)) }))),
    ],
    ["a value in a resizable buffer", (client) => client.request(untyped(put({ value: resizable() })))],
    ["a Buffer", (client) => client.request(untyped(put({ value: Buffer.from("2") })))],
    [
      "a frozen request with a field that nobody knows",
      (client) => client.request(untyped(Object.freeze(put({ another: 1 })))),
    ],
    ["a request behind a proxy", (client) => client.request(untyped(new Proxy(put({}), {})))],
    ["a request of no kind", (client) => client.request(untyped({ kind: "__proto__" }))],
    ["`prevKv: 1` of a put", (client) => client.put("odd", "2", untyped({ prevKv: 1 }))],
    [
      "`prevKv: 1` within a transaction",
      (client) =>
        client
          .txn()
          .then(op.put("odd", "2", untyped({ prevKv: 1 })))
          .commit(),
    ],
    [
      "addresses that are one text",
      (client) => client.request(untyped({ kind: "memberUpdate", id: 7n, peerUrls: "ws://127.0.0.1:1" })),
    ],
    ["a value of a class of its own", (client) => client.request(untyped(put({ value: Odd.of(1, 2, 3) })))],
    ["a value of nobody's", (client) => client.request(untyped(put({ value: Object.create(Uint8Array.prototype) })))],
    ["a value behind a proxy", (client) => client.request(untyped(put({ value: new Proxy(bytes("2"), {}) })))],
    [
      "a value that is another one each time",
      (client) => client.request(untyped(withGetter(put({}), "value", bytes("one"), bytes("two!"), bytes("three")))),
    ],
    [
      "a key that is empty the second time",
      (client) => client.request(untyped(withGetter(put({}), "key", bytes("odd"), bytes("")))),
    ],
    [
      "a kind that is another one each time",
      (client) => client.request(untyped(withGetter(put({}), "kind", "put", "deleteRange"))),
    ],
    [
      "a flag that is another one each time",
      (client) => client.request(untyped(withGetter(put({}), "prevKv", true, false))),
    ],
    ["no operations at all", (client) => client.request(untyped({ kind: "txn" }))],
    [
      "operations with a hole",
      (client) =>
        client.request(untyped(txn({ success: Object.assign(new Array(2), { 1: op.put("odd", "2").request }) }))),
    ],
    [
      "operations that are a set",
      (client) => client.request(untyped(txn({ success: new Set([op.put("odd", "2").request]) }))),
    ],
    [
      "a transaction in itself",
      (client) => {
        const itself = txn({ success: [op.put("odd", "2").request] });
        untyped(itself).success.push(itself);
        return client.request(untyped(itself));
      },
    ],
    ["no request", (client) => client.request(untyped(undefined))],
  ];

  test.each(CASES)("%s has the same effect on all members, or is rejected", (_, call) => expectSameOrRejected(call));

  test("a value whose buffer was detached before the call is rejected", async () => {
    const members = await sharedCluster();
    await members.leading.put("sent", "kept");
    const value = bytes("sent away");
    structuredClone(value, { transfer: [value.buffer as ArrayBuffer] });
    for (const call of [
      () => members.leading.put("sent", value),
      () => members.leading.request({ kind: "put", key: bytes("sent"), value }),
      () => members.leading.txn().then(op.put("sent", value)).commit(),
    ]) {
      const error: unknown = await (async () => call())().catch((reason) => reason);
      expect(error).toMatchObject({ code: "INVALID_REQUEST" });
    }
    expect(await textOf(members.following, "sent")).toBe("kept");
    await expectSame(members);
  });
});

describe("an application that mutates arguments and results", () => {
  test("transferring its first bytes to another thread detaches no constant of the library", async () => {
    // As in a new process, where constants are encoded while modules load.
    vi.resetModules();
    const { encodeUtf8 } = await import("../../src/base/bytes.ts");
    const { useNodeBytes } = await import("../../src/platform/node/bytes.ts");
    const constant = encodeUtf8("constant");
    useNodeBytes();
    const first = encodeUtf8("first");
    try {
      structuredClone(first, { transfer: [first.buffer as ArrayBuffer] });
    } catch {
      // Newer Node.js versions throw. Older ones clone the buffer instead.
    }
    expect(constant).toEqual(bytes("constant"));
  });

  test("mutating peer URLs right after the call has no effect", async () => {
    const members = await sharedCluster();
    const [, , third] = members.nodes;
    const peerUrls = [third!.peerUrl!, "ws://127.0.0.1:1"];
    const updated = members.leading.request({ kind: "memberUpdate", id: third!.id, peerUrls });
    peerUrls[1] = "ws://127.0.0.1:2";
    await updated;
    await expectSame(members);
  });
  test("mutating events and previous values affects no other reader", async () => {
    const members = await sharedCluster();
    const { leading } = members;
    await leading.put("event", "old");
    const { revision } = (await leading.get("event")).header;
    const watches = [1, 2].map(() => leading.watch("event", { startRevision: revision + 1, prevKv: true }));
    const { prevKv } = await leading.put("event", "new", { prevKv: true });
    prevKv!.value.fill(0);
    for (const watch of watches) {
      const { value } = await watch.next();
      const [event] = value!.events;
      expect([event!.kv.text(), event!.prevKv!.text()]).toEqual(["new", "old"]);
      for (const kv of [event!.kv, event!.prevKv!]) for (const each of [kv.key, kv.value]) each.fill(0);
      await watch.close();
    }
    expect((await leading.get("event")).kvs[0]!.text()).toBe("new");
    expect((await leading.get("event", { revision })).kvs[0]!.text()).toBe("old");
    await expectSame(members);
  });
});

const textOf = async (client: Client, key: string): Promise<string | undefined> =>
  (await client.get(key)).kvs[0]?.text();

describe("mutating arguments has no effect", () => {
  test("a value changed right after the call", async () => {
    const members = await sharedCluster();
    const value = bytes("given");
    const written = members.leading.request({ kind: "put", key: bytes("value"), value });
    value.fill(0x78);
    await written;
    expect(await textOf(members.leading, "value")).toBe("given");
    expect(await textOf(members.following, "value")).toBe("given");
    await expectSame(members);
  });

  test("a key changed right after the call", async () => {
    const members = await sharedCluster();
    const key = bytes("key");
    const written = members.leading.request({ kind: "put", key, value: bytes("1") });
    key.fill(0x78);
    await written;
    expect(await textOf(members.leading, "key")).toBe("1");
    await expectSame(members);
  });

  test("operations of a transaction changed right after `commit`", async () => {
    const members = await sharedCluster();
    const put = op.put("txn", "given");
    const committed = members.leading.txn().then(put, op.delete("no such key")).commit();
    if (put.request.kind === "put") put.request.value.fill(0x78);
    Object.assign(put.request, { prevKv: true, ignoreLease: true });
    await committed;
    expect(await textOf(members.following, "txn")).toBe("given");
    await expectSame(members);
  });

  test("a list of operations that grows right after the call", async () => {
    const members = await sharedCluster();
    const success = [op.put("list/1", "1").request];
    const written = members.leading.request({ kind: "txn", compare: [], success, failure: [] });
    success.push(op.put("list/2", "2").request);
    await written;
    expect((await members.leading.get("list/", { prefix: true })).count).toBe(1);
    await expectSame(members);
  });
});

describe("mutating results has no effect", () => {
  test("a mutated member list does not change which addresses are taken", async () => {
    const members = await sharedCluster();
    const [first, second] = members.nodes;
    const taken = second!.peerUrl!;
    for (const member of (await members.leading.members.list()).members) {
      (member.peerUrls as string[])[0] = "ws://127.0.0.1:9";
    }
    const error = await members.leading.members.update(first!.id, [taken]).catch((reason: unknown) => reason);
    expect(error).toMatchObject({ code: "PEER_URL_EXISTS" });
    await expectSame(members);
  });

  test("a mutated `node.members` does not change which addresses are taken", async () => {
    const members = await sharedCluster();
    const [first, second] = members.nodes;
    const taken = second!.peerUrl!;
    for (const node of members.nodes) {
      for (const member of node.members) (member.peerUrls as string[])[0] = "ws://127.0.0.1:9";
      (node.members as unknown[]).reverse();
    }
    const error = await members.leading.members.update(first!.id, [taken]).catch((reason: unknown) => reason);
    expect(error).toMatchObject({ code: "PEER_URL_EXISTS" });
    await expectSame(members);
  });

  test("a mutated alarm is disarmed as it was raised", async () => {
    const members = await sharedCluster();
    const member = memberId(7n);
    const raised = await members.leading.alarms.activate({ member, alarm: "nospace" });
    for (const response of [raised, await members.leading.alarms.list()]) {
      for (const alarm of response.alarms) Object.assign(alarm, { member: 8n as MemberId, alarm: "corrupt" });
    }
    const released = await members.leading.alarms.disarm({ member, alarm: "nospace" });
    expect(released.alarms).toEqual([{ member, alarm: "nospace" }]);
    await expectSame(members);
  });

  test("a mutated header affects no other response", async () => {
    const members = await sharedCluster();
    const { leading } = members;
    await leading.put("header", "1");
    const edit = (header: ResponseHeader): void => void Object.assign(header, { clusterId: 1n, memberId: 2n });
    const ids = ({ clusterId, memberId: id }: ResponseHeader): unknown => [clusterId, id];
    const { header } = await leading.get("header");
    const before = ids(header);
    edit(header);
    edit((await leading.get("header", { serializable: true })).header);
    expect(ids((await leading.get("header")).header)).toEqual(before);
    expect(ids((await leading.get("header", { serializable: true })).header)).toEqual(before);
  });
});
