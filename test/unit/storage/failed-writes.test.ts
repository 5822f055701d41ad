/**
 * A full disk or a failed write stops the writer with a specific error, and loses nothing that was acknowledged.
 *
 * @module-tag slow
 */
import { execFile } from "node:child_process";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { describe, expect, test } from "vitest";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { type DataDir, probeDataDir } from "../../../src/storage/data-dir.ts";
import { SnapshotReceiver } from "../../../src/storage/snapshot-stream.ts";
import { createState, StateBackend, type StateRecord } from "../../../src/storage/state-backend.ts";
import { FastClock } from "../../support/clock.ts";
import { temporaryDir } from "../../support/directory.ts";
import { seededRandom } from "../../support/random.ts";
import { testSeed } from "../../support/seed.ts";
import { batch, checksum, hard, revisionKey } from "../../support/storage.ts";
import { at, create, expectRecords, open, restart, resume, run, SMALL } from "../../support/storage-member.ts";

const seed = testSeed();
const LAST = 12;
const CODES = ["DISK_FAILED", "DISK_FULL"] as const;

const newDisk = (more = 0): MemoryDisk => new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed + more) });

async function member(disk: MemoryDisk): Promise<DataDir> {
  await create(disk);
  const dir = await open(disk);
  await run(dir, 1, LAST);
  return dir;
}

/** Checks what a restart finds, with and without the page cache. `tried` is the last entry whose append was started. */
async function expectAcknowledged(disk: MemoryDisk, acknowledged: number, tried: number): Promise<void> {
  for (const end of [() => disk.release(), () => disk.crash({ keepUnsynced: "none" })]) {
    end();
    const { last, records } = await restart(disk);
    expect(last).toBeGreaterThanOrEqual(acknowledged);
    expect(last).toBeLessThanOrEqual(tried);
    expectRecords(records, last);
  }
}

describe(`in memory (seed ${seed})`, () => {
  test.each(CODES.flatMap((code) => (["wal", "tail"] as const).map((path) => [code, path] as const)))(
    "%s at %s: the append and all later ones fail",
    async (code, path) => {
      for (let chance = 0; chance < 6; chance++) {
        const disk = newDisk(chance);
        const dir = await member(disk);
        disk.failNextWrite(code, path);
        await expect(run(dir, LAST + 1, LAST + 1)).rejects.toMatchObject({ code, outcome: "unknown" });
        await expect(run(dir, LAST + 1, LAST + 1)).rejects.toMatchObject({ code });
        await expect(dir.wal.append(batch(hard(9, 0)))).rejects.toMatchObject({ code });
        await expectAcknowledged(disk, LAST, LAST + 1);
      }
    },
  );

  test.each(CODES)("%s at a flush: it fails, writes stay readable, and the log has everything", async (code) => {
    for (let chance = 0; chance < 6; chance++) {
      const disk = newDisk(chance);
      const dir = await member(disk);
      disk.failNextWrite(code, "state-1");
      await expect(dir.state.flush(at(LAST, 1))).rejects.toMatchObject({ code });
      await expect(dir.state.flush(at(LAST, 1))).rejects.toMatchObject({ code });
      expect(dir.state.read(Uint8Array.of(2, 1))).toBeDefined();
      await expectAcknowledged(disk, LAST, LAST);
    }
  });

  test("a failure to create or remove a segment is retried, and does not stop the log", async () => {
    for (const failing of ["begin create database", "begin rename", "begin remove"]) {
      for (let chance = 0; chance < 4; chance++) {
        const disk = newDisk(chance);
        await create(disk);
        const dir = await open(disk, SMALL);
        let failures = 0;
        disk.onStep = (what, path) => {
          if (what !== failing || !path.startsWith("wal/") || failures === 3) return;
          failures += 1;
          disk.failNextWrite("DISK_FAILED", path);
        };
        for (let last = 10; last <= 90; last += 10) {
          await run(dir, last - 9, last);
          await dir.state.flush(at(last, 1));
          dir.wal.compact(at(last, 1));
        }
        disk.onStep = undefined;
        expect(failures, failing).toBe(3);
        const names = await disk.list("wal");
        expect(names, failing).not.toContain("1");
        expect(names.length, failing).toBeLessThan(8);
        await expectAcknowledged(disk, 90, 90);
      }
    }
  });

  test("survives a crash while a failed segment creation is retried", async () => {
    for (let step = 1; step <= 4; step++) {
      for (let chance = 0; chance < 60; chance++) {
        const disk = newDisk(100 * step + chance);
        await create(disk);
        const dir = await open(disk, SMALL);
        let steps = 0;
        let acknowledged = 0;
        const crashed = new Promise<void>((resolve) => {
          disk.onStep = (what, path) => {
            if (!path.startsWith("wal/2") || (steps === 0 && what !== "begin create database")) return;
            if (steps === 0) disk.failNextWrite("DISK_FAILED", path);
            if (steps++ < step) return;
            disk.onStep = undefined;
            disk.crash({ keepUnsynced: "prefix" });
            // Callbacks pending from this run must not reach the next one.
            setImmediate(resolve);
          };
        });
        const writing = async (): Promise<void> => {
          for (; ; acknowledged++) await run(dir, acknowledged + 1, acknowledged + 1);
        };
        await Promise.race([crashed, writing()]);
        await expectAcknowledged(disk, acknowledged, acknowledged + 1);
      }
    }
  });

  test("a startup that fails while creating a segment leaves no work running that could disturb the next", async () => {
    for (let chance = 0; chance < 8; chance++) {
      const disk = new MemoryDisk({
        clock: new FastClock(),
        random: seededRandom(seed + chance),
        writeMs: [0, 3],
        syncMs: [0, 5],
        readMs: [0, 1],
      });
      await create(disk);
      const dir = await open(disk);
      await run(dir, 1, LAST);
      await dir.close();
      let isFailing = true;
      disk.onStep = (what, path) => {
        if (what === "begin batch" && path === "wal/1" && isFailing) disk.failNextWrite("DISK_FULL", path);
      };
      // The segment is already full, so this startup creates the next one while it writes its first record.
      await expect(open(disk, SMALL)).rejects.toMatchObject({ code: "DISK_FULL" });
      isFailing = false;
      const again = await resume(disk, SMALL);
      await run(again, LAST + 1, 2 * LAST);
      await again.close();
      await expectAcknowledged(disk, 2 * LAST, 2 * LAST);
    }
  });

  test("a failed sync of tail stops the log", async () => {
    const disk = newDisk();
    const dir = await member(disk);
    disk.failNextWrite("DISK_FAILED", "tail");
    await expect(dir.wal.syncTail()).rejects.toMatchObject({ code: "DISK_FAILED" });
    await expect(run(dir, LAST + 1, LAST + 1)).rejects.toMatchObject({ code: "DISK_FAILED" });
    await expectAcknowledged(disk, LAST, LAST);
  });

  test("a disk that fills up at any size fails with a specific error, and loses nothing acknowledged", async () => {
    for (let freeBytes = 0; freeBytes < 9_000; freeBytes += 450) {
      const disk = newDisk(freeBytes);
      await create(disk);
      const dir = await open(disk);
      disk.fillUp(freeBytes);
      let acknowledged = 0;
      let code = "none";
      try {
        for (let index = 1; index <= 100; index++) {
          await run(dir, index, index);
          acknowledged = index;
          if (index % 5 === 0) await dir.state.flush(at(index, 1));
        }
      } catch (error) {
        code = (error as { code: string }).code;
      }
      expect(code).toBe("DISK_FULL");
      disk.fillUp(undefined);
      await expectAcknowledged(disk, acknowledged, acknowledged + 1);
    }
  });

  test("a creation that fails at any write leaves an empty directory or a complete member", async () => {
    let creations = 0;
    for (let nth = 1; ; nth++) {
      const disk = newDisk(nth);
      let seen = 0;
      disk.onStep = (what) => {
        if (what.startsWith("begin") && ++seen === nth) disk.failNextWrite("DISK_FULL");
      };
      const end = await create(disk).then(
        () => "born",
        (error: { code: string }) => error.code,
      );
      disk.onStep = undefined;
      if (end === "born") break;
      creations++;
      expect(end).toBe("DISK_FULL");
      disk.crash();
      if ((await probeDataDir(disk)) === "empty") await create(disk);
      expect((await restart(disk)).last).toBe(0);
    }
    expect(creations).toBeGreaterThan(7);
  });

  test("a snapshot that cannot be written leaves the member as it was", async () => {
    const disk = newDisk();
    const dir = await member(disk);
    await dir.state.flush(at(LAST, 1));
    const snapshot = dir.state.snapshot();
    const receiver = await SnapshotReceiver.begin(disk, { stateNumber: 2, session: 1, at: at(LAST, 1), checksum });
    disk.fillUp(100);
    const received = (async () => {
      for await (const chunk of snapshot.stream(1, true)) await receiver.chunk(chunk);
      await receiver.finish();
    })();
    await expect(received).rejects.toMatchObject({ code: "DISK_FULL" });
    disk.fillUp(undefined);
    await receiver.abort();
    await run(dir, LAST + 1, LAST + 2);
    await expectAcknowledged(disk, LAST + 2, LAST + 2);
    expect(await disk.list("")).toEqual(["state-1", "tail", "wal"]);
  });

  test("a snapshot is rejected whichever of its batches fails, and leaves nothing behind", async () => {
    const sender = newDisk();
    // 4 MiB. A batch is about 1 MiB.
    const records = Array.from(
      { length: 64 },
      (_, i): StateRecord => [revisionKey(i + 1), new Uint8Array(64 << 10).fill(i)],
    );
    await createState(sender, "state-1", at(9, 1), records, checksum);
    const source = await StateBackend.open({ disk: sender, stateNumber: 1, checksum });
    const snapshot = source.snapshot();
    const chunks: Uint8Array[] = [];
    for await (const chunk of snapshot.stream(1)) chunks.push(chunk);
    await snapshot.close();
    let failures = 0;
    for (let nth = 1; ; nth++) {
      const disk = newDisk(nth);
      let seen = 0;
      disk.onStep = (what, path) => {
        if (what === "begin batch" && ++seen === nth) disk.failNextWrite("DISK_FAILED", path);
      };
      const receiver = await SnapshotReceiver.begin(disk, { stateNumber: 2, session: 1, at: at(9, 1), checksum });
      const end = await (async () => {
        for (const chunk of chunks) await receiver.chunk(chunk);
        return receiver.finish();
      })().catch((error: { code: string }) => error.code);
      if (end instanceof StateBackend) {
        expect(seen).toBeLessThan(nth);
        let count = 0;
        await end.scan(() => count++);
        expect(count).toBe(records.length);
        break;
      }
      expect(end).toBe("DISK_FAILED");
      failures++;
      await receiver.abort();
      await expect(receiver.chunk(chunks[0]!)).rejects.toMatchObject({ code: "INVALID_REQUEST" });
      expect(await disk.list("")).toEqual([]);
    }
    expect(failures).toBeGreaterThan(3);
  });
});

describe("on a real disk", () => {
  test.each([0.1, 0.4, 0.7])(
    "a received state is rejected if the disk has lost one of its pages (at %s)",
    async (share) => {
      const root = temporaryDir();
      // The state is renamed between its last write and the opening that makes it durable.
      class LosingDisk extends NodeDisk {
        override async rename(from: string, to: string): Promise<void> {
          await super.rename(from, to);
          const log = join(root, to, readdirSync(join(root, to)).find((name) => name.endsWith(".log"))!);
          const bytes = readFileSync(log);
          const page = Math.floor((share * bytes.length) / 4_096) * 4_096;
          writeFileSync(log, bytes.fill(0, page, page + 4_096));
        }
      }
      const from = newDisk();
      const records = Array.from(
        { length: 5_000 },
        (_, i): StateRecord => [revisionKey(i + 2), new Uint8Array(900).fill(1)],
      );
      await createState(from, "state-1", at(9, 1), records, checksum);
      const snapshot = (await StateBackend.open({ disk: from, stateNumber: 1, checksum })).snapshot();
      const disk = new LosingDisk(root);
      const receiver = await SnapshotReceiver.begin(disk, { stateNumber: 2, session: 1, at: at(9, 1), checksum });
      for await (const chunk of snapshot.stream(1, true)) await receiver.chunk(chunk.slice());
      await expect(receiver.finish().then((state) => state.close())).rejects.toMatchObject({ code: "DISK_FAILED" });
      expect(await disk.list("")).toEqual([]);
    },
  );

  // A file size limit, in 512-byte blocks, simulates a full disk: LevelDB's log cannot grow.
  test.each([
    ["log", 200],
    ["state", 300],
  ])("a %s that cannot grow fails with a specific error, and keeps what was acknowledged", async (what, blocks) => {
    const root = temporaryDir();
    const script = fileURLToPath(new URL("./limited-writer.ts", import.meta.url));
    const { stdout } = await promisify(execFile)("sh", [
      ...["-c", `ulimit -f ${blocks}; exec "$0" "$@"`],
      ...[process.execPath, script, root, what],
    ]);
    const { acknowledged, failure, later } = JSON.parse(stdout) as Record<string, unknown>;
    expect([failure, later]).toEqual(["DISK_FAILED", "DISK_FAILED"]);
    expect(acknowledged).toBeGreaterThan(19);
    const dir = await resume(new NodeDisk(root));
    const last = dir.recovered.entries.at(-1)!.index;
    expect(last).toBeGreaterThanOrEqual(acknowledged as number);
    expect(last).toBeLessThanOrEqual((acknowledged as number) + 1);
    await run(dir, last + 1, last + 1);
    await dir.close();
  });
});
