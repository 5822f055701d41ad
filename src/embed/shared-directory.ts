/**
 * Several processes with one data directory, as under pm2 or `node:cluster`. One runs the replica. Each of the others is
 * a spare that listens nowhere, and takes over when the directory is free (docs/internals/design/replicas.md#routing).
 * Each process calls the voters itself. A proxy in the directory's holder would add a hop, and fail calls when it exits.
 */

import { badConfig, messageOf, StoreError } from "../base/errors.ts";
import { memberId } from "../base/ids.ts";
import type { Timer } from "../platform/clock.ts";
import { type Logger, NOT_READY } from "../platform/log.ts";
import { NodeClock } from "../platform/node/clock.ts";
import { NodeDisk } from "../platform/node/disk.ts";
import { NodeRandom } from "../platform/node/random.ts";
import { randomId } from "../raft-host/bootstrap/initial-state.ts";
import { ChangeEmitter, type ReplicaState, type Stage } from "../replica/local-replica.ts";
import { waitingState } from "../replica/readiness.ts";
import { readReplicaFile, replicaFileOf, WANTED_INTERVAL_MS, writeWanted } from "./replica-file.ts";

export interface SharedDirectoryOptions {
  readonly dir: string;
  readonly name: string;
  readonly log: Logger;
  /** Cancels only the first attempt. */
  readonly signal?: AbortSignal | undefined;
  /** For how long after `handover()` a function under a lock keeps the cluster in use. */
  readonly jobWaitMs: number;
  /** Opens the replica, or throws `DATA_DIR_IN_USE`. */
  readonly open: (signal: AbortSignal | undefined) => Promise<Stage>;
}

type Holder = ReturnType<typeof readReplicaFile>;

/** How often a waiting process reads the file, and tries the lock while a takeover is likely. */
const POLL_MS = 100;
/** A takeover is likely for this long after a change of the holder. A killed process may have the port for as long. */
const TAKEOVER_MS = 10_000;
/** How often it tries the lock after that. */
const RECHECK_MS = 1_000;
/** How often it tries the lock while the holder seems alive: a pid may be reused, or belong to another container. */
const RECHECK_ALIVE_MS = 3_000;
const WARN_AFTER_MS = 5_000;
const NO_HOLDER = "another process has the data directory, and does not say where the voters are";
const HOLDER_CHANGES = "another process is opening or closing the data directory";

/** Opens the replica, or waits for the directory if another process has the directory. Throws the other errors of `open`. */
export async function openOrWait(options: SharedDirectoryOptions): Promise<Stage> {
  try {
    return await options.open(options.signal);
  } catch (error) {
    if (!StoreError.is(error, "DATA_DIR_IN_USE")) throw error;
    if (options.signal?.aborted === true) throw new StoreError("CANCELLED", { cause: options.signal.reason });
    return new DirectoryWaiter(options);
  }
}

class DirectoryWaiter implements Stage {
  readonly #stopped = Promise.withResolvers<StoreError | undefined>();
  readonly #next = Promise.withResolvers<Stage>();
  readonly #changes = new ChangeEmitter();
  readonly stopped = this.#stopped.promise;
  readonly next = this.#next.promise;
  readonly onChange = this.#changes.add;
  readonly server = undefined;
  state: ReplicaState;
  readonly #options: SharedDirectoryOptions;
  readonly #path: string;
  readonly #clock = new NodeClock();
  #hasTakenOver = false;
  #timer: Timer | undefined;
  #attempt: Promise<void> | undefined;
  #triedAt: number;
  /** The last version of the file, and when this process first saw it in that state. */
  #seen: { readonly text?: string | undefined; readonly isRunning?: boolean; readonly at: number } = { at: -Infinity };
  /** The file was written by a process that has had the directory while this one ran. */
  #isCurrent = false;
  /** The first and the last attempt of a series in which the directory was free, and the port was not. */
  #portBusy = { since: -Infinity, until: -Infinity };
  #hasWarned = false;
  #handoverAt: number | undefined;
  #hasJobs = false;
  /** When this process has last told the holder that it needs the cluster. */
  #wantedAt = -Infinity;
  #isClosing = false;

  constructor(options: SharedDirectoryOptions) {
    this.#options = options;
    this.#path = replicaFileOf(options.dir);
    this.#triedAt = this.#clock.now();
    this.state = waitingState(options.name, memberId(randomId(new NodeRandom())), NO_HOLDER);
    options.log.info({ dir: options.dir }, "another process has the data directory: this one is a spare");
    this.#read();
    this.#timer = this.#clock.every(POLL_MS, () => this.#poll());
  }

  async bootstrap(): Promise<void> {
    throw badConfig("cannot bootstrap a cluster: another process has the data directory");
  }

  async recover(): Promise<never> {
    throw badConfig("cannot recover the cluster: another process has the data directory, so recover there");
  }

  async memberMetrics(): Promise<undefined> {}

  /** This process has no vote. If it gets the directory later, the next stage hands that one over. */
  handover(): void {
    this.#handoverAt ??= this.#clock.now();
    this.state = { ...this.state, isHandedOver: true };
    this.#changes.notify();
  }

  setHasJobs(hasJobs: boolean): void {
    this.#hasJobs = hasJobs;
  }

  async close(): Promise<void> {
    this.#isClosing = true;
    this.#timer?.cancel();
    await this.#attempt;
    if (!this.#hasTakenOver) this.#stop(undefined);
    await this.stopped;
  }

  stopNow(): void {
    void this.close();
  }

  #poll(): void {
    const holder = this.#read();
    if (holder?.isHandedOver === true) this.#sayIfWanted();
    if (this.#attempt !== undefined) return;
    const now = this.#clock.now();
    const stays = isStaying(holder);
    const isLikely = !stays && now - this.#seen.at < TAKEOVER_MS;
    if (!isLikely && now - this.#triedAt < (stays ? RECHECK_ALIVE_MS : RECHECK_MS)) return;
    this.#attempt = this.#takeOver(isLikely).finally(() => {
      this.#attempt = undefined;
      this.#triedAt = this.#clock.now();
    });
  }

  /** Otherwise a holder that drains its requests would seal the data, and keep the directory until it closes. */
  #sayIfWanted(): void {
    const now = this.#clock.now();
    const isInUse =
      this.#handoverAt === undefined || (this.#hasJobs && now - this.#handoverAt < this.#options.jobWaitMs);
    if (!isInUse || now - this.#wantedAt < WANTED_INTERVAL_MS) return;
    this.#wantedAt = now;
    writeWanted(this.#options.dir, `${this.state.id} ${now}`);
  }

  #read(): Holder {
    const holder = readReplicaFile(this.#path);
    const now = this.#clock.now();
    const isRunning = holder !== undefined && isAlive(holder.pid);
    const hasNewText = this.#seen.at > -Infinity && holder?.text !== this.#seen.text;
    const isNew = hasNewText || isRunning !== this.#seen.isRunning;
    if (isNew) this.#seen = { text: holder?.text, isRunning, at: now };
    // A file that an earlier run has left may name a cluster that no longer exists. But if it changes, or the lock stays
    // taken, then its writer is alive in another container.
    const wasCurrent = this.#isCurrent;
    this.#isCurrent ||= isRunning || hasNewText || this.#triedAt - this.#seen.at >= RECHECK_ALIVE_MS;
    if (holder !== undefined && this.#isCurrent) {
      if (isNew || !wasCurrent) this.#follow(holder);
    } else if (!this.#hasWarned && now - this.#seen.at >= WARN_AFTER_MS) {
      this.#hasWarned = true;
      this.#options.log.warn({ reason: NO_HOLDER }, NOT_READY);
    }
    return holder;
  }

  #follow(holder: NonNullable<Holder>): void {
    const { clusterId, recoveryRevision, isSuperseded, leader, members, voterUrls } = holder;
    // A holder that closes or starts is no outage: calls use the other voters, or wait for the next holder.
    let { reason } = holder;
    if (reason === "starting" || isLeaving(holder)) {
      reason = this.state.isReady || leader !== undefined ? undefined : HOLDER_CHANGES;
    }
    const role = (clusterId ?? this.state.clusterId) === undefined ? "waiting" : "spare";
    this.state = { ...this.state, role, isReady: reason === undefined, reason, leader, voterUrls };
    if (clusterId !== undefined) this.state = { ...this.state, clusterId, recoveryRevision, isSuperseded, members };
    this.#changes.notify();
  }

  async #takeOver(isLikely: boolean): Promise<void> {
    const { dir, open, log } = this.#options;
    let replica: Stage;
    try {
      // `open` first loads certificates, and repeats its warnings. But during a takeover, this probe would only keep the
      // other processes from the lock.
      if (!isLikely) await (await new NodeDisk(dir).lock()).close();
      replica = await open(undefined);
    } catch (cause) {
      if (StoreError.is(cause, "DATA_DIR_IN_USE")) return;
      const now = this.#clock.now();
      this.#portBusy = { since: now - this.#portBusy.until < TAKEOVER_MS ? this.#portBusy.since : now, until: now };
      const mayRetry = StoreError.is(cause, "ADDRESS_IN_USE") && now - this.#portBusy.since < TAKEOVER_MS;
      if (mayRetry) log.debug({ error: messageOf(cause) }, "the port is still in use");
      if (mayRetry || this.#isClosing) return;
      const error = StoreError.is(cause) ? cause : new StoreError("INTERNAL", { message: messageOf(cause), cause });
      log.error({ code: error.code, error: error.message }, "the member is stopping");
      this.#stop(error);
      return;
    }
    log.info({ dir }, "the data directory is free: this process takes over");
    this.#timer?.cancel();
    this.#hasTakenOver = true;
    this.#next.resolve(replica);
    void replica.stopped.then(this.#stopped.resolve);
  }

  #stop(error: StoreError | undefined): void {
    this.#timer?.cancel();
    this.state = { ...this.state, isReady: false, reason: error?.message ?? "closed", leader: undefined };
    this.#changes.notify();
    this.#stopped.resolve(error);
  }
}

/** Whether another live process has written the file, and is not closing. */
function isStaying(holder: Holder): boolean {
  return holder !== undefined && holder.pid !== process.pid && !isLeaving(holder) && isAlive(holder.pid);
}

function isLeaving({ reason }: NonNullable<Holder>): boolean {
  return reason === "closing" || reason === "closed";
}

function isAlive(pid: number): boolean {
  try {
    // Signal 0 only checks that the process exists.
    return pid > 0 && process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "EPERM";
  }
}
