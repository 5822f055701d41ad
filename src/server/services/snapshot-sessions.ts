/**
 * Snapshots for backups: streams a copy of this member's state to clients, one part per request. While a session is
 * open, the disk frees nothing. So a session ends if its client is too slow, if it pins too much space, and after an
 * hour in any case.
 */
import { type Abortable, onceAborted } from "../../base/abort.ts";
import { EMPTY, viewOf } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { revision } from "../../base/ids.ts";
import { VERSION } from "../../base/version.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "../../platform/clock.ts";
import type { Random } from "../../platform/random.ts";
import type { SnapshotRequest } from "../../protocol/requests.ts";
import type { SnapshotPartResult } from "../../protocol/responses.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { snapshotHeadOf } from "../../raft-host/snapshot/head.ts";
import { tooMuchPinned } from "../../raft-host/state/pinned-space.ts";
import { snapshotPieces } from "../../storage/snapshot-file.ts";
import type { StateSnapshot } from "../../storage/state-backend.ts";

const SESSIONS_MAX = 4;
/** A session expires after this long without a request. */
const IDLE_MS = 30_000;
/** The maximum lifetime of a session. */
const LIFETIME_MS = 3_600_000;

export interface SnapshotSessionsHost {
  readonly clock: Clock;
  readonly random: Random;
  readonly raftHost: Pick<RaftHost, "id" | "peerClusterId" | "pinned" | "snapshot" | "soft" | "stateBytes">;
  /** The maximum lifetime of a session. Default: an hour. */
  readonly lifetimeMs?: number | undefined;
}

interface SnapshotSession {
  readonly id: number;
  readonly state: StateSnapshot;
  readonly revision: number;
  readonly estimatedBytes: number;
  readonly pieces: AsyncIterator<Uint8Array, void, undefined>;
  readonly lifetime: Timer;
  idle: Timer;
  part: number;
  /** A part is being read. */
  busy: boolean;
  closed: boolean;
}

export class SnapshotSessions implements RaftHostObserver {
  readonly #host: SnapshotSessionsHost;
  readonly #sessions = new Map<number, SnapshotSession>();
  /**
   * When a client last received a complete snapshot, as Unix time in milliseconds. 0 if none has since the member
   * started. A snapshot does not count if this member has no leader, because it may lack newer writes.
   */
  lastBackupAt = 0;
  /** The last sessions that have ended because they pinned too much. Their clients learn the reason with their next request. */
  #evicted: readonly number[] = [];
  #opening = 0;
  #stopped = false;

  constructor(host: SnapshotSessionsHost) {
    this.#host = host;
  }

  /** Open sessions. */
  get count(): number {
    return this.#sessions.size;
  }

  /**
   * Returns the next part, which overwrites the bytes of the last one. If the signal aborts, the session is closed. Throws `TOO_MANY_REQUESTS` if four sessions are
   * open, `UNAVAILABLE` if readers pin too much space, and `INVALID_REQUEST` if the session is closed or the part is out
   * of order.
   */
  async handle(request: SnapshotRequest, signal: Abortable | undefined): Promise<SnapshotPartResult> {
    if (request.session === undefined) return this.#part(await this.#open(), signal);
    const session = this.#sessions.get(request.session);
    if (request.close === true) {
      if (session !== undefined) this.#close(session);
      return this.#result(session, EMPTY, true);
    }
    if (session === undefined) throw this.#endOf(request.session, "this snapshot session has timed out, or was closed");
    if (session.busy || request.part !== session.part) {
      throw invalid("the chunks of a snapshot must be requested in order, one at a time");
    }
    return this.#part(session, signal);
  }

  stop(): void {
    this.#stopped = true;
    for (const session of [...this.#sessions.values()]) this.#close(session);
  }

  async #open(): Promise<SnapshotSession> {
    if (this.#sessions.size + this.#opening >= SESSIONS_MAX) throw new StoreError("TOO_MANY_REQUESTS");
    if (this.#host.raftHost.pinned.isOverLimit) throw tooMuchPinned();
    this.#opening += 1;
    let session: SnapshotSession | undefined;
    const end = (): void => session && this.#evict(session);
    try {
      session = await this.#begin(await this.#host.raftHost.snapshot({ kind: "optional", end }));
      return session;
    } finally {
      this.#opening -= 1;
    }
  }

  async #begin(state: StateSnapshot): Promise<SnapshotSession> {
    const { clock, random, raftHost } = this.#host;
    try {
      const head = await snapshotHeadOf(state, raftHost);
      const estimatedBytes = Math.max(1, await raftHost.stateBytes());
      // The member may have stopped in the meantime.
      if (this.#stopped) throw new StoreError("STOPPED");
      let id: number;
      do id = viewOf(random.bytes(4)).getUint32(0);
      while (this.#sessions.has(id));
      const session: SnapshotSession = {
        id,
        state,
        revision: head.revision,
        estimatedBytes,
        pieces: snapshotPieces(head, state)[Symbol.asyncIterator](),
        lifetime: clock.after(this.#host.lifetimeMs ?? LIFETIME_MS, () => this.#close(session)),
        idle: this.#idle(id),
        part: 0,
        busy: false,
        closed: false,
      };
      this.#sessions.set(id, session);
      return session;
    } catch (error) {
      await state.close();
      throw error;
    }
  }

  async #part(session: SnapshotSession, signal: Abortable | undefined): Promise<SnapshotPartResult> {
    session.busy = true;
    session.idle.cancel();
    const forget = onceAborted(signal, () => this.#close(session));
    try {
      if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
      const next = await session.pieces.next();
      if (this.#stopped) throw new StoreError("STOPPED");
      if (session.closed) throw this.#endOf(session.id, "this snapshot took too long, or was cancelled");
      session.part += 1;
      session.busy = false;
      session.idle = this.#idle(session.id);
      const isLast = next.done === true;
      if (isLast) {
        this.#close(session);
        if (this.#host.raftHost.soft.leader !== undefined) this.lastBackupAt = this.#host.clock.wallNow();
      }
      return this.#result(session, isLast ? EMPTY : next.value, isLast);
    } catch (error) {
      this.#close(session);
      throw error;
    } finally {
      forget();
    }
  }

  #evict(session: SnapshotSession): void {
    if (session.closed) return;
    this.#evicted = [...this.#evicted, session.id].slice(-SESSIONS_MAX);
    this.#close(session);
  }

  #endOf(id: number, otherwise: string): StoreError {
    return this.#evicted.includes(id) ? tooMuchPinned() : invalid(otherwise);
  }

  #result(session: SnapshotSession | undefined, bytes: Uint8Array, isLast: boolean): SnapshotPartResult {
    return {
      kind: "snapshot",
      revision: revision(session?.revision ?? 0),
      session: session?.id ?? 0,
      bytes,
      isLast,
      estimatedBytes: session?.estimatedBytes ?? 1,
      version: VERSION,
    };
  }

  #idle(id: number): Timer {
    return pauseAwareTimeout(this.#host.clock, IDLE_MS, () => {
      const session = this.#sessions.get(id);
      if (session !== undefined) this.#close(session);
    });
  }

  #close(session: SnapshotSession): void {
    if (session.closed) return;
    session.closed = true;
    this.#sessions.delete(session.id);
    session.lifetime.cancel();
    session.idle.cancel();
    // First close the iterator, which finishes its current read, then close the state.
    void Promise.resolve(session.pieces.return?.())
      .catch(() => {})
      .then(() => session.state.close())
      .catch(() => {});
  }
}

function invalid(why: string): StoreError {
  return new StoreError("INVALID_REQUEST", { message: `quorate: ${why}` });
}
