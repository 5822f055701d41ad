/** A WAL of many segments: each startup finds everything that was not compacted. */
import { expect, test } from "vitest";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import type { DataDir } from "../../../src/storage/data-dir.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";
import { batch, hard } from "../../support/storage.ts";
import { at, create, open, run, SMALL } from "../../support/storage-member.ts";

const LAST = 150;

async function start(disk: MemoryDisk): Promise<DataDir> {
  const opened = open(disk, SMALL);
  await expect(opened).resolves.toBeDefined();
  return opened;
}

const segmentsOf = async (disk: MemoryDisk): Promise<number> =>
  (await disk.list("wal")).filter((name) => /^\d+$/.test(name)).length;

test("more than ten segments are read in order, and deleted one by one as the log is compacted", async () => {
  const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(1) });
  await create(disk);
  const first = await start(disk);
  await run(first, 1, LAST);
  await first.state.flush(at(LAST, 1));
  await first.close();
  const most = await segmentsOf(disk);
  expect(most).toBeGreaterThan(11);

  // Enough steps that each of the first segments is, at one point, needed only for its last record.
  for (const base of [...Array.from({ length: 20 }, (_, i) => i + 1), LAST]) {
    const dir = await start(disk);
    dir.wal.compact(at(base, 1));
    await dir.wal.append(batch(hard(1, LAST, 0xa1n)));
    await dir.close();
    const again = await start(disk);
    expect(again.recovered.base).toEqual(at(base, 1));
    expect(again.recovered.entries.map(({ index }) => index)).toEqual(
      Array.from({ length: LAST - base }, (_, i) => base + 1 + i),
    );
    await again.close();
  }
  expect(await segmentsOf(disk)).toBeLessThan(4);
});
