/**
 * The admission policy of a port: which sockets may stay open (docs/internals/design/code.md#admission). All callers
 * are treated alike, whatever their address.
 *
 * - A port has a maximum number of sockets, and leaves file descriptors for storage.
 * - If callers must authenticate, only some sockets may be unauthenticated, and each of them only until a deadline.
 * - Each socket has an account in the memory budget.
 */
import type { Socket } from "node:net";
import { StoreError } from "../../base/errors.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { descriptorLimit, freeDescriptors } from "../../platform/node/fd-limit.ts";
import { formatAddress } from "../address.ts";
import { type MemoryAccount, MemoryBudget } from "../memory-budget.ts";
import type { ListenOptions } from "../network.ts";
import type { RejectionLog } from "../rejection-log.ts";
import { AT_CAPACITY, rejectAtCapacity } from "./rejection.ts";

const clock = new NodeClock();

/** The maximum number of sockets per listener, far more than any cluster needs. */
const SOCKETS_MAX = 10_000;
const UNAUTHENTICATED_MAX = 1_024;
/** At capacity, this many new sockets may stay open, so that a rejection over WebSocket or HTTP/2 can give the reason. */
const SURPLUS_MAX = 16;
/**
 * No accepted socket keeps one of the last file descriptors. Storage needs them: LevelDB fails for good if it cannot create
 * a file in the background, so a retry would not help. Each of its databases has four files open.
 */
const STORAGE_FDS = 40;
/**
 * The deadline for the login, in ticks (seconds), as PostgreSQL's `authentication_timeout`. The connection then closes
 * gracefully, so an idle client dials again when it needs to. Ticks do not count a pause of this process.
 */
export const LOGIN_TICKS = 60;
/** How long the requests in flight may take after that deadline. A login or a health probe may wait for a leader. */
export const LOGIN_GRACE_TICKS = 15;
/** At capacity, unauthenticated sockets of this age are closed. A rejected client retries for longer than that. */
const EVICTION_MS = 1_000;

/** The server of one connection: WebSocket, HTTP/1.1 or HTTP/2. */
export interface ProtocolHandler {
  /** Is called every second. */
  tick?(): void;
  /** Accepts no more requests, and closes the socket after those in flight. */
  close(reason: string): void;
  /** Sends the reason if that is possible at once. The socket is destroyed right afterwards. */
  destroy(reason: string): void;
}

export interface AcceptedSocket {
  /** After a TLS handshake, this is the encrypted socket. */
  socket: Socket;
  /** The user that the caller's certificate names, if such names count on this port. */
  certificateName?: string | undefined;
  /** "host:port" */
  readonly remote: string;
  readonly acceptedAt: number;
  /** It is closed as soon as the socket is closed or evicted. */
  account: MemoryAccount;
  /** Undefined until the protocol is known. */
  handler: ProtocolHandler | undefined;
  /** A member has given its proof, or a client has sent its hello or its first HTTP request. */
  isHandshakeDone: boolean;
}

export class Admission {
  readonly #options: ListenOptions;
  readonly #secure: boolean;
  readonly #budget: MemoryBudget;
  readonly #rejections: RejectionLog;
  readonly #sockets = new Set<AcceptedSocket>();
  /** Oldest first, each with the ticks towards its deadline. Some may have authenticated since the last tick. */
  readonly #unauthenticated = new Map<AcceptedSocket, number>();
  /** Sockets that arrived when the listener was at capacity. */
  readonly #surplus = new Set<AcceptedSocket>();

  constructor(options: ListenOptions, secure: boolean, rejections: RejectionLog) {
    this.#options = options;
    this.#secure = secure;
    this.#budget = options.budget ?? new MemoryBudget(Infinity);
    this.#rejections = rejections;
  }

  get sockets(): ReadonlySet<AcceptedSocket> {
    return this.#sockets;
  }

  /** A surplus socket must be rejected as soon as its protocol is known. */
  isSurplus(accepted: AcceptedSocket): boolean {
    return this.#surplus.has(accepted);
  }

  /** May close older sockets, or this one. */
  admit(socket: Socket): AcceptedSocket {
    const { remoteAddress = "", remotePort = 0 } = socket;
    const accepted: AcceptedSocket = {
      socket,
      remote: formatAddress(remoteAddress, remotePort).slice("ws://".length),
      acceptedAt: clock.now(),
      account: this.#budget.open(() => this.#onBudgetExhausted(accepted)),
      handler: undefined,
      isHandshakeDone: false,
    };
    this.#sockets.add(accepted);
    this.#unauthenticated.set(accepted, 0);
    socket.on("close", () => this.#forget(accepted));
    if (this.#requiresLogin) this.#limitUnauthenticated();
    this.#limitSockets(accepted);
    return accepted;
  }

  /** Continues with the encrypted socket in place of the plain one. */
  secure(accepted: AcceptedSocket, socket: Socket): void {
    accepted.socket = socket.on("close", () => this.#forget(accepted));
    if (accepted.account.isClosed) socket.destroy();
  }

  /** Gives the socket a new account in another budget. */
  move(accepted: AcceptedSocket, budget: MemoryBudget): void {
    // The account of a closed socket would never be closed.
    if (accepted.account.isClosed) return;
    accepted.account.close();
    accepted.account = budget.open(() => this.#onBudgetExhausted(accepted));
  }

  /** Call this every second. */
  tick(): void {
    for (const accepted of this.#sockets) {
      accepted.handler?.tick?.();
      if (this.#isAuthenticated(accepted)) {
        this.#unauthenticated.delete(accepted);
        continue;
      }
      // Authentication may be enabled at any time, and the socket then gets the whole time for its login.
      const ticks = this.#requiresLogin ? (this.#unauthenticated.get(accepted) ?? 0) + 1 : 0;
      this.#unauthenticated.set(accepted, ticks);
      if (ticks === LOGIN_TICKS) accepted.handler?.close("login timed out");
      else if (ticks === LOGIN_TICKS + LOGIN_GRACE_TICKS) accepted.socket.destroy();
    }
  }

  get #requiresLogin(): boolean {
    return this.#options.isForPeers === true || this.#budget.isAuthEnabled;
  }

  #isAuthenticated({ isHandshakeDone, account }: AcceptedSocket): boolean {
    // The peer port has no users. There, the handshake is the login.
    return isHandshakeDone && (this.#options.isForPeers === true || !account.isUnauthenticated);
  }

  #limitUnauthenticated(): void {
    // Most file descriptors are reserved for authenticated callers.
    const max = Math.min(this.#options.maxUnauthenticated ?? UNAUTHENTICATED_MAX, descriptorLimit() / 4);
    if (this.#unauthenticated.size <= max) return;
    for (const each of this.#unauthenticated.keys())
      if (this.#isAuthenticated(each)) this.#unauthenticated.delete(each);
    const [oldest] = this.#unauthenticated.keys();
    if (oldest !== undefined && this.#unauthenticated.size > max) this.#evict(oldest);
  }

  #limitSockets(accepted: AcceptedSocket): void {
    const { maxSockets = SOCKETS_MAX, reservedFds = 0 } = this.#options;
    const free = freeDescriptors(this.#sockets.size);
    if (this.#sockets.size <= maxSockets && free >= Math.max(STORAGE_FDS, reservedFds)) return;
    // Free some capacity for the next attempt.
    for (const each of this.#unauthenticated.keys()) {
      if (clock.now() - each.acceptedAt < EVICTION_MS) break;
      if (!this.#isAuthenticated(each)) this.#evict(each);
    }
    if (this.#surplus.size < SURPLUS_MAX && free >= STORAGE_FDS) this.#surplus.add(accepted);
    else this.#evict(accepted);
  }

  /** Closes a socket for lack of capacity, and notifies the other side. */
  #evict(accepted: AcceptedSocket): void {
    const { socket, handler } = accepted;
    if (handler !== undefined) handler.destroy(AT_CAPACITY);
    // During its TLS handshake, a client cannot read the rejection, and would report that the port speaks no TLS.
    else if (!this.#secure || "encrypted" in socket) rejectAtCapacity(socket);
    socket.destroy();
    this.#forget(accepted);
  }

  #onBudgetExhausted({ remote, socket }: AcceptedSocket): void {
    const message = "the memory budget for clients is exhausted, and this connection holds most of it";
    this.#rejections.record(remote, new StoreError("TOO_MANY_REQUESTS", { message }), "this side");
    socket.destroy();
  }

  #forget(accepted: AcceptedSocket): void {
    this.#sockets.delete(accepted);
    this.#unauthenticated.delete(accepted);
    this.#surplus.delete(accepted);
    accepted.account.close();
  }
}
