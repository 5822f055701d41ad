/**
 * Long results between the clients and members of this build and of the last release.
 *
 * @module-tag nightly
 */
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import * as current from "../../../src/index.ts";
import { temporaryDir } from "../../support/cli.ts";
import { lastRelease } from "./last-release.ts";

const KEYS = 3_000;
const ALL = { prefix: true } as const;
const textOf = (kvs: readonly current.StoredKeyValue[]): string => kvs.map((kv) => kv.keyText() + kv.text()).join();

test.each(["member", "client"])("with the %s of the last release", { timeout: 300_000 }, async (older) => {
  const old = (await import(
    new URL("../index.mjs", pathToFileURL(lastRelease(temporaryDir()))).href
  )) as typeof current;
  const [{ Node }, { connect, op }] = older === "member" ? [old, current] : [current, old];
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  await using client = await connect({ endpoints: [node.clientUrl!], timeoutMs: 60_000 });
  const rows = Array.from(
    { length: KEYS },
    (_, i) => [`k/${1_000 + i}`, `${1_000 + i}`.repeat(1 + (i % 400))] as const,
  );
  await Promise.all(rows.map(([key, value]) => client.put(key, value)));
  const [got, sorted, txn, listed] = await Promise.all([
    client.get("k/", ALL),
    client.get("k/", { ...ALL, sort: { by: "value" } }),
    client.txn().then(op.get("none"), op.get("k/", ALL)).commit(),
    Array.fromAsync(client.list("k/")),
  ]);
  // More than a connection queues, so that some wait in line, and start over.
  const flood = await Promise.all(Array.from({ length: 16 }, () => client.get("k/", ALL)));
  const { prevKvs } = await client.delete("k/", { ...ALL, prevKv: true });
  const wanted = rows.map((row) => row.join("")).join();
  const results = [got.kvs, sorted.kvs, txn.results[1].kvs, listed, prevKvs];
  expect(results.map((kvs) => textOf(kvs) === wanted)).toEqual(results.map(() => true));
  expect(flood.filter(({ kvs }) => textOf(kvs) !== wanted)).toHaveLength(0);
});
