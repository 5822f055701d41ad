/**
 * The tables that readers keep do not fill the volume (docs/internals/design/memory.md#pinned-space). The state is a
 * real LevelDB. The volume is as much larger than its files as a test says, and time passes only when a test looks.
 */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { silent } from "../../../src/platform/log.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { type EssentialReader, PinnedSpace } from "../../../src/raft-host/state/pinned-space.ts";
import { SpaceReclaimer } from "../../../src/raft-host/state/reclaimer.ts";
import { createState, StateBackend, type StateSnapshot, statePath } from "../../../src/storage/state-backend.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { fastDirectory, temporaryDir } from "../../support/directory.ts";
import { at, checksum } from "../../support/storage.ts";

const RECORDS = 100;
const RECORD_BYTES = 10_000;
/** The tests count space in copies of the state. */
const COPY = RECORDS * RECORD_BYTES;
const HEADROOM = 0.8;
const keyOf = (i: number): Uint8Array => Uint8Array.of(2, i);

/** A state on a volume that has room for this many more copies. */
async function withRoomFor(copies: number) {
  const root = temporaryDir(onTestFinished, fastDirectory());
  const disk = new NodeDisk(root);
  const records = Array.from({ length: RECORDS }, (_, i) => [keyOf(i), new Uint8Array(RECORD_BYTES)] as const);
  const inventory = await createState(disk, statePath(1), at(0, 0), records, checksum);
  const opened = vi.spyOn(disk, "openDatabase");
  const state = await StateBackend.open({ disk, stateNumber: 1, checksum, inventory });
  const database = await opened.mock.results[0]!.value;
  onTestFinished(() => state.close());

  const directory = join(root, statePath(1));
  const sizeOf = (name: string): number => statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0;
  const usedBytes = (): number => readdirSync(directory).reduce((sum, name) => sum + sizeOf(name), 0);
  const volume = { bytes: usedBytes() + copies * COPY, looks: 0 };
  const freeBytes = async (): Promise<number> => {
    volume.looks += 1;
    return volume.bytes - usedBytes();
  };
  const clock = new VirtualClock();
  const pinned = new PinnedSpace({
    clock,
    disk: { freeBytes },
    log: silent,
    limits: { pinnedBytes: 10 * COPY, headroomBytes: HEADROOM * COPY },
    state: () => state,
    space: new SpaceReclaimer(() => state, silent),
  });
  const ended: string[] = [];

  /** Makes LevelDB rewrite all tables, although hardly a record dies. */
  async function rewrite(): Promise<void> {
    state.write(keyOf(0), new Uint8Array(RECORD_BYTES));
    await state.flush(at(state.appliedIndex + 1, 1));
    await database.compact(Uint8Array.of(0), Uint8Array.of(0xff));
  }
  /** Opens a reader, which then gets a copy of its own. */
  async function essential(kind: EssentialReader): Promise<StateSnapshot> {
    const snapshot = pinned.open({ kind });
    await rewrite();
    return snapshot;
  }
  function open(name: string): StateSnapshot {
    const end = (): void => {
      if (!ended.includes(name)) ended.push(name);
      void snapshot.close();
    };
    const snapshot = pinned.open({ kind: "optional", end });
    return snapshot;
  }
  async function optional(name: string): Promise<StateSnapshot> {
    const snapshot = open(name);
    await rewrite();
    return snapshot;
  }
  /** Lets time pass until the volume was looked at often, or no reader is left. */
  async function look(): Promise<void> {
    const end = volume.looks + 20;
    while (volume.looks < end && clock.nextTime() !== undefined) {
      clock.runNext();
      await setImmediate();
    }
  }
  const untilFree = (atLeast: number): Promise<void> =>
    expect.poll(() => volume.bytes - usedBytes(), { timeout: 30_000 }).toBeGreaterThan(atLeast * COPY);
  return { state, pinned, clock, volume, ended, rewrite, essential, open, optional, look, untilFree };
}

test("of several readers only the oldest ends, below twice the headroom, and its tables are deleted without another write", async () => {
  const { ended, optional, look, untilFree } = await withRoomFor(4.3);
  await optional("first");
  await optional("second");
  await look();
  expect(ended).toEqual([]);
  await optional("third");
  await look();
  expect(ended).toEqual(["first"]);
  await untilFree(2 * HEADROOM);
  await look();
  expect(ended).toEqual(["first"]);
});

test("the next oldest ends too if it has the same tables", async () => {
  const { ended, open, optional, look, untilFree } = await withRoomFor(2.6);
  open("first");
  await optional("second");
  await optional("third");
  while (ended.length < 2) await look();
  await untilFree(HEADROOM);
  await look();
  expect(ended).toEqual(["first", "second"]);
});

test("a client's snapshot ends instead of an older backup, and no write is rejected", async () => {
  const { pinned, ended, essential, optional, look, untilFree } = await withRoomFor(2.6);
  await essential("backup");
  await optional("client");
  await look();
  await untilFree(HEADROOM);
  await look();
  expect([ended, pinned.blocker, pinned.isOverLimit]).toEqual([["client"], undefined, false]);
});

test("a single snapshot may take most of the headroom, and ends only then", async () => {
  const { volume, ended, optional, look, untilFree } = await withRoomFor(1.3);
  await optional("single");
  await look();
  expect(ended).toEqual([]);
  volume.bytes -= 0.2 * COPY;
  await look();
  expect(ended).toEqual(["single"]);
  await untilFree(HEADROOM);
});

test("a scrub that begins again ends before an older snapshot, which may then use the headroom", async () => {
  const { pinned, ended, optional, look } = await withRoomFor(1.3);
  await optional("client");
  const remove = pinned.addScrub(() => {
    ended.push("scrub");
    remove();
  });
  await look();
  expect(ended).toEqual(["scrub"]);
});

test.each(["backup", "follower"] as const)("a single %s rejects no write, however little is free", async (kind) => {
  const { pinned, essential, look } = await withRoomFor(1.1);
  await essential(kind);
  await look();
  expect([pinned.blocker, pinned.isOverLimit]).toEqual([undefined, false]);
});

test("several readers that the cluster needs reject no write while the headroom is free", async () => {
  const { pinned, essential, look } = await withRoomFor(3.3);
  await essential("follower");
  await essential("backup");
  await look();
  expect([pinned.blocker, pinned.isOverLimit]).toEqual([undefined, false]);
});

test("several readers that the cluster needs reject writes and new readers, until one has ended", async () => {
  const { pinned, essential, look, untilFree } = await withRoomFor(2.6);
  const follower = await essential("follower");
  await essential("backup");
  await look();
  expect([pinned.blocker, pinned.isOverLimit]).toEqual(["follower", true]);
  await follower.close();
  expect([pinned.blocker, pinned.isOverLimit]).toEqual([undefined, false]);
  await untilFree(HEADROOM);
});

test("snapshots that keep no tables go on, although other files have nearly filled the volume", async () => {
  const { state, ended, open, look } = await withRoomFor(0.3);
  open("first");
  open("second");
  // LevelDB's log is larger than the free space, but no reader keeps it.
  state.write(keyOf(RECORDS), new Uint8Array(0.2 * COPY));
  await state.flush(at(1, 1));
  await look();
  expect(ended).toEqual([]);
});

test("the volume is not watched without readers", async () => {
  const { clock, open } = await withRoomFor(1);
  await open("client").close();
  expect(clock.nextTime()).toBeUndefined();
});
