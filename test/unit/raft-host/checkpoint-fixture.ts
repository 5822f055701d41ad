/** A data directory with its state machine and its checkpointer, wired as in the Raft host, but without Raft. */
import { expect } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import type { Clock } from "../../../src/platform/clock.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import { silent } from "../../../src/platform/log.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { following } from "../../../src/protocol/range.ts";
import { SnapshotLoader } from "../../../src/raft-host/snapshot/loader.ts";
import { type CheckpointWorld, loadWithCheckpoint } from "../../../src/raft-host/state/checkpoint.ts";
import { Checkpointer } from "../../../src/raft-host/state/checkpointer.ts";
import { loadStateMachine } from "../../../src/raft-host/state/loading.ts";
import { PinnedSpace } from "../../../src/raft-host/state/pinned-space.ts";
import { SpaceReclaimer } from "../../../src/raft-host/state/reclaimer.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import type { StateMachine } from "../../../src/state-machine/state-machine.ts";
import { checkpointPath } from "../../../src/storage/checkpoint-file.ts";
import { type DataDir, openDataDir } from "../../../src/storage/data-dir.ts";
import { SnapshotReceiver } from "../../../src/storage/snapshot-stream.ts";
import type { StateBackend } from "../../../src/storage/state-backend.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";
import { envelopeOf, finishRead, text } from "../../support/state.ts";
import { at, checksum } from "../../support/storage.ts";
import { create } from "../../support/storage-member.ts";

export const CHECKPOINT: string = checkpointPath("state-1");
/** A few large values fill a segment, so that values are relocated. */
const SEGMENT_BYTES = 6_000;

export async function newDisk(seed: number = 1): Promise<MemoryDisk> {
  const disk = new MemoryDisk({ clock: new FastClock(), random: seededRandom(seed) });
  await create(disk);
  return disk;
}

function pinnedSpaceOf(world: CheckpointWorld, backend: StateBackend): PinnedSpace {
  const state = (): StateBackend => backend;
  const limits = { pinnedBytes: 0, headroomBytes: 0 };
  return new PinnedSpace({ ...world, limits, state, space: new SpaceReclaimer(state, silent) });
}

export class CheckpointedStore {
  readonly dir: DataDir;
  readonly machine: StateMachine;
  readonly checkpointer: Checkpointer;
  readonly isFromCheckpoint: boolean;
  readonly logged: string[];
  readonly failures: unknown[] = [];
  readonly pinned: PinnedSpace;
  isRemoved = false;

  /** Without `checkpointRevisions`, it ignores the checkpoint. */
  static async open(disk: Disk, checkpointRevisions?: number): Promise<CheckpointedStore> {
    const logged: string[] = [];
    const note = (fields: object, message: string) => void logged.push(`${message} ${JSON.stringify(fields)}`);
    const log = { ...silent, debug: note, info: note, warn: note };
    const world = { disk, checksum, log, clock: hurriedClock(), random: seededRandom(3), checkpointRevisions };
    const usesCheckpoint = checkpointRevisions !== undefined;
    const dir = await openDataDir(disk, { checksum, segmentBytes: SEGMENT_BYTES, usesCheckpoint });
    try {
      return new CheckpointedStore(world, dir, await loadWithCheckpoint(dir, world), logged);
    } catch (error) {
      await dir.close();
      throw error;
    }
  }

  private constructor(
    world: CheckpointWorld,
    dir: DataDir,
    { machine, checkpoint }: Awaited<ReturnType<typeof loadWithCheckpoint>>,
    logged: string[],
  ) {
    this.dir = dir;
    this.machine = machine;
    this.logged = logged;
    this.isFromCheckpoint = checkpoint !== undefined;
    this.pinned = pinnedSpaceOf(world, dir.state);
    this.checkpointer = new Checkpointer({
      world,
      state: dir.state,
      machine,
      loaded: checkpoint,
      pinned: this.pinned,
      isOver: () => this.isRemoved,
      onFailure: (error) => this.failures.push(error),
    });
    this.checkpointer.start();
  }

  apply(command: Command): void {
    const next = at(this.machine.applied.index + 1, 1);
    this.machine.begin({ ...next, data: encodeEnvelope(envelopeOf(command)), isAwaited: () => false });
    while (this.machine.step(1_000) === undefined) {}
  }

  /** The WAL gets no entries, so the state keeps its applied index. */
  flush(): Promise<void> {
    const { state } = this.dir;
    this.machine.save();
    return state.flush(at(state.appliedIndex, state.appliedTerm));
  }

  /** A clean stop. */
  async close(): Promise<void> {
    await this.flush();
    await this.checkpointer.stop();
    await this.checkpointer.writeLast();
    await this.dir.close();
  }

  /** Closes without a flush or a checkpoint. */
  async abandon(): Promise<void> {
    await this.checkpointer.stop();
    await this.dir.close();
  }

  describe(): string[] {
    return describeLoaded(this.machine, this.dir.state);
  }
}

/** Everything that a start has built in memory, without the numbers of keys. */
function describeLoaded(machine: StateMachine, state: StateBackend): string[] {
  const { store, lessor } = machine;
  const { keys, revision, liveKeys } = store;
  const { recordBytes, keptBytes, wantsFlush, flushed } = state;
  const lines = [JSON.stringify({ revision, liveKeys, size: keys.size, recordBytes, keptBytes, wantsFlush, flushed })];
  for (const key of keys.page(EMPTY, undefined, Infinity)) {
    const name = keys.nameOf(key);
    const records = Array.from({ length: keys.countOf(key) }, (_, i) => [
      ...[keys.mainOf(key, i), keys.subOf(key, i), keys.createOf(key, i), keys.versionOf(key, i)],
      ...[keys.bytesOf(key, i), keys.isLeased(key, i)],
      checksum(store.records.read(keys.mainOf(key, i), keys.subOf(key, i)).value),
    ]);
    const isFound = keys.find(name) === key && keys.page(name, following(name), 2).join() === `${key}`;
    lines.push(`${text(name)} ${isFound} ${lessor.leaseOf(key)} ${records.join(" ")}`);
  }
  for (const id of lessor.list()) lines.push(`${id}: ${machine.leaseKeys(id).map(text).sort()}`);
  const oldest = Math.max(1, store.compactRevision);
  for (const read of [oldest, Math.ceil((oldest + revision) / 2), revision]) {
    const all = { kind: "range", key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0), countOnly: true } as const;
    lines.push(`${finishRead(machine.startRange({ ...all, revision: read })).count} at ${read}`);
  }
  return lines;
}

/** Each pause ends in the next turn, each interval is over at once, and only the test calls `check`. */
function hurriedClock(): Clock {
  const clock = new FastClock();
  let now = 0;
  return {
    now: () => (now += 1e6),
    wallNow: () => 0,
    after: (_, callback) => clock.after(0, callback),
    every: () => ({ cancel() {} }),
    defer: (callback) => clock.defer(callback),
  };
}

/** Starts twice, with the checkpoint and without it, and expects the same. Returns whether the checkpoint was loaded. */
export async function expectLoadedEqualsRebuilt(disk: Disk): Promise<boolean> {
  const loaded = await CheckpointedStore.open(disk, 1);
  const found = loaded.describe();
  await loaded.checkpointer.scrubbed;
  expect(loaded.failures).toEqual([]);
  await loaded.abandon();
  const rebuilt = await CheckpointedStore.open(disk);
  expect(found.join("\n")).toBe(rebuilt.describe().join("\n"));
  await rebuilt.abandon();
  return loaded.isFromCheckpoint;
}

/**
 * Sends the flushed state to a follower, after `file` as the checkpoint. Expects that the follower builds the same as from
 * all records, and that its scrub agrees. Returns whether it has used the checkpoint.
 */
export async function expectReceivedEqualsRebuilt(from: CheckpointedStore, file: Uint8Array): Promise<boolean> {
  const disk = await newDisk();
  const world = { disk, checksum, log: silent, clock: hurriedClock(), random: seededRandom(4), checkpointRevisions: 1 };
  const loader = new SnapshotLoader(world);
  const snapshot = from.dir.state.snapshot();
  const onRecord = loader.record.bind(loader);
  const receiver = await SnapshotReceiver.begin(disk, { stateNumber: 2, session: 1, at: snapshot, checksum, onRecord });
  for (let sent = 0; sent < file.length; sent += 5_003) await loader.checkpoint(file.subarray(sent, sent + 5_003));
  for await (const chunk of snapshot.stream(1, true)) await receiver.chunk(chunk);
  await snapshot.close();
  const state = await receiver.finish();
  const { machine, checkpoint: loaded } = await loader.finish(state);
  const failures: unknown[] = [];
  const onFailure = (error: unknown) => void failures.push(error);
  const pinned = pinnedSpaceOf(world, state);
  const checkpointer = new Checkpointer({ world, state, machine, loaded, pinned, isOver: () => false, onFailure });
  checkpointer.start();
  await checkpointer.scrubbed;
  expect(failures).toEqual([]);
  const found = describeLoaded(machine, state).join("\n");
  expect(found).toBe(describeLoaded(await loadStateMachine(state, world), state).join("\n"));
  await state.close();
  return loaded !== undefined;
}
