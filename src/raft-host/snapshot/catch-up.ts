/**
 * Catch-up by snapshot, for a follower that needs entries which the leader has already compacted (thesis 5.1). The
 * follower builds the new state beside its old one, and switches with one WAL record. transfer.ts has the streams.
 * This file connects them to the Raft core.
 */
import { equalBytes } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import type { LogIndex, MemberId } from "../../base/ids.ts";
import type { World } from "../../platform/world.ts";
import { encodeConfState } from "../../raft/codec.ts";
import type { InstallSnapshot } from "../../raft/message.ts";
import type { Raft } from "../../raft/raft.ts";
import type { Ready } from "../../raft/ready.ts";
import type { StateBackend } from "../../storage/state-backend.ts";
import type { Connection } from "../../transport/network.ts";
import type { PeerMesh } from "../../transport/peer/peers.ts";
import type { Driver } from "../driver.ts";
import type { LoadedMachine } from "../state/checkpoint.ts";
import { CONF_KEY, confOf, decodeConf } from "../state/loading.ts";
import type { PinnedSpace } from "../state/pinned-space.ts";
import type { SnapshotLoader } from "./loader.ts";
import { SnapshotAcceptor, SnapshotSender } from "./transfer.ts";

export interface CatchUpOptions {
  readonly world: World;
  /** Absent if this member does not listen for other members. Then it has no followers. */
  readonly mesh: PeerMesh | undefined;
  /** A snapshot has failed when the other member has sent nothing for this many milliseconds. */
  readonly stallTimeoutMs: number;
  readonly raft: Raft;
  readonly driver: Driver;
  readonly state: () => StateBackend;
  readonly pinned: Pick<PinnedSpace, "open" | "isOverLimit">;
  /** The file of the key index's checkpoint, for a follower that gets a snapshot. It ends early if there is none. */
  readonly checkpoint: () => AsyncIterable<Uint8Array>;
  readonly applied: () => LogIndex;
  readonly isRunning: () => boolean;
  readonly isOver: () => boolean;
  readonly onSending: () => void;
  readonly onDiskFull: () => void;
  readonly onFailure: (error: unknown) => void;
}

/** A completely received state, and its state machine. */
export interface ReceivedState extends LoadedMachine {
  readonly state: StateBackend;
}

export class CatchUp {
  readonly #options: CatchUpOptions;
  readonly #sender: SnapshotSender | undefined;
  readonly #receiver: SnapshotAcceptor;
  /** A received state that is not live yet: the WAL must first have a record that names it. */
  incoming: ReceivedState | undefined;

  constructor(options: CatchUpOptions) {
    this.#options = options;
    const { world, mesh, stallTimeoutMs, raft, driver, state, applied, isOver } = options;
    this.#receiver = new SnapshotAcceptor(world, stallTimeoutMs, {
      stateNumber: () => state().stateNumber,
      // Accept no other snapshot before the switch to this one is durable.
      installing: () => this.incoming !== undefined,
      applied,
      onContact: (from) => {
        driver.advanceTicks();
        raft.leaderContact(from);
      },
      onDiskFull: options.onDiskFull,
      onReceived: (from, message, received, loader) => this.#onReceived(from, message, received, loader),
    });
    if (mesh === undefined) return;
    this.#sender = new SnapshotSender(mesh, world.clock, world.log, stallTimeoutMs, {
      term: () => driver.soft.term,
      snapshot: () => options.pinned.open({ kind: "follower" }),
      isTooMuchPinned: () => options.pinned.isOverLimit,
      checkpoint: options.checkpoint,
      confOf: async (snapshot) => decodeConf(await snapshot.read(CONF_KEY)),
      matchOf: (to) => raft.status().progress.find(({ id }) => id === to)?.match ?? 0,
      done: (to, session, status) => {
        if (isOver()) return;
        raft.snapshotSent(to, session, status);
        driver.wake();
      },
    });
  }

  /** Snapshots that followers have received. */
  get sent(): number {
    return this.#sender?.sent ?? 0;
  }

  /** The lowest index of the snapshots in flight. Their followers will need the log after it. */
  get lowestIndex(): LogIndex | undefined {
    return this.#sender?.lowestIndex();
  }

  chunksOf(to: MemberId): number {
    return this.#sender?.chunksOf(to) ?? 0;
  }

  /** Starts and aborts snapshots as the Raft core requests. */
  send(send: Ready["sendSnapshots"], abort: Ready["abortSnapshots"]): void {
    for (const { to, session } of abort) this.#sender?.abort(to, session);
    const { raft, pinned, onSending } = this.#options;
    for (const { to, session } of send) {
      if (this.#sender === undefined || pinned.isOverLimit) raft.snapshotSent(to, session, "failed");
      else {
        this.#sender.start(to, session);
        onSending();
      }
    }
  }

  accept(from: MemberId, connection: Connection): void {
    this.#receiver.accept(from, connection);
  }

  /** Call this when the WAL record for `incoming` is durable. Returns the state that is live from now on. */
  take(): ReceivedState {
    const incoming = this.incoming!;
    this.incoming = undefined;
    return incoming;
  }

  /** Resolves when an incomplete snapshot is deleted. Idempotent. */
  close(): Promise<void> {
    this.#sender?.close();
    return this.#receiver.close();
  }

  async #onReceived(
    from: MemberId,
    message: InstallSnapshot,
    state: StateBackend,
    loader: SnapshotLoader,
  ): Promise<void> {
    const { world, raft, driver, isRunning, onFailure } = this.#options;
    const loaded = await loader.finish(state);
    // A wrong configuration would change who votes, so the two copies must agree (N9).
    if (!equalBytes(encodeConfState(confOf(state)), encodeConfState(message.conf))) {
      throw new StoreError("INVALID_REQUEST", { message: "the snapshot and its header have different configurations" });
    }
    if (!isRunning()) {
      await state.close();
      return;
    }
    this.incoming = { state, ...loaded };
    try {
      driver.advanceTicks();
      raft.step(from, message);
    } catch (error) {
      onFailure(error);
      return;
    }
    const { installing } = raft;
    if (installing?.index !== message.index || installing.term !== message.snapshotTerm) {
      // The Raft core has ignored the snapshot: its log has these entries, or the sender's term is stale (N6 to N8).
      this.incoming = undefined;
      await state.close();
      await world.disk.remove(`state-${state.stateNumber}`);
    }
    driver.pump();
  }
}
