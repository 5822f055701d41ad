/** The web UI's backend for a real etcd (`quorate ui`). To the web UI, etcd looks like a quorate member. */
import { toHex } from "../../base/bytes.ts";
import { messageOf, StoreError } from "../../base/errors.ts";
import { type ClusterId, clusterId, type MemberId, memberId } from "../../base/ids.ts";
import type { Waiter } from "../../base/waiter.ts";
import { endpointUrl } from "../../client/addresses.ts";
import { credentialsOf, type LoginOptions } from "../../client/connection.ts";
import { Endpoints } from "../../client/endpoints.ts";
import { dialEtcd } from "../../embed/connect-etcd.ts";
import { type Logger, silent } from "../../platform/log.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { NodeRandom } from "../../platform/node/random.ts";
import type {
  CallOptions,
  LeaderChange,
  ServedWatch,
  WatchSender,
  WatchStreamOptions,
} from "../../protocol/channel.ts";
import { type Identity, INVALID_AUTH_TOKEN, USER_EMPTY } from "../../protocol/identity.ts";
import type { Member } from "../../protocol/key-value.ts";
import type { AuthenticateRequest, Request } from "../../protocol/requests.ts";
import type { Response, StatsResult, StatusResult, WireStats } from "../../protocol/responses.ts";
import type { WatchRequest } from "../../protocol/watch.ts";
import type { SocketHost } from "../../server/listeners/socket-session.ts";
import type { ClientChannel } from "../../transport/channel/client-channel.ts";
import type { Tls } from "../../transport/node/tls.ts";

export interface EtcdUiBackendOptions {
  readonly endpoints: readonly string[];
  readonly tls: Tls | undefined;
  readonly dialTimeoutMs: number;
  /** The credentials to use until a user logs in through the web UI. */
  readonly login?: LoginOptions | undefined;
}

/** The timeout for a status request. */
const STATUS_TIMEOUT_MS = 1_000;

/** One user's credentials, and the connections that are authenticated with them. */
interface UserConnections {
  readonly login: LoginOptions;
  readonly members: Endpoints;
}

export class EtcdUiBackend implements SocketHost {
  readonly clock: NodeClock = new NodeClock();
  readonly log: Logger = silent;
  /** These stay if etcd does not tell its ids without a login. A response with other ids carries its own. */
  id: MemberId = memberId(1);
  clusterId: ClusterId = clusterId(1);
  /** etcd reports a missing leader itself. */
  readonly isWithoutLeader = false;
  readonly #options: EtcdUiBackendOptions;
  readonly #anonymous: UserConnections;
  /** By the token that the web UI got for a name and a password. */
  readonly #users = new Map<string, UserConnections>();
  #leaderChanged: () => void = () => {};

  private constructor(options: EtcdUiBackendOptions) {
    this.#options = options;
    this.#anonymous = this.#connectAs(options.login ?? {});
  }

  /** Rejects if no endpoint responds. */
  static async open(options: EtcdUiBackendOptions): Promise<EtcdUiBackend> {
    const backend = new EtcdUiBackend(options);
    try {
      ({ memberId: backend.id, clusterId: backend.clusterId } = await backend.#anonymous.members.connect());
    } catch (error) {
      // etcd 3.7 tells its status only to a user. The web UI then asks for a login.
      if (credentialsOf(backend.#anonymous.login) !== undefined || !StoreError.is(error, "UNAUTHENTICATED"))
        throw error;
    }
    return backend;
  }

  leader(): LeaderChange {
    const known = [this.#anonymous, ...this.#users.values()].flatMap(({ members }) => members.leader ?? []);
    return known.toSorted((a, b) => b.term - a.term)[0] ?? { term: 0, member: undefined };
  }

  onLeader(changed: () => void): void {
    this.#leaderChanged = changed;
  }

  handleNow(): undefined {
    return undefined;
  }

  dispatch(request: Request, call: CallOptions, identity: Identity, caller: Waiter<Response>): void {
    this.#dispatch(request, call, identity).then(
      (response) => caller.resolve(response),
      (error: unknown) => caller.reject(error),
    );
  }

  watch(sender: WatchSender, options: WatchStreamOptions, identity: Identity): ServedWatch {
    let waiting: WatchRequest[] = [];
    let unread = 0;
    let isClosed = false;
    let stream: ReturnType<ClientChannel["watch"]> | undefined;
    const resume = (): void => {
      if (!sender.writable || unread === 0) return;
      stream?.consumed(unread);
      unread = 0;
    };
    const begin = async (): Promise<void> => {
      const channel = await this.#connectionsOf(identity).members.connect();
      if (isClosed) return;
      const receive = (response: Parameters<WatchSender["send"]>[0], bytes: number): void => {
        sender.send(response);
        unread += bytes;
        resume();
      };
      stream = channel.watch({ receive, ended: (error) => sender.ended(error) }, options);
      for (const request of waiting) stream.request(request);
      waiting = [];
    };
    begin().catch((error: unknown) => isClosed || sender.ended(asError(error)));
    return {
      request: (request) => {
        if (request.kind === "observe") return;
        if (stream === undefined) waiting.push(request);
        else stream.request(request);
      },
      resume,
      close: () => {
        isClosed = true;
        stream?.close();
      },
    };
  }

  close(): void {
    for (const { members } of [this.#anonymous, ...this.#users.values()]) members.close();
  }

  #connectAs(login: LoginOptions): UserConnections {
    const { clock } = this;
    const { endpoints, tls, dialTimeoutMs } = this.#options;
    const members = new Endpoints({
      clock,
      endpoints,
      dialTimeoutMs,
      preferLeader: false,
      // Begin with the endpoint that the user named first.
      random: { next: () => 0 },
      dial: (endpoint, timeoutMs, signal) =>
        dialEtcd(endpointUrl(endpoint, tls !== undefined), { timeoutMs, signal, tls }, login, clock),
      listener: {
        notify: ({ kind }) => {
          if (kind === "leader") this.#leaderChanged();
        },
      },
    });
    return { login, members };
  }

  #connectionsOf(identity: Identity): UserConnections {
    if (typeof identity !== "object" || !("token" in identity)) return this.#anonymous;
    const connections = this.#users.get(identity.token);
    if (connections === undefined) throw new StoreError("UNAUTHENTICATED", { message: INVALID_AUTH_TOKEN });
    return connections;
  }

  async #dispatch(request: Request, call: CallOptions, identity: Identity): Promise<Response> {
    const connections = this.#connectionsOf(identity);
    if (request.kind === "authenticate") return this.#authenticate(request);
    const channel = await connections.members.connect();
    if (request.kind === "stats") return this.#stats(connections, channel, call);
    // etcd lists its members even to unauthenticated clients. While authentication is enabled, reject that, so that the
    // web UI prompts for credentials.
    if (request.kind === "memberList" && credentialsOf(connections.login) === undefined) {
      const { result } = await channel.call({ kind: "authStatus" }, call);
      if (result.enabled) throw new StoreError("UNAUTHENTICATED", { message: USER_EMPTY });
    }
    return channel.call(request, call);
  }

  async #authenticate({ name: username, password }: AuthenticateRequest): Promise<Response> {
    // The web UI authenticates again on each new connection.
    const isSame = ({ login }: UserConnections): boolean => login.username === username && login.password === password;
    const [known, connections = this.#connectAs({ username, password })] =
      [...this.#users].find(([, each]) => isSame(each)) ?? [];
    const { clusterId, memberId, leader } = await connections.members.connect();
    const token = known ?? toHex(new NodeRandom().bytes(16));
    this.#users.set(token, connections);
    // These may be the first connections that know a leader.
    this.#leaderChanged();
    const header = { clusterId, memberId, revision: 0, raftTerm: leader?.term ?? 0 } as Response["header"];
    return { header, result: { kind: "authenticate", token } };
  }

  async #stats(
    connections: UserConnections,
    channel: ClientChannel,
    call: CallOptions,
  ): Promise<Response<StatsResult>> {
    const { header, result } = await channel.call({ kind: "memberList" }, call);
    const members = result.members.map(async (member): Promise<WireStats> => {
      try {
        // A member's address may be unreachable from here. For the member that is already connected, reuse that
        // connection.
        const to =
          member.id === channel.memberId ? channel : await connections.members.connectTo(member.clientUrls[0] ?? "");
        const { header, result } = await to.call({ kind: "status" }, { ...call, timeoutMs: STATUS_TIMEOUT_MS });
        if (header.memberId !== member.id) throw new StoreError("MEMBER_MISMATCH");
        return statsOf(member, result, this.clock.wallNow());
      } catch (error) {
        const none = { version: "", clockAheadMs: 0, names: [], now: [], samples: [], peers: [] };
        return { member, error: messageOf(error), ...none };
      }
    });
    return { header, result: { kind: "stats", members: await Promise.all(members) } };
  }
}

/** An etcd member reports fewer stats than a quorate member. */
function statsOf(member: Member, status: StatusResult, time: number): WireStats {
  const { version, leader, revision, raftTerm, raftIndex, raftAppliedIndex, dbSize, dbSizeInUse } = status;
  const stats = {
    time,
    hasLeader: Number(leader !== undefined),
    isLeader: Number(leader === member.id),
    isLeaderless: Number(leader === undefined),
    revision,
    term: raftTerm,
    lastIndex: raftIndex,
    appliedIndex: raftAppliedIndex,
    dbSizeBytes: dbSize,
    dbSizeInUseBytes: dbSizeInUse,
    quotaBackendBytes: status.dbSizeQuota,
  };
  const [names, now] = [Object.keys(stats), Object.values(stats)];
  return { member, version, leader, clockAheadMs: 0, names, now, samples: [], peers: [] };
}

const asError = (error: unknown): StoreError =>
  StoreError.is(error) ? error : new StoreError("INTERNAL", { cause: error });
