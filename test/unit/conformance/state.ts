/** The conformance suite for the state backend and for snapshot transfer, on any disk. */
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { encodeUtf8, toHex } from "../../../src/base/bytes.ts";
import { crc32 } from "../../../src/base/crc32.ts";
import { prng } from "../../../src/base/prng.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import { MANY_RECORDS } from "../../../src/storage/replacement-list.ts";
import { SnapshotReceiver } from "../../../src/storage/snapshot-stream.ts";
import { createState, StateBackend } from "../../../src/storage/state-backend.ts";
import { META_KEY } from "../../../src/storage/state-meta.ts";
import { openRecord, RECORD_CRC_BYTES, withRecordCrc } from "../../../src/storage/state-record.ts";
import type { DiskFactory } from "../../support/disks.ts";
import { testSeed } from "../../support/seed.ts";
import { at, checksum, payloadIn, revisionKey, writeRevision } from "../../support/storage.ts";

const seed = testSeed();
const SESSION = 4;
const lease = (id: number): Uint8Array => Uint8Array.of(2, id);
const text = (value: string): Uint8Array => encodeUtf8(value);

function drop(state: StateBackend, main: number, value: string): void {
  state.dropRevision(main, 0, RECORD_CRC_BYTES + value.length);
}

async function scan(state: StateBackend): Promise<Map<string, string>> {
  const found = new Map<string, string>();
  await state.scan((key, value) => void found.set(toHex(key), Buffer.from(value).toString()));
  return found;
}

async function chunksOf(state: StateBackend, session = SESSION, acceptsBlocks = false): Promise<Uint8Array[]> {
  const snapshot = state.snapshot();
  const chunks: Uint8Array[] = [];
  for await (const chunk of snapshot.stream(session, acceptsBlocks)) chunks.push(chunk.slice());
  await snapshot.close();
  return chunks;
}

/** The same stream with modified records, as a faulty member might send it. */
function rechunked(chunks: readonly Uint8Array[], change: (records: Uint8Array[]) => Uint8Array[]): Uint8Array[] {
  const stream = Buffer.concat(chunks.slice(0, -1).map((chunk) => chunk.subarray(24)));
  const records: Uint8Array[] = [];
  for (let from = 0; from < stream.length;) {
    const end = from + 8 + stream.readUInt32BE(from) + stream.readUInt32BE(from + 4);
    records.push(stream.subarray(from, end));
    from = end;
  }
  const changed = Buffer.concat(change(records));
  const chunk = (kind: number, place: number, payload: Uint8Array): Uint8Array => {
    const bytes = Buffer.alloc(24 + payload.length);
    bytes[4] = 1;
    bytes[5] = kind;
    bytes.writeBigUInt64BE(BigInt(SESSION), 8);
    bytes.writeBigUInt64BE(BigInt(place), 16);
    bytes.set(payload, 24);
    bytes.writeUInt32BE(crc32(bytes.subarray(4)));
    return new Uint8Array(bytes);
  };
  const whole = Buffer.alloc(4);
  whole.writeUInt32BE(crc32(changed));
  return [chunk(0, 0, changed), chunk(1, changed.length, whole)];
}

export function stateSuite(name: string, create: DiskFactory): void {
  describe(`StateBackend on ${name}`, () => {
    let disk: Disk;
    let state: StateBackend;
    const opened = new Set<StateBackend>();

    async function open(stateNumber = 1): Promise<StateBackend> {
      const backend = await StateBackend.open({ disk, stateNumber, checksum });
      opened.add(backend);
      // Some tests cause corruption. Their own scan detects it.
      await backend.scan(() => {}).catch(() => {});
      return backend;
    }

    async function reopen(): Promise<StateBackend> {
      await state.close();
      state = await open();
      return state;
    }

    beforeEach(async () => {
      disk = create();
      await createState(
        disk,
        "state-1",
        at(5, 1),
        [
          [lease(1), text("first")],
          [revisionKey(1), text("r1")],
        ],
        checksum,
      );
      state = await open();
    });
    afterEach(async () => {
      for (const backend of opened) await backend.close();
      opened.clear();
    });

    /** Modifies LevelDB directly, bypassing the backend. */
    async function tamper(key: Uint8Array, change: (stored: Uint8Array) => Uint8Array | undefined): Promise<void> {
      await state.close();
      const database = await disk.openDatabase("state-1", { create: false });
      const value = change(database.getSync(key)!.slice());
      await database.batch([value === undefined ? { kind: "del", key } : { kind: "put", key, value }], { sync: true });
      await database.close();
    }

    test("one flush writes or deletes very many records", { tags: ["nightly"] }, async () => {
      const keys = Array.from({ length: MANY_RECORDS + 100 }, (_, i) => Uint8Array.of(...lease(9), i >>> 8, i));
      const value = text("value");
      await state.flush(at(6, 1));
      const { recordBytes } = state;
      for (const key of keys) state.write(key, value);
      expect(state.read(keys.at(-1)!)).toEqual(value);
      await state.flush(at(7, 1));
      expect((await reopen().then(scan)).get(toHex(keys.at(-1)!))).toBe("value");
      // The cache has this record now.
      expect(state.read(keys[0]!)).toEqual(value);
      for (const key of keys) state.replace(key, value, undefined);
      await state.flush(at(8, 1));
      expect(state.read(keys[0]!)).toBeUndefined();
      expect(state.recordBytes).toBe(recordBytes);
      // Opening and scanning verify the checksums of the key spaces.
      expect((await reopen().then(scan)).has(toHex(keys.at(-1)!))).toBe(false);
    });

    test("the changes after very many others keep their order", async () => {
      const [kept, gone] = [lease(1), lease(2)];
      await state.flush(at(6, 1));
      const before = await reopen().then(scan);
      // The cache has this record now.
      expect(state.read(kept)).toEqual(text("first"));
      state.replace(gone, undefined, text("a"));
      const filler = (i: number): Uint8Array => Uint8Array.of(...lease(9), i >>> 8, i);
      for (let i = 1; i < MANY_RECORDS; i++) state.replace(filler(i), undefined, text(""));
      state.replace(kept, text("first"), undefined);
      expect(state.read(kept)).toBeUndefined();
      state.replace(kept, undefined, text("second"));
      state.replace(gone, text("a"), text("b"));
      state.write(kept, text("third"));
      state.delete(gone);
      const expected = [text("third"), undefined];
      const flushing = state.flush(at(7, 1));
      expect([state.read(kept), state.read(gone)]).toEqual(expected);
      await flushing;
      expect([state.read(kept), state.read(gone)]).toEqual(expected);
      const { recordBytes } = state;
      const after = await reopen().then(scan);
      expect([after.get(toHex(kept)), after.size]).toEqual(["third", before.size + MANY_RECORDS - 1]);
      expect(state.recordBytes).toBe(recordBytes);
    });

    test("replace has the effect of write and delete, also while a flush is in flight", async () => {
      const random = prng(seed);
      const values = new Map([[1, "first"]]);
      const bytesOf = (value: string | undefined) => (value === undefined ? undefined : text(value));
      let flushing: Promise<void> | undefined;
      for (let index = 6; index < 30; index++) {
        for (let step = 0; step < 8; step++) {
          const id = Math.floor(random() * 4);
          const value = random() < 0.5 ? undefined : `${index}.${step}`;
          if (random() < 0.8) state.replace(lease(id), bytesOf(values.get(id)), bytesOf(value));
          else if (value === undefined) state.delete(lease(id));
          else state.write(lease(id), text(value));
          if (value === undefined) values.delete(id);
          else values.set(id, value);
          const other = Math.floor(random() * 4);
          expect(state.read(lease(other))?.join()).toBe(bytesOf(values.get(other))?.join());
        }
        await flushing;
        flushing = state.flush(at(index, 1));
      }
      await flushing;
      const { recordBytes } = state;
      // Opening and scanning verify the checksums of the key spaces.
      const found = await reopen()
        .then(scan)
        .catch((error: unknown) => expect.fail(String(error)));
      for (let id = 0; id < 4; id++) expect(found.get(toHex(lease(id)))).toBe(values.get(id));
      expect(state.recordBytes).toBe(recordBytes);
    });

    test("starts with its initial state", async () => {
      expect([state.appliedIndex, state.appliedTerm, state.stateNumber]).toEqual([5, 1, 1]);
      expect(await scan(state)).toEqual(
        new Map([
          ["01000000000000000100000000", "r1"],
          ["0201", "first"],
        ]),
      );
      expect(state.read(lease(9))).toBeUndefined();
    });

    test("tracks the size of its records across changes and restarts", async () => {
      const bytesOf = async (): Promise<number> => {
        let bytes = 0;
        // Each record is stored with a 4-byte checksum.
        await state.scan((key, value) => {
          bytes += key.length + value.length + 4;
        });
        return bytes;
      };
      expect(await bytesOf()).toBe(state.recordBytes);
      const before = state.recordBytes;
      state.write(lease(2), text("two"));
      state.write(lease(2), text("twice"));
      expect(state.recordBytes).toBe(before + 2 + 4 + 5);
      // Overwritten and deleted records count until the flush.
      state.write(lease(1), text("longer than first"));
      drop(state, 1, "r1");
      writeRevision(state, 2, text("gone before it was flushed"));
      drop(state, 2, "gone before it was flushed");
      const unflushed = state.recordBytes;
      const flushing = state.flush(at(8, 2));
      expect(state.recordBytes).toBe(unflushed);
      state.write(lease(3), text("three"));
      await flushing;
      expect(state.recordBytes).toBeLessThan(unflushed);
      await state.flush(at(9, 2));
      const flushed = state.recordBytes;
      expect(await bytesOf()).toBe(flushed);
      await reopen();
      expect(await bytesOf()).toBe(flushed);
      expect(state.recordBytes).toBe(flushed);
    });

    test("reads its own writes, persists flushed ones, and loses the rest on restart", async () => {
      state.write(lease(2), text("two"));
      state.write(lease(1), text("new"));
      drop(state, 1, "r1");
      expect(state.read(lease(2))).toEqual(text("two"));
      await state.flush(at(8, 2));
      expect([state.appliedIndex, state.appliedTerm]).toEqual([8, 2]);
      state.write(lease(3), text("lost"));
      expect(state.read(lease(3))).toEqual(text("lost"));
      expect(await scan(state)).toEqual(
        new Map([
          ["0201", "new"],
          ["0202", "two"],
        ]),
      );
      await reopen();
      expect([state.appliedIndex, state.appliedTerm]).toEqual([8, 2]);
      expect(state.read(lease(1))).toEqual(text("new"));
      expect(state.read(lease(3))).toBeUndefined();
      expect(state.readRevision(1, 0)).toBeUndefined();
      expect(await scan(state)).toEqual(
        new Map([
          ["0201", "new"],
          ["0202", "two"],
        ]),
      );
    });

    test(`revisions match a model across writes, drops and flushes (seed ${seed})`, async () => {
      // The scan initializes the size of the records.
      await state.scan(() => {});
      const random = prng(seed);
      const model = new Map<number, string>([[1, "r1"]]);
      const gone = new Map<number, string>();
      let [next, index] = [2, 5];
      const look = (): void => {
        for (let main = 0; main <= next; main++) {
          const record = payloadIn(state.readRevision(main, 0));
          const found = record && Buffer.from(record).toString();
          // Dropped revisions need not be evicted from the cache. Until a restart they may be returned, but unchanged.
          if (gone.has(main)) expect([undefined, gone.get(main)], `dropped revision ${main}`).toContain(found);
          else expect(found, `revision ${main}`).toBe(model.get(main));
        }
      };
      for (let round = 0; round < 12; round++) {
        let flushing: Promise<void> | undefined;
        for (let i = 0; i < 40; i++) {
          if (i === 20 && random() < 0.7) flushing = state.flush(at(++index, 1));
          if (random() < 0.6) {
            const value = `${next} `.repeat(1 + Math.floor(random() * 40));
            writeRevision(state, next, text(value));
            model.set(next++, value);
          } else {
            const dropped = 1 + Math.floor(random() * next);
            const value = model.get(dropped);
            if (value === undefined) continue;
            model.delete(dropped);
            gone.set(dropped, value);
            drop(state, dropped, value);
          }
        }
        look();
        await flushing;
        look();
        if (random() < 0.4) {
          await state.flush(at(++index, 1));
          const { recordBytes } = state;
          await reopen();
          gone.clear();
          await state.scan(() => {});
          expect(state.recordBytes).toBe(recordBytes);
          look();
        }
      }
    });

    test("a write during a flush goes into the next flush", async () => {
      state.write(lease(1), text("in"));
      const flushed = state.flush(at(6, 1));
      state.write(lease(1), text("after"));
      drop(state, 1, "r1");
      expect(state.read(lease(1))).toEqual(text("after"));
      await flushed;
      expect(state.read(lease(1))).toEqual(text("after"));
      expect(await scan(state)).toEqual(
        new Map([
          ["01000000000000000100000000", "r1"],
          ["0201", "in"],
        ]),
      );
      await state.flush(at(7, 1));
      expect(await scan(state)).toEqual(new Map([["0201", "after"]]));
    });

    test("each read returns its own copy", async () => {
      state.write(lease(1), text("mine"));
      for (let round = 0; round < 3; round++) {
        state.read(lease(1))!.fill(0);
        expect(state.read(lease(1))).toEqual(text("mine"));
        if (round === 0) await state.flush(at(6, 1));
        else await reopen();
      }
    });

    test("a flush persists the index even without other changes, and rejects a lower index", async () => {
      await state.flush(at(9, 3));
      await state.flush(at(9, 3));
      expect((await reopen()).appliedIndex).toBe(9);
      expect(() => state.flush(at(8, 3))).toThrow("V3");
      await state.close();
      await expect(state.flush(at(10, 3))).rejects.toMatchObject({ code: "STOPPED" });
    });

    test("one flush at a time", async () => {
      state.write(lease(1), text("x"));
      const first = state.flush(at(6, 1));
      expect(() => state.flush(at(7, 1))).toThrow("B45");
      await first;
    });

    test("no flush begins during a skip", async () => {
      const skipping = state.skipTo(at(9, 1));
      const flushing = state.flush(at(6, 1));
      await expect(skipping).rejects.toThrow("a flush began during the skip to 9");
      await flushing;
    });

    test("a state is not replaced during a flush, and does not flush afterwards", async () => {
      await createState(disk, "state-2", at(9, 1), [], checksum);
      const next = await open(2);
      const flushing = state.flush(at(6, 1));
      expect(() => next.replaces(state)).toThrow("replaced during its flush");
      await flushing;
      next.replaces(state);
      expect(() => state.flush(at(7, 1))).toThrow("after its state was replaced");
    });

    test("revisions only grow, also across a flush, and only a written one is dropped", async () => {
      writeRevision(state, 7, text("x"));
      await state.flush(at(6, 1));
      expect(() => writeRevision(state, 7, text("y"))).toThrow("revision 7.0 after 7.0");
      expect(() => state.dropRevision(8, 0, 5)).toThrow("dropped before it was written");
    });

    test("no flush begins if more bytes were dropped than written", () => {
      writeRevision(state, 7, text("x"));
      state.dropRevision(7, 0, 1_000);
      expect(() => state.flush(at(6, 1))).toThrow("new bytes in a buffer");
    });

    test("rejects keys outside the state machine's key spaces", () => {
      expect(() => state.write(META_KEY, text("x"))).toThrow("state");
      expect(() => state.delete(new Uint8Array(0))).toThrow("state");
    });

    test("many writes in one flush, over several slices", async () => {
      for (let i = 2; i < 3000; i++) writeRevision(state, i, text(`value ${i}`));
      await state.flush(at(3000, 1));
      expect((await scan(await reopen())).size).toBe(3000);
      for (let i = 2; i < 3000; i += 2) drop(state, i, `value ${i}`);
      await state.flush(at(3001, 1));
      expect((await scan(await reopen())).size).toBe(1501);
    });

    test.each([
      [
        "a wrong byte in a value",
        lease(1),
        (stored: Uint8Array) => Uint8Array.from(stored, (b, i) => (i === 5 ? b ^ 1 : b)),
      ],
      ["a value cut short", lease(1), (stored: Uint8Array) => stored.subarray(0, 3)],
      ["a record that is gone", lease(1), () => undefined],
      ["a revision that is gone", revisionKey(1), () => undefined],
      ["an older value of a record, whole", lease(1), () => withRecordCrc(lease(1), text("older"), checksum)],
    ] as const)("the scan detects %s at every start", async (_what, key, change) => {
      await tamper(key, change);
      for (let start = 0; start < 2; start++) {
        state = await open();
        await expect(scan(state)).rejects.toMatchObject({ code: "STATE_CORRUPT" });
        await state.close();
      }
    });

    test("the scan detects an extra record, and one moved to another key", async () => {
      await tamper(lease(1), (stored) => stored);
      const database = await disk.openDatabase("state-1", { create: false });
      await database.batch([{ kind: "put", key: lease(8), value: withRecordCrc(lease(8), text("x"), checksum) }], {
        sync: true,
      });
      await database.close();
      state = await open();
      await expect(scan(state)).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      await state.close();
      const again = await disk.openDatabase("state-1", { create: false });
      await again.batch(
        [
          { kind: "put", key: lease(8), value: again.getSync(lease(1))! },
          { kind: "del", key: lease(1) },
        ],
        {
          sync: true,
        },
      );
      await again.close();
      state = await open();
      await expect(scan(state)).rejects.toMatchObject({ code: "STATE_CORRUPT" });
    });

    test("a read, a snapshot read, a stream and a flush each detect a corrupt byte", async () => {
      await tamper(lease(1), (stored) => Uint8Array.from(stored, (b, i) => (i === 5 ? b ^ 1 : b)));
      state = await open();
      expect(() => state.read(lease(1))).toThrow(expect.objectContaining({ code: "STATE_CORRUPT" }));
      const snapshot = state.snapshot();
      await expect(snapshot.read(lease(1))).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      await snapshot.close();
      await expect(chunksOf(state)).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      state.write(lease(1), text("over it"));
      await expect(state.flush(at(6, 1))).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      // The state on disk is unknown, so nothing more is written.
      await expect(state.flush(at(7, 1))).rejects.toMatchObject({ code: "STATE_CORRUPT" });
    });

    test("a corrupt or missing meta record, or no database, is STATE_CORRUPT; a newer version has its own error", async () => {
      await tamper(META_KEY, (stored) => Uint8Array.from(stored, (b, i) => (i === 9 ? b ^ 1 : b)));
      await expect(open()).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      await tamper(META_KEY, (stored) => {
        const payload = stored.slice(4);
        payload[0] = 2;
        return withRecordCrc(META_KEY, payload, checksum);
      });
      await expect(open()).rejects.toMatchObject({ code: "FORMAT_TOO_NEW", details: { version: 2 } });
      await tamper(META_KEY, () => withRecordCrc(META_KEY, Uint8Array.of(1, 2, 3), checksum));
      await expect(open()).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      await tamper(META_KEY, () => undefined);
      await expect(open()).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      await expect(open(7)).rejects.toMatchObject({ code: "STATE_CORRUPT" });
    });

    describe("a snapshot", () => {
      async function receive(
        chunks: readonly Uint8Array[],
        more: {
          session?: number;
          index?: number;
          term?: number;
          onRecord?: (key: Uint8Array, value: Uint8Array) => void;
        } = {},
      ): Promise<StateBackend> {
        const receiver = await SnapshotReceiver.begin(disk, {
          stateNumber: 2,
          session: more.session ?? SESSION,
          at: at(more.index ?? state.appliedIndex, more.term ?? state.appliedTerm),
          checksum,
          ...(more.onRecord === undefined ? {} : { onRecord: more.onRecord }),
        });
        try {
          for (const chunk of chunks) await receiver.chunk(chunk);
          const backend = await receiver.finish();
          opened.add(backend);
          return backend;
        } catch (error) {
          await receiver.abort();
          expect((await disk.list("")).filter((one) => one.startsWith("state-"))).toEqual(["state-1"]);
          throw error;
        }
      }

      /** Writes enough for several chunks, with one record that spans several. */
      async function fill(): Promise<void> {
        for (let i = 2; i < 400; i++) writeRevision(state, i, text(`${i} `.repeat(200)));
        state.write(lease(7), new Uint8Array(200_000).fill(7));
        await state.flush(at(400, 2));
      }

      test("is a point-in-time view, whatever is flushed later", async () => {
        state.write(lease(1), text("second"));
        const before = state.snapshot();
        const flushing = state.flush(at(6, 1));
        const during = state.snapshot();
        await flushing;
        const after = state.snapshot();
        expect([before.index, during.index, after.index]).toEqual([5, 5, 6]);
        for (const [snapshot, value] of [
          [before, "first"],
          [during, "first"],
          [after, "second"],
        ] as const) {
          expect(await snapshot.read(lease(1))).toEqual(text(value));
          expect(await snapshot.read(lease(4))).toBeUndefined();
          await snapshot.close();
          await snapshot.close();
        }
      });

      test.each([false, true])("transfers records, position and checksums (blocks: %s)", async (acceptsBlocks) => {
        await fill();
        drop(state, 50, "50 ".repeat(200));
        await state.flush(at(400, 2));
        const chunks = await chunksOf(state, SESSION, acceptsBlocks);
        expect(chunks.length).toBeGreaterThan(5);
        for (const chunk of chunks) expect(chunk.length).toBeLessThanOrEqual(64 << 10);
        const copy = await receive(chunks);
        expect([copy.stateNumber, copy.appliedIndex, copy.appliedTerm]).toEqual([2, 400, 2]);
        expect(await scan(copy)).toEqual(await scan(state));
        // The copy continues like the original, because the keyspace checksum was transferred too.
        writeRevision(copy, 401, text("next"));
        drop(copy, 3, "3 ".repeat(200));
        await copy.flush(at(401, 2));
        expect((await scan(copy)).size).toBe(400);
        expect(await disk.list("")).toEqual(["state-1", "state-2"]);
      });

      test.each([false, true])(
        "reports arriving records as a later scan does, and tracks their size (blocks: %s)",
        async (acceptsBlocks) => {
          await fill();
          const shown = new Map<string, string>();
          const copy = await receive(await chunksOf(state, SESSION, acceptsBlocks), {
            onRecord: (key, value) => void shown.set(toHex(key), Buffer.from(value).toString()),
          });
          const { recordBytes } = copy;
          expect(shown).toEqual(await scan(copy));
          expect(recordBytes).toBe(copy.recordBytes);
          expect(recordBytes).toBeGreaterThan(200_000);
        },
      );

      test("keeps the order of blocks sent whole and blocks that are repacked", async () => {
        await fill();
        drop(state, 50, "50 ".repeat(200));
        await state.flush(at(400, 2));
        const copy = await receive(await chunksOf(state, SESSION, true));
        // Do not scan first, because a scan would rediscover the blocks.
        const mains = Array.from({ length: 398 }, (_, i) => i + 2);
        expect(mains.filter((main) => copy.readRevision(main, 0) === undefined)).toEqual([50]);
      });

      test("does not include unflushed writes", async () => {
        state.write(lease(2), text("later"));
        expect((await scan(await receive(await chunksOf(state)))).has("0202")).toBe(false);
      });

      test.each<[string, (chunks: Uint8Array[]) => readonly Uint8Array[]]>([
        ["without its end", (chunks) => chunks.slice(0, -1)],
        ["with a chunk missing", (chunks) => [...chunks.slice(0, 2), ...chunks.slice(3)]],
        ["with a chunk twice", (chunks) => [...chunks.slice(0, 3), ...chunks.slice(2)]],
        ["with two chunks swapped", ([a, b, ...rest]) => [b!, a!, ...rest]],
        ["with something behind its end", (chunks) => [...chunks, chunks[0]!]],
        [
          "with a wrong byte",
          ([a, ...rest]) => [Uint8Array.from(a!, (byte, i) => (i === 99 ? byte ^ 4 : byte)), ...rest],
        ],
        ["with a chunk cut short", ([a, ...rest]) => [a!.subarray(0, 9), ...rest]],
        ["that is empty", () => []],
      ])("%s is rejected, and leaves nothing behind", async (_what, change) => {
        await fill();
        await expect(receive(change(await chunksOf(state)))).rejects.toMatchObject({ code: "INVALID_REQUEST" });
      });

      test("rejects a chunk of another session, index or term", async () => {
        const chunks = await chunksOf(state);
        await expect(receive(chunks, { session: 5 })).rejects.toMatchObject({ code: "INVALID_REQUEST" });
        await expect(receive(chunks, { index: 6 })).rejects.toMatchObject({ code: "INVALID_REQUEST" });
        await expect(receive(chunks, { term: 2 })).rejects.toMatchObject({ code: "INVALID_REQUEST" });
        await receive(chunks);
      });

      test("rejects a chunk of a newer version with a specific error", async () => {
        const [first] = await chunksOf(state);
        const newer = first!.slice();
        newer[4] = 2;
        new DataView(newer.buffer).setUint32(0, crc32(newer.subarray(4)));
        await expect(receive([newer])).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });
      });

      test("is not sent if the records do not match the state's checksum", async () => {
        await state.close();
        const database = await disk.openDatabase("state-1", { create: false });
        await database.batch([{ kind: "put", key: lease(8), value: withRecordCrc(lease(8), text("x"), checksum) }], {
          sync: true,
        });
        await database.close();
        state = await open();
        await expect(chunksOf(state)).rejects.toMatchObject({ code: "STATE_CORRUPT" });
      });

      test.each([
        ["too few", (records: Uint8Array[]) => records.slice(1)],
        ["out of order", ([a, b, ...rest]: Uint8Array[]) => [b!, a!, ...rest]],
        [
          "corrupt",
          ([a, ...rest]: Uint8Array[]) => [a!.map((byte, i) => (i === a!.length - 1 ? byte ^ 1 : byte)), ...rest],
        ],
      ] as const)("records that are %s are rejected, although each chunk is valid", async (_what, change) => {
        const chunks = await chunksOf(state);
        const whole = await receive(rechunked(chunks, (records) => records));
        expect(whole.appliedIndex).toBe(5);
        await whole.close();
        await disk.remove("state-2");
        await expect(receive(rechunked(chunks, change))).rejects.toMatchObject({ code: "INVALID_REQUEST" });
      });

      test("removes the leftovers of an earlier attempt, but not an open database", async () => {
        const chunks = await chunksOf(state);
        const half = await SnapshotReceiver.begin(disk, { stateNumber: 2, session: 1, at: at(5, 1), checksum });
        await half.chunk((await chunksOf(state, 1))[0]!);
        // Like after a crash: the attempt was never cleaned up, and its database is no longer open.
        await half.abort();
        await disk.makeDirectory("state-3");
        await disk.makeDirectory("state-2.part.new");
        const second = await receive(chunks);
        expect(second.stateNumber).toBe(2);
        expect(await disk.list("")).toEqual(["state-1", "state-2"]);
        const third = await receive(chunks);
        expect(third.stateNumber).toBe(3);
        expect(await scan(second)).toEqual(await scan(third));
      });
    });

    test("golden bytes of a record", () => {
      const stored = withRecordCrc(lease(1), text("first"), checksum);
      expect(toHex(stored)).toBe("95fc04b86669727374");
      expect(openRecord(lease(1), stored, checksum)).toEqual(text("first"));
      expect(openRecord(lease(2), stored, checksum)).toBeUndefined();
    });
  });
}
