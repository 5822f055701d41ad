/**
 * A checkpoint: a copy of the key index and of the state's inventory, up to some revision
 * (docs/internals/design/storage.md#checkpoint). A start loads it, and reads only the later revisions from the state.
 * It is only a cache. It is valid as long as no revision in it is dropped or rewritten, and the key space checksums of
 * the state prove that at each start.
 */
import { fail } from "../../base/assert.ts";
import { concatBytes, EMPTY, encodeUtf8, equalBytes } from "../../base/bytes.ts";
import { messageOf } from "../../base/errors.ts";
import { VERSION } from "../../base/version.ts";
import type { Resources, World } from "../../platform/world.ts";
import { StateMachineLoader } from "../../state-machine/loader.ts";
import { encodeCluster } from "../../state-machine/records.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import {
  type CheckpointPart,
  checkpointDirectory,
  checkpointPath,
  readCheckpoint,
} from "../../storage/checkpoint-file.ts";
import type { DataDir } from "../../storage/data-dir.ts";
import type { StateBackend } from "../../storage/state-backend.ts";
import { type Inventory, StateScan } from "../../storage/state-inventory.ts";
import { finishStateMachine, loadInSlices, loadStateMachine } from "./loading.ts";

const KIND = { start: 1, inventory: 2, keys: 3, leases: 4, cluster: 5 } as const;
const FORMAT = 1;
const SEED_BYTES = 8;
/** The keys are saved as they are in memory. So only the same release, with the same byte order, may load them. */
const WRITER = concatBytes([new Uint8Array(Uint32Array.of(FORMAT).buffer), encodeUtf8(VERSION)]);
/** A start needs as long for this many bytes of values as for one more revision. */
const BYTES_PER_REVISION = 4_096;

export type CheckpointWorld = Pick<
  World,
  "disk" | "clock" | "checksum" | "log" | "random" | "hashSeed" | "checkpointRevisions"
> &
  Resources;

export interface LoadedCheckpoint {
  /** The work of reading its revisions at a start (`weightOf`). 0 if it is not on this member's disk: the index came with a snapshot, or from a replay. */
  readonly weight: number;
}

export interface LoadedMachine {
  readonly machine: StateMachine;
  /** The checkpoint from which the key index was loaded, if any. */
  readonly checkpoint?: LoadedCheckpoint | undefined;
}

/** The work of reading these revisions at a start, in revisions with short values. */
export function weightOf({ revisions, revisionBytes }: Pick<Inventory, "revisions" | "revisionBytes">): number {
  return revisions + revisionBytes / BYTES_PER_REVISION;
}

/**
 * The parts of an index checkpoint of the flushed state, with `undefined` where the caller may pause. Stop as soon as
 * `state.rewrites` changes. Returns `undefined` if the state cannot be saved before the next flush has completed.
 */
export function checkpointOf(
  state: StateBackend,
  machine: StateMachine,
): Iterable<CheckpointPart | undefined> | undefined {
  const inventory = state.encodeInventory();
  if (inventory === undefined) return undefined;
  const { revisions, highest } = state.flushed;
  const index = machine.saveIndex(highest);
  return (function* () {
    yield { kind: KIND.start, bytes: concatBytes([machine.store.keys.seed, WRITER]) };
    yield { kind: KIND.cluster, bytes: encodeCluster(machine.clusterId) };
    for (const bytes of inventory) yield { kind: KIND.inventory, bytes };
    let step = index.next();
    for (; step.done !== true; step = index.next()) {
      yield step.value && { kind: KIND[step.value.kind], bytes: step.value.bytes };
    }
    if (step.value !== revisions) fail("checkpoint", `the index has ${step.value} revisions, the state ${revisions}`);
  })();
}

/** Loads the state machine from the index checkpoint if that works, and otherwise from all records. */
export async function loadWithCheckpoint(
  { state, hasCheckpoint }: Pick<DataDir, "state" | "hasCheckpoint">,
  world: CheckpointWorld,
): Promise<LoadedMachine> {
  const { disk, log, checkpointRevisions = Infinity } = world;
  if (hasCheckpoint) {
    try {
      return await loadCheckpoint(state, world);
    } catch (error) {
      // If the state itself is corrupt, the scan below finds that again.
      log.warn(
        { error: messageOf(error) },
        "the checkpoint is stale or unusable: building the key index from all records",
      );
      await disk.remove(checkpointDirectory(state.path)).catch(() => {});
      await state.verifyTables();
    }
  }
  const machine = await loadStateMachine(state, world);
  if (!hasCheckpoint && weightOf(state.flushed) >= checkpointRevisions) {
    log.info({ revisions: state.flushed.revisions }, "there was no checkpoint: built the key index from all records");
  }
  return { machine };
}

async function loadCheckpoint(state: StateBackend, world: CheckpointWorld): Promise<LoadedMachine> {
  const checkpoint = new CheckpointLoader(world);
  for await (const part of readCheckpoint(world.disk, checkpointPath(state.path), world.checksum))
    checkpoint.take(part);
  const { scan } = checkpoint;
  const { revisions } = scan.inventory;
  const weight = weightOf(scan.inventory);
  const loader = await checkpoint.finishIndex();
  await state.scan((key, value) => loader.record(key, value), scan);
  const machine = await checkpoint.finish(state);
  world.log.info({ revisions, later: scan.inventory.revisions - revisions }, "loaded the key index from a checkpoint");
  return { machine, checkpoint: { weight } };
}

/** Builds a state machine from the parts of an index checkpoint and the later records. Each method throws if they do not fit. */
export class CheckpointLoader {
  readonly scan: StateScan = new StateScan();
  readonly #world: CheckpointWorld;
  #started: StateMachineLoader | undefined;
  #cluster = EMPTY;

  constructor(world: CheckpointWorld) {
    this.#world = world;
  }

  get #loader(): StateMachineLoader {
    return this.#started ?? fail("checkpoint", "it has no start");
  }

  take({ kind, bytes }: CheckpointPart): void {
    if (kind === KIND.start) {
      if (!equalBytes(bytes.subarray(SEED_BYTES), WRITER)) throw new Error("another release has written it");
      this.#started = new StateMachineLoader(bytes.slice(0, SEED_BYTES));
    } else if (kind === KIND.cluster) this.#cluster = bytes;
    else if (kind === KIND.inventory) this.scan.load(bytes);
    else this.#loader.loadIndex({ kind: kind === KIND.keys ? "keys" : "leases", bytes });
  }

  /** Call this after the last part. Returns the loader for the records that the index checkpoint lacks. */
  async finishIndex(): Promise<StateMachineLoader> {
    await loadInSlices(this.#world.clock, (budget) => this.#loader.finishIndex(budget));
    return this.#loader;
  }

  /** Call this after the last record. */
  async finish(state: StateBackend): Promise<StateMachine> {
    const machine = await finishStateMachine(this.#loader, state, this.#world);
    // The key space checksums do not cover the content of revisions that are not in blocks.
    if (!equalBytes(this.#cluster, encodeCluster(machine.clusterId))) throw new Error("it belongs to another cluster");
    return machine;
  }
}
