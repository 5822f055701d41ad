/**
 * A member with a real LevelDB on a real volume that is nearly full (docs/internals/design/memory.md#pinned-space).
 *
 * @module-tag slow
 */
import { spawnSync } from "node:child_process";
import { rmSync, statfsSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, type TestContext, test } from "vitest";
import type { SnapshotStream } from "../../src/client/snapshot.ts";
import { Node, op } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { temporaryDir } from "../support/directory.ts";
import { failure } from "../support/failure.ts";
import { seededRandom } from "../support/random.ts";

const MIB = 1 << 20;
const KEYS = 40_000;
const BATCH = 125;
/** Larger values would go to the value log. */
const VALUE = new Uint8Array(950);
const PATIENT = { timeoutMs: 100_000 };

/** Its limit for dead records is 85 MiB, which no test here reaches. */
function mountVolume(skip: TestContext["skip"]) {
  const root = temporaryDir();
  if (spawnSync("mount", ["-t", "tmpfs", "-o", "size=512m", "quorate-test", root]).status !== 0) skip("needs to mount");
  onTestFinished(() => void spawnSync("umount", ["--lazy", root]));
  const other = join(root, "other");
  /** Another file takes the rest. */
  const leaveFree = (bytes: number): void => {
    const { bavail, bsize } = statfsSync(root);
    expect(spawnSync("fallocate", ["-l", String(bavail * bsize - bytes), other]).status).toBe(0);
  };
  return { options: { dir: join(root, "data"), log: silent }, other, leaveFree };
}

async function putKeys(node: Node, count: number, next: () => number): Promise<void> {
  for (let done = 0; done < count; done += BATCH) {
    const puts = [...new Set(Array.from({ length: BATCH }, next))].map((i) => op.put(`key/${i}`, VALUE));
    await node
      .client()
      .txn(PATIENT)
      .then(...puts)
      .commit();
  }
}

async function readAll(snapshot: SnapshotStream): Promise<void> {
  while ((await snapshot.next()).done !== true) {}
}

async function countOf(node: Node): Promise<number> {
  return (await node.client().get("key/", { ...PATIENT, prefix: true, countOnly: true })).count;
}

test("slow snapshots end before they fill the volume, no write fails, and the member starts again", {
  tags: ["nightly"],
  timeout: 600_000,
}, async ({ skip }) => {
  const { options, leaveFree } = mountVolume(skip);
  {
    await using node = await Node.open(options);
    const client = node.client();
    let filled = 0;
    await putKeys(node, KEYS, () => filled++);
    leaveFree(150 * MIB);
    const random = seededRandom(1);
    const open = new Set<SnapshotStream>();
    const errors: unknown[] = [];
    for (let round = 0; round < 56; round++) {
      if (round % 14 === 0) open.add(client.snapshot(PATIENT));
      // One chunk keeps a session from expiring.
      for (const snapshot of open) {
        await snapshot.next().catch((error: unknown) => {
          open.delete(snapshot);
          errors.push(error);
        });
      }
      await putKeys(node, 1_000, () => Math.floor(random.next() * KEYS));
      await client.compact((await client.get("key/0", PATIENT)).header.revision, { ...PATIENT, physical: true });
    }
    for (const snapshot of open) await readAll(snapshot).catch((error: unknown) => errors.push(error));
    expect(errors).not.toEqual([]);
    for (const error of errors) expect(String(error)).toContain("must free the space");
  }
  await using again = await Node.open(options);
  expect(await countOf(again)).toBe(KEYS);
});

test("a start on a full volume fails with advice that works", async ({ skip }) => {
  const { options, other, leaveFree } = mountVolume(skip);
  {
    await using node = await Node.open(options);
    let filled = 0;
    await putKeys(node, BATCH, () => filled++);
  }
  leaveFree(0);
  expect(await failure(Node.open(options))).toMatchObject({
    code: "DISK_FULL",
    message: expect.stringMatching(/Delete other files on the volume.*Do not delete files in the data directory/),
  });
  rmSync(other);
  await using again = await Node.open(options);
  expect(await countOf(again)).toBe(BATCH);
});
