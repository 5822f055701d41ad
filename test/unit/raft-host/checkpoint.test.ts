/**
 * Checkpoints of the key index: a start from one builds the same as a start from all records, whatever happened before.
 *
 * @module-tag slow
 */
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { concatBytes } from "../../../src/base/bytes.ts";
import { clusterId, leaseId } from "../../../src/base/ids.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { restoreDataDir } from "../../../src/raft-host/data-dir/restore.ts";
import { readCheckpoint, writeCheckpoint } from "../../../src/storage/checkpoint-file.ts";
import { budget } from "../../support/budget.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";
import { testSeed } from "../../support/seed.ts";
import { hmac, snapshotFileFrom } from "../../support/snapshot.ts";
import { bytes, del, put, txn } from "../../support/state.ts";
import { checksum, revisionKey } from "../../support/storage.ts";
import { crashAt, DEATHS, forOneProcess } from "../../support/storage-member.ts";
import {
  CHECKPOINT,
  CheckpointedStore,
  expectLoadedEqualsRebuilt,
  expectReceivedEqualsRebuilt,
  newDisk,
} from "./checkpoint-fixture.ts";

const seed = testSeed();
const KEYS = 600;
const LARGE = 1_500;

/** Neighbouring numbers are far apart in the order of names. Some names are long, so that a few keys fill a slab. */
const nameOf = (i: number): string => `k${(i * 7_919) % 1_009}/${"n".repeat(i % 50 === 0 ? 6_000 : i % 9)}`;
const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

function fill(store: CheckpointedStore, from: number, to: number, value: string = "v"): void {
  for (let i = from; i < to; i++) store.apply(put(nameOf(i), value));
}

function compact(store: CheckpointedStore): void {
  store.apply({ kind: "compact", revision: store.machine.revision });
  while (!store.machine.compactStep(1_000)) {}
}

/** A disk whose checkpoint has `KEYS` keys, of which a few have large values. */
async function checkpointed(): Promise<MemoryDisk> {
  const disk = await newDisk();
  const store = await CheckpointedStore.open(disk, 1);
  fill(store, 0, KEYS);
  fill(store, 1, 4, "v".repeat(LARGE));
  await store.close();
  return disk;
}

async function untilLogged(store: CheckpointedStore, message: string): Promise<void> {
  while (!store.logged.some((line) => line.includes(message))) await turn();
}

/** The checkpoint that the member would send with a snapshot. */
async function sentBy(store: CheckpointedStore): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of store.checkpointer.stream()) chunks.push(chunk);
  return concatBytes(chunks);
}

const run = { from: fc.nat(KEYS), length: fc.constantFrom(1, 3, 20, 300) };
const kind = <K extends string>(name: K) => ({ kind: fc.constant(name) });
const lease = fc.integer({ min: 1, max: 3 });
const step = fc.oneof(
  { weight: 5, arbitrary: fc.record({ ...kind("put"), ...run, isTxn: fc.boolean(), lease: fc.option(lease) }) },
  { weight: 2, arbitrary: fc.record({ ...kind("large"), from: fc.nat(8) }) },
  { weight: 2, arbitrary: fc.record({ ...kind("delete"), ...run }) },
  fc.record({ ...kind("overwrite"), from: fc.nat(KEYS), length: fc.constantFrom(5, 700, 2_100) }),
  fc.record({ ...kind("revoke"), lease }),
  { weight: 2, arbitrary: fc.record({ ...kind("compact"), steps: fc.constantFrom(1, 2, 5, 1_000) }) },
  { weight: 3, arbitrary: fc.record(kind("flush")) },
  { weight: 5, arbitrary: fc.record({ ...kind("background"), turns: fc.constantFrom(1, 8, 20, 300) }) },
  { weight: 2, arbitrary: fc.record({ ...kind("stop"), flips: fc.constantFrom(false, false, true) }) },
  { weight: 3, arbitrary: fc.record({ ...kind("crash"), death: fc.nat(DEATHS.length - 1) }) },
  fc.record(kind("restore")),
  fc.record(kind("snapshot")),
);
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never;

/** Takes the steps that need no restart. */
async function work(store: CheckpointedStore, step: Step): Promise<void> {
  const names = "length" in step ? Array.from({ length: step.length }, (_, i) => nameOf(step.from + i)) : [];
  switch (step.kind) {
    case "put": {
      const attached = step.lease === null ? {} : { lease: leaseId(step.lease) };
      if (attached.lease !== undefined) store.apply({ kind: "leaseGrant", id: attached.lease, ttl: 60 });
      const puts = names.map((name) => put(name, `${store.machine.revision}`, attached));
      for (const command of step.isTxn ? [txn(puts)] : puts) store.apply(command);
      return;
    }
    case "large":
      return fill(store, step.from, step.from + 5, `${store.machine.revision}`.padEnd(LARGE, "."));
    case "delete":
      for (const name of names) store.apply(del(name));
      return;
    case "overwrite":
      for (const _ of names) store.apply(put(nameOf(step.from), "again"));
      return;
    case "revoke":
      return store.apply({ kind: "leaseRevoke", id: leaseId(step.lease) });
    case "compact":
      store.apply({ kind: "compact", revision: store.machine.revision });
      for (let i = 0; i < step.steps && !store.machine.compactStep(100); i++) {}
      return;
    case "flush":
      return store.flush();
    case "snapshot":
      await expectReceivedEqualsRebuilt(store, await sentBy(store));
      return;
    case "background":
      store.checkpointer.check();
      for (let i = 0; i < step.turns; i++) await turn();
      return;
  }
}

async function restored(from: CheckpointedStore): Promise<MemoryDisk> {
  await from.flush();
  const file = await snapshotFileFrom(from.dir.state, from.machine);
  const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(2) });
  const source = async function* (): AsyncGenerator<Uint8Array> {
    yield file;
  };
  const options = { name: "n1", bootstrap: { kind: "alone" } } as const;
  await restoreDataDir({ disk, checksum, hmac, random: seededRandom(9) }, source, options);
  return disk;
}

test(`a loaded index equals a rebuilt one, after compactions, crashes, restores, snapshots and flipped bits (seed ${seed})`, async () => {
  const starts = { loaded: 0, rebuilt: 0 };
  const property = fc.property(fc.array(step, { minLength: 10, maxLength: 30, size: "max" }), async (steps) => {
    let disk = await newDisk();
    let process = forOneProcess(disk);
    let store = await CheckpointedStore.open(process.disk, 1);
    for (const step of [...steps, { kind: "stop", flips: false } as const]) {
      if (step.kind === "crash") {
        process.end();
        DEATHS[step.death]!.strike(disk);
      } else if (step.kind === "stop") {
        await store.close();
        if (step.flips) disk.flipBit(CHECKPOINT);
      } else if (step.kind === "restore") {
        disk = await restored(store);
        await store.abandon();
      } else {
        await work(store, step);
        expect(store.failures).toEqual([]);
        continue;
      }
      expect(store.logged.filter((line) => line.startsWith("could not"))).toEqual([]);
      const had = await disk.exists(CHECKPOINT);
      const isLoaded = await expectLoadedEqualsRebuilt(disk);
      if (step.kind === "stop") expect(isLoaded).toBe(had && !step.flips);
      starts[isLoaded ? "loaded" : "rebuilt"] += 1;
      process = forOneProcess(disk);
      store = await CheckpointedStore.open(process.disk, 1);
    }
    await store.abandon();
  });
  await fc.assert(property, { seed, numRuns: budget(8, 600) });
  expect(Math.min(starts.loaded, starts.rebuilt)).toBeGreaterThan(budget(2, 100));
});

describe.each(DEATHS)("$name", ({ strike }) => {
  test("at each disk step of a checkpoint leaves the old checkpoint or the new one", async () => {
    const disk = await newDisk(seed);
    const first = await CheckpointedStore.open(disk, 1);
    fill(first, 1, 40);
    await first.close();
    const reset = disk.checkpoint();
    let isStruck = true;
    for (let step = 1; isStruck; step++) {
      reset();
      let isAcknowledged = false;
      isStruck = await crashAt(disk, step, strike, async (own) => {
        const store = await CheckpointedStore.open(own, 1);
        fill(store, 40, 60);
        await store.flush();
        isAcknowledged = true;
        store.checkpointer.check();
        fill(store, 30, 45);
        await store.close();
      });
      expect(await expectLoadedEqualsRebuilt(disk), `step ${step}`).toBe(true);
      const store = await CheckpointedStore.open(disk, 1);
      expect(isAcknowledged ? [59] : [39, 59]).toContain(store.machine.store.liveKeys);
      await store.abandon();
    }
  });
});

describe("a start", () => {
  test("reads only the revisions after the checkpoint", async () => {
    const disk = await checkpointed();
    const store = await CheckpointedStore.open(disk, 1);
    fill(store, 0, 10);
    await store.close();
    const again = await CheckpointedStore.open(disk, 1);
    expect(again.logged[0]).toBe(`loaded the key index from a checkpoint {"revisions":${KEYS + 3},"later":10}`);
  });

  test("says that it had no checkpoint, unless the state is too small for one", async () => {
    const disk = await checkpointed();
    await disk.remove(CHECKPOINT);
    const small = await CheckpointedStore.open(disk, 2 * KEYS);
    await small.close();
    expect([small.logged, await disk.exists(CHECKPOINT)]).toEqual([[], false]);
    expect((await CheckpointedStore.open(disk, KEYS)).logged[0]).toMatch(/^there was no checkpoint/);
  });

  test("rejects a checkpoint from before a compaction, and removes it", async () => {
    const disk = await checkpointed();
    // Like a release that knows no checkpoints.
    const older = await CheckpointedStore.open(disk);
    compact(older);
    await older.close();
    const store = await CheckpointedStore.open(disk, 1);
    expect(store.logged[0]).toMatch(/^the checkpoint is stale or unusable/);
    expect(await disk.exists(CHECKPOINT)).toBe(false);
  });

  test("rejects a checkpoint of another release", async () => {
    const disk = await checkpointed();
    await changeCheckpoint(disk, 1, (part) => (part[part.length - 1]! ^= 1));
    expect((await CheckpointedStore.open(disk, 1)).logged[0]).toMatch(/another release has written it/);
  });

  test("rejects the checkpoint of another cluster, although it has the same revisions", async () => {
    const disks = [await newDisk(), await newDisk()] as const;
    for (const [i, disk] of disks.entries()) {
      const store = await CheckpointedStore.open(disk, 1);
      store.apply({ kind: "clusterBootstrap", id: clusterId(BigInt(i + 1)), members: [] });
      // The key space checksums have only the number of a revision that is not in a block.
      store.apply(put(`key of cluster ${i}`));
      await store.close();
    }
    await writeCheckpoint(disks[0], CHECKPOINT, checksum, readCheckpoint(disks[1], CHECKPOINT, checksum));
    expect(await expectLoadedEqualsRebuilt(disks[0])).toBe(false);
  });

  test.each([
    ["a single revision", 2],
    ["a block", 300],
  ])("does not let a watch skip the end of a transaction if %s is lost", async (_, changes) => {
    const disk = await newDisk();
    const first = await CheckpointedStore.open(disk, 1);
    first.apply(txn(Array.from({ length: changes }, (_, i) => put(`k${i}`))));
    const { revision } = first.machine;
    await first.close();
    const database = await disk.openDatabase("state-1", { create: false });
    const [key] = (await database.iterate({ lt: revisionKey(revision + 1), reverse: true }).next(1))[0]!;
    await database.batch([{ kind: "del", key }], { sync: true });
    await database.close();
    const { machine } = await CheckpointedStore.open(disk, 1);
    // A watch reads the changes of a revision until it finds none.
    expect([machine.find(revision, 0)?.version, machine.find(revision, changes)]).toEqual([1, undefined]);
    expect(() => machine.find(revision, changes - 1)).toThrow(/the state database is corrupt/);
  });

  test("rejects a checkpoint that is truncated anywhere", async () => {
    const disk = await checkpointed();
    const whole = await (await disk.openFile(CHECKPOINT, { create: false })).read();
    for (const length of [0, 11, 12, 40, whole.length >> 1, whole.length - 12, whole.length - 1]) {
      await disk.remove(CHECKPOINT);
      await (await disk.openFile(CHECKPOINT, { create: true })).write(0, whole.subarray(0, length));
      expect(await expectLoadedEqualsRebuilt(disk), `${length} bytes`).toBe(false);
    }
  });
});

/** Changes the first part of a kind, and writes the file with matching checksums. */
async function changeCheckpoint(disk: MemoryDisk, changed: number, change: (part: Uint8Array) => void): Promise<void> {
  async function* parts(): ReturnType<typeof readCheckpoint> {
    let isChanged = false;
    for await (const part of readCheckpoint(disk, CHECKPOINT, checksum)) {
      if (part.kind === changed && !isChanged) change(part.bytes);
      isChanged ||= part.kind === changed;
      yield part;
    }
  }
  await writeCheckpoint(disk, CHECKPOINT, checksum, parts());
}

describe("a follower that gets a snapshot", () => {
  test("loads the sender's checkpoint, and adds the later revisions", async () => {
    const store = await CheckpointedStore.open(await checkpointed(), 1);
    store.apply({ kind: "leaseGrant", id: leaseId(1), ttl: 60 });
    store.apply(txn([put(nameOf(1), "later", { lease: leaseId(1) }), del(nameOf(2)), put("new")]));
    await store.flush();
    expect(await expectReceivedEqualsRebuilt(store, await sentBy(store))).toBe(true);
  });

  test("builds the index itself if the checkpoint is incomplete, corrupt or stale", async () => {
    const store = await CheckpointedStore.open(await checkpointed(), 1);
    const file = await sentBy(store);
    expect(await expectReceivedEqualsRebuilt(store, file.subarray(0, -1))).toBe(false);
    const corrupt = file.map((byte, i) => (i === file.length >> 1 ? byte ^ 1 : byte));
    expect(await expectReceivedEqualsRebuilt(store, corrupt)).toBe(false);
    compact(store);
    await store.flush();
    expect((await sentBy(store)).length).toBe(0);
    await expect(expectReceivedEqualsRebuilt(store, file)).resolves.toBe(false);
  });

  test("rejects a checkpoint that is newer than the snapshot, although it has as many revisions", async () => {
    const [older, newer] = [
      await CheckpointedStore.open(await newDisk()),
      await CheckpointedStore.open(await newDisk(), 1),
    ];
    for (const store of [older, newer]) store.apply(put("a"));
    newer.apply(put("a"));
    compact(newer);
    await Promise.all([older.flush(), newer.flush()]);
    newer.checkpointer.check();
    await untilLogged(newer, "wrote a checkpoint");
    expect(await expectReceivedEqualsRebuilt(older, await sentBy(newer))).toBe(false);
  });
});

describe("the scrub", () => {
  async function failuresOf(disk: MemoryDisk): Promise<unknown[]> {
    const store = await CheckpointedStore.open(disk, 1);
    expect(store.isFromCheckpoint).toBe(true);
    await store.checkpointer.scrubbed;
    await store.abandon();
    return store.failures;
  }

  test("ends if readers pin too much space, and that is no corruption", async () => {
    const store = await CheckpointedStore.open(await checkpointed(), 1);
    store.dir.state.pinnedRecordBytes = 1;
    store.pinned.check();
    await store.checkpointer.scrubbed;
    expect([store.failures, store.dir.state.hasReaders]).toEqual([[], false]);
    expect(store.logged.at(-1)).toMatch(/could not complete the scrub: the member retries.*must free the space/);
    await store.abandon();
  });

  /** Changes or deletes the first block. */
  async function corruptBlock(disk: MemoryDisk, how: "put" | "del"): Promise<void> {
    const database = await disk.openDatabase("state-1", { create: false });
    const [key, value] = (await database.iterate({ gte: revisionKey(3) }).next(1))[0]!;
    value[value.length - 1]! ^= 1;
    await database.batch([{ kind: how, key, value }], { sync: true });
    await database.close();
  }

  test.each([
    ["a corrupt record", (disk: MemoryDisk) => corruptBlock(disk, "put")],
    ["a missing record", (disk: MemoryDisk) => corruptBlock(disk, "del")],
    ["a corrupt large value", (disk: MemoryDisk) => disk.flipBit("values")],
  ])("reports %s like a start without a checkpoint, and nothing serves or sends it", async (_, corrupt) => {
    const disk = await checkpointed();
    await corrupt(disk);
    const { message } = await CheckpointedStore.open(disk).catch((error) => error);
    expect(await failuresOf(disk)).toMatchObject([{ code: "STATE_CORRUPT", message }]);
    const store = await CheckpointedStore.open(disk, 1);
    expect(() => store.describe()).toThrow(/the state database is corrupt/);
    await expect(snapshotFileFrom(store.dir.state, store.machine)).rejects.toMatchObject({ code: "STATE_CORRUPT" });
  });

  test.each([
    ["a name in the index", 3, (part: Uint8Array) => (part[13]! ^= 1)],
    ["the live bytes of a segment", 2, (part: Uint8Array) => (part[part.length - 17]! ^= 1)],
  ])("notices that %s was wrong before the checkpoint was written", async (_, part, change) => {
    const disk = await checkpointed();
    await changeCheckpoint(disk, part, change);
    expect(await failuresOf(disk)).toMatchObject([{ code: "INTERNAL" }]);
  });
});

describe("the checkpointer", () => {
  test("saves the lease that a key had at the last flush", async () => {
    const disk = await newDisk();
    const store = await CheckpointedStore.open(disk, 1);
    for (const id of [1, 2]) store.apply({ kind: "leaseGrant", id: leaseId(id), ttl: 60 });
    store.apply(put("a", "", { lease: leaseId(1) }));
    await store.flush();
    store.apply(put("a", "", { lease: leaseId(2) }));
    store.checkpointer.check();
    // A failure is logged too.
    await untilLogged(store, " a checkpoint");
    await store.abandon();
    const again = await CheckpointedStore.open(disk, 1);
    expect([again.isFromCheckpoint, again.machine.leaseKeys(leaseId(1))]).toEqual([true, [bytes("a")]]);
  });

  test("saves an index whose compaction has stopped within a key", async () => {
    const disk = await newDisk();
    const store = await CheckpointedStore.open(disk, 1);
    for (let i = 0; i < 1_000; i++) store.apply(put("a"));
    store.apply({ kind: "compact", revision: store.machine.revision });
    expect(store.machine.compactStep(1)).toBe(false);
    await store.close();
    expect(await expectLoadedEqualsRebuilt(disk)).toBe(true);
  });

  test("gives up if a compaction begins meanwhile, without a warning", async () => {
    const disk = await newDisk();
    const store = await CheckpointedStore.open(disk, 1);
    fill(store, 0, KEYS);
    fill(store, 0, KEYS);
    await store.flush();
    const hasBegun = new Promise<void>((resolve) => {
      disk.onStep = (what) => void (what === "end write" && resolve());
    });
    store.checkpointer.check();
    await hasBegun;
    compact(store);
    while (await disk.exists(`${CHECKPOINT}.new`)) await turn();
    await store.abandon();
    expect([store.logged, await disk.list("state-1/index")]).toEqual([[], []]);
  });

  test("replaces a checkpoint that a compaction has made stale", async () => {
    const disk = await checkpointed();
    const store = await CheckpointedStore.open(disk, 1);
    compact(store);
    store.checkpointer.check();
    while (await disk.exists(CHECKPOINT)) await turn();
    await store.close();
    expect(await expectLoadedEqualsRebuilt(disk)).toBe(true);
  });

  test("does not delay a stop for a few revisions, which the next start reads sooner", async () => {
    const store = await CheckpointedStore.open(await checkpointed(), 1);
    fill(store, 0, KEYS / 4);
    await store.close();
    expect(store.logged.filter((line) => line.startsWith("wrote"))).toEqual([]);
  });

  test.each(["removed", "sealed"])("of a %s member writes one only if the next start uses the state", async (kind) => {
    const disk = await newDisk();
    const store = await CheckpointedStore.open(disk, 1);
    fill(store, 0, 10);
    if (kind === "removed") store.isRemoved = true;
    else store.apply({ kind: "clusterSeal", markerTime: 0 });
    await store.close();
    expect(await disk.exists(CHECKPOINT)).toBe(kind === "sealed");
  });

  test("only warns if the disk is full, and frees the space", async () => {
    const disk = await newDisk();
    const store = await CheckpointedStore.open(disk, 1);
    fill(store, 0, KEYS);
    await store.flush();
    disk.onStep = (what) => void (what === "end write" && disk.fillUp(1_000));
    store.checkpointer.check();
    await untilLogged(store, "the disk is full");
    expect([store.failures, await disk.list("state-1/index")]).toEqual([[], []]);
  });

  test("leaves the last free space of the disk to the WAL and the state", async () => {
    const disk = await newDisk();
    const store = await CheckpointedStore.open(disk, 1);
    fill(store, 0, KEYS);
    await store.flush();
    disk.fillUp(90_000);
    store.checkpointer.check();
    await untilLogged(store, "could not write a checkpoint");
    fill(store, KEYS + 1, KEYS + 10);
    // The simulated disk never gets space back, so this fails if the checkpoint has taken all of it for a moment.
    store.apply(put("large", "v".repeat(40_000)));
    await expect(store.flush()).resolves.toBeUndefined();
  });
});
