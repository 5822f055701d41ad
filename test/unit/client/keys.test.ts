/** The convenience methods for common operations on keys. */
import * as v from "valibot";
import { describe, expect, test } from "vitest";
import type { ClientView } from "../../../src/client/namespace.ts";
import { failure, member } from "../../support/lock-member.ts";

test("getText and getJson read one value, and report an invalid one with a specific error", async () => {
  const { client } = await member();
  const User = v.object({ name: v.string() });
  expect([await client.getText("u"), await client.getJson("u", User)]).toEqual([undefined, undefined]);
  const { revision } = await client.put("u", '{"name":"ada"}');
  expect(await client.getText("u")).toBe('{"name":"ada"}');
  expect((await client.getJson("u", User))?.name).toBe("ada");
  expect(await client.getJson("u")).toEqual({ name: "ada" });
  await client.put("u", '{"name":7}');
  const error = await failure(client.getJson("u", User));
  expect(error).toMatchObject({ code: "INVALID_VALUE", details: { key: "u", revision: revision + 1 } });
  expect(error.message).toMatch(/^quorate: the value of u is invalid: name: /);
  expect((await client.getJson("u", User, { revision }))?.name).toBe("ada");
  await client.put("u", "{");
  expect(await failure(client.getJson("u"))).toMatchObject({ code: "INVALID_VALUE", cause: expect.any(SyntaxError) });
  // @ts-expect-error a range has no single value
  expect(await failure(client.getText("u", { prefix: true }))).toMatchObject({ code: "INVALID_REQUEST" });
});

describe("list", () => {
  const fill = async (client: ClientView, count: number): Promise<string[]> => {
    const keys = Array.from({ length: count }, (_, i) => `a/${String(i).padStart(4, "0")}`);
    await Promise.all(keys.map((key) => client.put(key, "x", { timeoutMs: 60_000 })));
    return keys;
  };

  test("gives all keys of a prefix, in pages at one revision, also in a namespace", async () => {
    const { client, asked } = await member();
    const keys = await fill(client, 1_000);
    await Promise.all(["a", "b", "a0"].map((key) => client.put(key, "")));
    const seen: string[] = [];
    for await (const kv of client.list("a/")) {
      // Concurrent writes are not visible, and the caller may modify the returned bytes.
      if (seen.length === 0) await client.delete("a/0999");
      seen.push(kv.keyText());
      kv.key.fill(0);
    }
    expect(seen).toEqual(keys);
    expect(asked().filter(({ kind }) => kind === "range")).toHaveLength(3);
    const names: string[] = [];
    for await (const kv of client.namespace("a/").list("", { keysOnly: true })) names.push(kv.keyText());
    expect(names).toEqual(keys.slice(0, -1).map((key) => key.slice(2)));
  });

  test.each([0, -1])("also stays at one revision when given revision %i, which means the latest", async (revision) => {
    const { client } = await member();
    const keys = await fill(client, 300);
    const seen: string[] = [];
    for await (const kv of client.list("a/", { revision })) {
      if (seen.length === 0) await client.delete("a/0299");
      seen.push(kv.keyText());
    }
    expect(seen).toEqual(keys);
  });

  test("reads large values in small pages", async () => {
    const { client, asked } = await member();
    const put = (_: unknown, i: number) => client.put(`a/${1_000 + i}`, "x".repeat(30_000), { timeoutMs: 60_000 });
    await Promise.all(Array.from({ length: 300 }, put));
    let count = 0;
    for await (const _ of client.list("a/")) count += 1;
    expect(count).toBe(300);
    const limits = asked().flatMap((request) => (request.kind === "range" ? [request.limit] : []));
    expect(limits).toEqual([16, ...Array.from({ length: 9 }, () => 34)]);
  });

  test("stops at once when its signal aborts", async () => {
    const { client } = await member();
    await fill(client, 3);
    const abort = new AbortController();
    const seen: string[] = [];
    const reading = (async () => {
      for await (const kv of client.list("a/", { signal: abort.signal })) {
        seen.push(kv.keyText());
        abort.abort();
      }
    })();
    expect(await failure(reading)).toMatchObject({ code: "CANCELLED" });
    expect(seen).toEqual(["a/0000"]);
  });

  test("fails with COMPACTED rather than mix two revisions", async () => {
    const { client } = await member();
    await fill(client, 300);
    const reading = (async () => {
      for await (const kv of client.list("a/")) {
        if (kv.keyText() === "a/0000") await client.compact((await client.put("b", "")).revision);
      }
    })();
    expect(await failure(reading)).toMatchObject({ code: "COMPACTED" });
  });
});
