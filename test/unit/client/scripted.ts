/** Scripted channels and dialer, on virtual time. */
import { expect, onTestFinished } from "vitest";
import { StoreError, type StoreErrorOptions } from "../../../src/base/errors.ts";
import { clusterId, memberId, revision, term } from "../../../src/base/ids.ts";
import { Client, type ClientOptions } from "../../../src/client/client.ts";
import type { Dial } from "../../../src/client/endpoints.ts";
import type { Clock } from "../../../src/platform/clock.ts";
import type {
  CallOptions,
  LeaderChange,
  WatchReceiver,
  WatchStream,
  WatchStreamOptions,
} from "../../../src/protocol/channel.ts";
import { SYSTEM_USER } from "../../../src/protocol/identity.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { Response, Result, ResultOf } from "../../../src/protocol/responses.ts";
import { InProcessChannel } from "../../../src/server/listeners/in-process.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import type { ClientChannel } from "../../../src/transport/channel/client-channel.ts";
import { SharedWindow } from "../../../src/transport/channel/shared-window.ts";
import { failure } from "../../support/failure.ts";

const CLUSTER = clusterId(0xc1n);

export function responseOf(result: Result, member = 1): Response {
  return {
    header: { clusterId: CLUSTER, memberId: memberId(member), revision: revision(5), raftTerm: term(2) },
    result,
  };
}

export const PUT = responseOf({ kind: "put", revision: revision(5) });
export const NOTHING = responseOf({ kind: "range", revision: revision(5), kvs: [], more: false, count: 0 });

/** The default response to a request. */
export function defaultResponse(request: Request, member = 1): Response {
  switch (request.kind) {
    case "range":
      return responseOf({ kind: "range", revision: revision(5), kvs: [], more: false, count: 0 }, member);
    case "put":
      return responseOf({ kind: "put", revision: revision(5) }, member);
    default:
      throw new TypeError(`no default response to ${request.kind}`);
  }
}

export interface ScriptedCall {
  readonly request: Request;
  readonly options: CallOptions;
}

/** One member as its clients see it. */
export class Member {
  readonly id: number;
  readonly calls: ScriptedCall[] = [];
  dials = 0;
  /** Channels that are open now. */
  readonly open = new Set<() => void>();
  dialed: () => Promise<void> = async () => {};
  respond: (request: Request, options: CallOptions) => Promise<Response>;
  cluster = CLUSTER;
  leader: LeaderChange | undefined;
  suspected = 0;
  readonly #channels = new Set<ClientChannel>();
  /** Handles a watch stream. Fails the test by default. */
  watching: (receiver: WatchReceiver, options: WatchStreamOptions) => WatchStream = () =>
    expect.fail("no test of calls opens a watch");

  constructor(id: number) {
    this.id = id;
    this.respond = async (request) => defaultResponse(request, id);
  }

  refusesConnections(): void {
    this.dialed = () =>
      Promise.reject(new StoreError("UNAVAILABLE", { message: `quorate: member ${this.id} refuses` }));
  }

  rejects(code: StoreError["code"], options: StoreErrorOptions = {}): void {
    this.respond = () => Promise.reject(new StoreError(code, options));
  }

  /** Notifies its clients of the leader it follows. */
  follows(member: number | undefined, inTerm: number): void {
    this.leader = { term: inTerm, member: member === undefined ? undefined : memberId(member) };
    for (const { onLeader } of this.#channels) onLeader?.(this.leader);
  }

  /** Closes its connections, like a crashed process. */
  dies(): void {
    for (const end of this.open) end();
    this.refusesConnections();
  }

  /** The channel of an in-process client. `stopped` is read when a caller subscribes to the channel's closing. */
  within(clock: Clock, stopped: () => Promise<undefined> = () => new Promise(() => {})): InProcessChannel {
    const service: ConstructorParameters<typeof InProcessChannel>[0] = {
      clock,
      get stopped() {
        return stopped();
      },
      dispatch: (request, options, _, caller) => {
        this.calls.push({ request, options });
        this.respond(request, options).then(caller.resolve, caller.reject);
      },
      handleNow: () => undefined,
      retain: () => undefined,
      watch: () => expect.fail("no test of calls opens a watch"),
    };
    return new InProcessChannel(service, SYSTEM_USER, new SharedWindow(clock));
  }

  async connect(): Promise<ClientChannel> {
    this.dials += 1;
    await this.dialed();
    let end!: () => void;
    let ended = false;
    const closed = new Promise<void>((resolve) => {
      end = () => {
        ended = true;
        this.open.delete(end);
        this.#channels.delete(channel);
        resolve();
      };
    });
    this.open.add(end);
    const channel: ClientChannel = {
      clusterId: this.cluster,
      memberId: memberId(this.id),
      leader: this.leader,
      onLeader: undefined,
      suspect: () => {
        this.suspected += 1;
      },
      closed,
      close: end,
      retire: end,
      watch: (receiver, options = {}) => this.watching(receiver, options),
      call: async <Q extends Request>(request: Q, options: CallOptions) => {
        if (ended) throw new StoreError("CONNECTION_LOST");
        this.calls.push({ request, options });
        return (await this.respond(request, options)) as Response<ResultOf<Q>>;
      },
    };
    this.#channels.add(channel);
    return channel;
  }
}

export class Script {
  readonly world: SimulatedWorld;
  readonly members: readonly Member[];
  readonly client: Client;
  /** The order in which members were dialled. */
  readonly dialed: readonly number[];

  private constructor(world: SimulatedWorld, members: readonly Member[], client: Client, dialed: readonly number[]) {
    this.world = world;
    this.members = members;
    this.client = client;
    this.dialed = dialed;
  }

  static async open(count: number, options: Partial<ClientOptions> = {}): Promise<Script> {
    const world = new SimulatedWorld({ seed: 7 });
    const members = Array.from({ length: count }, (_, i) => new Member(i + 1));
    const dialed: number[] = [];
    const dial: Dial = (endpoint) => {
      const member = members.find(({ id }) => `m${id}` === endpoint);
      if (member === undefined) return Promise.reject(new StoreError("BAD_CONFIG"));
      dialed.push(member.id);
      return member.connect();
    };
    // Start at the first endpoint, so that the order is predictable.
    const random = { next: () => 0, bytes: (length: number) => new Uint8Array(length) };
    const endpoints = members.map(({ id }) => `m${id}`);
    // Scripted members do not support registrations, unless a test covers them (test/unit/client/exactly-once.test.ts).
    const client = await Client.open({ clock: world.clock, random, endpoints, dial, exactlyOnce: false, ...options });
    onTestFinished(() => client.close());
    return new Script(world, members, client, dialed);
  }

  /** The member at this position in the endpoint list, starting at 1. */
  member(place: number): Member {
    return this.members[place - 1]!;
  }

  settle<T>(promise: Promise<T>): Promise<T> {
    return this.world.settle(promise, 120_000);
  }

  /** The promise's error, and the time until it failed. The caller must advance the clock. */
  async caught(promise: Promise<unknown>): Promise<{ readonly error: StoreError; readonly afterMs: number }> {
    const begun = this.world.clock.now();
    return { error: await failure(promise), afterMs: this.world.clock.now() - begun };
  }

  /** Like `caught`, but advances the clock itself. */
  failure(promise: Promise<unknown>): Promise<{ readonly error: StoreError; readonly afterMs: number }> {
    return this.settle(this.caught(promise));
  }
}
