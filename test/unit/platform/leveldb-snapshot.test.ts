/**
 * What `withBriefSnapshot` assumes of the binding. If this fails after an update, read
 * docs/internals/design/storage.md#leveldb-snapshots.
 */
import { createRequire } from "node:module";
import { ClassicLevel } from "classic-level";
import { expect, onTestFinished, test, vi } from "vitest";
import { withBriefSnapshot } from "../../../src/platform/node/leveldb/snapshot.ts";
import { temporaryDir } from "../../support/directory.ts";

const OLD = "x".repeat(100_000);

async function open(): Promise<ClassicLevel> {
  const store = new ClassicLevel(temporaryDir(), { compression: false });
  onTestFinished(() => store.close());
  await store.put("a", OLD);
  await store.compactRange("a", "z");
  return store;
}

test("an iterator still reads a version that a compaction has dropped, also after its end", async () => {
  const store = await open();
  const iterator = withBriefSnapshot(store, (snapshot) => store.iterator({ snapshot } as object));
  await store.put("a", "new");
  await store.compactRange("a", "z");
  expect(await store.approximateSize("a", "z")).toBeLessThan(OLD.length);
  for (let pass = 0; pass < 2; pass++) {
    expect(await iterator.nextv(9)).toEqual([["a", OLD]]);
    expect(await iterator.nextv(9)).toEqual([]);
    iterator.seek("a");
  }
});

test("the native snapshot is released before the call returns", async () => {
  const store = await open();
  const release = vi.spyOn(createRequire(import.meta.url)("classic-level/binding.js"), "snapshot_close");
  onTestFinished(() => release.mockRestore());
  withBriefSnapshot(store, (snapshot) => store.iterator({ snapshot } as object));
  expect(release).toHaveBeenCalledOnce();
});
