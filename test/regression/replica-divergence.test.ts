/**
 * Members never diverge, whether an application mutates its arguments and results or an untyped caller passes odd
 * values. A request has the same effect on all members, or is rejected before it is proposed.
 */
import { describe, expect, test } from "vitest";
import { type Client, type MemberId, memberId, op, type ResponseHeader } from "../../src/index.ts";
import { bytes, expectSame, expectSameOrRejected, sharedCluster, untyped } from "../support/embedded-cluster.ts";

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

/** Everything that a caller without types might give where a flag, a number, an id, bytes or a list belongs. */
describe("arguments of an untyped caller", () => {
  const put = (more: object) => ({ kind: "put", key: bytes("odd"), value: bytes("2"), ...more });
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

  const CASES: readonly (readonly [string, (client: Client) => Promise<unknown>])[] = [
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
