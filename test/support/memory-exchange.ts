/** HTTP over a connection in memory, for the simulator. */

import { decodeUtf8, EMPTY, encodeUtf8 } from "../../src/base/bytes.ts";
import type { Clock } from "../../src/platform/clock.ts";
import type { SimulatedWorld } from "../../src/testing/world.ts";
import type { Headers, HttpExchange, HttpRequest } from "../../src/transport/http-exchange.ts";
import { type MemoryAccount, unlimitedAccount } from "../../src/transport/memory-budget.ts";
import { BACKLOG_BYTES_MAX, type Connection } from "../../src/transport/network.ts";

/** The first byte of each frame says what follows. */
const KIND = { head: 0, data: 1, end: 2 } as const;

const QUEUE_BYTES = 128 << 10;
const LOOK_MS = 5;

function frame(kind: number, content: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(1 + content.length);
  bytes[0] = kind;
  bytes.set(content, 1);
  return bytes;
}

/** Sends a request from the host `from` to a member. Rejects if the member cannot be reached. */
export async function requestIn(
  { network, clock }: SimulatedWorld,
  from: string,
  url: string,
  request: Pick<HttpRequest, "method" | "path" | "headers">,
): Promise<MemoryCall> {
  const whole: HttpRequest = { ...request, version: "2", remote: from };
  const limits = { maxFrameBytes: BACKLOG_BYTES_MAX, timeoutMs: 5_000 };
  const connection = await network.dial(from, url, limits, ({ onRequest }, connection) => {
    if (onRequest === undefined) connection.close("no request handler");
    else onRequest(new MemoryExchange(connection, whole, clock));
  });
  return new MemoryCall(connection);
}

const json = (value: unknown): Uint8Array => encodeUtf8(JSON.stringify(value));

class MemoryExchange implements HttpExchange {
  readonly request: HttpRequest;
  readonly account: MemoryAccount = unlimitedAccount();
  readonly #connection: Connection;
  readonly #clock: Clock;
  #isOver = false;
  #isLooking = false;
  onData: (bytes: Uint8Array) => void = () => {};
  onEnd: () => void = () => {};
  onAbort: () => void = () => {};
  onWritable: () => void = () => {};

  constructor(connection: Connection, request: HttpRequest, clock: Clock) {
    this.request = request;
    this.#connection = connection;
    this.#clock = clock;
    connection.onFrame = (bytes) => {
      if (this.#isOver) return;
      if (bytes[0] === KIND.data) this.onData(bytes.subarray(1));
      else this.onEnd();
    };
    connection.onClose = () => {
      if (this.#isOver) return;
      this.#isOver = true;
      this.onAbort();
    };
  }

  /** The same exchange for a simulated process. `guard` drops the callbacks once the process is dead. */
  within(guard: (connection: Connection) => Connection, clock: Clock): MemoryExchange {
    return new MemoryExchange(guard(this.#connection), this.request, clock);
  }

  get writable(): boolean {
    return !this.#isOver && this.bufferedBytes < QUEUE_BYTES;
  }

  get bufferedBytes(): number {
    return this.#connection.bufferedBytes;
  }

  get capacityBytes(): number {
    return BACKLOG_BYTES_MAX - this.bufferedBytes;
  }

  /** Does nothing, because a connection in memory does not limit what the caller sends. */
  consumed(): void {}

  respond(status: number, headers: Headers): void {
    this.#send(KIND.head, json([status, headers]));
  }

  write(bytes: Uint8Array): void {
    this.#send(KIND.data, bytes);
    if (!this.writable) this.#awaitRoom();
  }

  end(trailers: Headers = {}): void {
    this.#send(KIND.end, json(trailers));
    this.#isOver = true;
  }

  abort(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#connection.close("the response was aborted");
  }

  #send(kind: number, content: Uint8Array): void {
    if (!this.#isOver) this.#connection.send(frame(kind, content));
  }

  #awaitRoom(): void {
    if (this.#isOver || this.#isLooking) return;
    this.#isLooking = true;
    this.#clock.after(LOOK_MS, () => {
      this.#isLooking = false;
      if (this.writable) this.onWritable();
      else this.#awaitRoom();
    });
  }
}

export class MemoryCall {
  readonly #connection: Connection;
  #isOver = false;
  onHead: (status: number, headers: Headers) => void = () => {};
  onData: (bytes: Uint8Array) => void = () => {};
  onEnd: (trailers: Headers) => void = () => {};
  /** The response was truncated, or the connection was lost. */
  onAbort: (reason: string) => void = () => {};

  constructor(connection: Connection) {
    this.#connection = connection;
    connection.onFrame = (bytes) => this.#receive(bytes[0]!, bytes.subarray(1));
    connection.onClose = (reason) => {
      if (!this.#isOver) this.onAbort(reason);
      this.#isOver = true;
    };
  }

  write(bytes: Uint8Array): void {
    this.#connection.send(frame(KIND.data, bytes));
  }

  /** Ends the request. The response may still be in flight. */
  end(): void {
    this.#connection.send(frame(KIND.end, EMPTY));
  }

  cancel(): void {
    this.#isOver = true;
    this.#connection.close("the caller cancelled");
  }

  #receive(kind: number, content: Uint8Array): void {
    if (this.#isOver) return;
    if (kind === KIND.data) {
      this.onData(content);
      return;
    }
    const parts = JSON.parse(decodeUtf8(content));
    if (kind === KIND.head) {
      this.onHead(parts[0], parts[1]);
      return;
    }
    this.#isOver = true;
    this.#connection.close("answered");
    this.onEnd(parts);
  }
}
