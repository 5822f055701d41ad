/**
 * gRPC to a simulated member. The simulated network opens a connection for each call. One more call stays open all the
 * time, to notice when the member is gone.
 */

import type { HostClock } from "../../src/testing/virtual-clock.ts";
import type { SimulatedWorld } from "../../src/testing/world.ts";
import type { HttpCall, HttpClient } from "../../src/transport/http-client.ts";
import type { Headers } from "../../src/transport/http-exchange.ts";
import { type MemoryCall, requestIn } from "./memory-exchange.ts";

const HEADERS = { "content-type": "application/grpc", te: "trailers" };
/** The call that stays open. It has no auth token, so a watch would end at each change of the users. */
const KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive";

interface Transport {
  readonly clock: HostClock;
  /** Rejects if the member cannot be reached. */
  readonly open: (method: "GET" | "POST", path: string, headers: Headers) => Promise<MemoryCall>;
}

/** Rejects if the member cannot be reached. */
export async function simulatedCaller(
  world: SimulatedWorld,
  host: string,
  clock: HostClock,
  url: string,
): Promise<HttpClient> {
  const way: Transport = {
    clock,
    open: (method, path, headers) => requestIn(world, host, url, { method, path, headers }),
  };
  return new SimulatedCaller(url, way, await way.open("POST", KEEP_ALIVE, HEADERS));
}

class SimulatedCaller implements HttpClient {
  readonly remote: string;
  onClose: (reason: string) => void = () => {};
  readonly #way: Transport;
  readonly #connection: MemoryCall;
  readonly #calls = new Set<SimulatedCall>();
  #reason: string | undefined;

  constructor(remote: string, way: Transport, connection: MemoryCall) {
    this.remote = remote;
    this.#way = way;
    this.#connection = connection;
    const closed = (reason: string): void => way.clock.run(() => this.#closed(reason));
    connection.onAbort = closed;
    connection.onEnd = () => closed("the other side is going away");
  }

  request(path: string, headers: Headers): HttpCall {
    const call = new SimulatedCall(this.#way, path, headers, () => this.#calls.delete(call));
    this.#calls.add(call);
    if (this.#reason !== undefined) call.lose(this.#reason);
    return call;
  }

  ping(): Promise<void> {
    return new Promise((resolve) => {
      this.#way.open("GET", "/version", {}).then(
        (call) => {
          call.onEnd = () => this.#way.clock.run(resolve);
          call.end();
        },
        () => {}, // `onClose` reports the loss.
      );
    });
  }

  close(): void {
    this.#connection.cancel();
    this.#closed("connection lost");
  }

  #closed(reason: string): void {
    if (this.#reason !== undefined) return;
    this.#reason = reason;
    for (const call of [...this.#calls]) call.lose(reason);
    this.onClose(reason);
  }
}

class SimulatedCall implements HttpCall {
  onData: HttpCall["onData"] = () => {};
  onEnd: HttpCall["onEnd"] = () => {};
  onAbort: HttpCall["onAbort"] = () => {};
  readonly #clock: HostClock;
  readonly #over: () => void;
  /** What was written before the connection was open. */
  #unsent: (() => void)[] = [];
  /** Messages that came while the reader paused. */
  #unread: (() => void)[] = [];
  #call: MemoryCall | undefined;
  #status = 0;
  #fields: Headers = {};
  #isPaused = false;
  #isOver = false;

  constructor({ clock, open }: Transport, path: string, headers: Headers, over: () => void) {
    this.#clock = clock;
    this.#over = over;
    open("POST", path, headers).then(
      (call) => clock.run(() => this.#opened(call)),
      (error: unknown) => clock.run(() => this.#lost(String(error), false)),
    );
  }

  write(bytes: Uint8Array): void {
    this.#send((call) => call.write(bytes));
  }

  end(bytes?: Uint8Array): void {
    this.#send((call) => {
      if (bytes !== undefined) call.write(bytes);
      call.end();
    });
  }

  cancel(): void {
    if (this.#isOver) return;
    this.#finish();
    this.#call?.cancel();
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    while (!this.#isPaused) {
      const next = this.#unread.shift();
      if (next === undefined) return;
      next();
    }
  }

  /** The connection is lost. */
  lose(reason: string): void {
    const call = this.#call;
    this.#clock.defer(() => this.#lost(reason, call !== undefined));
    call?.cancel();
  }

  #send(send: (call: MemoryCall) => void): void {
    if (this.#isOver) return;
    const call = this.#call;
    if (call === undefined) this.#unsent.push(() => send(this.#call!));
    else send(call);
  }

  #opened(call: MemoryCall): void {
    if (this.#isOver) {
      call.cancel();
      return;
    }
    this.#call = call;
    const hear = (message: () => void): void =>
      this.#clock.run(() => {
        if (this.#isPaused) this.#unread.push(message);
        else message();
      });
    call.onHead = (status, headers) => {
      this.#status = status;
      this.#fields = headers;
    };
    call.onData = (bytes) =>
      hear(() => {
        if (!this.#isOver) this.onData(bytes);
      });
    call.onEnd = (trailers) =>
      hear(() => {
        if (this.#isOver) return;
        this.#finish();
        this.onEnd(this.#status, { ...this.#fields, ...trailers });
      });
    call.onAbort = (reason) => hear(() => this.#lost(reason, true));
    for (const send of this.#unsent) send();
    this.#unsent = [];
  }

  #lost(reason: string, isTaken: boolean): void {
    if (this.#isOver) return;
    this.#finish();
    this.onAbort(reason, isTaken);
  }

  #finish(): void {
    this.#isOver = true;
    this.#over();
  }
}
