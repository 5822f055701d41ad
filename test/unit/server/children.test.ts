import { afterAll, expect, test } from "vitest";
import { decodeUtf8 } from "../../../src/base/bytes.ts";
import type { ClientView } from "../../../src/client/namespace.ts";
import { type Client, Node } from "../../../src/index.ts";
import { openClient, openNode } from "../../support/node.ts";

const node = await openNode({}, afterAll);
const client = await openClient({ endpoints: [node.clientUrl!] }, afterAll);
for (const key of ["app", "app/", "app/a/1", "app/a/2", "app/b", "other/secret", "z"]) await client.put(key, "");

async function names(of: Pick<Client, "children"> | ClientView, prefix: string, separator?: string): Promise<string[]> {
  const { entries } = await (of as Client).children(prefix, { separator });
  return entries.map(({ key, isFolder, count }) => `${decodeUtf8(key)}${isFolder ? ` ${count}` : ""}`);
}

test("children lists folders and keys in byte order", async () => {
  expect(await names(client, "")).toEqual(["app", "app/ 4", "other/ 1", "z"]);
  expect(await names(client, "app/")).toEqual(["app/", "app/a/ 2", "app/b"]);
  expect(await names(client, "", "/a/")).toEqual(["app", "app/", "app/a/ 2", "app/b", "other/secret", "z"]);
});

test("a namespace shows only its own keys, without the prefix, page by page", async () => {
  const app = client.namespace("app/");
  expect(await names(app, "")).toEqual(["a/ 2", "b"]);
  expect(await names(app, "a/")).toEqual(["a/1", "a/2"]);
  const { entries, more } = await app.children("", { limit: 1 });
  expect(more).toBe(true);
  expect((await app.children("", { startAfter: entries[0]!.key })).entries).toMatchObject([
    { isFolder: false, count: 1 },
  ]);
});

test("children reads at a past revision", async () => {
  const { header } = await client.put("gone/1", "");
  await client.delete("gone/1");
  const at = async (revision?: number): Promise<number> =>
    (await client.children("gone/", { revision })).entries.length;
  expect([await at(header.revision), await at()]).toEqual([1, 0]);
});

test("a user sees only the names that they may read", async () => {
  const root = await Node.open();
  const own = root.client();
  for (const key of ["app/a/1", "app/a/2", "app/b/1", "secret/1"]) await own.put(key, "");
  const ask = own.request.bind(own);
  await ask({ kind: "userAdd", name: "root", password: "x" });
  await ask({ kind: "userGrantRole", name: "root", role: "root" });
  await ask({ kind: "userAdd", name: "ann", password: "x" });
  await ask({ kind: "roleAdd", name: "reader" });
  const at = (text: string): Uint8Array => new TextEncoder().encode(text);
  const permission = { type: "read", key: at("app/a/2"), rangeEnd: at("app/c") } as const;
  await ask({ kind: "roleGrantPermission", name: "reader", permission });
  await ask({ kind: "userGrantRole", name: "ann", role: "reader" });
  await ask({ kind: "authEnable" });
  expect(await names(root.client({ user: "ann" }), "")).toEqual(["app/ 2"]);
  expect(await names(root.client({ user: "ann" }), "app/")).toEqual(["app/a/ 1", "app/b/ 1"]);
  expect(await names(root.client({ user: "root" }), "")).toEqual(["app/ 3", "secret/ 1"]);
  await root.close();
});
