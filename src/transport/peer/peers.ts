/**
 * The peer transport: a full mesh of connections between the members of a cluster. Decides which member dials, which
 * connections are rejected, and how many messages may be queued. `send` queues messages, and `flush` sends them: one
 * frame per peer, if they fit.
 */

import { exponentialBackoff, withJitter } from "../../base/backoff.ts";
import { ByteReader, type PendingBytes } from "../../base/binary.ts";
import { EMPTY, get32, viewOf, writeCounter } from "../../base/bytes.ts";
import { badConfig, messageOf, StoreError } from "../../base/errors.ts";
import { formatId, type MemberId, memberId } from "../../base/ids.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import type { Random } from "../../platform/random.ts";
import { decodeFrame, encodeFrame, MESSAGE_OVERHEAD } from "../frame.ts";
import { type Connection, type Listener, type ListenOptions, type Network, ReceiveProgress } from "../network.ts";
import { RejectionLog } from "../rejection-log.ts";
import { DedupWindow } from "./dedup-window.ts";
import {
  HANDSHAKE_BYTES_MAX,
  Handshake,
  isHandshakeFrame,
  type OtherCluster,
  type Peer,
  type PeerIdentity,
  type Purpose,
  UNAUTHENTICATED_DIAL_BYTES_MAX,
} from "./handshake.ts";

export interface PeerMeshOptions {
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Logger;
  readonly hmac: (key: Uint8Array, data: Uint8Array) => Uint8Array;
  readonly self: PeerIdentity;
  /** All members have the same secret, or none has one. */
  readonly secret?: string | undefined;
  /** Where this member listens. Absent: it only dials. */
  readonly listenUrl?: string | undefined;
  /** The address that others dial. Default: the one that `listen` returns. */
  readonly advertiseUrl?: string | undefined;
  /** Further addresses of this member. With a secret, a connection to any other address is redirected. */
  readonly otherUrls?: () => readonly string[];
  readonly allowedOrigins: readonly string[];
  readonly maxFrameBytes: number;
  /** Milliseconds between two pings without other traffic. A peer that is silent for three is considered down. Default 1,000. */
  readonly pingMs?: number;
  /** The timeout for a handshake. Default 5,000. */
  readonly handshakeMs?: number;
  /** Returns what the other side's `onHello` gets. */
  readonly hello: () => Uint8Array;
  /** Messages flow once this promise is fulfilled on both sides. If it rejects, the connection is rejected. */
  readonly onHello: (peer: MemberId, bytes: Uint8Array) => Promise<void>;
  /** `bytes` never change. */
  readonly onMessage: (from: MemberId, bytes: Uint8Array) => void;
  /** `isNewProcess` is false if this incarnation of the peer was connected before. */
  readonly onUp: (peer: MemberId, isNewProcess: boolean) => void;
  readonly onDown: (peer: MemberId, reason: string) => void;
  readonly onRoundTrip: (peer: MemberId, ms: number) => void;
  /**
   * A member that is not among the peers has connected, and has proved that it belongs to this cluster. It is rejected,
   * unless this call makes it a peer, or `admitsUnknown` returns true.
   */
  readonly onUnknown?: (peer: Peer) => void;
  /** Whether to accept such a member all the same. It is then a peer until its connection closes, or it is removed. */
  readonly admitsUnknown?: (peer: Peer) => boolean;
  /** If absent, a member of another cluster is rejected before it can prove anything. */
  readonly otherCluster?: OtherCluster;
  /** Whether a member was removed. A removed member never comes back. */
  readonly isRemoved?: (id: MemberId) => boolean;
  /** An authenticated peer reports that this member was removed. */
  readonly onRemoved?: (by: MemberId) => void;
  /** Set the connection's handlers before this returns. */
  readonly onStream: (from: MemberId, connection: Connection) => void;
  /**
   * Called when a connection attempt has failed with a permanent error. For example, the member at `url` has rejected
   * this one.
   */
  readonly onRejected?: (url: string, error: StoreError) => void;
  /**
   * Another member has called `PeerMesh.openQuery`, and has proved that it knows the secret. If absent, the connection is
   * rejected.
   */
  readonly onQuery?: (connection: Connection) => void;
  /** A client has passed the handshake (peer-client.ts). If absent, the connection is rejected. */
  readonly onClient?: (connection: Connection) => void;
}

/**
 * Backpressure: if this many bytes are queued for a peer, bulk messages are rejected. This is twice what Raft keeps in
 * flight (`inflightBytesMax`): after a rejection, Raft sends only one message at a time until the peer responds.
 */
const BULK_BYTES_MAX = 8 << 20;
/**
 * Control messages are rejected only from this many bytes on, so that heartbeats get through when bulk messages do not.
 */
const CONTROL_BYTES_MAX = 12 << 20;
/**
 * Exponential backoff between connection attempts, from `BACKOFF_MIN_MS` up to `BACKOFF_MAX_MS`. It stays short: if the
 * third member fails, the other two cannot elect a leader without a connection.
 *
 * After a rejection it may grow to `REJECTED_BACKOFF_MAX_MS`.
 */
const BACKOFF_MIN_MS = 50;
const BACKOFF_MAX_MS = 250;
const REJECTED_BACKOFF_MAX_MS = 1_000;
/** Transient failures. */
const TRANSIENT: ReadonlySet<string> = new Set(["UNAVAILABLE", "CONNECTION_LOST", "TIMEOUT", "TOO_MANY_CONNECTIONS"]);
/** After a connection that lasted this long, the backoff resets to `BACKOFF_MIN_MS`. */
const BACKOFF_RESET_MS = 2_000;
/**
 * The member with the smaller id should dial. If it has not done so for about this long, it may not know the address,
 * and the other member dials. A member that has lost its data knows no address, and listens only briefly for its old
 * cluster (raft-host/bootstrap/second-cluster.ts).
 */
const OVERDUE_MS = 500;
/**
 * The same wait for a peer to which this member has had no connection since its start. It is shorter, because a
 * restarted member should soon reach all others.
 */
const FIRST_DIAL_DELAY_MS = 100;
const DIAL_TIMEOUT_MS = 2_000;
const PING_MS = 1_000;
const HANDSHAKE_MS = 5_000;
const SILENT_TICKS = 3;
/** Traffic replaces at most this many pings in a row, because a ping also measures the round trip. */
const SKIPPED_PINGS_MAX = 9;
const STALL_WINDOW_MS = 60_000;
/**
 * The maximum number of incoming connections without proof of the secret. If one more arrives, the oldest is rejected.
 */
const UNAUTHENTICATED_MAX = 32;
/** A placeholder for the other member's id in `openQuery`, because the caller does not know the real id. */
const UNKNOWN_MEMBER = memberId(1);

/**
 * The target size of a frame. A peer sees a frame only when all of it has arrived. On a slow connection, a follower
 * would otherwise hear nothing from the leader for longer than an election timeout.
 */
const FRAME_BYTES = 1 << 20;
/** The maximum size of the buffer that is kept for the next frame to a peer. */
const FRAME_BUFFER_BYTES_MAX = 4 << 20;

const PING = 1;
const PONG = 2;
/** The receiver should open a stream to the sender. */
const OPEN_STREAM = 3;
/** Each frame of messages starts with its sequence number, so that the receiver can drop duplicates. */
const NUMBER_BYTES = 8;
const NUMBERED = MESSAGE_OVERHEAD + NUMBER_BYTES;
/**
 * A ping, a pong or `OPEN_STREAM`: four zero bytes, the kind and the time. A frame of messages never starts with four
 * zero bytes: it starts with the length of its sequence number.
 */
const PING_BYTES = MESSAGE_OVERHEAD + 9;

/** A connection that carries messages. */
interface Link {
  readonly connection: Connection;
  readonly incarnation: number;
  /** True if the member with the smaller id has dialled, as it should. */
  readonly regular: boolean;
  readonly maxFrameBytes: number;
  readonly since: number;
  /** The sequence number of the next frame. Always the first message in `control`. */
  readonly number: Uint8Array;
  sent: number;
  readonly received: DedupWindow;
  readonly control: (Uint8Array | PendingBytes)[];
  readonly bulk: (Uint8Array | PendingBytes)[];
  /** Bytes in `control` and `bulk` with their framing, without `number`. */
  queuedBytes: number;
  /**
   * A reusable buffer for the next frame. With large values, allocating one per frame would cost more than filling it.
   */
  frameBuffer: Uint8Array;
  silentTicks: number;
  /** A message or a pong was sent since the last tick. */
  hasSent: boolean;
  skippedPings: number;
  readonly incomingBytes: ReceiveProgress;
}

/** The traffic with one peer since the start of this member, without snapshots. */
export interface PeerTraffic {
  readonly id: MemberId;
  sentBytes: number;
  receivedBytes: number;
  sendFailures: number;
  /** How many connections in a row have stalled within `STALL_WINDOW_MS` of opening. */
  stalls: number;
}

interface KnownPeer extends PeerTraffic {
  /** False if only `admitsUnknown` has made it a peer. */
  isListed: boolean;
  urls: readonly string[];
  /** The address to try next. */
  nextUrl: number;
  link: Link | undefined;
  /** That of the last link. */
  incarnation: number | undefined;
  dialling: boolean;
  /** Receives the stream that this member has requested the peer to open. */
  onRequestedStream: ((connection: Connection) => void) | undefined;
  timer: Timer | undefined;
  failures: number;
  /** The last attempt failed with an error that is not in `TRANSIENT`. */
  wasRejected: boolean;
  lastFailure: string;
}

/** The limits of a peer port. */
export function peerListenOptions(
  url: string,
  maxFrameBytes: number,
  allowedOrigins: readonly string[],
): Omit<ListenOptions, "onConnection"> {
  return {
    url,
    maxFrameBytes,
    handshakeBytes: HANDSHAKE_BYTES_MAX,
    maxUnauthenticated: UNAUTHENTICATED_MAX,
    allowedOrigins,
    isForPeers: true,
    http2: false,
  };
}

export class PeerMesh {
  readonly #options: PeerMeshOptions;
  readonly #peers = new Map<MemberId, KnownPeer>();
  /** Peers with queued messages. */
  #waiting: KnownPeer[] = [];
  readonly #handshakes = new Set<Handshake>();
  /** Incoming connections that have not proved that they know the secret, oldest first. */
  readonly #unauthenticated = new Set<Handshake>();
  #listener: Listener | undefined;
  #ticker: Timer | undefined;
  #closed: Promise<void> | undefined;
  readonly #rejections: RejectionLog;

  /** Throws `BAD_CONFIG` for an empty secret, which would look like protection and give none. */
  constructor(options: PeerMeshOptions) {
    if (options.secret === "") throw badConfig("the cluster secret is empty");
    this.#options = options;
    this.#rejections = new RejectionLog(options.log, options.clock);
  }

  /** Returns the address with the real port. */
  async listen(): Promise<string> {
    const { network, listenUrl: url, maxFrameBytes, allowedOrigins } = this.#options;
    if (url === undefined) throw badConfig("no peer address to listen on");
    this.#startTicker();
    const listener = await network.listen({
      ...peerListenOptions(url, maxFrameBytes, allowedOrigins),
      isAdvertised: this.#options.advertiseUrl === undefined,
      onConnection: (connection) => this.#accept(connection),
    });
    if (this.#closed !== undefined) {
      await listener.close();
      throw new StoreError("STOPPED");
    }
    this.#listener = listener;
    return listener.url;
  }

  /** Sets the members to connect to. Disconnects those that are no longer in the list. */
  setPeers(peers: readonly { readonly id: MemberId; readonly urls: readonly string[] }[]): void {
    if (this.#closed !== undefined) return;
    this.#startTicker();
    const listed = new Set(peers.map(({ id }) => id));
    for (const peer of [...this.#peers.values()]) {
      peer.isListed ||= listed.has(peer.id);
      if (listed.has(peer.id) || (!peer.isListed && this.#options.isRemoved?.(peer.id) !== true)) continue;
      // Flush the queue: the last message may notify the peer that it was removed.
      if (peer.link !== undefined) this.#flushPeer(peer.link);
      this.#drop(peer, "MEMBER_REMOVED: not a member of this cluster any more");
      peer.timer?.cancel();
      this.#peers.delete(peer.id);
    }
    for (const { id, urls } of peers) {
      if (id === this.#options.self.id) continue;
      let peer = this.#peers.get(id);
      let overdueMs = FIRST_DIAL_DELAY_MS;
      if (peer === undefined) {
        peer = this.#add(id, urls);
      } else if (peer.urls.length === urls.length && peer.urls.every((url, i) => url === urls[i])) {
        continue;
      } else {
        peer.urls = urls;
        peer.nextUrl = 0;
        peer.failures = 0;
        overdueMs = OVERDUE_MS;
      }
      this.#scheduleDial(peer, this.#options.self.id < id ? 0 : overdueMs);
    }
  }

  #add(id: MemberId, urls: readonly string[] | undefined): KnownPeer {
    const peer: KnownPeer = {
      id,
      sentBytes: 0,
      receivedBytes: 0,
      sendFailures: 0,
      stalls: 0,
      isListed: urls !== undefined,
      urls: urls ?? [],
      nextUrl: 0,
      link: undefined,
      incarnation: undefined,
      dialling: false,
      onRequestedStream: undefined,
      timer: undefined,
      failures: 0,
      wasRejected: false,
      lastFailure: "",
    };
    this.#peers.set(id, peer);
    return peer;
  }

  /**
   * Queues a message for the next `flush`. It is delivered at most once, and must not change before `flush`. Returns
   * false if it was not queued: the peer is not connected, too many bytes are queued for it, or the message is empty or
   * too large.
   */
  send(to: MemberId, message: Uint8Array | PendingBytes, control: boolean): boolean {
    const peer = this.#peers.get(to);
    if (peer === undefined || message.length === 0) return false;
    const { link } = peer;
    const size = message.length + MESSAGE_OVERHEAD;
    if (
      link === undefined ||
      size + NUMBERED > link.maxFrameBytes ||
      link.queuedBytes + link.connection.bufferedBytes >= (control ? CONTROL_BYTES_MAX : BULK_BYTES_MAX)
    ) {
      peer.sendFailures += 1;
      return false;
    }
    if (link.queuedBytes === 0) this.#waiting.push(peer);
    (control ? link.control : link.bulk).push(message);
    link.queuedBytes += size;
    peer.sentBytes += size;
    return true;
  }

  /**
   * How many bytes of bulk messages the caller can queue without a rejection. Half of the limit is left for their framing,
   * and for other messages. Infinity if the peer is not connected, because waiting for room would not help.
   */
  bulkCapacity(to: MemberId): number {
    const link = this.#peers.get(to)?.link;
    return link === undefined ? Infinity : BULK_BYTES_MAX / 2 - link.queuedBytes - link.connection.bufferedBytes;
  }

  /** Sends the queued messages, control messages first. */
  flush(): void {
    if (this.#waiting.length === 0) return;
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const peer of waiting) if (peer.link !== undefined) this.#flushPeer(peer.link);
  }

  get traffic(): readonly PeerTraffic[] {
    return [...this.#peers.values()];
  }

  connected(id: MemberId): boolean {
    return this.#peers.get(id)?.link !== undefined;
  }

  /** When the connection opened, by this member's clock. Undefined if there is no connection. */
  connectedSince(id: MemberId): number | undefined {
    return this.#peers.get(id)?.link?.since;
  }

  trafficOf(id: MemberId): Readonly<PeerTraffic> | undefined {
    return this.#peers.get(id);
  }

  /**
   * Opens a second connection to a peer, for data that would delay the messages. Set its handlers immediately. Rejects
   * with `UNAVAILABLE`, or with the peer's error.
   */
  async openStream(to: MemberId): Promise<Connection> {
    const peer = this.#peers.get(to);
    if (peer === undefined || this.#closed !== undefined) {
      throw new StoreError("UNAVAILABLE", { message: `quorate: no address of member ${formatId(to)} is known` });
    }
    const { urls, nextUrl } = peer;
    let failure = new StoreError("UNAVAILABLE", { message: `quorate: member ${formatId(to)} has no address` });
    for (let i = 0; i < urls.length; i++) {
      // The address that worked last comes first.
      const url = urls[(nextUrl + i) % urls.length]!;
      try {
        return await new Promise<Connection>((resolve, reject) =>
          this.#connect(to, url, "stream", (_proven, connection) => resolve(connection), reject),
        );
      } catch (error) {
        failure = asStoreError(error);
      }
    }
    const { link } = peer;
    if (link === undefined) throw failure;
    // The peer has connected to this member, but cannot be reached itself. For example, it is behind NAT.
    return new Promise((resolve, reject) => {
      const timer = pauseAwareTimeout(this.#options.clock, HANDSHAKE_MS, () => {
        peer.onRequestedStream = undefined;
        reject(failure);
      });
      peer.onRequestedStream = (connection) => {
        peer.onRequestedStream = undefined;
        timer.cancel();
        resolve(connection);
      };
      link.connection.send(pingFrame(OPEN_STREAM, this.#options.clock.now()));
    });
  }

  #takeRequestedStream(from: MemberId, connection: Connection): void {
    const take = this.#peers.get(from)?.onRequestedStream;
    if (take === undefined) release(connection, "CANCELLED: no caller is waiting for this stream any more");
    else take(connection);
  }

  #openRequestedStream({ id, urls, nextUrl }: KnownPeer): void {
    const take = (_proven: Peer, connection: Connection): void => this.#takeStream(id, connection);
    // If this fails, the peer retries.
    if (urls[nextUrl] !== undefined) this.#connect(id, urls[nextUrl], "requested stream", take, () => {});
  }

  /**
   * Opens a one-off query to the member at this address, whichever it is. A new member uses this before it knows its
   * own id and the cluster id. Set the connection's handlers immediately. Rejects as `openStream` does.
   */
  openQuery(url: string): Promise<Connection> {
    return new Promise((resolve, reject) =>
      this.#connect(UNKNOWN_MEMBER, url, "query", (_proven, connection) => resolve(connection), reject),
    );
  }

  /**
   * Does not close the connections that `openStream` or `openQuery` returned. After this, only `onRejected` may still be
   * called.
   */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    this.#ticker?.cancel();
    // First abort the handshakes, because each failure sets a retry timer. Then cancel the timers.
    for (const handshake of [...this.#handshakes]) {
      handshake.reject(new StoreError("STOPPED", { message: "this member is closing" }));
    }
    for (const peer of this.#peers.values()) {
      peer.timer?.cancel();
      const { link } = peer;
      if (link === undefined) continue;
      peer.link = undefined;
      release(link.connection, "STOPPED: this member is closing");
    }
    await this.#listener?.close();
  }

  /** Schedules the next dial, and replaces an earlier schedule. */
  #scheduleDial(peer: KnownPeer, inMs: number): void {
    if (peer.dialling || peer.link !== undefined) return;
    peer.timer?.cancel();
    peer.timer = this.#options.clock.after(inMs, () => {
      peer.timer = undefined;
      this.#dial(peer);
    });
  }

  #scheduleRetry(peer: KnownPeer): void {
    if (this.#closed !== undefined || this.#peers.get(peer.id) !== peer) return;
    const { random, self } = this.#options;
    const maxMs = peer.wasRejected ? REJECTED_BACKOFF_MAX_MS : BACKOFF_MAX_MS;
    const most = exponentialBackoff(BACKOFF_MIN_MS, peer.failures, maxMs);
    const wait = self.id < peer.id ? most : Math.max(most, OVERDUE_MS);
    // Both sides lose a connection at the same time. They must not dial at the same time too, so add jitter.
    this.#scheduleDial(peer, withJitter(wait, random.next()));
  }

  #dial(peer: KnownPeer): void {
    const { id } = peer;
    const url = peer.urls[peer.nextUrl];
    // Without an address, wait until the peer dials or `setPeers` brings one.
    if (url === undefined || peer.dialling || peer.link !== undefined || this.#closed !== undefined) return;
    peer.dialling = true;
    this.#connect(
      id,
      url,
      "messages",
      (proven, connection) => {
        peer.dialling = false;
        peer.lastFailure = "";
        this.#install(proven, connection, this.#options.self.id < id);
      },
      (error) => {
        peer.dialling = false;
        peer.failures += 1;
        peer.wasRejected = !TRANSIENT.has(error.code);
        if (peer.wasRejected) this.#options.onRejected?.(url, error);
        peer.nextUrl = peer.urls.length === 0 ? 0 : (peer.nextUrl + 1) % peer.urls.length;
        this.#logFailure(peer, url, error);
        this.#scheduleRetry(peer);
      },
    );
  }

  /** Calls `done` in the event loop iteration in which the connection becomes usable. */
  #connect(
    target: MemberId,
    url: string,
    purpose: Purpose,
    done: (proven: Peer, connection: Connection) => void,
    failed: (error: StoreError) => void,
    isRedirected = false,
  ): void {
    const { network, maxFrameBytes } = this.#options;
    network
      .dial(url, { maxFrameBytes, timeoutMs: DIAL_TIMEOUT_MS, handshakeBytes: UNAUTHENTICATED_DIAL_BYTES_MAX })
      .then(
        (connection) => {
          if (this.#closed !== undefined) {
            connection.close("STOPPED: this member is closing");
            failed(new StoreError("STOPPED"));
            return;
          }
          const onRedirect = (advertised: string): void => {
            this.#handshakes.delete(handshake);
            this.#connect(target, advertised, purpose, done, failed, true);
          };
          const events = {
            onRedirect: isRedirected ? undefined : onRedirect,
            onDone: (proven: Peer) => {
              this.#handshakes.delete(handshake);
              done(proven, connection);
            },
            onFailed: (error: StoreError, by: string) => {
              this.#handshakes.delete(handshake);
              if (error.code === "MEMBER_REMOVED" && by === "the other side" && handshake.isAuthenticated) {
                this.#options.onRemoved?.(target);
              }
              failed(error);
            },
          };
          const options = this.#handshakeOptions((proven) =>
            this.#rejectionOf(proven, this.#options.self.id < proven.id),
          );
          const handshake = new Handshake(connection, options, events, { target, purpose, url });
          this.#handshakes.add(handshake);
        },
        (error: unknown) => failed(asStoreError(error)),
      );
  }

  #accept(connection: Connection): void {
    if (this.#closed !== undefined) {
      connection.close("STOPPED: this member is closing");
      return;
    }
    const end = (): void => {
      this.#handshakes.delete(handshake);
      this.#unauthenticated.delete(handshake);
    };
    const options = this.#handshakeOptions((proven) => {
      this.#unauthenticated.delete(handshake);
      if (proven.purpose === "messages" && !this.#peers.has(proven.id)) this.#options.onUnknown?.(proven);
      return this.#rejectionOf(proven, proven.id < this.#options.self.id);
    });
    const events = {
      onDone: (proven: Peer) => {
        end();
        if (proven.purpose === "messages") this.#install(proven, connection, proven.id < this.#options.self.id);
        else if (proven.purpose === "stream") this.#takeStream(proven.id, connection);
        else if (proven.purpose === "requested stream") this.#takeRequestedStream(proven.id, connection);
        else if (proven.purpose === "client") this.#takeClient(connection);
        else if (this.#options.onQuery !== undefined) this.#options.onQuery(connection);
        else release(connection, "UNAVAILABLE: this member is still waiting for its peers");
      },
      onFailed: (error: StoreError, by: string) => {
        end();
        // Members that are starting often dial each other at once. One of the two connections is then rejected, which
        // needs no warning.
        if (!(error.code in EXPECTED_ERRORS)) this.#rejections.record(connection.remote, error, by);
      },
    };
    const handshake = new Handshake(connection, options, events, undefined);
    this.#handshakes.add(handshake);
    this.#unauthenticated.add(handshake);
    if (this.#unauthenticated.size <= UNAUTHENTICATED_MAX) return;
    for (const oldest of this.#unauthenticated) {
      oldest.reject(new StoreError("TOO_MANY_REQUESTS", { message: "too many handshakes at once" }));
      break;
    }
  }

  #handshakeOptions(admit: (proven: Peer) => StoreError | undefined): ConstructorParameters<typeof Handshake>[1] {
    const {
      self,
      clock,
      random,
      hmac,
      secret,
      maxFrameBytes,
      hello,
      onHello,
      handshakeMs = HANDSHAKE_MS,
    } = this.#options;
    const ownUrls = (): string[] =>
      this.#listener === undefined
        ? []
        : [this.#options.advertiseUrl ?? this.#listener.url, ...(this.#options.otherUrls?.() ?? [])];
    const own = { timeoutMs: handshakeMs, admit, ownUrls, otherCluster: this.#options.otherCluster };
    return { self, clock, random, hmac, secret, maxFrameBytes, hello, onHello, ...own };
  }

  /**
   * Returns the error with which to reject a member, if any. If two connections compete, both sides keep the same one.
   * If the peer has restarted, the connection of its newer incarnation wins. Otherwise the connection that the member
   * with the smaller id has dialled wins. If it dialled both or neither, the newer one wins.
   */
  #rejectionOf(proven: Peer, regular: boolean): StoreError | undefined {
    if (proven.purpose === "query" || proven.purpose === "client") return undefined;
    if (proven.purpose === "autopilot")
      return new StoreError("BAD_CONFIG", { message: "it runs without the autopilot" });
    const peer = this.#peers.get(proven.id);
    if (peer === undefined) {
      if (this.#options.isRemoved?.(proven.id) === true) {
        return new StoreError("MEMBER_REMOVED", {
          message: `member ${formatId(proven.id)} was removed from the cluster`,
        });
      }
      if (proven.purpose === "messages" && this.#options.admitsUnknown?.(proven) === true) return undefined;
      // The peer may have been added a moment ago, and this member may not know that yet. The peer retries.
      return new StoreError("MEMBER_NOT_FOUND", {
        message: `member ${formatId(proven.id)} is not known to ${formatId(this.#options.self.id)} (not yet added, or removed)`,
      });
    }
    const { link } = peer;
    if (proven.purpose !== "messages" || link === undefined) return undefined;
    if (proven.incarnation < link.incarnation) {
      return new StoreError("MEMBER_MISMATCH", {
        message: `a newer incarnation of ${formatId(proven.id)} is connected`,
      });
    }
    if (proven.incarnation === link.incarnation && link.regular && !regular) {
      return new StoreError("UNAVAILABLE", { message: `${formatId(proven.id)} is already connected` });
    }
    return undefined;
  }

  #takeClient(connection: Connection): void {
    if (this.#options.onClient === undefined) release(connection, "this node is not a voter");
    else this.#options.onClient(connection);
  }

  #takeStream(from: MemberId, connection: Connection): void {
    try {
      this.#options.onStream(from, connection);
    } catch (error) {
      this.#options.log.error({ peer: formatId(from), error: String(error) }, "a stream could not be accepted");
      release(connection, "INTERNAL: the stream could not be accepted");
    }
  }

  #install(proven: Peer, connection: Connection, regular: boolean): void {
    const rejection = this.#rejectionOf(proven, regular);
    const before = this.#peers.get(proven.id);
    if (rejection !== undefined || this.#closed !== undefined) {
      release(connection, `${rejection?.code ?? "STOPPED"}: ${rejection?.message ?? "this member is closing"}`);
      if (before !== undefined) this.#scheduleRetry(before);
      return;
    }
    if (before !== undefined) this.#drop(before, "replaced by a newer connection");
    const peer = this.#peers.get(proven.id) ?? this.#add(proven.id, undefined);
    peer.timer?.cancel();
    peer.timer = undefined;
    const number = new Uint8Array(NUMBER_BYTES);
    const link: Link = {
      connection,
      incarnation: proven.incarnation,
      regular,
      maxFrameBytes: proven.maxFrameBytes,
      since: this.#options.clock.now(),
      number,
      sent: 0,
      received: new DedupWindow(),
      control: [number],
      bulk: [],
      queuedBytes: 0,
      frameBuffer: EMPTY,
      silentTicks: 0,
      hasSent: false,
      // The first round trip is measured soon.
      skippedPings: SKIPPED_PINGS_MAX,
      incomingBytes: new ReceiveProgress(connection),
    };
    peer.link = link;
    connection.onFrame = this.#receiver(peer, link);
    connection.onClose = (reason) => {
      if (peer.link === link && reason.startsWith("MEMBER_REMOVED")) this.#options.onRemoved?.(peer.id);
      this.#lost(peer, link, reason);
    };
    const isNewProcess = peer.incarnation !== proven.incarnation;
    peer.incarnation = proven.incarnation;
    this.#options.onUp(peer.id, isNewProcess);
  }

  #receiver(peer: KnownPeer, link: Link): (frame: Uint8Array) => void {
    const onMessage = (bytes: Uint8Array): void => {
      // An earlier message of this frame may have closed the connection.
      if (peer.link !== link) return;
      if (bytes.length === 0) throw new RangeError("an empty message");
      this.#options.onMessage(peer.id, bytes);
    };
    return (frame) => {
      if (peer.link !== link) return;
      peer.receivedBytes += frame.length;
      link.silentTicks = 0;
      try {
        const first = get32(frame, 0);
        if (frame.length === PING_BYTES && first === 0) {
          this.#onPing(peer, link, frame);
          return;
        }
        if (frame.length < NUMBERED || first !== NUMBER_BYTES) throw new RangeError("a frame without a number");
        const number = new ByteReader(frame, MESSAGE_OVERHEAD).counter();
        if (link.received.isFirst(number)) decodeFrame(frame.subarray(NUMBERED), onMessage);
      } catch (error) {
        // Ignore a duplicate handshake frame, which the simulator's network may deliver. Ignore errors too if a message
        // has already closed the connection.
        if (isHandshakeFrame(frame) || peer.link !== link) return;
        const why = messageOf(error);
        this.#options.log.warn({ peer: formatId(peer.id), error: why }, "a peer sent a malformed frame");
        this.#drop(peer, `INVALID_REQUEST: malformed frame: ${why}`);
      }
    };
  }

  #onPing(peer: KnownPeer, link: Link, frame: Uint8Array): void {
    const view = viewOf(frame);
    const kind = frame[MESSAGE_OVERHEAD];
    const at = view.getFloat64(MESSAGE_OVERHEAD + 1);
    const now = this.#options.clock.now();
    if (kind === PING) {
      link.hasSent = true;
      link.connection.send(pingFrame(PONG, at));
    } else if (kind === OPEN_STREAM) this.#openRequestedStream(peer);
    else if (kind !== PONG) throw new RangeError(`unknown frame of kind ${kind}`);
    // Only a pong for a ping of this connection counts.
    else if (at >= link.since && at <= now) this.#options.onRoundTrip(peer.id, now - at);
  }

  #flushPeer(link: Link): void {
    if (link.queuedBytes === 0) return;
    const { control, bulk } = link;
    for (const message of bulk) control.push(message);
    if (link.queuedBytes + NUMBERED <= Math.min(FRAME_BYTES, link.maxFrameBytes)) sendNumbered(link, control);
    else {
      let messages: (Uint8Array | PendingBytes)[] = [link.number];
      let bytes = NUMBERED;
      for (const message of control.slice(1)) {
        const size = message.length + MESSAGE_OVERHEAD;
        if (bytes >= FRAME_BYTES || bytes + size > link.maxFrameBytes) {
          sendNumbered(link, messages);
          messages = [link.number];
          bytes = NUMBERED;
        }
        messages.push(message);
        bytes += size;
      }
      sendNumbered(link, messages);
    }
    control.length = 1;
    bulk.length = 0;
    link.queuedBytes = 0;
  }

  #startTicker(): void {
    if (this.#closed !== undefined) return;
    const { clock, pingMs = PING_MS } = this.#options;
    this.#ticker ??= clock.every(pingMs, () => this.#onTick(pingMs));
  }

  /** Counts ticks instead of time. Otherwise all peers would seem silent after a pause of this process. */
  #onTick(pingMs: number): void {
    const now = this.#options.clock.now();
    for (const peer of [...this.#peers.values()]) {
      const { link } = peer;
      if (link === undefined) continue;
      // Traffic in both directions has shown each side that the other one is alive.
      const skipsPing = link.hasSent && link.silentTicks === 0 && link.skippedPings < SKIPPED_PINGS_MAX;
      link.hasSent = false;
      link.skippedPings = skipsPing ? link.skippedPings + 1 : 0;
      link.silentTicks = link.incomingBytes.hasNewBytes ? 1 : link.silentTicks + 1;
      if (now - link.since > STALL_WINDOW_MS) peer.stalls = 0;
      if (link.silentTicks >= SILENT_TICKS) {
        peer.stalls += 1;
        this.#drop(peer, `nothing received for ${SILENT_TICKS * pingMs} ms`);
      } else if (!skipsPing) link.connection.send(pingFrame(PING, now));
    }
  }

  #drop(peer: KnownPeer, reason: string): void {
    const { link } = peer;
    if (link === undefined) return;
    release(link.connection, reason);
    this.#lost(peer, link, reason);
  }

  #lost(peer: KnownPeer, link: Link, reason: string): void {
    if (peer.link !== link) return;
    peer.link = undefined;
    peer.failures = this.#options.clock.now() - link.since >= BACKOFF_RESET_MS ? 0 : peer.failures + 1;
    this.#options.onDown(peer.id, reason);
    if (peer.isListed) this.#scheduleRetry(peer);
    else this.#peers.delete(peer.id);
  }

  #logFailure(peer: KnownPeer, url: string, error: StoreError): void {
    const { log, onRejected } = this.#options;
    // `MEMBER_REMOVED` is expected if this member was removed and added again, and still uses its old id. `onRejected`
    // then requests the new id from the cluster.
    const isExpected = error.code in EXPECTED_ERRORS || (error.code === "MEMBER_REMOVED" && onRejected !== undefined);
    const fields = { peer: formatId(peer.id), url, code: error.code, reason: error.message };
    const text = `${error.code} ${error.message}`;
    if (text === peer.lastFailure) log.debug(fields, "still not connected to a peer");
    else if (isExpected) log.info(fields, "not connected to a peer");
    else log.warn(fields, "a peer connection was rejected");
    peer.lastFailure = text;
  }
}

/** Errors that need no warning, because members come and go. */
const EXPECTED_ERRORS: Readonly<Record<string, true>> = { UNAVAILABLE: true, CONNECTION_LOST: true, STOPPED: true };

/** Closes the connection, and ignores all its later callbacks. */
function release(connection: Connection, reason: string): void {
  connection.onFrame = () => {};
  connection.onClose = () => {};
  connection.close(reason);
}

function sendNumbered(link: Link, messages: readonly (Uint8Array | PendingBytes)[]): void {
  link.sent += 1;
  link.hasSent = true;
  writeCounter(link.number, 0, link.sent);
  const isFree = link.connection.bufferedBytes === 0;
  const frame = encodeFrame(messages, isFree ? link.frameBuffer : EMPTY);
  if (frame.length > link.frameBuffer.length && frame.length <= FRAME_BUFFER_BYTES_MAX) link.frameBuffer = frame;
  link.connection.send(frame);
}

function pingFrame(kind: number, at: number): Uint8Array {
  const frame = new Uint8Array(PING_BYTES);
  frame[MESSAGE_OVERHEAD] = kind;
  viewOf(frame).setFloat64(MESSAGE_OVERHEAD + 1, at);
  return frame;
}

function asStoreError(error: unknown): StoreError {
  if (StoreError.is(error)) return error;
  return new StoreError("UNAVAILABLE", {
    message: messageOf(error),
    cause: error,
  });
}
