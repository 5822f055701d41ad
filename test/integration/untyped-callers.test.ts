/**
 * Like test/regression/replica-divergence.test.ts, for inputs that have never made members diverge and must not start
 * to.
 */
import { describe, expect, test, vi } from "vitest";
import type { Op } from "../../src/client/txn.ts";
import { type Client, type Compare, compare, op } from "../../src/index.ts";
import { bytes, expectSame, expectSameOrRejected, sharedCluster, untyped } from "../support/embedded-cluster.ts";

const put = (more: object) => ({ kind: "put", key: bytes("odd"), value: bytes("2"), ...more });

const when = (client: Client, condition: Compare, then: Op) => client.txn().if(condition).then(then).commit();

function resizable(): Uint8Array {
  // Resizable buffers are newer than our type library.
  const buffer: ArrayBuffer = new (untyped(ArrayBuffer))(16, { maxByteLength: 32 });
  return new Uint8Array(buffer, 8);
}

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
  ];

  test.each(CASES)("%s has the same effect on all members, or is rejected", (_, call) => expectSameOrRejected(call));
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
