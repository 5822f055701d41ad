/** The application owns the bytes that it receives: mutating or transferring them affects nothing else. */
import { describe, expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import type { Client } from "../../src/client/client.ts";
import { connect } from "../../src/embed/connect.ts";
import { openNode } from "../support/node.ts";
import { services } from "../support/queue-services.ts";

const TRANSPORTS = ["in process", "over a socket"] as const;

async function open(transport: (typeof TRANSPORTS)[number]): Promise<Client> {
  const node = await openNode();
  const client = transport === "in process" ? node.client() : await connect({ endpoints: [node.clientUrl!] });
  onTestFinished(() => client.close());
  return client;
}

describe.each(TRANSPORTS)("returned bytes, %s", (transport) => {
  test.each([
    ["a value", { serializable: true }],
    ["a value read through the leader", {}],
  ])("transferring %s to another thread detaches no other bytes", async (_, options) => {
    const client = await open(transport);
    await client.put("a", "x".repeat(100));
    const [[kv], [other]] = [(await client.get("a", options)).kvs, (await client.get("a", options)).kvs];
    const key = new Uint8Array(100).fill(1);
    const value = new Uint8Array(100).fill(2);
    const written = client.put(key, value);
    for (const bytes of [kv!.value, kv!.key]) structuredClone(bytes, { transfer: [bytes.buffer as ArrayBuffer] });
    await written;
    const { kvs } = await client.get("\0", { rangeEnd: "\0" });
    expect(kvs.map((each) => [each.key, each.value])).toEqual([
      [key, value],
      [encodeUtf8("a"), encodeUtf8("x".repeat(100))],
    ]);
    expect(other!.text()).toBe("x".repeat(100));
  });

  test.each([0, 1, 64, 65, 300, 512, 513, 5_000])("a value of %i bytes acts as a plain field", async (length) => {
    const client = await open(transport);
    for (const text of ["x".repeat(length), "é".repeat(length / 2)]) {
      await client.put("a", text);
      const bytes = encodeUtf8(text);
      const read = async () => (await client.get("a")).kvs[0]!;
      expect((await read()).text()).toBe(text);
      expect({ ...(await read()) }.value).toEqual(bytes);
      expect(structuredClone(await read()).value).toEqual(bytes);
      expect(Object.freeze(await read()).value).toEqual(bytes);
      const kv = await read();
      expect(Object.keys(kv)).toEqual(["key", "createRevision", "modRevision", "version", "value", "lease"]);
      expect(Object.assign(Object.create(Object.getPrototypeOf(kv)), kv).text()).toBe(text);
      expect([kv.key.buffer.byteLength, kv.value.buffer.byteLength]).toEqual([1, bytes.length]);
      kv.value.fill(0x79);
      expect(kv.text()).toBe("y".repeat(bytes.length));
    }
  });

  test("mutating a leader's value does not change the election", async () => {
    const client = await open(transport);
    await services(client).campaign("e", "me");
    const { kv } = await services(client).leader("e");
    kv.value.fill(0);
    kv.key.fill(0);
    expect((await services(client).leader("e")).kv.text()).toBe("me");
    expect((await client.get("e/", { prefix: true })).kvs[0]!.text()).toBe("me");
  });
});
