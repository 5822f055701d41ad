/** Creating a member's data directory, its identity, and failures to open it, on both disks. */
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, term } from "../../../src/base/ids.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import {
  clearCreation,
  createDataDir,
  type DataDir,
  openDataDir,
  probeDataDir,
} from "../../../src/storage/data-dir.ts";
import { SnapshotReceiver } from "../../../src/storage/snapshot-stream.ts";
import { DISKS } from "../../support/disks.ts";
import { at, batch, checksum, conf, entries, hard, identity } from "../../support/storage.ts";

for (const [name, make] of DISKS) {
  describe(`a data directory on ${name}`, () => {
    let disk: Disk;
    let dir: DataDir | undefined;
    beforeEach(async () => {
      disk = make();
    });
    afterEach(async () => {
      await dir?.close();
      dir = undefined;
    });

    const create = (): Promise<void> => createDataDir(disk, { identity, conf, checksum });
    const open = async (): Promise<DataDir> => {
      dir = await openDataDir(disk, { checksum });
      return dir;
    };

    test("is empty before its creation, and present afterwards", async () => {
      expect(await probeDataDir(disk)).toBe("empty");
      await create();
      expect(await probeDataDir(disk)).toBe("present");
      expect(await disk.list("")).toEqual(["state-1", "tail", "wal"]);
    });

    test("is created with a base and a seeded state", async () => {
      const base = { index: logIndex(1), term: term(1) };
      const seeded = (key: number): Promise<void> =>
        createDataDir(disk, { identity, conf, base, seed: [[Uint8Array.of(key), encodeUtf8("first")]], checksum });
      // The backend's own key.
      await expect(seeded(0x7f)).rejects.toThrow("state");
      await seeded(7);
      const { recovered, state } = await open();
      expect(recovered).toMatchObject({ base: at(1, 1), hardState: hard(1, 1), entries: [] });
      expect([state.appliedIndex, state.appliedTerm]).toEqual([1, 1]);
      const found: number[] = [];
      await state.scan((key) => void found.push(key[0]!));
      expect(found).toEqual([7]);
      expect(state.read(Uint8Array.of(7))).toEqual(encodeUtf8("first"));
    });

    test("cannot be opened twice", async () => {
      await create();
      await open();
      await expect(openDataDir(disk, { checksum })).rejects.toMatchObject({ code: "DATA_DIR_IN_USE" });
      await dir!.close();
      await dir!.close();
      await open();
    });

    test("releases its lock if opening fails", async () => {
      await create();
      await disk.rename("state-1", "elsewhere");
      await expect(open()).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      await disk.rename("elsewhere", "state-1");
      await open();
    });

    test("cleans up a creation that was interrupted at any stage", async () => {
      for (const stage of ["creating", "state", "tail", "a creation that came to nothing"]) {
        await create();
        await disk.rename("wal", "gone");
        await disk.remove("gone");
        await disk.makeDirectory("creating");
        if (stage !== "tail") await disk.remove("tail");
        if (stage === "creating") await disk.remove("state-1");
        if (stage.startsWith("a creation")) await disk.makeDirectory("creating/wal.new");
        expect(await probeDataDir(disk), stage).toBe("empty");
        await clearCreation(disk);
        expect(await disk.list("")).toEqual([]);
      }
    });

    test("is not empty if a member has only lost its log", async () => {
      await create();
      await disk.remove("wal");
      expect(await probeDataDir(disk)).toBe("present");
      await expect(open()).rejects.toMatchObject({ code: "WAL_CORRUPT" });
      await disk.remove("tail");
      expect(await probeDataDir(disk)).toBe("present");
      await disk.rename("state-1", "state-2");
      // An interrupted creation cannot have a second state.
      await disk.makeDirectory("creating");
      expect(await probeDataDir(disk)).toBe("present");
    });

    test("reports its identity, and counts its starts", async () => {
      await create();
      dir = await openDataDir(disk, { checksum });
      expect(dir.identity).toEqual({ ...identity, incarnation: 1 });
    });

    test("removes leftovers of states that are not live, but no other files", async () => {
      await create();
      await (await disk.openDatabase("state-2", { create: true })).close();
      await (await disk.openDatabase("state-3.part", { create: true })).close();
      await disk.makeDirectory("state-4.part.new");
      await disk.makeDirectory("creating");
      await disk.makeDirectory("mine");
      const removed: object[] = [];
      const log = { debug() {}, info: (fields: object) => void removed.push(fields), warn() {}, error() {} };
      dir = await openDataDir(disk, { checksum, log });
      expect(await disk.list("")).toEqual(["mine", "state-1", "tail", "wal"]);
      expect(removed).toEqual([{ name: "state-2", live: "state-1" }]);
    });

    test("deletes nothing if opening fails", async () => {
      await create();
      await (await disk.openDatabase("state-2", { create: true })).close();
      await disk.remove("state-1");
      await expect(open()).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      await expect(open()).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      expect(await disk.list("")).toEqual(["state-2", "tail", "wal"]);
    });

    test("switches the live state with one log record, and removes the old state at the next start", async () => {
      await create();
      const { wal, state } = await open();
      await wal.append(batch(hard(1, 0), { entries: entries(1, 9, 1) }));
      await state.flush(at(4, 1));
      const snapshot = state.snapshot();
      const receiver = await SnapshotReceiver.begin(disk, { stateNumber: 2, session: 1, at: at(4, 1), checksum });
      for await (const chunk of snapshot.stream(1, true)) await receiver.chunk(chunk);
      await snapshot.close();
      const next = await receiver.finish();
      await next.flush(at(30, 2));
      await wal.append(batch(hard(2, 30), { install: { ...at(30, 2), conf }, entries: entries(31, 32, 2) }), {
        stateNumber: next.stateNumber,
      });
      expect(wal.stateNumber).toBe(2);
      await next.close();
      await dir!.close();
      const again = await open();
      // The whole old log is gone, even above the snapshot's index (N9).
      expect(again.recovered).toMatchObject({ base: at(30, 2), entries: entries(31, 32, 2), hardState: hard(2, 30) });
      expect([again.state.stateNumber, again.state.appliedIndex]).toEqual([2, 30]);
      expect(await disk.list("")).toEqual(["state-2", "tail", "wal"]);
    });
  });
}
