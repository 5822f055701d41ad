/**
 * A whole member whose records are overwritten and deleted while a snapshot is read
 * (docs/internals/design/storage.md#leveldb-snapshots).
 *
 * @module-tag slow
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Node, op } from "../../src/index.ts";
import { fastDirectory, temporaryDir } from "../support/directory.ts";
import { splitKeys } from "../support/leveldb.ts";

const PATIENT = { timeoutMs: 100_000 };

test("LevelDB splits no key, and the member starts again", async () => {
  const dir = temporaryDir(onTestFinished, fastDirectory());
  await using node = await Node.open({ dir });
  const client = node.client();
  for (let i = 0; i < 60; i++) await client.put(`files/${i}`, "f".repeat(1_000_000), PATIENT);
  await client.put("document", "d".repeat(15_000), PATIENT);
  // Each write overwrites the record of a client session, which has the last result.
  const writers = Array.from({ length: 300 }, () => node.client({ exactlyOnce: true }));
  const chunks = client.snapshot(PATIENT)[Symbol.asyncIterator]();
  const hasCompacted = () => readFileSync(join(dir, "state-1", "LOG"), "utf8").includes("compacted to");
  expect(hasCompacted()).toBe(false);
  // If its compaction is slow, LevelDB holds the writes long before the chunks run out.
  while (!hasCompacted()) {
    expect((await chunks.next()).done).toBe(false);
    const lease = await client.lease.grant(600, PATIENT);
    await Promise.all(
      writers.map((writer, i) =>
        writer
          .txn(PATIENT)
          .then(op.put(`seen/${i}`, "1"), op.get("document"))
          .commit(),
      ),
    );
    // A snapshot begins with a flush.
    for await (const _ of client.snapshot(PATIENT)) break;
    await client.lease.revoke(lease.id, PATIENT);
  }
  await chunks.return?.();
  await node.close();

  expect(await splitKeys(join(dir, "state-1"))).toEqual([]);
  await using again = await Node.open({ dir });
  expect((await again.client().get("seen/", { prefix: true, countOnly: true })).count).toBe(writers.length);
});
