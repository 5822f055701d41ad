/** Parses LevelDB's log file without LevelDB. test/unit/conformance/disk.ts covers records at block boundaries. */
import { readdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "vitest";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { LevelDbLog } from "../../../src/platform/node/leveldb/log.ts";
import { recordKey } from "../../../src/storage/wal-record.ts";
import { temporaryDir } from "../../support/directory.ts";

test("scans a database's log in short steps, up to the last complete batch", async () => {
  const root = temporaryDir();
  const database = await new NodeDisk(root).openDatabase("d", { create: true, writeBufferBytes: 64 << 20 });
  const bytesOf = (record: number): Uint8Array => new Uint8Array(record % 100).fill(record);
  const batches = [
    [1, 2_000],
    [2_001, 2_001],
    [2_002, 4_000],
  ] as const;
  for (const [first, last] of batches) {
    const writer = database.writer();
    for (let record = first; record <= last; record++) writer.put(recordKey(record), bytesOf(record));
    await writer.write({ sync: true });
  }
  await database.close();
  const name = (await readdir(join(root, "d"))).find((each) => each.endsWith(".log"))!;
  const whole = await readFile(join(root, "d", name));
  const file = join(root, "growing");
  const log = new LevelDbLog(file, 0);
  for (const [part, found] of [
    [0.25, 0],
    [0.75, 2_001],
    [1, 4_000],
  ] as const) {
    await writeFile(file, whole.subarray(0, part * whole.length));
    for (const record of [1, 2_000, 2_001, 2_002, 4_000]) {
      expect(log.getSync(recordKey(record), 0, record % 100)).toEqual(record <= found ? bytesOf(record) : undefined);
    }
  }
  expect(log.getSync(recordKey(4_001), 0, 0)).toBeUndefined();
  expect(log.getSync(recordKey(0), 0, 0)).toBeUndefined();
  log.closeFile();
  const again = new LevelDbLog(file, 0);
  let steps = 1;
  while (again.indexMore()) steps += 1;
  again.closeFile();
  // A step ends after the batch in which it has found enough.
  expect(steps).toBe(3);
  await rm(root, { recursive: true });
});
