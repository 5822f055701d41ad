/**
 * The value log. Large values, which the state points to, survive a crash at any step, segment garbage collection and
 * concurrent snapshots. The space of dead values is reclaimed.
 */
import { readdir, readlink, rm, symlink } from "node:fs/promises";
import { join } from "node:path";
import { describe, expect, test, vi } from "vitest";
import { equalBytes, LARGE_VALUE } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { logIndex } from "../../../src/base/ids.ts";
import { LargeRecord, type RevisionRecord } from "../../../src/base/large-record.ts";
import { prng, type RandomSource, randomInt } from "../../../src/base/prng.ts";
import type { Database } from "../../../src/platform/disk.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import type { Entry } from "../../../src/raft/entry.ts";
import { createDataDir, type DataDir, openDataDir } from "../../../src/storage/data-dir.ts";
import { mainOf } from "../../../src/storage/keyspace-checksum.ts";
import { SnapshotReceiver } from "../../../src/storage/snapshot-stream.ts";
import { createState, StateBackend, type StateSnapshot } from "../../../src/storage/state-backend.ts";
import { RECORD_CRC_BYTES, withHeadroom } from "../../../src/storage/state-record.ts";
import { ValueLog } from "../../../src/storage/value-log.ts";
import { recordKey } from "../../../src/storage/wal-record.ts";
import { FastClock } from "../../support/clock.ts";
import { temporaryDir } from "../../support/directory.ts";
import { seededRandom } from "../../support/random.ts";
import { testSeed } from "../../support/seed.ts";
import { at, batch, checksum, conf, entry, hard, identity, payloadIn } from "../../support/storage.ts";
import { crashAt, forOneProcess } from "../../support/storage-member.ts";

const seed = testSeed();
const SEGMENT = 12 << 10;
const HEAD_BYTES = 20;

/** Revision -> payload. */
type Model = Map<number, Uint8Array>;

function payloadOf(main: number, valueBytes: number): Uint8Array {
  const payload = new Uint8Array(HEAD_BYTES + valueBytes);
  for (let i = 0; i < payload.length; i++) payload[i] = (main * 2_654_435_761 + i * 31) >>> (i % 16);
  return payload;
}

/** The record as the state machine passes it to the backend. A large record's value is a view of `payload`. */
function recordOf(payload: Uint8Array): RevisionRecord {
  const value = payload.subarray(HEAD_BYTES);
  if (value.length < LARGE_VALUE) return withHeadroom(payload);
  return new LargeRecord(withHeadroom(payload.subarray(0, HEAD_BYTES)), value, checksum(value));
}

async function open(disk: MemoryDisk): Promise<{ state: StateBackend; values: ValueLog }> {
  const values = await ValueLog.open({ disk, checksum, segmentBytes: SEGMENT }, []);
  const state = await StateBackend.open({ disk, stateNumber: 1, checksum, values });
  return { state, values };
}

/** The length of a record that `writeLarge` writes. */
const RECORD_BYTES = RECORD_CRC_BYTES + HEAD_BYTES + LARGE_VALUE;

function writeLarge(state: StateBackend, main: number): void {
  state.writeRevision(main, 0, recordOf(payloadOf(main, LARGE_VALUE)));
}

function differences(found: Model, should: Model): string[] {
  const all = [...new Set([...found.keys(), ...should.keys()])].sort((a, b) => a - b);
  return all.flatMap((main) => {
    const [one, other] = [found.get(main), should.get(main)];
    if (one !== undefined && other !== undefined && equalBytes(one, other)) return [];
    return [`revision ${main}: ${one?.length} bytes instead of ${other?.length}`];
  });
}

/** Scans the state, and also reads each revision individually. */
async function contents(state: StateBackend): Promise<Model> {
  const found: Model = new Map();
  await state.scan((key, payload) => found.set(mainOf(key), payload.slice())).catch((error) => expect.fail(`${error}`));
  for (const [main, payload] of found) {
    expect(equalBytes(payloadIn(state.readRevision(main, 0))!, payload), `revision ${main}`).toBe(true);
  }
  return found;
}

async function streamed(snapshot: StateSnapshot): Promise<Model> {
  const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(1) });
  const found: Model = new Map();
  const receiver = await SnapshotReceiver.begin(disk, {
    stateNumber: 1,
    session: 4,
    at: snapshot,
    checksum,
    onRecord: (key, payload) => found.set(mainOf(key), payload.slice()),
  });
  try {
    for await (const chunk of snapshot.stream(4, true)) await receiver.chunk(chunk);
  } catch (error) {
    expect.fail(`${error}`);
  }
  await (await receiver.finish()).close();
  return found;
}

/** A workload on a state, with the expected contents after each flush. */
class Workload {
  readonly #random: () => number;
  readonly flushed = new Map<number, Model>([[0, new Map()]]);
  readonly #model: Model;
  index: number;
  main: number;

  constructor(random: () => number, index: number, model: Model) {
    this.#random = random;
    this.#model = new Map(model);
    this.index = index;
    this.main = Math.max(1, ...model.keys());
    this.flushed.set(index, new Map(model));
  }

  /** Writes some revisions, drops others, and flushes. */
  async turn(state: StateBackend): Promise<void> {
    const random = this.#random;
    for (let count = randomInt(random, 1, 8); count > 0; count--) {
      const main = ++this.main;
      const valueBytes =
        random() < 0.3 ? randomInt(random, 0, 200) : randomInt(random, LARGE_VALUE - 2, 3 * LARGE_VALUE);
      const payload = payloadOf(main, random() < 0.05 ? 20 << 10 : valueBytes);
      this.#model.set(main, payload);
      state.writeRevision(main, 0, recordOf(payload));
    }
    while (this.#model.size > 12) {
      const victim = [...this.#model.keys()][randomInt(random, 0, this.#model.size - 1)]!;
      state.dropRevision(victim, 0, RECORD_CRC_BYTES + this.#model.get(victim)!.length);
      this.#model.delete(victim);
    }
    this.index += 1;
    this.flushed.set(this.index, new Map(this.#model));
    const flushed = state.flush(at(this.index, 1));
    // A member sweeps at any time.
    if (random() < 0.5) {
      void (async () => {
        for (let i = 0; i < 20; i++) {
          await new Promise((resolve) => setImmediate(resolve));
          await state.sweep();
        }
      })();
    }
    await flushed;
  }
}

/** An entry's revision is its index. Its lifetime depends only on that number. */
const diesAt = (main: number): number => main + [3, 7, 40, 400][(main * 7_919) % 4]!;
const dataOf = (index: number, ofTerm: number): Uint8Array => {
  return payloadOf(1_000 * index + ofTerm, index % 4 === 0 ? 30 : LARGE_VALUE + ((index * 7_919) % (2 * LARGE_VALUE)));
};

function apply(state: StateBackend, index: number, data: Uint8Array): void {
  state.writeRevision(index, 0, recordOf(data));
  for (let main = Math.max(1, index - 400); main < index; main++) {
    if (diesAt(main) === index) state.dropRevision(main, 0, RECORD_CRC_BYTES + dataOf(main, 0).length);
  }
}

/** A member whose state points into its WAL. Some of its entries are truncated and rewritten with another value. */
class Member {
  readonly #random: () => number;
  /** Index -> the term of the newest entry there. */
  terms = new Map<number, number>();
  term = 1;
  committed = 0;
  applied = 0;

  constructor(random: () => number) {
    this.#random = random;
  }

  contents(last: number): Model {
    const model: Model = new Map();
    for (let main = 1; main <= last; main++)
      if (diesAt(main) > last) model.set(main, dataOf(main, this.terms.get(main)!));
    return model;
  }

  /** Checks that a startup finds at least everything that was acknowledged. */
  async check(dir: DataDir): Promise<void> {
    const { base, entries } = dir.recovered;
    expect(entries.at(-1)?.index ?? base.index).toBeGreaterThanOrEqual(this.committed);
    for (const { index, term: found, data } of entries) {
      if (index <= this.committed) expect(found, `the term of entry ${index}`).toBe(this.terms.get(index));
      this.terms.set(index, found);
      expect(equalBytes(data, dataOf(index, found)), `entry ${index}`).toBe(true);
    }
    expect(differences(await contents(dir.state), this.contents(dir.state.appliedIndex))).toEqual([]);
  }

  async live(dir: DataDir, turns: () => boolean): Promise<void> {
    const random = this.#random;
    let { base, entries } = dir.recovered as { base: { index: number }; entries: readonly Entry[] };
    let last = entries.at(-1)?.index ?? base.index;
    const logged = new Map<number, Uint8Array>(entries.map(({ index, data }) => [index, data]));
    this.applied = dir.state.appliedIndex;
    this.term = Math.max(this.term, dir.recovered.hardState.term) + 1;
    while (turns()) {
      const from = last > this.committed && random() < 0.4 ? randomInt(random, this.committed + 1, last) : last + 1;
      if (from <= last) this.term += 1;
      const to = from + randomInt(random, 0, 3);
      const added: Entry[] = [];
      for (let index = from; index <= to; index++) {
        const one = { ...entry(index, this.term), data: dataOf(index, this.term) };
        added.push(one);
        logged.set(index, one.data);
      }
      const cut = from <= last ? { truncateFrom: logIndex(from) } : {};
      await dir.wal.append(batch(hard(this.term, this.committed), { entries: added, ...cut }));
      for (const { index, term: own } of added) this.terms.set(index, own);
      last = to;
      this.committed = Math.max(this.committed, last - randomInt(random, 0, 2));
      while (this.applied < this.committed) apply(dir.state, ++this.applied, logged.get(this.applied)!);
      if (random() < 0.4) {
        await dir.state.flush(at(this.applied, this.terms.get(this.applied)!));
        await dir.wal.syncTail();
        const release = this.applied - randomInt(random, 0, 3);
        if (release > base.index) {
          base = { index: release };
          dir.wal.compact(at(release, this.terms.get(release)!));
        }
      }
    }
  }
}

/** Runs `life` until the `step`-th step of the disk, where the process is killed or the power fails. */
async function runUntilCrash(
  disk: MemoryDisk,
  step: number,
  random: RandomSource,
  life: (disk: MemoryDisk, isAlive: () => boolean) => Promise<void>,
): Promise<void> {
  let isAlive = true;
  const strike = (): void => {
    isAlive = false;
    if (random() < 0.5) disk.release();
    else disk.crash();
  };
  await crashAt(disk, step, strike, (own) => life(own, () => isAlive));
}

describe(`large values (seed ${seed})`, () => {
  test("survive a crash at any step, and are never mixed up", async () => {
    for (let round = 0; round < 8; round++) {
      const random = prng(seed + round);
      const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed + round) });
      await createState(disk, "state-1", at(0, 1), [], checksum);
      let [index, model]: [number, Model] = [0, new Map()];
      for (let life = 0; life < 8; life++) {
        const told = new Workload(random, index, model);
        let acknowledged = index;
        try {
          await runUntilCrash(disk, randomInt(random, 1, 120), random, async (own, isAlive) => {
            const { state } = await open(own);
            expect(differences(await contents(state), model)).toEqual([]);
            while (isAlive()) {
              await told.turn(state);
              acknowledged = told.index;
            }
          });
          const { state, values } = await open(disk);
          index = state.appliedIndex;
          expect(index).toBeGreaterThanOrEqual(acknowledged);
          model = told.flushed.get(index)!;
          expect(differences(await contents(state), model)).toEqual([]);
          await state.close();
          await values.close();
        } catch (error) {
          expect.fail(`round ${round}, life ${life}, seed ${seed}: ${error}`);
        }
      }
    }
  });

  test("are found in the WAL after a crash at any step, even where the log was truncated", async () => {
    let segments = 0;
    for (let round = 0; round < 8; round++) {
      const random = prng(seed + 100 + round);
      const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed + round) });
      await createDataDir(disk, { identity, conf, checksum });
      const member = new Member(random);
      for (let life = 0; life < 10; life++) {
        try {
          await runUntilCrash(disk, randomInt(random, 10, 250), random, async (own, isAlive) => {
            const dir = await openDataDir(own, { checksum, segmentBytes: SEGMENT });
            await member.check(dir);
            await member.live(dir, isAlive);
          });
          const dir = await openDataDir(disk, { checksum, segmentBytes: SEGMENT });
          await member.check(dir);
          await dir.close();
          segments = Math.max(segments, (await disk.list("wal")).length);
        } catch (error) {
          expect.fail(`round ${round}, life ${life}, seed ${seed}: ${error}`);
        }
      }
    }
    expect(segments, "segments of the log that stay for their values").toBeGreaterThan(3);
  });

  test("live ones are counted before startup removes a segment", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createDataDir(disk, { identity, conf, checksum });
    const own = forOneProcess(disk);
    const dir = await openDataDir(own.disk, { checksum, segmentBytes: SEGMENT });
    await dir.state.scan(() => {});
    const member = new Member(prng(seed));
    for (let index = 1; index <= 40; index++) {
      const data = dataOf(index, 1);
      member.terms.set(index, 1);
      await dir.wal.append(batch(hard(1, index - 1), { entries: [{ ...entry(index, 1), data }] }));
      apply(dir.state, index, data);
    }
    await dir.state.flush(at(40, 1));
    dir.wal.compact(at(40, 1));
    // The WAL would remove its segments now, but the power fails first.
    const cut = new Promise<void>((resolve) => {
      disk.onStep = (what, path) => {
        if (what !== "begin sync" || path !== "tail") return;
        disk.onStep = undefined;
        own.end();
        disk.crash({ keepUnsynced: "none" });
        setImmediate(resolve);
      };
    });
    await dir.wal.append(batch(hard(1, 40)));
    await cut;
    const again = await openDataDir(disk, { checksum, segmentBytes: SEGMENT });
    for (let i = 0; i < 100; i++) await new Promise((resolve) => setImmediate(resolve));
    await member.check(again);
    await again.close();
  });

  test("one whose entry was rewritten after a truncation is found at its latest position", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    const values = await ValueLog.open({ disk, checksum, segmentBytes: SEGMENT }, []);
    for (const name of [1, 2]) values.onCreated(name, await disk.openDatabase(`wal/${name}`, { create: true }));
    const entry = payloadOf(1, 2 * LARGE_VALUE);
    values.onEntryWritten(entry, 1, 5, 113);
    values.onEntryWritten(entry, 2, 9, 200);
    const value = entry.subarray(10, 10 + LARGE_VALUE);
    expect(values.find(value)).toMatchObject({ record: 9, at: 210, length: LARGE_VALUE });
    expect(values.find(value.slice())).toBeUndefined();
    // The member may still have the array, but its segment is gone.
    values.resetLiveCounts();
    expect(values.onReleased(2, undefined)).toBe(true);
    expect(values.find(value)).toBeUndefined();
  });

  test("are found quickly among all entries of a message, in any write order", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    const values = await ValueLog.open({ disk, checksum, segmentBytes: SEGMENT }, []);
    values.onCreated(1, await disk.openDatabase("wal/1", { create: true }));
    const LOOKUPS = 20_000;
    /**
     * Milliseconds for `LOOKUPS` lookups among `length` entries. The best of five runs, because the machine may be
     * busy.
     */
    const timeAmong = (length: number): number => {
      const message = new Uint8Array(10 * length);
      const entries = Array.from({ length }, (_, i) => message.subarray(10 * i, 10 * i + 10));
      const order = [...entries.keys()];
      [order[7], order[9]] = [9, 7];
      for (const i of order) values.onEntryWritten(entries[i]!, 1, i, 100);
      const sought = entries.map((entry) => entry.subarray(2));
      const times = Array.from({ length: 5 }, () => {
        const begun = performance.now();
        let wrong = 0;
        for (let i = 0; i < LOOKUPS; i++) if (values.find(sought[i % length]!)?.record !== i % length) wrong += 1;
        const time = performance.now() - begun;
        expect(wrong).toBe(0);
        return time;
      });
      return Math.min(...times);
    };
    // A linear search takes 200 times as long.
    expect(timeAmong(LOOKUPS) / timeAmong(100)).toBeLessThan(20);
  });

  test.each([
    ["a small part", 100, LARGE_VALUE],
    ["most", 1, LARGE_VALUE + 10],
  ])("do not keep a log entry in memory of which they are %s", async (_, parts, keptBytes) => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 0), [], checksum);
    const { state } = await open(disk);
    const value = new Uint8Array(10 + parts * LARGE_VALUE).fill(7).subarray(10, 10 + LARGE_VALUE);
    const record = new LargeRecord(withHeadroom(Uint8Array.of(1)), value, checksum(value));
    state.writeRevision(2, 0, record);
    await state.flush(at(1, 1));
    // The state machine's history shares this object with the cache.
    expect(state.readRevision(2, 0)).toBe(record);
    expect(record.value.buffer.byteLength).toBe(keptBytes);
    expect(equalBytes(record.value, new Uint8Array(LARGE_VALUE).fill(7))).toBe(true);
  });

  test("are not read if the caller needs only the head of the record", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 1), [], checksum);
    const short = payloadOf(3, 10);
    const expectHeads = (state: StateBackend): void => {
      expect(payloadIn(state.readRevisionHead(2, 0))).toEqual(payloadOf(2, LARGE_VALUE).subarray(0, HEAD_BYTES));
      expect(payloadIn(state.readRevisionHead(3, 0))).toEqual(short);
      expect(state.readRevisionHead(4, 0)).toBeUndefined();
    };
    const first = await open(disk);
    await first.state.scan(() => {});
    writeLarge(first.state, 2);
    first.state.writeRevision(3, 0, recordOf(short));
    expectHeads(first.state);
    await first.state.flush(at(1, 1));
    await first.state.close();
    await first.values.close();
    const { state, values } = await open(disk);
    await state.scan(() => {});
    const reads = vi.spyOn(values, "read");
    expectHeads(state);
    expect(reads).not.toHaveBeenCalled();
    expect(state.readRevision(2, 0)?.length).toBe(RECORD_BYTES);
    expect(reads).toHaveBeenCalledOnce();
    await state.close();
    await values.close();
  });

  test("are found if they were put later in a transaction than other keys", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 1), [], checksum);
    const first = await open(disk);
    await first.state.scan(() => {});
    const payload = payloadOf(3, LARGE_VALUE);
    for (const [main, sub] of [
      [2, 0],
      [3, 0],
      [3, 1],
      [4, 0],
    ] as const) {
      const written = sub === 1 ? payload : payloadOf(main, 10);
      first.state.writeRevision(main, sub, recordOf(written));
    }
    await first.state.flush(at(1, 1));
    await first.state.close();
    await first.values.close();
    const { state, values } = await open(disk);
    await state.scan(() => {});
    expect(payloadIn(state.readRevision(3, 1))).toEqual(payload);
    state.dropRevision(3, 1, RECORD_CRC_BYTES + payload.length);
    await state.flush(at(2, 1));
    await state.scan(() => {});
    await state.close();
    await values.close();
  });

  test("are all in a snapshot, however many segments are collected meanwhile", async () => {
    const random = prng(seed);
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 1), [], checksum);
    const { state, values } = await open(disk);
    await state.scan(() => {});
    const life = new Workload(random, 0, new Map());
    for (let round = 0; round < 6; round++) {
      for (let i = 0; i < 6; i++) await life.turn(state);
      const before = life.index;
      const snapshot = state.snapshot();
      for (let i = 0; i < 12; i++) await life.turn(state);
      expect(differences(await streamed(snapshot), life.flushed.get(before)!)).toEqual([]);
      await snapshot.close();
      expect(differences(await contents(state), life.flushed.get(life.index)!)).toEqual([]);
    }
    await state.close();
    await values.close();
  });

  test.each(["after", "during"])("are found if they have moved %s a prefetch", async (when) => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 0), [], checksum);
    const opening = vi.spyOn(disk, "openDatabase");
    const values = await ValueLog.open({ disk, checksum, segmentBytes: SEGMENT }, []);
    const state = await StateBackend.open({ disk, stateNumber: 1, checksum, values, valueCacheBytes: 0 });
    await state.scan(() => {});
    const flush = (): Promise<void> => state.flush(at(state.appliedIndex + 1, 1));
    const mains = Array.from({ length: 100 }, (_, i) => i + 1);
    for (const main of mains) {
      writeLarge(state, main);
      if (main % 10 === 0) await flush();
    }
    const moveValues = async (): Promise<void> => {
      for (const main of mains) if (main % 10 !== 1) state.dropRevision(main, 0, RECORD_BYTES);
      do await flush();
      while (state.wantsFlush);
    };
    const database: Database = await opening.mock.results[0]!.value;
    if (when === "during") {
      const iterator = database.iterate({});
      const close = (): Promise<void> => iterator.close().then(moveValues);
      vi.spyOn(database, "iterate").mockReturnValueOnce({ next: (count) => iterator.next(count), close });
      expect(await state.readAhead(1, 0)).toBe(10);
    } else {
      // Each flush has read its blocks by then, and has not written them yet.
      const newWriter = database.writer.bind(database);
      vi.spyOn(database, "writer").mockImplementation(() => {
        const writer = newWriter();
        const write = writer.write.bind(writer);
        writer.write = (options) => state.readAhead(1, 0).then(() => write(options));
        return writer;
      });
      await moveValues();
    }
    for (const main of mains.filter((each) => each % 10 === 1)) {
      expect(payloadIn(state.readRevision(main, 0, false))).toEqual(payloadOf(main, LARGE_VALUE));
    }
  });

  test("dead ones take no more space than live ones, plus two segments", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 1), [], checksum);
    const { state, values } = await open(disk);
    await state.scan(() => {});
    const life = new Workload(prng(seed), 0, new Map());
    for (let i = 0; i < 150; i++) {
      await life.turn(state);
      const used = [...life.flushed.get(life.index)!.values()].filter(
        ({ length }) => length >= HEAD_BYTES + LARGE_VALUE,
      );
      const bytes = used.reduce((sum, { length }) => sum + length - HEAD_BYTES, 0);
      expect(values.liveBytes).toBe(bytes);
      // A flush collects one segment, and adds a few values of up to 20 KiB.
      expect(values.bytes).toBeLessThan(2 * bytes + 4 * SEGMENT + (60 << 10));
    }
    expect((await disk.list("values")).length).toBeLessThan(12);
    // When idle, flushes continue until half of the space is live.
    for (let i = 0; i < 50 && state.wantsFlush; i++) await state.flush(at(life.index, 1));
    expect(state.wantsFlush).toBe(false);
    await state.close();
    await values.close();
  });

  test("are rewritten a quarter as often as new ones are written, under sustained overwrites", async () => {
    const random = prng(seed);
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 1), [], checksum);
    const { state, values } = await open(disk);
    await state.scan(() => {});
    const put = vi.spyOn(values, "put");
    const keys = new Map<number, number>();
    let main = 0;
    let given = 0;
    for (let index = 1; index <= 600; index++) {
      for (let i = 0; i < 10; i++) {
        const key = randomInt(random, 1, 300);
        const old = keys.get(key);
        if (old !== undefined) state.dropRevision(old, 0, RECORD_BYTES);
        keys.set(key, ++main);
        state.writeRevision(main, 0, recordOf(new Uint8Array(HEAD_BYTES + LARGE_VALUE)));
        given += LARGE_VALUE;
      }
      await state.flush(at(index, 1));
      expect(values.bytes).toBeLessThan(2 * values.liveBytes + 2 * SEGMENT);
    }
    const written = put.mock.calls.reduce((sum, [value]) => sum + value.length, 0);
    expect(written / given).toBeLessThan(1.3);
    await state.close();
    await values.close();
  });

  test("stop moving when dead ones take little space, also while a snapshot keeps the old segments", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 1), [], checksum);
    const { state, values } = await open(disk);
    await state.scan(() => {});
    for (let index = 1; index <= 20; index++) {
      for (let main = 10 * index; main < 10 * index + 10; main++) writeLarge(state, main);
      await state.flush(at(index, 1));
    }
    const snapshot = state.snapshot();
    for (let main = 10; main < 210; main++) if (main % 3 > 0) state.dropRevision(main, 0, RECORD_BYTES);
    let flushes = 0;
    do await state.flush(at(21, 1));
    while (state.wantsFlush && ++flushes < 100);
    expect(flushes).toBeLessThan(20);
    expect(values.bytes).toBeLessThan(300 * LARGE_VALUE);
    await snapshot.close();
    await state.sweep();
    expect(values.bytes).toBeLessThan(2 * values.liveBytes + 2 * SEGMENT);
    await state.close();
    await values.close();
  });

  test("yield the event loop while they move, however many blocks lie between them", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 1), [], checksum);
    const values = await ValueLog.open({ disk, checksum, segmentBytes: 256 << 10 }, []);
    let inTurn = 0;
    let most = 0;
    const openDatabase = disk.openDatabase.bind(disk);
    disk.openDatabase = async (...how) => {
      const database = await openDatabase(...how);
      const { getSync, writer } = database;
      database.getSync = (key) => {
        most = Math.max(most, ++inTurn);
        return getSync.call(database, key);
      };
      database.writer = () => {
        const made = writer.call(database);
        const { yieldToEventLoop: turn } = made;
        made.yieldToEventLoop = () => {
          inTurn = 0;
          return turn();
        };
        return made;
      };
      return database;
    };
    const state = await StateBackend.open({ disk, stateNumber: 1, checksum, values });
    await state.scan(() => {});
    for (let main = 1; main <= 2_000; main++) {
      if (main % 4 === 0) writeLarge(state, main);
      else state.writeRevision(main, 0, new Uint8Array(1_900));
    }
    await state.flush(at(1, 1));
    for (let main = 4; main <= 2_000; main += 4) if (main % 400 > 0) state.dropRevision(main, 0, RECORD_BYTES);
    await state.flush(at(2, 1));
    expect(state.wantsFlush).toBe(true);
    [inTurn, most] = [0, 0];
    await state.flush(at(2, 1));
    expect(most).toBeGreaterThan(0);
    expect(most).toBeLessThan(100);
    await state.close();
    await values.close();
  });

  test("and small ones are not reported as corrupt when a received snapshot replaces the state during a backup", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    for (const name of ["state-1", "state-2"]) await createState(disk, name, at(0, 1), [], checksum);
    const { state, values } = await open(disk);
    await state.scan(() => {});
    for (let main = 1; main <= 200; main++) writeLarge(state, main);
    await state.flush(at(1, 1));
    const chunks = state.snapshot().stream(1)[Symbol.asyncIterator]();
    await chunks.next();
    const next = await StateBackend.open({ disk, stateNumber: 2, checksum });
    await next.scan(() => {});
    next.replaces(state);
    await state.close();
    await next.sweep();
    await expect(chunks.next()).rejects.toMatchObject({ code: "UNAVAILABLE" });
    await next.close();
    await values.close();
  });

  test("are not reported as corrupt when a received snapshot replaces the state during a read", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    for (const name of ["state-1", "state-2"]) await createState(disk, name, at(0, 1), [], checksum);
    const before = await open(disk);
    await before.state.scan(() => {});
    for (let main = 1; main <= 20; main++) writeLarge(before.state, main);
    before.state.writeRevision(21, 0, new Uint8Array(30));
    await before.state.flush(at(1, 1));
    await before.state.close();
    await before.values.close();
    // Nothing is in the cache now.
    const { state, values } = await open(disk);
    await state.scan(() => {});
    expect(state.readRevision(1, 0)?.length).toBe(RECORD_BYTES);
    const next = await StateBackend.open({ disk, stateNumber: 2, checksum });
    await next.scan(() => {});
    next.replaces(state);
    await state.close();
    await next.sweep();
    // The value of revision 21 is small.
    for (const main of [2, 21]) {
      expect(() => state.readRevision(main, 0)).toThrow(expect.objectContaining({ code: "UNAVAILABLE" }));
    }
    await next.close();
    await values.close();
  });

  test("do not mistake a new WAL segment for the remains of an old one", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createDataDir(disk, { identity, conf, checksum });
    await disk.makeDirectory("wal/2");
    const dir = await openDataDir(disk, { checksum, segmentBytes: SEGMENT });
    await dir.state.scan(() => {});
    const append = (index: number): Promise<void> =>
      dir.wal.append(batch(hard(1, 0), { entries: [{ ...entry(index, 1), data: dataOf(index, 1) }] }));
    await append(1);
    while (!(await disk.exists("wal/2"))) await new Promise((resolve) => setImmediate(resolve));
    await dir.state.sweep();
    await append(2);
    await dir.close();
    const again = await openDataDir(disk, { checksum, segmentBytes: SEGMENT });
    expect(again.recovered.entries).toHaveLength(2);
    await again.close();
  });

  test("are the only reason to search a full WAL segment", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    const values = await ValueLog.open({ disk, checksum, segmentBytes: SEGMENT }, []);
    for (const name of [1, 2]) values.onCreated(name, await disk.openDatabase(`wal/${name}`, { create: true }));
    const openLog = vi.spyOn(disk, "openLog");
    values.onEntryWritten(payloadOf(1, LARGE_VALUE), 2, 1, 0);
    expect(await values.onFull(1, SEGMENT)).toBe(true);
    expect(openLog).not.toHaveBeenCalled();
    expect(await values.onFull(2, SEGMENT)).toBe(true);
    expect(openLog).toHaveBeenCalledOnce();
    await values.close();
  });

  test("close every segment if one cannot be opened now", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    for (const name of ["values/1", "values/2"]) {
      const database = await disk.openDatabase(name, { create: true });
      await database.batch([{ kind: "put", key: Uint8Array.of(1), value: Uint8Array.of(1) }], { sync: true });
      await database.close();
      await (await disk.openDatabase(name, { create: false })).close();
    }
    const options = { disk, checksum, segmentBytes: SEGMENT };
    const openLog = vi.spyOn(disk, "openLog");
    const failed = new StoreError("DISK_FAILED", { details: { reason: "failed" } });
    openLog.mockResolvedValueOnce(undefined).mockRejectedValueOnce(failed);
    await expect(ValueLog.open(options, [])).rejects.toBe(failed);
    await (await ValueLog.open(options, [])).close();
  });

  test("a corrupt one fails with a specific error, at startup and on read", async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await createState(disk, "state-1", at(0, 1), [], checksum);
    const first = await open(disk);
    await new Workload(prng(seed), 0, new Map()).turn(first.state);
    await first.state.close();
    await first.values.close();
    const { state } = await open(disk);
    await state.scan(() => {});
    expect(disk.flipBit("values")).toBeDefined();
    await expect(state.scan(() => {})).rejects.toMatchObject({ code: "STATE_CORRUPT" });
  });

  test.skipIf(process.platform !== "linux")("leave no file of a removed segment open", async () => {
    const root = temporaryDir();
    const options = { disk: new NodeDisk(root), checksum, segmentBytes: SEGMENT };
    const first = await ValueLog.open(options, []);
    const value = payloadOf(1, LARGE_VALUE);
    await first.begin();
    const place = first.put(value, checksum(value));
    await first.write();
    await first.close();
    const openFds = async (): Promise<string[]> => {
      const names = await readdir("/proc/self/fd");
      const files = await Promise.all(names.map((name) => readlink(`/proc/self/fd/${name}`).catch(() => "")));
      return files.filter((file) => file.startsWith(root));
    };
    const values = await ValueLog.open(options, []);
    values.resetLiveCounts();
    values.retain(place, 1);
    expect(values.read(place)).toEqual(value);
    expect(await openFds()).toHaveLength(1);
    values.drop(place);
    await values.sweep();
    expect(await openFds()).toEqual([]);
    // The WAL hands over a segment after it has been read from.
    const database = await options.disk.openDatabase("wal/1", { create: true });
    values.onCreated(1, database);
    await database.batch([{ kind: "put", key: recordKey(1), value }], { sync: true });
    values.onEntryWritten(value, 1, 1, 0);
    const logged = { ...values.find(value)!, crc: checksum(value) };
    values.retain(logged, 2);
    // LevelDB has this log open too.
    const logs = async (): Promise<string[]> => (await openFds()).filter((file) => file.endsWith(".log"));
    while ((await logs()).length < 2) expect(values.read(logged)).toEqual(value);
    expect(await values.onFull(1, value.length)).toBe(true);
    await database.close();
    expect(values.onReleased(1, undefined)).toBe(false);
    values.drop(logged);
    await values.sweep();
    expect(await openFds()).toEqual([]);
    await values.close();
  });

  test("a transient read error, such as too many open files, is not reported as corruption", async () => {
    const root = temporaryDir();
    const options = { disk: new NodeDisk(root), checksum, segmentBytes: SEGMENT };
    const first = await ValueLog.open(options, []);
    const value = payloadOf(1, LARGE_VALUE);
    await first.begin();
    const place = first.put(value, checksum(value));
    await first.write();
    await first.close();
    const second = await ValueLog.open(options, []);
    expect(second.read(place)).toEqual(value);
    await second.close();
    const again = await ValueLog.open(options, []);
    const directory = join(root, "values", String(place.segment));
    const log = join(directory, (await readdir(directory)).find((name) => name.endsWith(".log"))!);
    await rm(log);
    expect(again.read(place)).toBeUndefined();
    await symlink(log, log);
    const failed = { code: "DISK_FAILED", details: expect.objectContaining({ reason: "failed" }) };
    expect(() => again.read(place)).toThrow(expect.objectContaining(failed));
    await expect(ValueLog.open(options, [])).rejects.toMatchObject(failed);
    await again.close();
  });
});
