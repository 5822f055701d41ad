/**
 * Split-brain protection for a cluster that has grown from one member. If that member loses its data, it knows no peer
 * to check with, and bootstraps a second cluster: then one lock can have two holders. But the members of its old
 * cluster still dial its address. So a lone member stops when a peer with data dials it for another cluster, and has
 * proved that it knows the secret. An empty one listens for such a peer before it serves.
 */

import { StoreError } from "../../base/errors.ts";
import { formatId, type MemberId } from "../../base/ids.ts";
import { shellWord } from "../../base/shell-word.ts";
import { type Clock, sleep } from "../../platform/clock.ts";
import type { Disk } from "../../platform/disk.ts";
import type { Logger } from "../../platform/log.ts";
import type { SoftState } from "../../raft/ready.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import type { Peer } from "../../transport/peer/handshake.ts";

/** The name of a marker directory in the data directory. It exists if the member has stopped for this reason. */
const MARKER = "second-cluster";
/** Long enough for a peer to dial each of two addresses. */
const LISTEN_MS = 10_000;
/** Peers redial a lost member within a second. Each first start waits this long, so it is short. */
const EMPTY_LISTEN_MS = 1_600;

export interface SecondClusterOptions {
  readonly name: string;
  readonly clock: Clock;
  readonly disk: Disk;
  readonly log: Logger;
  readonly raftHost: {
    readonly id: MemberId;
    readonly soft: SoftState;
    readonly machine: StateMachine;
    readonly isRunning: boolean;
    readonly stopped: Promise<unknown>;
    linearizable(deadline: number): Promise<void>;
    fail(reason: unknown): void;
  };
}

export class SecondClusterGuard {
  readonly #options: SecondClusterOptions;
  #isStopping = false;

  constructor(options: SecondClusterOptions) {
    this.#options = options;
  }

  /** Whether this member is its cluster's only one. After a restart, it knows that only once it has applied its log. */
  get isAlone(): boolean {
    const { id, soft, machine } = this.#options.raftHost;
    // The members of the last generation dial its founder, and learn from the autopilot that they are replaced.
    if (machine.generation.number > 1) return false;
    if (soft.role !== "leader" || machine.applied.term !== soft.term) return false;
    return machine.members().every((member) => member.id === id);
  }

  /**
   * An authenticated peer has dialled, and is not a member. Its cluster has another id, or this member runs on a copy
   * of its data from before the peer was added.
   */
  dialled({ id, incarnation }: Peer): void {
    const { name, disk, raftHost } = this.#options;
    // A peer without data serves no clients. Its options may just have a wrong address.
    if (incarnation === 0 || !this.isAlone || raftHost.machine.removedMembers.has(id)) return;
    if (this.#isStopping || !raftHost.isRunning) return;
    this.#isStopping = true;
    const stop = (): void => raftHost.fail(secondCluster(name, id));
    disk.makeDirectory(MARKER).then(stop, stop);
  }

  /**
   * Call this before the only voter serves clients. `mayReplaceLostMember`: the peers of a lost member may dial this
   * one's address, and no autopilot has looked for them.
   */
  async listenFirst(mayReplaceLostMember: boolean): Promise<void> {
    const { disk, log, raftHost } = this.#options;
    // A service manager restarts a member that has stopped, and each start would serve clients until the next dial.
    if (await disk.exists(MARKER)) {
      log.warn(
        { waitMs: LISTEN_MS },
        "another cluster has connected to this member before: waiting to see if it connects again",
      );
      await this.#listen(LISTEN_MS);
      if (raftHost.isRunning) await disk.remove(MARKER);
    } else if (mayReplaceLostMember && (await this.#isEmpty())) await this.#listen(EMPTY_LISTEN_MS);
  }

  /** A new directory would not do, because the process may die while it listens. */
  async #isEmpty(): Promise<boolean> {
    const { clock, raftHost } = this.#options;
    // After a crash, only the log may have the writes.
    if (raftHost.machine.revision === 1) await raftHost.linearizable(clock.now() + EMPTY_LISTEN_MS).catch(() => {});
    return raftHost.machine.revision === 1;
  }

  async #listen(ms: number): Promise<void> {
    const { clock, raftHost } = this.#options;
    await Promise.race([sleep(clock, ms), raftHost.stopped]);
    if (this.#isStopping) await raftHost.stopped;
  }
}

function secondCluster(name: string, peer: MemberId): StoreError {
  const message =
    `quorate: this member is alone, but member ${formatId(peer)} expects a member of its own cluster at this address. ` +
    "This member stops, because it may be a second cluster that has lost the data of the first. " +
    `If so, run \`quorate member replace ${shellWord(name)}\` on the first cluster, and join it with an empty directory. ` +
    "Otherwise stop the other member, or correct its addresses (docs/operations/troubleshooting.md#split-brain)";
  return new StoreError("CLUSTER_MISMATCH", { message, details: { peer: formatId(peer) } });
}
