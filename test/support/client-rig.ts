/**
 * A client listener and its clients, on virtual time and an in-memory network. Records every frame that either side
 * sends.
 */
import { expect, onTestFinished } from "vitest";
import type { StoreError } from "../../src/base/errors.ts";
import { revision, term } from "../../src/base/ids.ts";
import { silent } from "../../src/platform/log.ts";
import type { CallOptions } from "../../src/protocol/channel.ts";
import { Header } from "../../src/protocol/key-value.ts";
import type { Request } from "../../src/protocol/requests.ts";
import type { Response, Result } from "../../src/protocol/responses.ts";
import { ClientListener, type ClientListenerOptions } from "../../src/server/listeners/websocket.ts";
import type { Service } from "../../src/server/service.ts";
import { SimulatedWorld } from "../../src/testing/world.ts";
import { type ChannelOptions, type ClientChannel, connectChannel } from "../../src/transport/channel/client-channel.ts";
import { decodeFrame } from "../../src/transport/frame.ts";
import type { Connection } from "../../src/transport/network.ts";
import { failure } from "./failure.ts";
import { STAMP, serviceOf } from "./service.ts";

export { STAMP };

export const URL = "ws://server:7400";

export function responseOf<R extends Result>(result: R): Response<R> {
  return { header: new Header(STAMP.clusterId, STAMP.memberId, revision(5), term(2)), result };
}

export const PUT_ANSWER = responseOf({ kind: "put", revision: revision(5) });

/** A request that waits for its response. */
export interface PendingRequest {
  readonly request: Request;
  readonly call: CallOptions;
  resolve(response: Response): void;
  reject(error: unknown): void;
}

/** The listener's options, and what its member does. */
export type RigOptions = Partial<ClientListenerOptions & Service>;

export class Rig {
  readonly world: SimulatedWorld;
  readonly listener: ClientListener;
  /** Messages that were logged as errors. */
  readonly logged: string[] = [];
  readonly sentByServer: Uint8Array[] = [];
  readonly sentByClients: Uint8Array[] = [];
  /** The requests that reached the default handler, in order of arrival. */
  readonly held: PendingRequest[] = [];
  /** What the listener does when the member follows another leader. */
  announceLeader: () => void = () => expect.fail("the listener does not ask for news of the leader");
  readonly #server;
  readonly #client;

  private constructor(options: RigOptions) {
    this.world = new SimulatedWorld({ seed: 1 });
    this.#server = this.world.host("server").boot();
    this.#client = this.world.host("client").boot();
    const { network, clock } = this.#server;
    const service = serviceOf(clock, {
      log: { ...silent, error: (_, message) => this.logged.push(message) },
      handle: (request, call) =>
        new Promise((resolve, reject) => {
          this.held.push({ request, call, resolve, reject });
        }),
      watch: () => expect.fail("no test of calls opens a watch"),
      onLeader: (changed) => {
        this.announceLeader = changed;
      },
      ...options,
    });
    this.listener = new ClientListener(service, {
      network: {
        dial: network.dial,
        listen: (listen) =>
          network.listen({
            ...listen,
            onConnection: (connection) => listen.onConnection(tap(connection, this.sentByServer)),
          }),
      },
      url: URL,
      allowedOrigins: [],
      maxFrameBytes: 2 << 20,
      ...options,
    });
  }

  static async open(options: RigOptions = {}): Promise<Rig> {
    const rig = new Rig(options);
    await rig.world.settle(rig.listener.listen());
    onTestFinished(() => {
      rig.world.host("server").kill("process");
      rig.world.host("client").kill("process");
    });
    return rig;
  }

  /** A raw connection on which a test can send any frame. */
  async raw(): Promise<RawConnection> {
    const dialing = this.#client.network.dial(URL, { maxFrameBytes: 1 << 30, timeoutMs: 1_000 });
    return new RawConnection(await this.world.settle(dialing));
  }

  /** `receivedBytes`: what the client's socket has received, parts of frames too. */
  async channel(options: Partial<ChannelOptions> = {}, receivedBytes?: () => number): Promise<ClientChannel> {
    const { network, clock } = this.#client;
    return this.world.settle(
      network.dial(URL, { maxFrameBytes: 1 << 30, timeoutMs: 1_000 }).then((connection) =>
        connectChannel(tap(connection, this.sentByClients, receivedBytes), {
          clock,
          log: silent,
          timeoutMs: 1_000,
          ...options,
        }),
      ),
    );
  }

  /** Delivers everything in flight. */
  async quiet(): Promise<void> {
    await this.world.runFor(10);
  }

  settle<T>(promise: Promise<T>): Promise<T> {
    return this.world.settle(promise, 120_000);
  }

  async until(holds: () => boolean): Promise<void> {
    expect(await this.world.until(holds, 60_000)).toBe(true);
  }

  /** Returns the promise's error, and how long it took. The caller must advance the time. */
  async caught(promise: Promise<unknown>): Promise<{ readonly error: StoreError; readonly afterMs: number }> {
    const begun = this.world.clock.now();
    return { error: await failure(promise), afterMs: this.world.clock.now() - begun };
  }

  /** The same, but advances the time itself. */
  failure(promise: Promise<unknown>): Promise<{ readonly error: StoreError; readonly afterMs: number }> {
    return this.settle(this.caught(promise));
  }
}

/** Notes what is sent over the connection. */
function tap(connection: Connection, sent: Uint8Array[], receivedBytes = (): number => 0): Connection {
  const send = connection.send.bind(connection);
  connection.send = (frame) => {
    // The copy has as large a buffer as the frame.
    sent.push(structuredClone(frame));
    send(frame);
  };
  return Object.defineProperty(connection, "receivedBytes", { get: receivedBytes });
}

export class RawConnection {
  readonly connection: Connection;
  /** Messages received. */
  readonly messages: Uint8Array[] = [];
  closed: string | undefined;

  constructor(connection: Connection) {
    this.connection = connection;
    connection.onFrame = (frame) => decodeFrame(frame, (message) => this.messages.push(message.slice()));
    connection.onClose = (reason) => {
      this.closed = reason;
    };
  }

  send(...messages: readonly (readonly number[] | Uint8Array)[]): void {
    const frame: number[] = [];
    for (const message of messages) {
      frame.push(0, message.length >> 16, (message.length >> 8) & 0xff, message.length & 0xff, ...message);
    }
    this.connection.send(Uint8Array.from(frame));
  }
}
