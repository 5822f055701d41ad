/**
 * Builds the state that a chain of backups gives: it loads the snapshot, and applies the log
 * (docs/internals/design/backups.md#log-shipping).
 */

import type { ChainContent } from "../../backup/catalog.ts";
import type { LoggedEntry } from "../../backup/log-object.ts";
import { StoreError } from "../../base/errors.ts";
import { logIndex } from "../../base/ids.ts";
import type { Clock } from "../../platform/clock.ts";
import { limitsOf } from "../../platform/limits.ts";
import type { Resources, World } from "../../platform/world.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import { readSnapshotFile, type SnapshotHead } from "../../storage/snapshot-file.ts";
import { createState, StateBackend, type StateRecord, statePath } from "../../storage/state-backend.ts";
import { finishStateMachine, LOAD_STEPS_PER_SLICE, stateMachineLoader } from "../state/loading.ts";
import { RECLAIM_THRESHOLD_BYTES } from "../state/reclaimer.ts";

/** No member has a state with this number. */
const STATE_NUMBER = 0;
/** What a request costs besides the steps that the state machine counts. */
const STEPS_PER_REQUEST = 8;
/**
 * Removing compacted records visits every key, and a log may have thousands of compactions. So it waits until the state
 * has grown by this factor, in memory or on the disk.
 */
const GROWTH_PER_COMPACTION = 9 / 8;
/** The number of records or keys that a compaction visits in one iteration of the event loop. */
const COMPACTION_STEPS = 1_000;

export type ReplayWorld = Pick<World, "disk" | "checksum" | "clock" | "random" | "hashSeed"> & Resources;

export interface Replayed {
  /** Flushed. The caller must close it. */
  readonly state: StateBackend;
  readonly machine: StateMachine;
  /** That of the snapshot. */
  readonly head: SnapshotHead;
}

/**
 * `world.disk` must be empty. Each entry keeps its index and its term, and must give the state hash that it gave in the
 * cluster. Throws `SNAPSHOT_CORRUPT`, `FORMAT_TOO_NEW`, and the errors of the disk and of `chain`.
 */
export async function replay(world: ReplayWorld, chain: ChainContent): Promise<Replayed> {
  const { disk, checksum, clock } = world;
  const { flushBytes, valueCacheBytes } = limitsOf(world);
  const loader = stateMachineLoader(world);
  let head: SnapshotHead | undefined;

  async function* records(): AsyncGenerator<readonly StateRecord[], void, undefined> {
    const reading = readSnapshotFile(chain.file, checksum);
    let next = await reading.next();
    for (; next.done !== true; next = await reading.next()) {
      for (const [key, payload] of next.value) loader.record(key, payload);
      yield next.value;
    }
    head = next.value;
    if (head.index !== chain.base.index || head.term !== chain.base.term) {
      throw corrupt("the backup is not the one that its name says");
    }
  }

  const inventory = await createState(disk, statePath(STATE_NUMBER), chain.base, records(), checksum);
  const state = await StateBackend.open({ disk, stateNumber: STATE_NUMBER, checksum, inventory, valueCacheBytes });
  try {
    const machine = await finishStateMachine(loader, state, world);
    let compacted: Size = { memoryBytes: 0, diskBytes: 0 };
    let steps = 0;
    for await (const entries of chain.log) {
      for (const entry of entries) {
        begin(machine, entry);
        for (let isDone = false; !isDone;) {
          isDone = machine.step(LOAD_STEPS_PER_SLICE)?.isLast === true;
          steps += LOAD_STEPS_PER_SLICE - machine.budget.left + STEPS_PER_REQUEST;
          if (steps < LOAD_STEPS_PER_SLICE) continue;
          steps = 0;
          await new Promise<void>((resolve) => clock.defer(resolve));
        }
        if (machine.stateHash !== entry.stateHash) {
          throw corrupt(`entry ${entry.index} of the backup gives another state than it gave in the cluster`);
        }
        if (state.bufferedBytes >= flushBytes) await flush(state, machine);
        if (machine.compactionPending && hasGrown(compacted, sizeOf(state, machine))) {
          await compact(state, machine, clock, flushBytes);
          compacted = sizeOf(state, machine);
        }
      }
    }
    await flush(state, machine);
    return { state, machine, head: head! };
  } catch (error) {
    await state.close().catch(() => {});
    throw error;
  }
}

function flush(state: StateBackend, machine: StateMachine): Promise<void> {
  machine.save();
  return state.flush(machine.applied);
}

/** Removes compacted records, as the cluster has done. Otherwise a replay would need room for the whole history of its log. */
async function compact(state: StateBackend, machine: StateMachine, clock: Clock, flushBytes: number): Promise<void> {
  while (!machine.compactStep(COMPACTION_STEPS)) {
    if (state.bufferedBytes >= flushBytes) await flush(state, machine);
    await new Promise<void>((resolve) => clock.defer(resolve));
  }
  await flush(state, machine);
  if (state.droppedBytes >= RECLAIM_THRESHOLD_BYTES) await state.reclaim();
}

interface Size {
  readonly memoryBytes: number;
  readonly diskBytes: number;
}

function sizeOf({ recordBytes }: StateBackend, { store, lessor }: StateMachine): Size {
  return { memoryBytes: store.indexBytes + lessor.leaseBytes, diskBytes: recordBytes };
}

function hasGrown(before: Size, now: Size): boolean {
  return (
    now.memoryBytes >= GROWTH_PER_COMPACTION * before.memoryBytes ||
    now.diskBytes >= GROWTH_PER_COMPACTION * before.diskBytes
  );
}

function begin(machine: StateMachine, { index, term, data }: LoggedEntry): void {
  const { applied, generation } = machine;
  // The log of a new generation begins at a much higher index.
  if (generation.isSealed && index > applied.index + 1) machine.skipTo({ index: logIndex(index - 1), term });
  else if (index !== applied.index + 1) throw corrupt(`entry ${index} of the backup comes after ${applied.index}`);
  machine.begin({ index, term, data, isAwaited: () => false });
}

function corrupt(what: string): StoreError {
  return new StoreError("SNAPSHOT_CORRUPT", { message: `quorate: ${what}` });
}
