/**
 * Builds the state machine of an incoming snapshot. Most of that work is the key index. So the sender's checkpoint comes
 * before the records, if it has one, and only the later revisions are added key by key. If the checkpoint turns out to be
 * unusable, the index is built from all records.
 */
import { EMPTY } from "../../base/bytes.ts";
import { messageOf } from "../../base/errors.ts";
import type { StateMachineLoader } from "../../state-machine/loader.ts";
import { CheckpointDecoder } from "../../storage/checkpoint-file.ts";
import { mainOf, REVISION_SPACE } from "../../storage/keyspace-checksum.ts";
import type { StateBackend } from "../../storage/state-backend.ts";
import { CheckpointLoader, type CheckpointWorld, type LoadedMachine } from "../state/checkpoint.ts";
import { finishStateMachine, loadStateMachine, stateMachineLoader } from "../state/loading.ts";

export class SnapshotLoader {
  readonly #world: CheckpointWorld;
  readonly #decoder: CheckpointDecoder;
  /** `undefined` once the index checkpoint is complete, has failed, or can no longer come. */
  #incoming: CheckpointLoader | undefined;
  /** The piece that the decoder needs next, and how much of it has arrived. */
  #piece = EMPTY;
  #filled = 0;
  #checkpoint: CheckpointLoader | undefined;
  #loader: StateMachineLoader;
  /** The revisions of the snapshot that the index checkpoint must have. */
  #skipped = 0;

  constructor(world: CheckpointWorld) {
    this.#world = world;
    this.#decoder = new CheckpointDecoder(world.checksum);
    // A member without index checkpoints runs no scrub, which would verify the index.
    this.#incoming = world.checkpointRevisions === undefined ? undefined : new CheckpointLoader(world);
    this.#loader = stateMachineLoader(world);
  }

  /** Takes the next bytes of the sender's index checkpoint file. Never rejects. */
  async checkpoint(bytes: Uint8Array): Promise<void> {
    const [incoming, decoder] = [this.#incoming, this.#decoder];
    if (incoming === undefined) return;
    try {
      for (let at = 0; at < bytes.length && decoder.needed > 0;) {
        if (this.#filled === 0) this.#piece = new Uint8Array(decoder.needed);
        const next = bytes.subarray(at, at + decoder.needed - this.#filled);
        this.#piece.set(next, this.#filled);
        at += next.length;
        this.#filled = (this.#filled + next.length) % decoder.needed;
        const part = this.#filled === 0 ? decoder.take(this.#piece) : undefined;
        if (part !== undefined) incoming.take(part);
      }
      if (decoder.needed > 0) return;
      this.#loader = await incoming.finishIndex();
      this.#checkpoint = incoming;
    } catch (error) {
      this.#giveUp(error);
    }
    this.#incoming = undefined;
  }

  /** Takes the next record, in key order. */
  record(key: Uint8Array, value: Uint8Array): void {
    this.#incoming = undefined;
    const upTo = this.#checkpoint?.scan.upTo;
    if (upTo !== undefined && key[0] === REVISION_SPACE && mainOf(key) <= upTo) this.#skipped += 1;
    else this.#loader.record(key, value);
  }

  /** `state` has all records of the snapshot. */
  async finish(state: StateBackend): Promise<LoadedMachine> {
    const world = this.#world;
    if (this.#checkpoint === undefined) return { machine: await finishStateMachine(this.#loader, state, world) };
    try {
      // Up to a flushed revision, the sender only drops revisions. So the same number means the same revisions.
      const { upTo = 0, inventory } = this.#checkpoint.scan;
      if (upTo > state.flushed.highest || inventory.revisions !== this.#skipped) throw new Error("it is stale");
      const machine = await this.#checkpoint.finish(state);
      world.log.info({ revisions: this.#skipped }, "loaded the key index from the sender's checkpoint");
      return { machine, checkpoint: { weight: 0 } };
    } catch (error) {
      this.#giveUp(error);
    }
    // Two indexes would take twice the memory.
    [this.#checkpoint, this.#loader] = [undefined, stateMachineLoader(world)];
    return { machine: await loadStateMachine(state, world) };
  }

  #giveUp(error: unknown): void {
    const message = "the sender's checkpoint is unusable: building the key index from all records";
    this.#world.log.info({ error: messageOf(error) }, message);
  }
}
