/**
 * Torn writes. The power fails while the WAL's last record is written, and any part of it reaches the disk. If the
 * record was never acknowledged, the member starts without it. If it may have been, startup fails. Also tests single
 * corrupt bytes in the newest records.
 *
 * @module-tag slow
 */

import { cp, mkdir, readdir, readFile, rm, stat, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { prng, randomInt } from "../../../src/base/prng.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { createDataDir, openDataDir } from "../../../src/storage/data-dir.ts";
import { recoverWal } from "../../../src/storage/wal.ts";
import { Tail } from "../../../src/storage/wal-tail.ts";
import { budget } from "../../support/budget.ts";
import { fastDirectory, temporaryDir } from "../../support/directory.ts";
import { testSeed } from "../../support/seed.ts";
import { batch, checksum, conf, entry, hard, identity } from "../../support/storage.ts";

const STEP = 512;
const seed = testSeed();
const FLIPS = budget(100, 500);

test.each([400, 4_000, 15_000])("a last record of %i bytes, torn at every 512 bytes", async (bytes) => {
  const root = temporaryDir(onTestFinished, fastDirectory());
  const image = join(root, "image");
  const disk = new NodeDisk(image);
  await createDataDir(disk, { identity, conf, checksum });
  const dir = await openDataDir(disk, { checksum });
  await dir.wal.append(batch(hard(1, 0), { entries: [entry(1, 1)] }));
  const segment = join("wal", "1");
  const log = join(segment, (await readdir(join(image, segment))).find((name) => name.endsWith(".log"))!);
  const before = await stat(join(image, log));
  const tailBefore = await readFile(join(image, "tail"));
  await dir.wal.append(batch(hard(1, 0), { entries: [entry(2, 1, "x".repeat(bytes))] }));
  const { size } = await stat(join(image, log));
  await dir.close();

  for (let end = before.size; end < size; end += STEP) {
    for (const isTold of [false, true]) {
      const copy = join(root, "copy");
      await cp(image, copy, { recursive: true });
      await truncate(join(copy, log), end);
      if (!isTold) await writeFile(join(copy, "tail"), tailBefore);
      const started = openDataDir(new NodeDisk(copy), { checksum });
      if (isTold) await expect(started, `${end} of ${size} bytes`).rejects.toMatchObject({ code: "WAL_CORRUPT" });
      else {
        const { recovered, close } = await started;
        expect(recovered.entries, `${end} of ${size} bytes`).toEqual([entry(1, 1)]);
        await close();
      }
      await rm(copy, { recursive: true });
    }
  }
});

test(`each of ${FLIPS} corrupt bytes in the WAL's newest records is detected or harmless (seed ${seed})`, async () => {
  const root = temporaryDir(onTestFinished, fastDirectory());
  const disk = new NodeDisk(join(root, "image"));
  await createDataDir(disk, { identity, conf, checksum });
  const dir = await openDataDir(disk, { checksum });
  const written = [30, 400, 4_000, 15_000, 1].map((bytes, i) => entry(i + 1, 1, "x".repeat(bytes)));
  for (const one of written) await dir.wal.append(batch(hard(1, 0), { entries: [one] }));
  await dir.close();
  const { tail, mark } = await Tail.open(disk, "tail", checksum);
  await tail.close();
  // Only the segment with the records: a whole member takes five times as long to open.
  const segment = join(root, "image", "wal", "1");
  const files = await Promise.all(
    (await readdir(segment)).map(async (name) => ({ name, bytes: await readFile(join(segment, name)) })),
  );
  const log = files.find(({ name }) => name.endsWith(".log"))!.bytes;

  const random = prng(seed);
  const outcomes = { found: 0, harmless: 0 };
  for (let i = 0; i < FLIPS; i++) {
    const [at, mask] = [randomInt(random, 0, log.length - 1), randomInt(random, 1, 255)];
    const copy = join(root, `copy-${i}`);
    await mkdir(copy);
    log[at]! ^= mask;
    await Promise.all(files.map(({ name, bytes }) => writeFile(join(copy, name), bytes)));
    log[at]! ^= mask;
    const database = await new NodeDisk(root).openDatabase(`copy-${i}`, { create: false });
    try {
      const { recovered } = await recoverWal([database], mark, checksum);
      expect(recovered.entries, `byte ${at}, mask ${mask}`).toEqual(written);
      outcomes.harmless += 1;
    } catch (error) {
      if (!StoreError.is(error, "WAL_CORRUPT")) throw error;
      outcomes.found += 1;
    } finally {
      await database.close();
    }
  }
  expect(outcomes.found + outcomes.harmless).toBe(FLIPS);
  expect(outcomes.found).toBeGreaterThan(0.8 * FLIPS);
});
