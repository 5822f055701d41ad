/**
 * The peer handshake: mutual authentication of two members by challenge and response
 * (docs/internals/spec/member.md#identity, raft-notes G3). The dialling side proves first that it knows the secret. So
 * an unauthenticated caller gets nothing from which to guess the secret:
 *
 *   dialling                                              accepting
 *   open      version, ids, incarnation, nonce       ->
 *                                                    <-   challenge  version, ids, incarnation, nonce
 *   proof     HMAC(secret, "dialling" open challenge) ->
 *                                                    <-   welcome    HMAC(secret, "accepting" open challenge), hello
 *   hello                                            ->
 *   ready                                            ->   <-   ready
 *
 * Each proof covers both nonces, both ids and the side that gives it, so it cannot be replayed. "ready" means that this
 * side has handled the other's hello. The connection is up when both sides are ready.
 *
 * A stream (`openStream`) and a one-off query (`openQuery`, the purpose "query") have no hellos. A member without data
 * sends a query to learn its own id, so the ids in its frames are ignored. They name no member for the purposes "client"
 * (peer-client.ts) and "autopilot" (replica/links.ts) either.
 *
 * With a secret, the proof also covers a digest of the dialled address. Otherwise a machine at a member's old address
 * could relay the handshake to the new one. If the address is not its own, the accepting side sends a redirect instead of
 * the welcome, and closes the connection. The dialling side follows one redirect.
 *
 * No proof covers the connection. So only TLS stops an attacker on the network path
 * (docs/reference/limits.md#dialled-addresses).
 *
 *   frame     := "QRTP" version (2 bytes) kind (1 byte) body
 *   open      := purpose (1) secret? (1) cluster (8) from (8) to (8) incarnation (8) maxFrameBytes (4) nonce (16)
 *   challenge := secret? (1) cluster (8) from (8) incarnation (8) maxFrameBytes (4) nonce (16)
 *   proof     := HMAC(secret, "dialling" open challenge digest), digest (32 bytes, or none without a secret)
 *   welcome   := 32 bytes, hello
 *   redirect  := HMAC(secret, "redirecting" open challenge url), url
 *   hello     := bytes       ready := nothing
 *
 * To reject the other side, a member closes the connection with the reason "CODE: text". A member stops when it learns
 * that it was removed. An unauthenticated caller must not be able to stop it. So this rejection counts only after the
 * welcome, which authenticates the sender.
 *
 * A member that is dialled for another cluster usually rejects the first frame. With `otherCluster`, it first echoes
 * the ids from that frame in its challenge, because only then does the dialling side send its proof. It rejects after
 * the proof, and gives no proof itself.
 */
import {
  concatBytes,
  decodeUtf8,
  encodeUtf8,
  equalBytes,
  readCounter,
  viewOf,
  writeCounter,
} from "../../base/bytes.ts";
import {
  ALL_PREFIXES,
  badConfig,
  bareMessageOf,
  ERRORS,
  type ErrorCode,
  messageOf,
  StoreError,
} from "../../base/errors.ts";
import { type ClusterId, clusterId, formatId, type MemberId, memberId } from "../../base/ids.ts";
import { type Clock, pauseAwareTimeout, type Timer } from "../../platform/clock.ts";
import type { Random } from "../../platform/random.ts";
import { isLoopbackUrl, normalizeAddress } from "../address.ts";
import type { Connection } from "../network.ts";

const HANDSHAKE_VERSION = 2;
/** The largest frame of a handshake. */
export const HANDSHAKE_BYTES_MAX: number = 64 << 10;
/** What a dialled address may send until it has given its proof: the response to the upgrade, the challenge and the welcome. */
export const UNAUTHENTICATED_DIAL_BYTES_MAX: number = 128 << 10;
/** The maximum frame size before the other side is authenticated. The frame with its proof also has its hello. */
const UNAUTHENTICATED_BYTES_MAX = 256;

const MAGIC = encodeUtf8("QRTP");
const KIND = { open: 1, challenge: 2, proof: 3, welcome: 4, hello: 5, ready: 6, redirect: 7 } as const;
const HEAD = 7;
const PROOF = 32;
const DIGEST = 32;
const NONCE = 16;

/** The order is part of the protocol. */
const PURPOSES = ["messages", "stream", "query", "requested stream", "client", "autopilot"] as const;
export type Purpose = (typeof PURPOSES)[number];

export interface PeerIdentity {
  readonly id: MemberId;
  readonly clusterId: ClusterId;
  /** Counts the starts of a member. 0 while it has no data. */
  readonly incarnation: number;
}

export interface HandshakeOptions {
  readonly self: PeerIdentity;
  readonly clock: Clock;
  readonly random: Random;
  readonly hmac: (key: Uint8Array, data: Uint8Array) => Uint8Array;
  readonly secret: string | undefined;
  /** The maximum frame size after the handshake. */
  readonly maxFrameBytes: number;
  /** The timeout for the whole handshake, including `onHello`. */
  readonly timeoutMs: number;
  readonly hello: () => Uint8Array;
  /** This side is ready once the promise is fulfilled. If the promise rejects, the connection is rejected. */
  readonly onHello: (peer: MemberId, bytes: Uint8Array) => Promise<void>;
  /** Called when the other side is authenticated. Return an error to reject it. */
  readonly admit: (peer: Peer) => StoreError | undefined;
  readonly otherCluster?: OtherCluster | undefined;
  /** The addresses at which the accepting side may be dialled. Redirects name the first. Empty while it is starting. */
  readonly ownUrls?: (() => readonly string[]) | undefined;
}

interface Dial {
  readonly purpose: Purpose;
  readonly url: string;
  /** The member that must respond. Only messages and streams need it. */
  readonly target?: MemberId;
}

/** For a member that must know whether members of another cluster dial it. */
export interface OtherCluster {
  /** Whether to request a proof from such a member. */
  readonly isWanted: () => boolean;
  /** Such a member has proved that it knows the secret, and was rejected. */
  readonly onProven: (peer: Peer) => void;
}

/** The other member, once it is authenticated. */
export interface Peer {
  readonly id: MemberId;
  readonly incarnation: number;
  readonly maxFrameBytes: number;
  readonly purpose: Purpose;
}

export interface HandshakeEvents {
  /** Set the connection's handlers before this returns. */
  onDone(peer: Peer): void;
  /** The connection is closed. If one side rejected it, the error has the code of that rejection. */
  onFailed(error: StoreError, by: "this side" | "the other side"): void;
  /** The connection is closed, and the caller should dial `url`. If absent, a redirect fails with `MEMBER_MISMATCH`. */
  readonly onRedirect?: ((url: string) => void) | undefined;
}

type Side = "dialling" | "accepting" | "redirecting";

type HandshakeState = "open" | "challenge" | "proof" | "welcome" | "hello" | "ready" | "ended";

/** Owns the connection's handlers until the handshake is over. */
export class Handshake {
  readonly connection: Connection;
  readonly #options: HandshakeOptions;
  readonly #events: HandshakeEvents;
  readonly #dials: Dial | undefined;
  readonly #key: Uint8Array;
  readonly #timer: Timer;
  #purpose: Purpose;
  /** The frame that has to come next. */
  #expects: HandshakeState;
  #lastKind = 0;
  #open: Uint8Array = new Uint8Array(0);
  #challenge: Uint8Array = new Uint8Array(0);
  #peer: Peer | undefined;
  /** Whether the other side has given its proof. */
  isAuthenticated = false;
  /** The other side belongs to another cluster, and gets this error after its proof. */
  #mismatch: StoreError | undefined;
  #readySent = false;
  #readyReceived = false;

  /** `dials` is set on the side that dialled. */
  constructor(connection: Connection, options: HandshakeOptions, events: HandshakeEvents, dials: Dial | undefined) {
    this.connection = connection;
    this.#options = options;
    this.#events = events;
    this.#dials = dials;
    this.#purpose = dials?.purpose ?? "messages";
    this.#key = encodeUtf8(`quorate-peer/${options.secret ?? ""}`);
    this.#expects = dials === undefined ? "open" : "challenge";
    this.#timer = pauseAwareTimeout(options.clock, options.timeoutMs, () =>
      this.reject(new StoreError("TIMEOUT", { message: `no handshake within ${options.timeoutMs} ms` })),
    );
    connection.onFrame = (frame) => this.#onFrame(frame);
    connection.onClose = (reason) => this.#end(errorFromCloseReason(reason), "the other side");
    if (dials !== undefined) this.#sendOpen(dials.target ?? 0n);
  }

  /** Closes the connection. The other side gets the error's code and text as the reason. */
  reject(error: StoreError): void {
    if (this.#expects === "ended") return;
    this.connection.onClose = () => {};
    this.connection.close(`${error.code}: ${bareMessageOf(error, ALL_PREFIXES)}`);
    this.#end(error, "this side");
  }

  #end(error: StoreError, by: "this side" | "the other side"): void {
    if (this.#expects === "ended") return;
    this.#expects = "ended";
    this.#timer.cancel();
    this.connection.onFrame = () => {};
    this.#events.onFailed(error, by);
  }

  #onFrame(frame: Uint8Array): void {
    if (this.#expects === "ended") return;
    try {
      this.#read(frame);
    } catch (error) {
      const known = StoreError.is(error)
        ? error
        : new StoreError("INVALID_REQUEST", { message: `malformed handshake: ${messageOf(error)}`, cause: error });
      this.reject(known);
    }
  }

  #read(frame: Uint8Array): void {
    const hasHello = this.isAuthenticated || this.#expects === "welcome";
    if (frame.length > (hasHello ? HANDSHAKE_BYTES_MAX : UNAUTHENTICATED_BYTES_MAX))
      throw new RangeError("frame too large");
    if (!isHandshakeFrame(frame)) throw new RangeError("not a handshake frame");
    const view = viewOf(frame);
    const version = view.getUint16(4);
    if (version !== HANDSHAKE_VERSION) {
      throw new StoreError("PROTOCOL_VERSION", {
        message: `this member uses protocol version ${HANDSHAKE_VERSION}, not ${version}`,
        details: { version },
      });
    }
    const kind = frame[6]!;
    // The simulator's network may duplicate a frame.
    if (kind > 0 && kind <= this.#lastKind) return;
    const step = this.#expects;
    if (step === "welcome" && kind === KIND.redirect && this.#isBoundToAddress) {
      this.#readRedirect(frame);
      return;
    }
    if (step === "ended" || kind !== KIND[step]) throw new RangeError(`unexpected frame of kind ${kind}`);
    this.#lastKind = kind;
    switch (step) {
      case "open":
        this.#readOpen(frame, view);
        return;
      case "challenge":
        this.#readChallenge(frame, view);
        return;
      case "proof":
        requireLength(frame, HEAD + PROOF + (this.#isBoundToAddress ? DIGEST : 0));
        this.#verify("dialling", frame.subarray(HEAD, HEAD + PROOF), frame.subarray(HEAD + PROOF));
        // Another cluster is rejected at any address, and gets no redirect, which would be a proof.
        if (this.#isBoundToAddress && this.#mismatch === undefined) this.#checkAddress(frame.subarray(HEAD + PROOF));
        this.#onAuthenticated();
        if (this.#mismatch !== undefined) {
          this.reject(this.#mismatch);
          this.#options.otherCluster?.onProven(this.#peer!);
          return;
        }
        this.#admit((rejection) => {
          if (rejection.code === "MEMBER_REMOVED" && this.#isForMessages) this.#welcome();
        });
        this.#welcome();
        this.#expects = this.#isForMessages ? "hello" : "ready";
        return;
      case "welcome":
        if (frame.length < HEAD + PROOF) throw new RangeError("truncated");
        this.#verify("accepting", frame.subarray(HEAD, HEAD + PROOF));
        this.#onAuthenticated();
        this.#admit();
        if (!this.#isForMessages) {
          this.#send(KIND.ready, NOTHING);
          this.#done();
          return;
        }
        this.#expects = "ready";
        this.#send(KIND.hello, this.#options.hello());
        this.#handleHello(frame.slice(HEAD + PROOF));
        return;
      case "hello":
        this.#expects = "ready";
        this.#handleHello(frame.slice(HEAD));
        return;
      case "ready":
        requireLength(frame, HEAD);
        this.#readyReceived = true;
        if (this.#readySent || !this.#isForMessages) this.#done();
        return;
    }
  }

  get #isForMessages(): boolean {
    return this.#purpose === "messages";
  }

  get #hasIds(): boolean {
    return this.#purpose !== "query" && this.#purpose !== "client" && this.#purpose !== "autopilot";
  }

  /** Without a secret, anyone could forge a proof or a redirect. */
  get #isBoundToAddress(): boolean {
    return this.#options.secret !== undefined;
  }

  /** A digest has a fixed length, so any address fits into `UNAUTHENTICATED_BYTES_MAX`. */
  #digest(url: string): Uint8Array {
    return this.#options.hmac(this.#key, encodeUtf8(`address ${normalizeAddress(url)}`));
  }

  /**
   * Throws unless the other side has dialled one of `ownUrls`. The listen address does not count: behind a proxy or NAT,
   * it may belong to someone else in the other side's network.
   */
  #checkAddress(digest: Uint8Array): void {
    const all = this.#options.ownUrls?.() ?? [];
    if (all.length === 0) throw new StoreError("UNAVAILABLE", { message: "this member is starting" });
    // On another machine, the same loopback address belongs to another process.
    const own = isLoopbackUrl(`ws://${this.connection.remote}`) ? all : all.filter((url) => !isLoopbackUrl(url));
    if (own[0] === undefined) throw badConfig(`this member advertises ${all[0]}, which is only for its own machine`);
    if (own.some((url) => equalBytes(digest, this.#digest(url)))) return;
    const url = encodeUtf8(own[0]);
    this.#send(KIND.redirect, concatBytes([this.#prove("redirecting", url), url]));
    throw new StoreError("UNAVAILABLE", { message: "redirected to the advertised address" });
  }

  #readRedirect(frame: Uint8Array): void {
    const bytes = frame.subarray(HEAD + PROOF);
    this.#verify("redirecting", frame.subarray(HEAD, HEAD + PROOF), bytes);
    const url = decodeUtf8(bytes);
    const { onRedirect } = this.#events;
    if (onRedirect === undefined) {
      throw new StoreError("MEMBER_MISMATCH", { message: `redirected to a member that advertises ${url}` });
    }
    this.#release();
    this.connection.close("redirected");
    onRedirect(url);
  }

  #sendOpen(target: bigint): void {
    const { self, secret, maxFrameBytes, random } = this.#options;
    const body = new Uint8Array(54);
    const view = viewOf(body);
    body[0] = PURPOSES.indexOf(this.#purpose);
    body[1] = secret === undefined ? 0 : 1;
    view.setBigUint64(2, self.clusterId);
    view.setBigUint64(10, self.id);
    view.setBigUint64(18, target);
    writeCounter(body, 26, self.incarnation);
    view.setUint32(34, maxFrameBytes);
    body.set(random.bytes(NONCE), 38);
    this.#open = this.#send(KIND.open, body);
  }

  #readOpen(frame: Uint8Array, view: DataView): void {
    requireLength(frame, HEAD + 54);
    const { self, secret, maxFrameBytes, random } = this.#options;
    const purpose = PURPOSES[frame[HEAD]!];
    if (purpose === undefined) throw new RangeError(`unknown purpose ${frame[HEAD]}`);
    this.#purpose = purpose;
    const from = memberId(view.getBigUint64(HEAD + 10));
    let respondsAs: Pick<PeerIdentity, "id" | "clusterId"> = self;
    const theirs = clusterId(view.getBigUint64(HEAD + 2));
    if (this.#isForMessages && theirs !== self.clusterId && this.#options.otherCluster?.isWanted() === true) {
      this.#mismatch = this.#otherCluster(theirs);
      respondsAs = { id: memberId(view.getBigUint64(HEAD + 18)), clusterId: theirs };
    } else if (this.#hasIds) {
      this.#checkCluster(theirs);
      const to = memberId(view.getBigUint64(HEAD + 18));
      if (to !== self.id) {
        throw new StoreError("MEMBER_MISMATCH", {
          message: `this is member ${formatId(self.id)}, not ${formatId(to)}`,
        });
      }
      if (from === self.id) {
        throw new StoreError("MEMBER_MISMATCH", {
          message: `the caller claims to be this member, ${formatId(self.id)}`,
        });
      }
    }
    this.#checkSecret(frame[HEAD + 1]!);
    this.#setPeer(from, view, HEAD + 26);
    this.#open = frame.slice();
    const body = new Uint8Array(45);
    const bodyView = viewOf(body);
    body[0] = secret === undefined ? 0 : 1;
    bodyView.setBigUint64(1, respondsAs.clusterId);
    bodyView.setBigUint64(9, respondsAs.id);
    writeCounter(body, 17, self.incarnation);
    bodyView.setUint32(25, maxFrameBytes);
    body.set(random.bytes(NONCE), 29);
    this.#challenge = this.#send(KIND.challenge, body);
    this.#expects = "proof";
  }

  #readChallenge(frame: Uint8Array, view: DataView): void {
    requireLength(frame, HEAD + 45);
    if (this.#hasIds) this.#checkCluster(clusterId(view.getBigUint64(HEAD + 1)));
    const from = memberId(view.getBigUint64(HEAD + 9));
    const { target, url } = this.#dials!;
    if (this.#hasIds && from !== target) {
      throw new StoreError("MEMBER_MISMATCH", {
        message: `member ${formatId(from)} responded, not ${formatId(target!)}`,
      });
    }
    this.#checkSecret(frame[HEAD]!);
    this.#setPeer(from, view, HEAD + 17);
    this.#challenge = frame.slice();
    const digest = this.#isBoundToAddress ? this.#digest(url) : NOTHING;
    this.#send(KIND.proof, concatBytes([this.#prove("dialling", digest), digest]));
    this.#expects = "welcome";
  }

  #setPeer(id: MemberId, view: DataView, at: number): void {
    const incarnation = readCounter(view, at);
    this.#peer = { id, incarnation, maxFrameBytes: view.getUint32(at + 8), purpose: this.#purpose };
  }

  #checkCluster(theirs: ClusterId): void {
    if (theirs !== this.#options.self.clusterId) throw this.#otherCluster(theirs);
  }

  #otherCluster(theirs: ClusterId): StoreError {
    const ours = this.#options.self.clusterId;
    // Usually only one of the two was restored, or each from a different backup. The text must fit into the 123 bytes
    // of a WebSocket close reason.
    const cluster = `${formatId(ours)}, not ${formatId(theirs)}`;
    return new StoreError("CLUSTER_MISMATCH", {
      message: `member ${formatId(this.#options.self.id)} belongs to cluster ${cluster} (docs/operations/backup-and-restore.md#restore)`,
    });
  }

  #checkSecret(theirs: number): void {
    const ours = this.#options.secret === undefined ? 0 : 1;
    if (theirs === ours) return;
    throw new StoreError("UNAUTHENTICATED", {
      message: ours === 1 ? "this member requires a cluster secret" : "this member has no cluster secret configured",
    });
  }

  #prove(side: Side, address: Uint8Array = NOTHING): Uint8Array {
    return this.#options.hmac(this.#key, concatBytes([encodeUtf8(side), this.#open, this.#challenge, address]));
  }

  #verify(side: Side, proof: Uint8Array, address?: Uint8Array): void {
    const expected = this.#prove(side, address);
    // Compare in constant time. Otherwise the timing would reveal the first difference to an attacker.
    let difference = expected.length ^ proof.length;
    for (let i = 0; i < expected.length; i++) difference |= expected[i]! ^ (proof[i] ?? 0);
    if (difference !== 0) throw new StoreError("UNAUTHENTICATED", { message: "wrong cluster secret" });
  }

  #onAuthenticated(): void {
    this.isAuthenticated = true;
    this.connection.completeHandshake?.();
  }

  #admit(before: (rejection: StoreError) => void = () => {}): void {
    const rejection = this.#options.admit(this.#peer!);
    if (rejection === undefined) return;
    before(rejection);
    throw rejection;
  }

  #welcome(): void {
    this.#send(
      KIND.welcome,
      concatBytes([this.#prove("accepting"), this.#isForMessages ? this.#options.hello() : NOTHING]),
    );
  }

  #handleHello(hello: Uint8Array): void {
    this.#options.onHello(this.#peer!.id, hello).then(
      () => {
        if (this.#expects === "ended") return;
        this.#send(KIND.ready, NOTHING);
        this.#readySent = true;
        if (this.#readyReceived) this.#done();
      },
      (error: unknown) => {
        const message = `the hello was rejected: ${messageOf(error)}`;
        this.reject(new StoreError(StoreError.is(error) ? error.code : "INVALID_REQUEST", { message, cause: error }));
      },
    );
  }

  #done(): void {
    this.#release();
    this.#events.onDone(this.#peer!);
  }

  #release(): void {
    this.#expects = "ended";
    this.#timer.cancel();
    this.connection.onFrame = () => {};
    this.connection.onClose = () => {};
  }

  #send(kind: number, body: Uint8Array): Uint8Array {
    const frame = new Uint8Array(HEAD + body.length);
    frame.set(MAGIC);
    viewOf(frame).setUint16(4, HANDSHAKE_VERSION);
    frame[6] = kind;
    frame.set(body, HEAD);
    this.connection.send(frame);
    return frame;
  }
}

const NOTHING = new Uint8Array(0);

/** Frames with messages cannot look like this. They start with a length, and "QRTP" would be a length of 1.3 GB. */
export function isHandshakeFrame(frame: Uint8Array): boolean {
  return frame.length >= HEAD && MAGIC.every((byte, i) => frame[i] === byte);
}

/** The purpose that the first frame of a connection names. Undefined if it is not such a frame. */
export function purposeOf(frame: Uint8Array): Purpose | undefined {
  return isHandshakeFrame(frame) && frame[6] === KIND.open ? PURPOSES[frame[HEAD] ?? -1] : undefined;
}

/** The error for a closed connection. `reason` comes from the other side, or says how the connection was lost. */
export function errorFromCloseReason(reason: string): StoreError {
  const match = /^([A-Z_]+): (.*)$/s.exec(reason);
  const code = match?.[1];
  return code !== undefined && Object.hasOwn(ERRORS, code)
    ? new StoreError(code as ErrorCode, { message: match![2]! })
    : new StoreError("CONNECTION_LOST", { message: reason });
}

function requireLength(frame: Uint8Array, length: number): void {
  if (frame.length !== length) throw new RangeError(`${frame.length} bytes, not ${length}`);
}
