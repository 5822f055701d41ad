/** Publishes this member's name and URLs to the cluster. */
import { StoreError } from "../../base/errors.ts";
import type { Clock } from "../../platform/clock.ts";
import type { Disk } from "../../platform/disk.ts";
import type { Logger } from "../../platform/log.ts";
import { recordOwnUrl } from "../../raft-host/membership/own-address.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { Bootstrap, RaftHostWorld } from "../../raft-host/options.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";

const ATTEMPT_TIMEOUT_MS = 5_000;

export interface PublisherOptions {
  readonly name: string;
  readonly bootstrap: Bootstrap;
  readonly clock: Clock;
  readonly disk: Disk;
  readonly log: Logger;
  readonly heartbeatIntervalMs: number;
  readonly raftHost: Pick<
    RaftHost,
    "id" | "peerUrl" | "isRunning" | "soft" | "machine" | "linearizable" | "propose" | "changeMembers"
  >;
  /** Set with the autopilot. The other members then learn this member's address without its record. */
  readonly addressOf?: RaftHostWorld["addressOf"];
  /** Undefined while the member does not listen for clients yet. Empty if it never will. */
  readonly clientUrls: () => readonly string[] | undefined;
}

export class Publisher implements RaftHostObserver {
  readonly #options: PublisherOptions;
  #busy = false;
  #peerUrlSettled = false;

  constructor(options: PublisherOptions) {
    this.#options = options;
  }

  onRoleChange(): void {
    this.publish();
  }

  /** The first entry of the log may have replaced this member's record with the leader's version of it. */
  onTermApplied(): void {
    this.publish();
  }

  /** Call this when the member's addresses are known. */
  publish(): void {
    const { name, bootstrap, clock, raftHost, clientUrls } = this.#options;
    if (this.#busy || !raftHost.isRunning || raftHost.soft.leader === undefined) return;
    const { id } = raftHost;
    const mine = raftHost.machine.members().find((member) => member.id === id);
    if (mine === undefined) return;
    const deadline = clock.now() + ATTEMPT_TIMEOUT_MS;
    // A static cluster knows every peer address. A member that joins must record its own.
    const ownUrl = bootstrap.kind === "static" ? undefined : raftHost.peerUrl;
    if (ownUrl !== undefined && !this.#peerUrlSettled) {
      const settled = this.#recordPeerUrl(ownUrl, deadline).then(() => {
        this.#peerUrlSettled = true;
      });
      this.#recheckAfter(settled, 0);
      return;
    }
    const urls = clientUrls();
    if (mine.name === name && (urls === undefined || urls.length === 0 || sameList(mine.clientUrls, urls))) return;
    if (urls !== undefined)
      this.#recheckAfter(raftHost.propose({ kind: "memberPublish", id, name, clientUrls: urls }, deadline));
  }

  /** Runs after the start until it has succeeded once. Later changes of the address come from an operator. */
  async #recordPeerUrl(peerUrl: string, deadline: number): Promise<void> {
    const { disk, log, raftHost, addressOf } = this.#options;
    // An operator's change may be in the log but not yet applied.
    await raftHost.linearizable(deadline);
    const { id, machine } = raftHost;
    const recorded = machine.members().find((member) => member.id === id)?.peerUrls ?? [];
    const record = (peerUrls: readonly string[]): Promise<unknown> =>
      raftHost.changeMembers(
        { kind: "memberUpdate", id, peerUrls },
        [{ action: "updateNode", id }],
        deadline,
        undefined,
      );
    const update = async (url: string): Promise<unknown> => {
      if (!machine.members().some((member) => member.id !== id && member.peerUrls.includes(url))) return record([url]);
      // Give up the old address, or two members that have exchanged their addresses would wait for each other.
      if (addressOf !== undefined && recorded.length > 0) await record([]);
      throw new StoreError("PEER_URL_EXISTS");
    };
    await recordOwnUrl(peerUrl, { disk, log, recorded, update });
  }

  /** After the attempt, checks again whether everything is published. */
  #recheckAfter(attempt: Promise<unknown>, afterMs: number = this.#options.heartbeatIntervalMs): void {
    this.#busy = true;
    const again = (ms: number) => (): void => {
      this.#busy = false;
      this.#options.clock.after(ms, () => this.publish());
    };
    attempt.then(again(afterMs), again(this.#options.heartbeatIntervalMs));
  }
}

function sameList(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((item, i) => item === b[i]);
}
