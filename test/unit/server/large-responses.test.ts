/**
 * Many large values after small ones. They can be read in pages, but a single response with all of them is rejected
 * with a specific error.
 *
 * @module-tag slow
 */
import { afterAll, beforeAll, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { connect, op } from "../../../src/index.ts";
import { silent } from "../../../src/platform/log.ts";
import { GrpcClient } from "../../support/grpc-client.ts";
import { openClient, openNode } from "../../support/node.ts";

const SHORT = 5_000;
const LONG = 140;
const VALUE = new Uint8Array(1_500_000);
const TOO_LARGE = "quorate: the response is larger than 192 MiB, the maximum that a member sends";

const node = await openNode({}, afterAll);
const client = await openClient({ endpoints: [node.clientUrl!], maxReceiveBytes: 4 << 20 }, afterAll);

beforeAll(async () => {
  const own = node.client();
  for (let i = 0; i < SHORT; i += 100) {
    const puts = Array.from({ length: 100 }, (_, j) => op.put(`a/${10_000 + i + j}`, ""));
    await own
      .txn()
      .then(...puts)
      .commit();
  }
  for (let i = 0; i < LONG; i++) await own.put(`b/${i}`, VALUE);
});

test("a list requests no more than it can hold", async () => {
  let count = 0;
  for await (const _ of client.list("")) count += 1;
  expect(count).toBe(SHORT + LONG);
});

test("an oversized response is an error, and the connection stays open", async () => {
  const warnings = new Set<string>();
  const warn = (_: unknown, message: string): void => void warnings.add(message);
  await using reader = await connect({ endpoints: [node.clientUrl!], log: { ...silent, warn } });
  const rejection = { code: "RESPONSE_TOO_LARGE", message: TOO_LARGE, outcome: "rejected" };
  await expect(reader.get("b/", { prefix: true })).rejects.toMatchObject(rejection);
  await expect(reader.get("b/", { prefix: true, sort: { by: "mod" } })).rejects.toMatchObject(rejection);
  const half = { rangeEnd: "b/5" };
  const halves = reader.txn().then(op.get("b/", half), op.get("b/5", { rangeEnd: "c" }));
  await expect(halves.commit()).rejects.toMatchObject(rejection);
  expect((await reader.get("b/", { prefix: true, keysOnly: true })).kvs).toHaveLength(LONG);
  expect([...warnings].filter((warning) => !warning.startsWith("quorate: slow request"))).toEqual([]);
});

test("etcd's clients get the same error", async () => {
  using grpc = new GrpcClient(node.clientUrl!.replace("ws://", ""));
  const range = (more: object): Promise<unknown> =>
    grpc.call("/etcdserverpb.KV/Range", ["RangeRequest", "RangeResponse"], {
      key: encodeUtf8("b/"),
      range_end: encodeUtf8("b0"),
      ...more,
    });
  await expect(range({})).rejects.toMatchObject({ code: 8, details: TOO_LARGE });
  expect(await range({ count_only: true })).toMatchObject({ count: String(LONG) });
});

test("quorate's client gets the same errors over gRPC, and can read everything in pages", {
  tags: ["nightly"],
}, async () => {
  const endpoints = [node.clientUrl!.replace("ws:", "http:")];
  await using reader = await connect({ endpoints, protocol: "etcd" });
  const rejection = { code: "RESPONSE_TOO_LARGE", message: TOO_LARGE, outcome: "rejected" };
  await expect(reader.get("b/", { prefix: true })).rejects.toMatchObject(rejection);
  let count = 0;
  for await (const _ of reader.list("")) count += 1;
  expect(count).toBe(SHORT + LONG);
  const writing = reader.txn().then(op.put("c", "written"), op.get("b/", { prefix: true }));
  await expect(writing.commit()).rejects.toMatchObject({ code: "RESULT_TOO_LARGE", outcome: "applied" });
  expect(await client.getText("c")).toBe("written");
});

test("a delete with an oversized result is applied, and its error says so", async () => {
  const deleting = client.delete("b/", { prefix: true, prevKv: true });
  await expect(deleting).rejects.toMatchObject({ code: "RESULT_TOO_LARGE", outcome: "applied" });
  expect((await client.get("b/", { prefix: true, countOnly: true })).count).toBe(0);
});
