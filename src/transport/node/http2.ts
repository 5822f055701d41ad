import type { Socket } from "node:net";
import type { Timer } from "../../platform/clock.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { nextTick, setImmediate } from "../../platform/node/real-time.ts";
import type { HttpExchange } from "../http-exchange.ts";
import { Http2Connection } from "../http2/connection.ts";
import { CODE, SLAB_BYTES } from "../http2/frames.ts";
import { BufferGauge, type MemoryAccount } from "../memory-budget.ts";
import type { GrpcAdmission } from "../network.ts";
import type { AcceptedSocket } from "./admission.ts";

const clock = new NodeClock();

/** The maximum bytes in one write. That is enough for a fast link, and does not delay new events for long. */
const SOCKET_BYTES = 256 << 10;

/** TCP keep-alive: after this much silence, the operating system checks whether the client's machine is still there. */
const KEEP_ALIVE_MS = 10_000;

/** How long a shutdown waits for the client to read the first GOAWAY. A round trip takes less. */
const DRAIN_MS = 200;
/** How often the admission of a held connection is checked. A client that needs no settings has sent its request by then. */
const HOLD_POLL_MS = 250;
/** The length of a "delay". etcdctl gives up on a connection after two seconds. */
const HOLD_MS = 1_000;

const LINGER_TICKS = 10;
/** How long a rejected client has to send its first request, in ticks (seconds). */
const REQUEST_TICKS = 2;

export class Http2Socket {
  readonly #socket: Socket;
  readonly #connection: Http2Connection;
  readonly #account: MemoryAccount;
  readonly #unsent: BufferGauge;
  #scheduled: "no" | "later" | "soon" = "no";
  #hasEnded = false;
  #lingerTicks = 0;
  #rejection: string | undefined;
  #drainTimer: Timer | undefined;
  /** Set while the settings are held back. */
  #holdTimer: Timer | undefined;
  readonly #guarded: (work: () => void) => void;
  readonly #flushLater = (): void => this.#guarded(() => this.#flush());

  /** `guarded` runs a function, and destroys the socket if it throws. */
  constructor(
    {
      socket,
      remote,
      account,
      certificateName,
    }: Pick<AcceptedSocket, "socket" | "remote" | "account" | "certificateName">,
    backlogBytes: number,
    onRequest: (exchange: HttpExchange) => void,
    guarded: (work: () => void) => void,
  ) {
    this.#socket = socket;
    this.#guarded = guarded;
    this.#account = account;
    this.#unsent = new BufferGauge(account);
    this.#connection = new Http2Connection({
      remote,
      certificateName,
      backlogBytes,
      account,
      onRequest: (exchange) => {
        this.#endHold();
        onRequest(exchange);
      },
      onOutput: (isAll) => this.#schedule(isAll),
    });
    socket.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS);
    socket.on("error", () => {});
    socket.on("data", (chunk: Buffer) => guarded(() => this.#receive(chunk)));
    socket.on("drain", this.#flushLater);
    socket.on("end", () => socket.destroy());
    socket.on("close", () => {
      this.#drainTimer?.cancel();
      this.#holdTimer?.cancel();
      this.#connection.fail(CODE.none, "connection lost");
    });
    this.#schedule(true);
  }

  /** Call this every second. */
  tick(): void {
    if (this.#socket.writableLength === 0) this.#unsent.set(0);
    if (this.#rejection !== undefined && ++this.#lingerTicks === REQUEST_TICKS) this.reject(this.#rejection);
    else if (!this.#hasEnded) this.#connection.tick();
    // The last responses may take a while to be sent.
    else if (this.#socket.writableFinished || ++this.#lingerTicks > LINGER_TICKS) this.#socket.destroy();
  }

  /** Sends nothing until the first request, or until `admission` allows it. Call this right after the constructor. */
  holdSettings(admission: () => GrpcAdmission): void {
    if (admission() === "accept") return;
    let heldMs = 0;
    const poll = (): void => {
      heldMs += HOLD_POLL_MS;
      const verdict = admission();
      if (verdict === "refuse") this.#socket.destroy();
      else if (verdict === "accept" || heldMs >= HOLD_MS) this.#endHold();
    };
    this.#holdTimer = clock.every(HOLD_POLL_MS, () => this.#guarded(poll));
  }

  #endHold(): void {
    if (this.#holdTimer === undefined) return;
    this.#holdTimer.cancel();
    this.#holdTimer = undefined;
    this.#schedule(true);
  }

  /** Graceful shutdown: completes the requests in flight, and tells the client to send no new ones. */
  close(reason: string): void {
    if (this.#holdTimer === undefined) this.#connection.close(reason);
    else this.#socket.destroy();
  }

  /**
   * Like `reject`, but leaves time for a request, because gRPC clients show a reason only as the response to a call.
   */
  rejectSoon(reason: string): void {
    this.#rejection = reason;
  }

  reject(reason: string): void {
    this.#connection.fail(CODE.calm, reason);
  }

  /** The client gets the reason if the socket's buffer has space for it. */
  destroy(reason: string): void {
    this.reject(reason);
    this.#flush();
    this.#socket.destroy();
  }

  #receive(chunk: Buffer): void {
    // Not a `Buffer`, whose `slice` shares memory.
    this.#connection.receive(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length));
  }

  /**
   * All responses of one event loop iteration are sent in one write. With `isAll`, no request is waiting for a
   * response, so the write starts sooner.
   */
  #schedule(isAll: boolean): void {
    if (isAll ? this.#scheduled === "soon" : this.#scheduled !== "no") return;
    this.#scheduled = isAll ? "soon" : "later";
    if (isAll) nextTick(this.#flushLater);
    else setImmediate(this.#flushLater);
  }

  #flush(): void {
    this.#scheduled = "no";
    const socket = this.#socket;
    if (this.#hasEnded || socket.destroyed) return;
    if (this.#holdTimer !== undefined && !this.#connection.isOver) return;
    if (!socket.writableNeedDrain || this.#connection.isOver) {
      const before = socket.writableLength;
      const chunks = this.#connection.output(SOCKET_BYTES);
      if (chunks.length > 1) socket.cork();
      for (const chunk of chunks) socket.write(chunk);
      if (chunks.length > 1) socket.uncork();
      // Each buffered write may retain a slab.
      this.#unsent.wrote(before, socket.writableLength, this.#account.isUnauthenticated ? SLAB_BYTES : undefined);
    }
    if (this.#connection.isDraining) {
      this.#drainTimer ??= clock.after(DRAIN_MS, () => this.#guarded(() => this.#connection.endDrain()));
    }
    if (!this.#connection.isOver) return;
    this.#hasEnded = true;
    socket.end();
  }
}
