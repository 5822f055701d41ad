/**
 * Snapshot transfer: streams the last flushed state to a follower, over a dedicated connection (thesis 5.1). The
 * receiver acknowledges each chunk, builds the new state beside its old one, and switches with one WAL record
 * (docs/internals/spec/member.md#storage). After a crash, the receiver has either the old state or the new one.
 */

import { exponentialBackoff } from "../../base/backoff.ts";
import { isError, StoreError } from "../../base/errors.ts";
import { formatId, type LogIndex, type MemberId, type Term } from "../../base/ids.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "../../platform/clock.ts";
import { limitsOf } from "../../platform/limits.ts";
import type { Logger } from "../../platform/log.ts";
import type { World } from "../../platform/world.ts";
import { isMember } from "../../raft/membership.ts";
import type { ConfState } from "../../raft/membership-types.ts";
import type { InstallSnapshot } from "../../raft/message.ts";
import { SnapshotReceiver } from "../../storage/snapshot-stream.ts";
import type { StateBackend, StateSnapshot } from "../../storage/state-backend.ts";
import type { Connection } from "../../transport/network.ts";
import type { PeerMesh } from "../../transport/peer/peers.ts";
import { decodeSnapshotHeader, encodeSnapshotHeader } from "../bootstrap/hello.ts";
import { SnapshotLoader } from "./loader.ts";

/** The maximum number of 64 KiB chunks in flight, so that the receiver has the next one while it writes. */
const WINDOW = 32;
const FRAME = { header: 0, chunk: 1, end: 2, checkpoint: 3 } as const;
/** The receiver's acknowledgement of a frame. */
const DONE = Uint8Array.of(0);
/** The receiver's keep-alive while it still works on a frame. */
const WORKING = Uint8Array.of(1);
/**
 * A busy receiver sends `WORKING` this many times in `stallTimeoutMs`. The sender times out after `stallTimeoutMs` without a frame.
 */
const KEEPALIVES_PER_TIMEOUT = 4;
/** After this many failures in a row, a snapshot counts as progress only where it gets further than those before it. */
const FAILURES_TOLERATED = 3;
/** The longest backoff after a failed snapshot, and the first one, as multiples of `stallTimeoutMs`. */
const BACKOFF_MAX = 1.6;
const BACKOFF_MIN = 0.1;
/** Failures are forgotten after this multiple of `stallTimeoutMs` without a snapshot. */
const FAILURE_MEMORY = 6;

function framed(kind: number, bytes: Uint8Array): Uint8Array {
  const frame = new Uint8Array(1 + bytes.length);
  frame[0] = kind;
  frame.set(bytes, 1);
  return frame;
}

export interface SenderHost {
  readonly term: () => Term;
  /** The last flushed state. */
  readonly snapshot: () => StateSnapshot;
  /** Open snapshots keep so much space from being freed that writes may have to stop. */
  readonly isTooMuchPinned: () => boolean;
  /** The file of that state's index checkpoint, in chunks. It may be empty or incomplete. */
  readonly checkpoint: () => AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
  /** The configuration at the index of this state. It may be older than the current configuration (N1, B35). */
  readonly confOf: (state: StateSnapshot) => Promise<ConfState>;
  /** The follower's match index. 0 if this member no longer leads. */
  readonly matchOf: (to: MemberId) => number;
  readonly done: (to: MemberId, session: number, status: "ok" | "failed" | "aborted") => void;
}

/** A snapshot that is being sent. */
class OutgoingSnapshot {
  readonly session: number;
  readonly state: StateSnapshot;
  isAborted = false;
  /** How many frames the receiver has stored. Once it has them all, its keep-alives count too: it then loads the state. */
  chunks = 0;
  /** Wakes the wait for the receiver's next response. */
  wake: () => void = () => {};

  constructor(session: number, state: StateSnapshot) {
    this.session = session;
    this.state = state;
  }

  abort(): void {
    this.isAborted = true;
    this.wake();
  }
}

/** The failures in a row of the snapshots that a member had accepted. Each may have cost the whole state. */
interface Setback {
  readonly failures: number;
  readonly at: number;
  /** The most `chunks` that one of them has reached. */
  readonly chunks: number;
}

export class SnapshotSender {
  readonly #mesh: Pick<PeerMesh, "openStream">;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #stallTimeoutMs: number;
  readonly #host: SenderHost;
  readonly #sessions = new Map<MemberId, OutgoingSnapshot>();
  /** The last error of each member. The leader retries ten times a second, which must not flood the log output. */
  readonly #failures = new Map<MemberId, string>();
  readonly #setbacks = new Map<MemberId, Setback>();
  sent = 0;

  constructor(mesh: Pick<PeerMesh, "openStream">, clock: Clock, log: Logger, stallTimeoutMs: number, host: SenderHost) {
    this.#mesh = mesh;
    this.#clock = clock;
    this.#log = log;
    this.#stallTimeoutMs = stallTimeoutMs;
    this.#host = host;
  }

  lowestIndex(): LogIndex | undefined {
    let lowest: LogIndex | undefined;
    for (const { state } of this.#sessions.values()) {
      if (lowest === undefined || state.index < lowest) lowest = state.index;
    }
    return lowest;
  }

  /** Grows while a snapshot makes progress. 0 if there is none, or if it only repeats what has failed several times. */
  chunksOf(to: MemberId): number {
    const chunks = this.#sessions.get(to)?.chunks ?? 0;
    const setback = this.#setbacks.get(to);
    const isRepeated = setback !== undefined && setback.failures >= FAILURES_TOLERATED && chunks <= setback.chunks;
    return isRepeated ? 0 : chunks;
  }

  start(to: MemberId, session: number): void {
    this.#sessions.get(to)?.abort();
    const forgetBefore = this.#clock.now() - FAILURE_MEMORY * this.#stallTimeoutMs;
    for (const [id, { at }] of this.#setbacks) {
      if (at < forgetBefore && !this.#sessions.has(id)) this.#setbacks.delete(id);
    }
    const state = this.#host.snapshot();
    const sending = new OutgoingSnapshot(session, state);
    this.#sessions.set(to, sending);
    this.#stream(to, sending)
      .then((status) => this.#end(to, sending, status))
      .catch((error) => {
        const reason = String(error);
        const level = this.#failures.get(to) === reason ? "debug" : "warn";
        this.#failures.set(to, reason);
        this.#log[level]({ to: formatId(to), session, error: reason }, "a snapshot was not delivered");
        this.#end(to, sending, sending.isAborted ? "aborted" : "failed");
      })
      .finally(() => state.close().catch(() => {}));
  }

  abort(to: MemberId, session: number): void {
    const running = this.#sessions.get(to);
    if (running?.session === session) running.abort();
  }

  close(): void {
    for (const sending of this.#sessions.values()) sending.abort();
  }

  #end(to: MemberId, { session, chunks }: OutgoingSnapshot, status: "ok" | "failed" | "aborted"): void {
    if (this.#sessions.get(to)?.session === session) this.#sessions.delete(to);
    if (status === "ok") this.sent += 1;
    if (status === "ok") this.#failures.delete(to);
    if (status === "ok") this.#setbacks.delete(to);
    const backoffMs = status === "failed" && chunks > 0 ? this.#recordSetback(to, chunks) : 0;
    // The Raft core starts the next snapshot as soon as it knows that this one has failed.
    if (backoffMs === 0) this.#host.done(to, session, status);
    else this.#clock.after(backoffMs, () => this.#host.done(to, session, status));
  }

  /** Returns the backoff. There is none after the first failure, which is usually a lost connection. */
  #recordSetback(to: MemberId, chunks: number): number {
    const last = this.#setbacks.get(to) ?? { failures: 0, chunks: 0 };
    this.#setbacks.set(to, {
      failures: last.failures + 1,
      at: this.#clock.now(),
      chunks: Math.max(chunks, last.chunks),
    });
    if (last.failures === 0) return 0;
    return this.#stallTimeoutMs * exponentialBackoff(BACKOFF_MIN, last.failures - 1, BACKOFF_MAX);
  }

  async *#framesOf({ session, state }: OutgoingSnapshot): AsyncGenerator<Uint8Array, void, undefined> {
    for await (const bytes of this.#host.checkpoint()) yield framed(FRAME.checkpoint, bytes);
    for await (const chunk of state.stream(session, true)) yield framed(FRAME.chunk, chunk);
  }

  async #stream(to: MemberId, sending: OutgoingSnapshot): Promise<"ok" | "failed" | "aborted"> {
    const { session, state } = sending;
    const conf = await this.#host.confOf(state);
    if (sending.isAborted) return "aborted";
    for (const id of this.#failures.keys()) if (!isMember(conf, id)) this.#failures.delete(id);
    // The member was added after the last flush, and would ignore this snapshot (N8). The leader retries ten times a
    // second.
    if (!isMember(conf, to)) return "failed";
    this.#log.info({ to, session, index: state.index }, "sending a snapshot");
    const connection = await this.#mesh.openStream(to);
    let acknowledged = 0;
    let finished: string | undefined;
    let end = Infinity;
    /** The receiver's keep-alives since its last progress. */
    let keepAlives = 0;
    connection.onFrame = (frame) => {
      if (frame[0] !== WORKING[0]) acknowledged += 1;
      const isProgress = frame[0] !== WORKING[0] || acknowledged >= end;
      if (isProgress) sending.chunks += 1;
      keepAlives = isProgress ? 0 : keepAlives + 1;
      // A receiver whose disk hangs sends keep-alives for ever. It must not stop the writes of the cluster.
      if (keepAlives >= KEEPALIVES_PER_TIMEOUT && this.#host.isTooMuchPinned()) finished ??= "only keep-alives";
      sending.wake();
    };
    connection.onClose = (reason) => {
      finished = reason;
      sending.wake();
    };
    /** Waits for the next response. A receiver that is silent for `stallTimeoutMs` has failed. */
    const progress = (): Promise<void> =>
      new Promise((resolve, reject) => {
        const timer = pauseAwareTimeout(this.#clock, this.#stallTimeoutMs, () => reject(new StoreError("TIMEOUT")));
        sending.wake = () => {
          sending.wake = () => {};
          timer.cancel();
          resolve();
        };
      });
    try {
      const { index, term: snapshotTerm } = state;
      const header = { kind: "installSnapshot", term: this.#host.term(), session, index, snapshotTerm, conf } as const;
      connection.send(framed(FRAME.header, encodeSnapshotHeader(header)));
      let sent = 1;
      while (acknowledged < sent && finished === undefined && !sending.isAborted) await progress();
      for await (const frame of this.#framesOf(sending)) {
        while (sent - acknowledged >= WINDOW && finished === undefined && !sending.isAborted) await progress();
        if (sending.isAborted) return "aborted";
        if (finished !== undefined)
          throw new StoreError("CONNECTION_LOST", { message: `the receiver responded: ${finished}` });
        connection.send(frame);
        sent += 1;
      }
      // The receiver may need long to load the state.
      state.close().catch(() => {});
      connection.send(framed(FRAME.end, new Uint8Array(0)));
      end = sent;
      sent += 1;
      // The last acknowledgement means that the state is on the receiver's disk, and that its Raft core knows of it.
      while (acknowledged < sent && finished === undefined && !sending.isAborted) await progress();
      // The follower's Raft response takes another connection. If it comes first, the core aborts the stream although the
      // follower has the snapshot.
      if (sending.isAborted) return this.#host.matchOf(to) >= index ? "ok" : "aborted";
      return acknowledged >= sent ? "ok" : "failed";
    } finally {
      connection.close("done");
    }
  }
}

export interface ReceiverHost {
  readonly stateNumber: () => number;
  /** A complete snapshot is about to replace the state. */
  readonly installing: () => boolean;
  readonly applied: () => LogIndex;
  readonly onContact: (from: MemberId) => void;
  /** A snapshot has not fit on the disk. */
  readonly onDiskFull: () => void;
  /**
   * The whole snapshot is on disk, beside the old state, and `loader` has seen every record. Build the state machine,
   * then notify the Raft core.
   */
  readonly onReceived: (
    from: MemberId,
    message: InstallSnapshot,
    state: StateBackend,
    loader: SnapshotLoader,
  ) => Promise<void>;
}

export class SnapshotAcceptor {
  readonly #world: World;
  readonly #stallTimeoutMs: number;
  readonly #host: ReceiverHost;
  #current: IncomingSnapshot | undefined;
  #closed = false;

  /** A sender that is silent for `stallTimeoutMs` has failed. */
  constructor(world: World, stallTimeoutMs: number, host: ReceiverHost) {
    this.#world = world;
    this.#stallTimeoutMs = stallTimeoutMs;
    this.#host = host;
  }

  /** Resolves when an incomplete snapshot is deleted. Idempotent. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.#current?.cancel();
  }

  accept(from: MemberId, connection: Connection): void {
    if (this.#closed || this.#current !== undefined || this.#host.installing()) {
      // Accept one snapshot at a time (N13). The leader retries later.
      connection.close("busy");
      return;
    }
    this.#current = new IncomingSnapshot(this.#world, this.#stallTimeoutMs, this.#host, from, connection, () => {
      this.#current = undefined;
    });
  }
}

/** One incoming snapshot. Its frames are handled one at a time. */
class IncomingSnapshot {
  readonly #world: World;
  readonly #stallTimeoutMs: number;
  readonly #host: ReceiverHost;
  readonly #from: MemberId;
  readonly #connection: Connection;
  readonly #onClosed: () => void;
  readonly #loader: SnapshotLoader;
  #message: InstallSnapshot | undefined;
  #receiver: SnapshotReceiver | undefined;
  /** Frames that have arrived and are not handled yet. */
  #frames = 0;
  #work: Promise<void> = Promise.resolve();
  #timer: Timer | undefined;
  #isCancelled = false;
  #isClosed = false;

  constructor(
    world: World,
    stallTimeoutMs: number,
    host: ReceiverHost,
    from: MemberId,
    connection: Connection,
    onClosed: () => void,
  ) {
    this.#world = world;
    this.#loader = new SnapshotLoader(world);
    this.#stallTimeoutMs = stallTimeoutMs;
    this.#host = host;
    this.#from = from;
    this.#connection = connection;
    this.#onClosed = onClosed;
    connection.onFrame = (frame) => this.#onFrame(frame[0] ?? -1, frame.subarray(1));
    connection.onClose = (reason) => {
      this.#timer?.cancel();
      void this.#end(reason);
    };
    this.#resetTimer();
  }

  /** Resolves when an incomplete snapshot is deleted. */
  cancel(): Promise<void> {
    this.#isCancelled = true;
    this.#timer?.cancel();
    this.#connection.close("stopped");
    return this.#end("stopped");
  }

  #onFrame(kind: number, bytes: Uint8Array): void {
    this.#frames += 1;
    if (this.#frames === 1) this.#resetTimer();
    this.#work = this.#work
      .then(() => this.#handle(kind, bytes))
      .catch((error) => {
        this.#world.log.warn({ from: this.#from, error: String(error) }, "rejected a snapshot");
        if (StoreError.is(error, "DISK_FULL")) this.#host.onDiskFull();
        return this.#finish(isError(error) ? error.message.slice(0, 100) : "failed");
      })
      .finally(() => {
        this.#frames -= 1;
        if (this.#frames === 0) this.#resetTimer();
      });
  }

  /** While frames are being handled, sends keep-alives to the sender. Otherwise waits `stallTimeoutMs` for the next frame. */
  #resetTimer(): void {
    this.#timer?.cancel();
    if (this.#isCancelled) return;
    const { clock } = this.#world;
    if (this.#frames === 0) {
      this.#timer = pauseAwareTimeout(
        clock,
        this.#stallTimeoutMs,
        () => void this.#end(`nothing received for ${this.#stallTimeoutMs} ms`),
      );
      return;
    }
    this.#timer = clock.every(this.#stallTimeoutMs / KEEPALIVES_PER_TIMEOUT, () => {
      this.#host.onContact(this.#from);
      this.#connection.send(WORKING);
    });
  }

  /** Closes the stream after the frames that have already arrived. */
  #end(reason: string): Promise<void> {
    this.#work = this.#work.then(() => this.#finish(reason));
    return this.#work;
  }

  async #finish(reason: string): Promise<void> {
    if (this.#isClosed) return;
    this.#isCancelled = true;
    this.#timer?.cancel();
    this.#connection.close(reason);
    if (this.#receiver !== undefined) await this.#receiver.abort().catch(() => {});
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#onClosed();
  }

  async #handle(kind: number, bytes: Uint8Array): Promise<void> {
    if (this.#isCancelled) return;
    if (kind === FRAME.header && this.#message === undefined) await this.#begin(bytes);
    else if ((kind === FRAME.chunk || kind === FRAME.checkpoint) && this.#receiver !== undefined) {
      await (kind === FRAME.chunk ? this.#receiver.chunk(bytes) : this.#loader.checkpoint(bytes));
      // A chunk may hold a thousand records, and many chunks may be queued. So yield to the event loop between two
      // chunks.
      await new Promise<void>((resolve) => this.#world.clock.defer(resolve));
    } else if (kind === FRAME.end && this.#receiver !== undefined && this.#message !== undefined) {
      const state = await this.#receiver.finish();
      this.#receiver = undefined;
      if (this.#isCancelled) {
        await state.close();
        return;
      }
      try {
        await this.#host.onReceived(this.#from, this.#message, state, this.#loader);
      } catch (error) {
        await state.close().catch(() => {});
        throw error;
      }
    } else throw new StoreError("INVALID_REQUEST", { message: "unexpected snapshot frame" });
    this.#host.onContact(this.#from);
    this.#connection.send(DONE);
  }

  async #begin(bytes: Uint8Array): Promise<void> {
    const message = decodeSnapshotHeader(bytes);
    this.#message = message;
    if (message.index <= this.#host.applied()) throw new StoreError("INVALID_REQUEST", { message: "not needed" });
    this.#receiver = await SnapshotReceiver.begin(this.#world.disk, {
      stateNumber: this.#host.stateNumber() + 1,
      session: message.session,
      at: { index: message.index, term: message.snapshotTerm },
      checksum: this.#world.checksum,
      valueCacheBytes: limitsOf(this.#world).valueCacheBytes,
      blockCacheBytes: limitsOf(this.#world).blockCacheBytes,
      onRecord: (key, value) => this.#loader.record(key, value),
    });
  }
}
