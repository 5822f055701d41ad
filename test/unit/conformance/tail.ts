/** The conformance suite for the WAL's `tail` file, on any disk. */
import { beforeEach, describe, expect, test } from "vitest";
import { crc32 } from "../../../src/base/crc32.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import { Tail } from "../../../src/storage/wal-tail.ts";
import type { DiskFactory } from "../../support/disks.ts";
import { checksum } from "../../support/storage.ts";

const PAGE = 4096;
const mark = (number: number): { number: number; crc: number } => ({ number, crc: number * 7 });

export function tailSuite(name: string, create: DiskFactory): void {
  describe(`tail on ${name}`, () => {
    let disk: Disk;
    beforeEach(async () => {
      disk = create();
      await Tail.create(disk, "tail", mark(1), checksum);
    });

    const open = (): ReturnType<typeof Tail.open> => Tail.open(disk, "tail", checksum);

    async function read(): Promise<Uint8Array> {
      const file = await disk.openFile("tail", { create: false });
      const bytes = await file.read();
      await file.close();
      return bytes;
    }

    async function overwrite(position: number, bytes: Uint8Array): Promise<void> {
      const file = await disk.openFile("tail", { create: false });
      await file.write(position, bytes);
      await file.close();
    }

    /** The record number in each slot, read from the raw bytes. */
    async function slots(): Promise<number[]> {
      const view = new DataView((await read()).slice().buffer);
      return [view.getUint32(12), view.getUint32(PAGE + 12)];
    }

    test("returns the newest mark after reopening", async () => {
      for (let number = 2; number <= 4; number++) {
        const { tail, mark: found } = await open();
        expect(found).toEqual(mark(number - 1));
        await tail.write(mark(number));
        await tail.close();
      }
      const { tail, mark: found } = await open();
      expect(found).toEqual(mark(4));
      await tail.close();
    });

    test("has two pages, and writes go to one slot until a sync swaps them", async () => {
      const { tail } = await open();
      expect((await read()).length).toBe(2 * PAGE);
      for (const number of [2, 3, 4]) {
        await tail.write(mark(number));
        expect(await slots()).toEqual([1, number]);
      }
      await tail.sync();
      // Without a new write, a second sync must not give up the synced slot.
      await tail.sync();
      for (const number of [5, 6]) {
        await tail.write(mark(number));
        expect(await slots()).toEqual([number, 4]);
      }
      await tail.sync();
      await tail.write(mark(7));
      expect(await slots()).toEqual([6, 7]);
      await tail.close();
    });

    test("serializes concurrent writes and syncs", async () => {
      const { tail } = await open();
      await Promise.all([tail.write(mark(2)), tail.sync(), tail.write(mark(3)), tail.sync(), tail.write(mark(4))]);
      expect(await slots()).toEqual([3, 4]);
      await tail.close();
      const again = await open();
      expect(again.mark).toEqual(mark(4));
      await again.tail.close();
    });

    test("falls back to the other slot if one is corrupt", async () => {
      const { tail } = await open();
      await tail.write(mark(2));
      await tail.sync();
      await tail.write(mark(3));
      await tail.close();
      await overwrite(9, Uint8Array.of(1));
      const again = await open();
      expect(again.mark).toEqual(mark(2));
      // The next write must not overwrite the only valid slot.
      await again.tail.write(mark(4));
      expect(await slots()).toEqual([4, 2]);
      await again.tail.close();
    });

    test("no valid slot, or no file, is WAL_CORRUPT", async () => {
      await overwrite(0, new Uint8Array(2 * PAGE));
      await expect(open()).rejects.toMatchObject({ code: "WAL_CORRUPT" });
      await disk.remove("tail");
      await expect(open()).rejects.toMatchObject({ code: "WAL_CORRUPT" });
    });

    test("rejects a slot of a newer version with a specific error, whatever the other slot holds", async () => {
      const { tail } = await open();
      await tail.write(mark(2));
      await tail.close();
      const slot = (await read()).slice(PAGE, PAGE + 20);
      slot[4] = 4;
      new DataView(slot.buffer).setUint32(0, crc32(slot.subarray(4)));
      await overwrite(PAGE, slot);
      await expect(open()).rejects.toMatchObject({ code: "FORMAT_TOO_NEW", details: { version: 4, known: 3 } });
    });

    test("golden bytes of a slot", async () => {
      const hex = Buffer.from((await read()).subarray(0, 20)).toString("hex");
      expect(hex).toBe(`${hex.slice(0, 8)}030000000000000000000001${"00000007"}`);
      expect(Number.parseInt(hex.slice(0, 8), 16)).toBe(crc32(Buffer.from(hex.slice(8), "hex")));
    });
  });
}
