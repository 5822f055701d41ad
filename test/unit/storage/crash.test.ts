/**
 * Crash consistency. The power fails, or the process is killed, between every two disk steps: while a member is
 * created, appends, flushes, compacts, receives and installs a snapshot, and restarts. The next startup must find every
 * acknowledged write. It must never fail, because nothing was corrupted (B12, B15, B36, B37,
 * docs/internals/spec/member.md#storage).
 *
 * @module-tag slow
 */
import { describe, expect, test } from "vitest";
import { toHex } from "../../../src/base/bytes.ts";
import { prng, randomInt } from "../../../src/base/prng.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { clearCreation, probeDataDir } from "../../../src/storage/data-dir.ts";
import { SnapshotReceiver } from "../../../src/storage/snapshot-stream.ts";
import type { StateBackend } from "../../../src/storage/state-backend.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";
import { testSeed } from "../../support/seed.ts";
import { batch, checksum, conf, entries, entry, hard } from "../../support/storage.ts";
import {
  applyEntry,
  at,
  crashAt,
  create,
  DEATHS,
  expectRecords,
  open,
  type Records,
  recordsAfter,
  restart,
  resume,
  run,
  SMALL,
  survey,
  textOf,
} from "../../support/storage-member.ts";

const seed = testSeed();

/** What was acknowledged to the process before it crashed. */
class Acknowledged {
  isCreated = false;
  /** Entries 1 to `last` were acknowledged. `tried` is the highest entry whose append was started. */
  last = 0;
  tried = 0;
  /** The lowest base that a restart may have: the index of the last acknowledged snapshot install. */
  installed = 0;
  incarnation = 0;
}

type Scenario = (disk: Disk, acked: Acknowledged) => Promise<void>;

/** The index of the leader's snapshot, whose records a follower must hold after installing it. */
const SNAPSHOT_AT = 60;

/** The leader's snapshot stream. Built once, on its own disk. */
let leaderChunks: Promise<Uint8Array[]> | undefined;
function snapshotChunks(): Promise<Uint8Array[]> {
  leaderChunks ??= (async () => {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(7) });
    await create(disk);
    const dir = await open(disk);
    for (let index = 1; index <= SNAPSHOT_AT; index++) applyEntry(dir.state, entry(index, 1, textOf(index)));
    await dir.state.flush(at(SNAPSHOT_AT, 1));
    const snapshot = dir.state.snapshot();
    const chunks: Uint8Array[] = [];
    for await (const chunk of snapshot.stream(3, true)) chunks.push(chunk);
    await dir.close();
    return chunks;
  })();
  return leaderChunks;
}

async function append(
  dir: Awaited<ReturnType<typeof open>>,
  acked: Acknowledged,
  from: number,
  to: number,
): Promise<void> {
  for (let index = from; index <= to; index++) {
    acked.tried = index;
    await run(dir, index, index);
    acked.last = index;
  }
}

const SCENARIOS: Readonly<Record<string, Scenario>> = {
  "birth and two starts": async (disk, acked) => {
    await create(disk);
    acked.isCreated = true;
    for (let start = 1; start <= 2; start++) {
      const dir = await open(disk, SMALL);
      acked.incarnation = dir.identity.incarnation;
      await dir.close();
    }
  },
  "appends, flushes, releases": async (disk, acked) => {
    await create(disk);
    acked.isCreated = true;
    const dir = await open(disk, SMALL);
    for (let round = 0; round < 3; round++) {
      await append(dir, acked, round * 8 + 1, round * 8 + 5);
      await dir.state.flush(at(acked.last, 1));
      await dir.wal.syncTail();
      dir.wal.compact(at(acked.last - 2, 1));
      await append(dir, acked, acked.last + 1, acked.last + 3);
    }
    await dir.close();
    const again = await resume(disk, SMALL);
    await append(again, acked, acked.last + 1, acked.last + 2);
    await again.state.flush(at(acked.last, 1));
    again.wal.compact(at(acked.last, 1));
    // Appends continue while old records are being deleted.
    await append(again, acked, acked.last + 1, acked.last + 3);
    await again.close();
  },
  "a flush in flight, with concurrent appends": async (disk, acked) => {
    await create(disk);
    acked.isCreated = true;
    const dir = await open(disk, SMALL);
    await append(dir, acked, 1, 6);
    const flushed = dir.state.flush(at(6, 1));
    const tail = dir.wal.syncTail();
    await append(dir, acked, 7, 10);
    await flushed;
    await tail;
    dir.wal.compact(at(5, 1));
    await append(dir, acked, 11, 12);
    const second = dir.state.flush(at(12, 1));
    await append(dir, acked, 13, 14);
    await second;
    await dir.close();
  },
  "a snapshot and the switch to it": async (disk, acked) => {
    await create(disk);
    acked.isCreated = true;
    const dir = await open(disk, SMALL);
    await append(dir, acked, 1, 3);
    await dir.state.flush(at(3, 1));
    await append(dir, acked, 4, 4);
    const receiver = await SnapshotReceiver.begin(disk, {
      stateNumber: 2,
      session: 3,
      at: at(SNAPSHOT_AT, 1),
      checksum,
    });
    for (const chunk of await snapshotChunks()) await receiver.chunk(chunk);
    const state: StateBackend = await receiver.finish();
    acked.tried = SNAPSHOT_AT;
    await dir.wal.append(batch(hard(1, SNAPSHOT_AT), { install: { ...at(SNAPSHOT_AT, 1), conf }, entries: [] }), {
      stateNumber: state.stateNumber,
    });
    acked.installed = SNAPSHOT_AT;
    acked.last = SNAPSHOT_AT;
    await dir.state.close();
    await disk.remove("state-1");
    for (let index = SNAPSHOT_AT + 1; index <= SNAPSHOT_AT + 3; index++) {
      acked.tried = index;
      const one = entry(index, 1, textOf(index));
      await dir.wal.append(batch(hard(1, index - 1), { entries: [one] }));
      acked.last = index;
      applyEntry(state, one);
    }
    await state.flush(at(acked.last, 1));
    dir.wal.compact(at(acked.last - 1, 1));
    await append({ ...dir, state }, acked, acked.last + 1, acked.last + 2);
    await state.close();
    await dir.close();
  },
};

async function check(disk: MemoryDisk, acked: Acknowledged): Promise<void> {
  const found = await probeDataDir(disk);
  if (found === "empty") {
    expect(acked.isCreated, "the member was born, and is gone").toBe(false);
    await clearCreation(disk);
    expect(await disk.list("")).toEqual([]);
    // The member can be created again.
    await create(disk);
  }
  const dir = await open(disk);
  const { last, records } = await survey(dir);
  expect(last).toBeGreaterThanOrEqual(acked.last);
  expect(last).toBeLessThanOrEqual(acked.tried);
  expect(dir.recovered.base.index).toBeGreaterThanOrEqual(acked.installed);
  expect(dir.identity.incarnation).toBeGreaterThan(acked.incarnation);
  expect(dir.recovered.hardState.commit).toBeLessThanOrEqual(last);
  expectRecords(records, last);
  expect(await disk.list("")).toEqual([`state-${dir.state.stateNumber}`, "tail", "wal"]);
  await dir.close();
}

describe(`a crash between every two steps (seed ${seed})`, () => {
  for (const [name, scenario] of Object.entries(SCENARIOS)) {
    for (const death of DEATHS) {
      test(`${name}: ${death.name}`, async () => {
        let step = 1;
        for (; step < 2_000; step++) {
          const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed + step) });
          const acked = new Acknowledged();
          try {
            if (!(await crashAt(disk, step, death.strike, (own) => scenario(own, acked)))) break;
            await check(disk, acked);
            // The member keeps working, and what survived this crash also survives the next.
            const again = await resume(disk, SMALL);
            const before = again.recovered.entries.at(-1)?.index ?? again.recovered.base.index;
            acked.last = before;
            acked.isCreated = true;
            await append(again, acked, before + 1, before + 2);
            disk.crash({ keepUnsynced: "none" });
            await check(disk, acked);
          } catch (error) {
            throw new Error(`step ${step}, seed ${seed}`, { cause: error });
          }
        }
        expect(step).toBeGreaterThan(15);
        expect(step).toBeLessThan(2_000);
      });
    }
  }

  test("survives many random crashes on one disk", async () => {
    for (let round = 0; round < 12; round++) {
      const random = prng(seed + 1000 + round);
      const disk = new MemoryDisk({
        clock: new FastClock(),
        random: seededRandom(seed + round),
        writeMs: [0, 3],
        syncMs: [0, 5],
        readMs: [0, 1],
      });
      await create(disk);
      const acked = new Acknowledged();
      acked.isCreated = true;
      for (let life = 0; life < 12; life++) {
        const scenario: Scenario = async (own, so) => {
          const dir = await resume(own, SMALL);
          so.incarnation = dir.identity.incarnation;
          let last: number = dir.recovered.entries.at(-1)?.index ?? dir.recovered.base.index;
          for (let turn = 0; turn < 4; turn++) {
            await append(dir, so, last + 1, last + 3);
            last += 3;
            if (random() < 0.5) await dir.state.flush(at(last, 1));
            if (random() < 0.5) await dir.wal.syncTail();
            if (random() < 0.5 && dir.state.appliedIndex > 0) {
              const to = Math.max(dir.recovered.base.index, dir.state.appliedIndex - randomInt(random, 0, 4));
              dir.wal.compact(at(to, to === 0 ? 0 : 1));
            }
          }
          await dir.close();
        };
        const death = DEATHS[randomInt(random, 0, DEATHS.length - 1)]!;
        const ended = !(await crashAt(disk, randomInt(random, 1, 90), death.strike, (own) => scenario(own, acked)));
        if (ended) death.strike(disk);
        try {
          await check(disk, acked);
        } catch (error) {
          throw new Error(`round ${round}, life ${life}, ${death.name}, seed ${seed}`, { cause: error });
        }
        const { last } = await restart(disk);
        acked.last = last;
        acked.tried = last;
      }
    }
  });
});

test("after a kill at any moment, at most the loss of the newest record can pass unnoticed", async () => {
  for (const [lost, outcomes] of [
    [1, [4, "WAL_CORRUPT"]],
    [2, ["WAL_CORRUPT"]],
  ] as const) {
    const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
    await create(disk);
    const dir = await open(disk);
    await run(dir, 1, 5);
    disk.release();
    const wal = await disk.openDatabase("wal/1", { create: false });
    const newest = wal.iterate({ reverse: true });
    const records = await newest.next(lost);
    await newest.close();
    await wal.batch(
      records.map(([key]) => ({ kind: "del", key })),
      { sync: true },
    );
    await wal.close();
    const outcome = restart(disk).then(
      ({ last }) => last,
      ({ code }) => code,
    );
    expect(outcomes).toContain(await outcome);
  }
});

test("expectRecords detects a missing record", () => {
  const one: Records = new Map(recordsAfter(9));
  one.delete(toHex(Uint8Array.of(7)));
  expect(() => expectRecords(one, 9)).toThrow();
  expect(() => expectRecords(recordsAfter(9), 9)).not.toThrow();
  expect(entries(1, 2, 1).length).toBe(2);
});
