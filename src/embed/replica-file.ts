/**
 * The file `lock/replica`. The process that has a data directory writes it. Other processes with the same directory
 * read it, and so find the voters (shared-directory.ts). It is small and rarely changes, so all I/O is synchronous: no write may
 * still be in flight when the next process takes the lock.
 *
 * And the file `lock/wanted`, with which those processes tell a holder that shuts down that they still need the cluster.
 * Only a change of its text counts. So a process that dies needs no cleanup, and no clock or process id is compared.
 */

import { toHex } from "../base/bytes.ts";
import { messageOf } from "../base/errors.ts";
import type { Timer } from "../platform/clock.ts";
import { type Disk, withoutLock } from "../platform/disk.ts";
import { LOCK } from "../platform/node/directory-lock.ts";
import { absolutePath, readText, replaceText } from "../platform/node/files.ts";
import type { World } from "../platform/world.ts";
import type { LocalReplica, ReplicaState } from "../replica/local-replica.ts";

export interface ReplicaRecord
  extends Pick<ReplicaState, "clusterId" | "leader" | "members" | "reason" | "voterUrls" | "isHandedOver">,
    Pick<ReplicaState, "recoveryRevision" | "isSuperseded"> {
  readonly pid: number;
  /** The secret for `voterUrls`, if the replica has no peer port. */
  readonly secret?: string | undefined;
}

const FORMAT = 1;
const NO_REPLICA = { clusterId: undefined, leader: undefined, members: [], voterUrls: [] };
/** On Windows, a file cannot be replaced while another process reads it. */
const RETRY_MS = 100;
/** How often a process that needs the cluster changes `lock/wanted`, and how often the holder reads it. */
export const WANTED_INTERVAL_MS = 250;
/** For how long a change counts. */
const WANTED_MS = 2_000;

export function replicaFileOf(dir: string): string {
  return absolutePath(dir, LOCK, "replica");
}

const wantedFileOf = (dir: string): string => absolutePath(dir, LOCK, "wanted");

/** Call this every `WANTED_INTERVAL_MS`, each time with a new text. */
export function writeWanted(dir: string, text: string): void {
  try {
    replaceText(wantedFileOf(dir), text);
  } catch {
    // Another process writes the file at the same time, or the next call succeeds.
  }
}

function readWanted(dir: string): string {
  try {
    return readText(wantedFileOf(dir));
  } catch {
    return "";
  }
}

/** Undefined if the file is missing, corrupt or of another format. */
export function readReplicaFile(path: string): (ReplicaRecord & { readonly text: string }) | undefined {
  try {
    const text = readText(path);
    const { format, ...record } = JSON.parse(text, (_, value) =>
      typeof value?.bigint === "string" ? BigInt(value.bigint) : value,
    );
    return format === FORMAT ? { ...record, text } : undefined;
  } catch {
    return undefined;
  }
}

/** Writes the file while this process has the lock of the directory. */
export class ReplicaFileWriter {
  /** Start the replica with this disk. */
  readonly disk: Disk;
  /** The `localSecret` of a replica without a peer port. Only a user who can read the data directory gets it. */
  readonly secret: string | undefined;
  readonly #dir: string;
  readonly #path: string;
  readonly #world: World;
  #isLocked = false;
  #text = "";
  #retry: Timer | undefined;
  #wanted: { readonly text: string; readonly readAt: number; readonly changedAt: number } | undefined;

  constructor(dir: string, world: World, hasPeerPort: boolean) {
    this.#dir = dir;
    this.#path = replicaFileOf(dir);
    this.#world = world;
    this.secret = hasPeerPort ? undefined : toHex(world.random.bytes(32));
    const lock: Disk["lock"] = async () => {
      const held = await world.disk.lock();
      this.#isLocked = true;
      this.#set({ ...NO_REPLICA, reason: "starting" });
      return {
        close: () => {
          // The replica may have failed, and its process may live on.
          this.#set({ ...NO_REPLICA, reason: "closing" });
          this.#isLocked = false;
          this.#retry?.cancel();
          return held.close();
        },
      };
    };
    this.disk = { ...withoutLock(world.disk), lock };
  }

  follow(replica: LocalReplica): void {
    const update = (): void => {
      const { role, clusterId, leader, members, reason, voterUrls, localUrl, peerUrl = localUrl } = replica.state;
      const own = role === "voter" && replica.server !== undefined && peerUrl !== undefined ? [peerUrl] : [];
      const { isHandedOver, recoveryRevision, isSuperseded } = replica.state;
      const cluster = { clusterId, recoveryRevision, isSuperseded, leader, members, voterUrls: [...own, ...voterUrls] };
      this.#set({ ...cluster, reason, isHandedOver, secret: this.secret });
    };
    replica.onChange(update);
    update();
  }

  /** Whether another process with this directory still needs the cluster. Call this regularly after `handover()`. */
  readonly isWanted = (): boolean => {
    const now = this.#world.clock.now();
    let last = this.#wanted;
    if (last === undefined || now - last.readAt >= WANTED_INTERVAL_MS) {
      const text = readWanted(this.#dir);
      const changedAt = last !== undefined && text !== last.text ? now : (last?.changedAt ?? -Infinity);
      last = this.#wanted = { text, readAt: now, changedAt };
    }
    return now - last.changedAt < WANTED_MS;
  };

  #set(record: Omit<ReplicaRecord, "pid">): void {
    const text = JSON.stringify({ format: FORMAT, pid: process.pid, ...record }, (_, value) =>
      typeof value === "bigint" ? { bigint: String(value) } : value,
    );
    if (text === this.#text) return;
    this.#text = text;
    this.#write();
  }

  #write(): void {
    if (!this.#isLocked) return;
    const { clock, log } = this.#world;
    this.#retry?.cancel();
    try {
      replaceText(this.#path, this.#text);
    } catch (error) {
      log.debug({ error: messageOf(error) }, "could not tell the other processes where the voters are");
      this.#retry = clock.after(RETRY_MS, () => this.#write());
    }
  }
}
