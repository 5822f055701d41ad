/**
 * The gRPC client channel to one member of a real etcd cluster. If etcd lacks a feature, the channel emulates it with
 * other calls, or rejects the request if the result would not be exact (docs/reference/etcd-compatibility.md).
 */
import { onceAborted } from "../../base/abort.ts";
import { forCaller, StoreError, tooLarge } from "../../base/errors.ts";
import { type ClusterId, type MemberId, NO_CLUSTER, revision, term } from "../../base/ids.ts";
import type { Timer } from "../../platform/clock.ts";
import type {
  CallOptions,
  LeaderChange,
  WatchReceiver,
  WatchStream,
  WatchStreamOptions,
} from "../../protocol/channel.ts";
import { FRONT_BYTES, framed, MessageDeframer } from "../../protocol/etcd/framing.ts";
import { CALLS, KEEP_ALIVE, type Method } from "../../protocol/etcd/messages.ts";
import { isTokenOver } from "../../protocol/etcd/status.ts";
import type { Credentials } from "../../protocol/identity.ts";
import type { ResponseHeader } from "../../protocol/key-value.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { AuthenticateRequest, Request, StatusRequest } from "../../protocol/requests.ts";
import type { HashKvResult, MembersResult, Response, ResultOf, StatusResult } from "../../protocol/responses.ts";
import { httpUrl } from "../../protocol/urls.ts";
import type { ChannelOptions, ClientChannel } from "../../transport/client-channel.ts";
import { currentLogin, foreignToken } from "../../transport/credentials.ts";
import type { HttpCall, HttpCaller } from "../../transport/http-client.ts";
import { WaitingCalls } from "../../transport/pending-calls.ts";
import { leases, level } from "./emulated-requests.ts";
import { Liveness } from "./liveness.ts";
import { endOfCall, unreadable } from "./status.ts";
import { EtcdWatch } from "./watch.ts";

/** `timeoutMs` applies to the requests that the channel sends by itself. Authentication may take longer. */
export type EtcdChannelOptions = Omit<ChannelOptions, "log" | "maxCalls" | "maxCallBytes">;

/** The default limit for a request. etcd's own clients have the same limit. */
const SEND_BYTES_MAX = 2 << 20;
/**
 * The limit for the response to a page request, as a multiple of the page size. etcd limits only the number of keys, so
 * a page can be much larger than the caller expects. The caller then requests fewer keys.
 */
const PAGES_MAX = 16;
/** The limit for calls in flight, and for open watches. */
const CALLS_MAX = 1 << 16;
/** The limit for the total size of the requests in flight. */
const CALL_BYTES_MAX = 64 << 20;
/**
 * The timeout for authentication. etcd verifies all passwords concurrently and caches none, so authentication is slow
 * after it restarts. If clients timed out early and retried, they would only add to that load.
 */
const LOGIN_MS = 60_000;
/** While the member has no leader, the channel polls it at this interval. */
const LEADERLESS_MS = 500;
const RETIRED = "quorate: the client turned to another member";

/**
 * Authenticates, and requests the member's id and its leader. Rejects with the errors of a call, and with
 * `UNAUTHENTICATED`.
 */
export async function openEtcdChannel(caller: HttpCaller, options: EtcdChannelOptions): Promise<ClientChannel> {
  const channel = new EtcdChannel(caller, options);
  const forget = onceAborted(options.signal, () => channel.close());
  try {
    await channel.open();
    return channel;
  } catch (error) {
    channel.close();
    throw error;
  } finally {
    forget();
  }
}

class EtcdChannel implements ClientChannel {
  clusterId!: ClusterId;
  memberId!: MemberId;
  leader: LeaderChange | undefined;
  onLeader: ((leader: LeaderChange) => void) | undefined;
  readonly closed: Promise<void>;
  readonly #caller: HttpCaller;
  readonly #o: EtcdChannelOptions;
  readonly #maxSendBytes: number;
  readonly #maxReceiveBytes: number;
  /** The function of each call cancels its HTTP request. */
  readonly #pending: WaitingCalls<() => void>;
  readonly #watching = new Set<EtcdWatch>();
  readonly #liveness: Liveness;
  #headers: Readonly<Record<string, string>> = HEADERS;
  #leaderHeaders: Readonly<Record<string, string>> = LEADER_HEADERS;
  #login: Promise<void> | undefined;
  #version = "";
  #isAskingLeader = false;
  #leaderless: Timer | undefined;
  #ended: StoreError | undefined;
  #end!: () => void;

  constructor(caller: HttpCaller, options: EtcdChannelOptions) {
    const { clock } = options;
    this.#caller = caller;
    this.#o = options;
    this.#maxSendBytes = options.maxSendBytes ?? SEND_BYTES_MAX;
    this.#maxReceiveBytes = options.maxReceiveBytes ?? Infinity;
    this.#pending = new WaitingCalls({
      clock,
      maxCalls: CALLS_MAX,
      maxBytes: CALL_BYTES_MAX,
      givenUp: ({ more: cancel }) => cancel(),
    });
    this.#pending.onEmpty = () => this.#pending.stop();
    this.#liveness = new Liveness({
      ...options,
      ping: () => caller.ping(),
      awaits: () => (this.#pending.size > 0 ? "answers" : this.#watching.size > 0 ? "events" : "nothing"),
      lost: () => {
        this.#finish("CONNECTION_LOST", "quorate: the connection was lost: the server is silent");
        caller.close();
      },
    });
    this.closed = new Promise((resolve) => {
      this.#end = resolve;
    });
    caller.onClose = (reason) => this.#closing(reason);
  }

  async open(): Promise<void> {
    const { timeoutMs } = this.#o;
    await this.#logIn();
    await this.#askLeader({ timeoutMs });
    // Only a quorate member responds without a cluster id. Over a WebSocket, it would not respond at all yet.
    if (this.clusterId === NO_CLUSTER) {
      throw new StoreError("UNAVAILABLE", { message: "quorate: the member is new, and still waits for the others" });
    }
  }

  call<Q extends Request>(request: Q, options: CallOptions): Promise<Response<ResultOf<Q>>> {
    return this.#answer(request, options) as Promise<Response<ResultOf<Q>>>;
  }

  watch(receiver: WatchReceiver, options: WatchStreamOptions = {}): WatchStream {
    const refused = this.#ended ?? (this.#watching.size >= CALLS_MAX ? new StoreError("TOO_MANY_REQUESTS") : undefined);
    if (refused !== undefined) {
      this.#o.clock.defer(() => receiver.ended(refused));
      return { request() {}, consumed() {}, close() {} };
    }
    const watch: EtcdWatch = new EtcdWatch(receiver, options, {
      version: this.#version,
      request: (path) => {
        const call = this.#caller.request(path, options.requireLeader === true ? this.#leaderHeaders : this.#headers);
        this.#liveness.begun();
        return call;
      },
      heard: () => this.#liveness.heard(),
      seen: (header) => this.#seen(header),
      newestHeader: async () => (await this.#status({ timeoutMs: this.#o.timeoutMs })).header,
      logIn: () => this.#logIn(),
      ended: () => this.#watching.delete(watch),
    });
    this.#watching.add(watch);
    return watch;
  }

  suspect(): void {
    this.#liveness.suspect();
  }

  retire(): void {
    if (this.#ended !== undefined) return;
    for (const watch of [...this.#watching]) watch.end(new StoreError("CONNECTION_LOST", { message: RETIRED }));
    this.#pending.giveUpAll("CONNECTION_LOST", { message: RETIRED }, ({ changesNothing }) => changesNothing);
    const end = (): void => {
      this.#pending.stop();
      if (this.#ended !== undefined) return;
      this.#finish("CONNECTION_LOST", RETIRED);
      this.#caller.close();
    };
    if (this.#pending.size === 0) end();
    else this.#pending.onEmpty = end;
  }

  close(): void {
    this.#finish("CANCELLED", "quorate: the client is closed");
    this.#caller.close();
  }

  async #answer(request: Request, options: CallOptions): Promise<Response> {
    switch (request.kind) {
      case "register":
        return { header: this.#header, result: { kind: "register", clientId: 0 } };
      case "snapshot":
        throw new StoreError("NOT_SUPPORTED_BY_ETCD", {
          message: "quorate: this client cannot take a snapshot of an etcd: use `etcdctl snapshot save`",
        });
      case "leaseRevoke":
        if (request.ifEmpty === true) throw new StoreError("NOT_SUPPORTED_BY_ETCD");
        return this.#called(request, options);
      case "children":
        return level(request, (part) => this.call(part, options));
      case "leases":
        return leases(request, (part) => this.call(part, options));
      case "leaseKeepAlive":
        return this.#ask(KEEP_ALIVE, request, options);
      case "status":
        return this.#status(options);
      case "memberAdd":
      case "memberList":
      case "memberPromote":
      case "memberRemove":
      case "memberUpdate":
        return withHttpUrls(await this.#called<MembersResult>(request, options));
      case "hashKv": {
        const { header, result } = await this.#called<HashKvResult>(request, options);
        // Before 3.6, etcd does not report which revision it hashed.
        const hashRevision = result.hashRevision || request.revision || header.revision;
        return { header, result: { ...result, hashRevision } };
      }
      case "moveLeader":
        return { ...(await this.#called(request, options)), header: this.#header };
      default:
        return this.#called(request, options);
    }
  }

  #called<R extends Response["result"]>(request: Request, options: CallOptions): Promise<Response<R>> {
    const method = (CALLS as Partial<Record<Request["kind"], unknown>>)[request.kind];
    if (method === undefined) throw new StoreError("NOT_SUPPORTED_BY_ETCD");
    return this.#ask(method as Method<Request, Response<R>>, request, options);
  }

  async #status(options: CallOptions): Promise<Response<StatusResult>> {
    const request: StatusRequest = { kind: "status" };
    const response = await this.#called<StatusResult>(request, options);
    const { header, result } = response;
    this.#version = result.version;
    this.clusterId = header.clusterId;
    this.memberId = header.memberId;
    const { raftTerm, leader: member } = result;
    const known = this.leader;
    if (known === undefined || known.term !== raftTerm || known.member !== member) {
      this.leader = { term: raftTerm, member };
      this.onLeader?.(this.leader);
    }
    return response;
  }

  /**
   * etcd's auth tokens expire after minutes, or when the users change. In that case, authenticate again and retry the
   * request.
   */
  async #ask<Q extends Request, R extends Response>(
    method: Method<Q, R>,
    request: Q,
    options: CallOptions,
  ): Promise<R> {
    const { clock, credentials } = this.#o;
    const proof = this.#liveness.proof();
    if (proof !== undefined) {
      const until = clock.now() + options.timeoutMs;
      await proof;
      return this.#ask(method, request, { ...options, timeoutMs: Math.max(1, until - clock.now()) });
    }
    if (credentials === undefined) return this.#send(method, request, options);
    const deadline = clock.now() + options.timeoutMs;
    const headers = this.#headers;
    try {
      return await this.#send(method, request, options);
    } catch (error) {
      if (!isTokenOver(error)) throw error;
      if (headers === this.#headers) await this.#loggedIn(deadline, options.signal);
      return this.#send(method, request, { ...options, timeoutMs: Math.max(1, deadline - clock.now()) });
    }
  }

  #send<Q extends Request, R extends Response>(method: Method<Q, R>, request: Q, options: CallOptions): Promise<R> {
    return new Promise<R>((resolve, reject) => {
      if (this.#ended !== undefined) throw this.#ended;
      const bytes = framed(method.request.encode(request, FRONT_BYTES));
      const size = bytes.length - FRONT_BYTES;
      if (size > this.#maxSendBytes) throw tooLarge(size, this.#maxSendBytes);
      let http: HttpCall | undefined;
      const call = this.#pending.add(request, options, size, () => http?.cancel(), resolve as () => void, reject);
      http = this.#caller.request(method.path, ruleOf(request, "asksLeader") ? this.#leaderHeaders : this.#headers);
      this.#pending.sent(call);
      this.#liveness.begun();
      const lost = (reason: string): void =>
        this.#pending.giveUp(call, "CONNECTION_LOST", { message: `quorate: the connection was lost: ${reason}` });
      const pages =
        request.kind === "range" && request.limit !== 1 ? PAGES_MAX * (request.pageBytes ?? Infinity) : Infinity;
      const messages = new MessageDeframer(Math.min(this.#maxReceiveBytes, pages));
      let answer: Uint8Array | undefined;
      const failed = (error: unknown): void => {
        this.#pending.end(call);
        reject(error);
      };
      http.onData = (part) => {
        this.#liveness.heard();
        try {
          messages.push(part, (message) => {
            answer = message;
          });
        } catch (error) {
          http.cancel();
          failed(unreadable(error, call.changesNothing));
        }
      };
      http.onEnd = (status, fields) => {
        this.#liveness.heard();
        const failure = endOfCall(status, fields);
        // A read changes nothing, so the outcome of its error is always "rejected".
        if (failure !== undefined) failed(call.changesNothing ? forCaller(failure, "rejected") : failure);
        else if (answer === undefined) lost("an answer without a message");
        else {
          try {
            const response = method.response.decode(answer);
            this.#pending.end(call);
            this.#seen(response.header);
            resolve(response);
          } catch (error) {
            failed(unreadable(error, call.changesNothing));
          }
        }
      };
      http.onAbort = (reason, isTaken) => {
        call.isSent = isTaken;
        lost(reason);
      };
      http.end(bytes);
    });
  }

  get #header(): ResponseHeader {
    const { clusterId, memberId, leader } = this;
    return { clusterId, memberId, revision: revision(0), raftTerm: term(leader?.term ?? 0) };
  }

  /** Every response carries the Raft term. A new term may mean a new leader, so look it up. */
  #seen({ raftTerm }: ResponseHeader): void {
    if (this.leader === undefined || raftTerm <= this.leader.term || this.#isAskingLeader) return;
    this.#askLeader({ timeoutMs: this.#o.timeoutMs }).catch(() => {}); // The channel retries after the next response.
  }

  /** Requests the member's leader, and keeps polling until the member knows one. */
  async #askLeader(options: CallOptions): Promise<void> {
    this.#isAskingLeader = true;
    try {
      await this.#status(options);
    } finally {
      this.#isAskingLeader = false;
      if (this.leader?.member === undefined && this.#ended === undefined) this.#askLeaderLater();
    }
  }

  #askLeaderLater(): void {
    const { clock, timeoutMs } = this.#o;
    this.#leaderless?.cancel();
    this.#leaderless = clock.after(LEADERLESS_MS, () => {
      // If this fails, `#askLeader` has already scheduled the next attempt.
      if (!this.#isAskingLeader) this.#askLeader({ timeoutMs }).catch(() => {});
    });
  }

  #logIn(): Promise<void> {
    const { credentials } = this.#o;
    if (credentials === undefined) return Promise.resolve();
    const token =
      typeof credentials === "function" ? () => foreignToken(credentials, this.#o) : () => this.#tokenFor(credentials);
    this.#login ??= token()
      .then((token) => {
        this.#headers = token === undefined ? HEADERS : { ...HEADERS, token };
        this.#leaderHeaders = { ...this.#headers, ...LEADER };
      })
      .finally(() => {
        this.#login = undefined;
      });
    return this.#login;
  }

  /** Undefined if authentication is disabled, because then no call needs a token. */
  async #tokenFor(credentials: Credentials): Promise<string | undefined> {
    const request: AuthenticateRequest = { kind: "authenticate", ...(await currentLogin(credentials, this.#o)) };
    try {
      return (await this.#send(CALLS.authenticate, request, { timeoutMs: LOGIN_MS })).result.token;
    } catch (error) {
      if (StoreError.is(error, "AUTH_NOT_ENABLED")) return undefined;
      throw error;
    }
  }

  /**
   * Waits for authentication. Rejects with `TIMEOUT` at the deadline, and with `CANCELLED` if the signal aborts. The
   * authentication itself continues, and later calls can use its token.
   */
  #loggedIn(deadline: number, signal: AbortSignal | undefined): Promise<void> {
    const { clock } = this.#o;
    return new Promise((resolve, reject) => {
      const timer = clock.after(Math.max(0, deadline - clock.now()), () => reject(new StoreError("TIMEOUT")));
      const forget = onceAborted(signal, () => reject(new StoreError("CANCELLED", { cause: signal?.reason })));
      void this.#logIn()
        .then(resolve, reject)
        .finally(() => {
          timer.cancel();
          forget();
        });
    });
  }

  // --- shutdown ---

  /**
   * The connection is draining: it accepts no new calls, but calls in flight may still get a response. Watches move to
   * another connection. They have no deadline, and Node.js sends no pings on a closing connection, so a dead member
   * would go unnoticed.
   */
  #closing(reason: string): void {
    const message = `quorate: the connection was lost: ${reason}`;
    this.#ended ??= new StoreError("CONNECTION_LOST", { message });
    this.#stop();
    for (const watch of [...this.#watching]) watch.end(new StoreError("CONNECTION_LOST", { message }));
  }

  #finish(code: "CONNECTION_LOST" | "CANCELLED", message: string): void {
    if (this.#ended !== undefined && this.#pending.size === 0 && this.#watching.size === 0) return;
    this.#ended ??= new StoreError(code, { message });
    this.#stop();
    this.#pending.giveUpAll(code, { message });
    for (const watch of [...this.#watching]) watch.end(new StoreError(code, { message }));
  }

  #stop(): void {
    this.#liveness.stop();
    this.#leaderless?.cancel();
    this.#end();
  }
}

const HEADERS = { "content-type": "application/grpc", te: "trailers", "user-agent": "quorate" };
/**
 * With this header, a member without a leader rejects the request at once, so that the client can try another member.
 */
const LEADER = { hasleader: "true" };
const LEADER_HEADERS = { ...HEADERS, ...LEADER };

function withHttpUrls({ header, result }: Response<MembersResult>): Response<MembersResult> {
  type Member = MembersResult["members"][number];
  const plain = (member: Member): Member => ({
    ...member,
    peerUrls: member.peerUrls.map(httpUrl),
    clientUrls: member.clientUrls.map(httpUrl),
  });
  const { member, members } = result;
  return {
    header,
    result: { ...result, members: members.map(plain), ...(member === undefined ? {} : { member: plain(member) }) },
  };
}
