/** The route of one client of a node. The node's router (router.ts) says whether the member in this process can serve. */
import { StoreError } from "../base/errors.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { Random } from "../platform/random.ts";
import type { Channel, RetirableChannel } from "../protocol/channel.ts";
import type { Identity } from "../protocol/identity.ts";
import { ruleOf } from "../protocol/request-table.ts";
import type { Request } from "../protocol/requests.ts";
import type { ClientChannel } from "../transport/channel/client-channel.ts";
import type { PeerDial } from "../transport/peer/peer-client.ts";
import { closedError, Endpoints } from "./endpoints.ts";
import type { ClientObserver } from "./events.ts";
import { rejectYielding } from "./loops.ts";
import type { Route } from "./route.ts";

/**
 * Where calls go.
 * - "local": to the member in this process.
 * - "local if no other": to another voter that knows a leader, and otherwise to this voter, which has none or lags.
 * - "local reads": to this learner if it can serve them, and otherwise to the voters.
 * - "remote": to the voters.
 */
export type Routing = "local" | "local if no other" | "local reads" | "remote";

interface ChannelSource {
  channel(identity?: Identity): RetirableChannel;
}

export interface RouteHost {
  readonly clock: Clock;
  readonly random: Random;
  readonly listener: ClientObserver | undefined;
  readonly outlivesMember: boolean;
  readonly routing: Routing;
  /** Defined unless `routing` is "remote", or the node has failed. */
  readonly member: ChannelSource | undefined;
  /** The node has stopped, so no call leaves the process any more. */
  readonly hasStopped: boolean;
  /** The node has stopped with a fatal error, and may have no member. */
  readonly hasFailed: boolean;
  /** The cluster has started again without the voters in `peerUrls`, which may not know that yet. */
  readonly isSuperseded: boolean;
  readonly dial: PeerDial;
  /** The peer URLs of the voters. */
  readonly peerUrls: readonly string[];
}

const DIAL_TIMEOUT_MS = 2_000;
/** How often the client of a voter without a leader tries another voter. */
const SEARCH_MS = 250;
const SUPERSEDED = "quorate: the cluster has started again without this replica";
/** An operator needs these requests in a superseded generation too. Its data may be the last copy. */
const INSPECTIONS: ReadonlySet<Request["kind"]> = new Set(["status", "stats", "hashKv", "snapshot"] as const);

export class NodeRoute implements Route {
  readonly isInProcess = true;
  readonly #host: RouteHost;
  readonly #user: string | undefined;
  #local: { readonly member: ChannelSource; readonly channel: RetirableChannel } | undefined;
  /** Created when a call first has to leave the process. */
  #remote: Endpoints | undefined;
  #connecting: PromiseWithResolvers<Channel> | undefined;
  #search: Timer | undefined;
  #isClosed = false;

  constructor(host: RouteHost, user: string | undefined) {
    this.#host = host;
    this.#user = user;
  }

  get size(): number {
    const { hasStopped, outlivesMember, routing } = this.#host;
    if (hasStopped) return 0;
    if (routing === "remote" || routing === "local reads") return Math.max(1, this.#remote?.size ?? 0);
    // An attempt may have failed on a member that the client has left, or is about to leave.
    return outlivesMember || this.#remote !== undefined ? 1 : 0;
  }

  get current(): Channel | undefined {
    const { routing } = this.#host;
    if (routing === "local") return this.#localChannel();
    if (routing === "local if no other") return this.#remoteWithLeader() ?? this.#localChannel();
    return this.#mayUseVoters(undefined) ? this.#remote?.current : undefined;
  }

  channelFor(request: Request): Channel | undefined {
    const { routing } = this.#host;
    if (routing === "local" || routing === "local if no other") return this.current;
    if (routing === "local reads" && ruleOf(request, "allowedOnLearner")) return this.#localChannel();
    return this.#mayUseVoters(request) ? this.#remote?.channelFor(request) : undefined;
  }

  /** Without a request, the answer holds for watches and all other calls. */
  #mayUseVoters(request: Request | undefined): boolean {
    return !this.#host.isSuperseded || (request !== undefined && INSPECTIONS.has(request.kind));
  }

  connect(request?: Request): Promise<Channel> {
    const { current } = this;
    if (current !== undefined) return Promise.resolve(current);
    // Callers retry after this error, and so go on once the replica has joined the next generation.
    if (!this.#mayUseVoters(request)) {
      const message = `${SUPERSEDED}, which has not joined it yet (node.status.reason says why)`;
      return Promise.reject(new StoreError("UNAVAILABLE", { message }));
    }
    if (this.#connecting === undefined) {
      // `update` resolves this earlier if the member in this process becomes a voter.
      const connecting = Promise.withResolvers<Channel>();
      this.#connecting = connecting;
      this.#connectRemote()
        .finally(() => {
          if (this.#connecting === connecting) this.#connecting = undefined;
        })
        .then(connecting.resolve, connecting.reject);
    }
    return this.#connecting.promise;
  }

  /** `status` and `hashKv` query the member in this process, or else any voter, whatever endpoint the caller names. */
  async connectTo(): Promise<Channel> {
    return this.#host.routing === "remote" ? this.connect({ kind: "status" }) : this.#localChannel();
  }

  failed(channel: Channel): void {
    this.#remote?.failed(channel);
  }

  /** A peer URL leads to only one member. */
  async findAnother(): Promise<boolean> {
    return false;
  }

  endpointOf(channel: Channel): string | undefined {
    return this.#remote?.endpointOf(channel);
  }

  /** Call this after each change of the host. */
  update(): void {
    const { member, routing, hasStopped, peerUrls } = this.#host;
    if (routing === "remote" || member !== this.#local?.member) this.#retireLocal();
    if (hasStopped) this.#remote?.close();
    else if (peerUrls.length > 0) this.#remote?.setEndpoints(peerUrls);
    if (this.#connecting !== undefined && (routing === "local" || routing === "local if no other")) {
      this.#connecting.resolve(this.#localChannel());
      this.#connecting = undefined;
    }
    this.#scheduleSearch();
  }

  /** Closes the connections to the voters, because their generation is over. No call waits for a response from there. */
  leaveVoters(): void {
    const remote = this.#remote;
    this.#remote = undefined;
    remote?.close(new StoreError("CONNECTION_LOST", { message: SUPERSEDED }));
  }

  close(): void {
    this.#isClosed = true;
    this.#scheduleSearch();
    this.#remote?.close();
    this.#local?.channel.close();
  }

  #localChannel(): Channel {
    if (this.#host.hasFailed) return stoppedChannel(this.#host.clock);
    if (this.#local === undefined) {
      const member = this.#host.member!;
      this.#local = { member, channel: member.channel(this.#user === undefined ? undefined : { name: this.#user }) };
      if (this.#isClosed) this.#local.channel.close();
      this.#scheduleSearch();
    }
    return this.#local.channel;
  }

  /** A removed member never learns the outcome of its last proposals, so calls must not wait for it. */
  #retireLocal(): void {
    const local = this.#local;
    if (local === undefined) return;
    this.#local = undefined;
    // The member reports its changes in the middle of its own work.
    this.#host.clock.defer(() => local.channel.retire());
  }

  #remoteWithLeader(): ClientChannel | undefined {
    const channel = this.#remote?.current;
    return channel?.leader?.member === undefined ? undefined : channel;
  }

  async #connectRemote(): Promise<Channel> {
    const { clock, random, listener, peerUrls, dial, hasStopped } = this.#host;
    if (this.#isClosed || hasStopped) throw closedError();
    if (peerUrls.length === 0) {
      throw new StoreError("UNAVAILABLE", {
        message: "quorate: this node knows no voter of its cluster yet (node.status.reason says why)",
      });
    }
    this.#remote ??= new Endpoints({
      clock,
      random,
      listener,
      endpoints: peerUrls,
      dialTimeoutMs: DIAL_TIMEOUT_MS,
      preferLeader: true,
      followsClientUrls: false,
      dial: (url, timeoutMs, signal) => dial(url, { timeoutMs, signal, user: this.#user }),
    });
    const remote = this.#remote;
    return remote.connect().catch((error: unknown) => {
      // Only the endpoints are closed, not the client.
      throw remote === this.#remote ? error : new StoreError("UNAVAILABLE", { message: SUPERSEDED });
    });
  }

  /** The search runs only while calls may be waiting for a voter that cannot serve them. */
  #scheduleSearch(): void {
    const { clock, routing } = this.#host;
    if (this.#isClosed || routing !== "local if no other" || this.#local === undefined) {
      this.#search?.cancel();
      this.#search = undefined;
      return;
    }
    this.#search ??= clock.after(SEARCH_MS, () => {
      this.#search = undefined;
      if (this.#remoteWithLeader() !== undefined) this.#retireLocal();
      else {
        const leaderless = this.#remote?.current;
        if (leaderless !== undefined) this.failed(leaderless);
        this.#connectRemote().catch(() => {}); // The search continues.
      }
      this.#scheduleSearch();
    });
  }
}

/** Responds as a member that has stopped. */
function stoppedChannel(clock: Clock): Channel {
  return {
    call: () => rejectYielding(clock, new StoreError("STOPPED")),
    watch(receiver) {
      const timer = clock.after(0, () => receiver.ended(new StoreError("STOPPED")));
      return { request() {}, consumed() {}, close: () => timer.cancel() };
    },
    closed: Promise.resolve(),
    close() {},
  };
}
