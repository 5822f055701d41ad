/** The disk still takes writes, but a WAL segment cannot be created or removed. */
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import { silent } from "../../../src/platform/log.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { openDataDir } from "../../../src/storage/data-dir.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";
import { at, batch, checksum, entry, hard } from "../../support/storage.ts";
import { create, expectRecords, restart, run } from "../../support/storage-member.ts";

const SEGMENT_BYTES = 4_000;
const ERROR = new StoreError("DISK_FAILED", { message: "too many open files", details: { reason: "failed" } });

/** A data directory whose disk rejects `method` for each segment while `fault.isEnabled` is true. */
async function member(method: "openDatabase" | "rename") {
  const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(1) });
  await create(disk);
  const fault = { isEnabled: false };
  const faulty = new Proxy<Disk>(disk, {
    get:
      (_, name) =>
      (path: string, ...rest: unknown[]) =>
        fault.isEnabled && name === method && path.startsWith("wal/")
          ? Promise.reject(ERROR)
          : Reflect.get(disk, name).call(disk, path, ...rest),
  });
  const warnings: string[] = [];
  const log = { ...silent, warn: (fields: object, text: string) => warnings.push(`${text} ${JSON.stringify(fields)}`) };
  const dir = await openDataDir(faulty, { checksum, log, segmentBytes: SEGMENT_BYTES });
  fault.isEnabled = true;
  return { disk, dir, fault, warnings };
}

test("without a next segment, the WAL fails with the disk's error before the current one outgrows its buffer", async () => {
  const { disk, dir, warnings } = await member("openDatabase");
  let acknowledged = 0;
  const writing = async (): Promise<void> => {
    for (; acknowledged < 100; acknowledged++) await run(dir, acknowledged + 1, acknowledged + 1);
  };
  await expect(writing()).rejects.toBe(ERROR);
  expect(await dir.wal.sizeBytes()).toBeLessThan(3 * SEGMENT_BYTES);
  expect(warnings).toEqual([expect.stringMatching(/could not create the next WAL segment.*too many open files/)]);
  await dir.close();
  const { last, records } = await restart(disk);
  expect(last).toBe(acknowledged);
  expectRecords(records, last);
});

test("the WAL continues if the next segment can be created by the time it is needed", async () => {
  const { dir, fault } = await member("openDatabase");
  const large = (index: number) => batch(hard(1, 0), { entries: [entry(index, 1, "x".repeat(2 * SEGMENT_BYTES))] });
  await dir.wal.append(large(1));
  await dir.wal.syncTail();
  fault.isEnabled = false;
  await dir.wal.append(large(2));
  await dir.close();
});

test("a segment that cannot be removed is logged once, and removed later", async () => {
  const { disk, dir, fault, warnings } = await member("rename");
  await dir.state.scan(() => {});
  await run(dir, 1, 40);
  await dir.state.flush(at(40, 1));
  dir.wal.compact(at(40, 1));
  await run(dir, 41, 60);
  expect(warnings).toEqual([expect.stringMatching(/could not remove a WAL segment.*too many open files/)]);
  fault.isEnabled = false;
  await run(dir, 61, 70);
  await dir.close();
  expect(await disk.list("wal")).not.toContain("1");
});
