/** Connections over the `WebSocket` of browsers, Deno, Bun and edge runtimes. */
import { badConfig, messageOf, StoreError } from "../../base/errors.ts";
import { type Clock, pauseAwareTimeout } from "../../platform/clock.ts";
import { closeReason, formatAddress, parseAddress } from "../address.ts";
import { BACKLOG_BYTES_MAX, type Connection } from "../network.ts";

const NORMAL = 1_000;

/** Like `Network.dial`. Throws `BAD_CONFIG`, or rejects with `UNAVAILABLE`. */
export function dialWebSocket(clock: Clock, url: string, timeoutMs: number, signal: AbortSignal): Promise<Connection> {
  const { host, port, secure, path } = parseAddress(url);
  const target = formatAddress(host, port, secure) + path;
  if (typeof WebSocket !== "function") {
    throw badConfig('this runtime has no WebSocket. On Node.js import `connect` from "quorate"');
  }
  let socket: WebSocket;
  try {
    socket = new WebSocket(target);
  } catch (error) {
    // A page that came over HTTPS may not open a socket without TLS.
    throw badConfig(`${target} cannot be opened here: ${messageOf(error)}`, error);
  }
  socket.binaryType = "arraybuffer";
  return new Promise((resolve, reject) => {
    const settle = (): void => {
      timer.cancel();
      signal.removeEventListener("abort", giveUp);
      socket.onopen = socket.onclose = null;
    };
    const fail = (why: string): void => {
      settle();
      socket.close();
      reject(new StoreError("UNAVAILABLE", { message: `quorate: could not connect to ${url}: ${why}` }));
    };
    const giveUp = (): void => fail("cancelled by the client");
    const timer = pauseAwareTimeout(clock, timeoutMs, () => fail(`no response within ${timeoutMs} ms`));
    signal.addEventListener("abort", giveUp);
    socket.onclose = () => void diagnoseFailure(target, signal).then(fail);
    socket.onopen = () => {
      settle();
      resolve(new WebConnection(socket, url, clock));
    };
  });
}

/** Browsers do not tell a page why its WebSocket was rejected. A plain HTTP request shows whether a server is there. */
async function diagnoseFailure(target: string, signal: AbortSignal): Promise<string> {
  try {
    const { type, status } = await fetch(target.replace("ws", "http"), { mode: "no-cors", signal });
    return type === "opaque"
      ? "the server rejects this page. Is the page's origin among the member's allowed origins?"
      : `a server or proxy rejected the WebSocket upgrade with ${status} (docs/operations/proxies.md)`;
  } catch {
    return "no server responds there, or the page's content security policy blocks the request";
  }
}

class WebConnection implements Connection {
  readonly remote: string;
  readonly #socket: WebSocket;
  readonly #clock: Clock;
  #ended = false;
  onFrame: (frame: Uint8Array) => void = () => {};
  onClose: (reason: string) => void = () => {};

  constructor(socket: WebSocket, remote: string, clock: Clock) {
    this.#socket = socket;
    this.remote = remote;
    this.#clock = clock;
    socket.onmessage = ({ data }) => {
      if (this.#ended) return;
      if (!(data instanceof ArrayBuffer)) {
        this.close("binary frames only");
        return;
      }
      try {
        this.onFrame(new Uint8Array(data));
      } catch (error) {
        this.close(`the receiver failed: ${messageOf(error)}`);
      }
    };
    socket.onclose = ({ code, reason }) => {
      if (this.#ended) return;
      this.#ended = true;
      this.onClose(reason || `connection lost (${code})`);
    };
  }

  get bufferedBytes(): number {
    return this.#socket.bufferedAmount;
  }

  send(frame: Uint8Array): void {
    if (this.#ended) return;
    if (this.bufferedBytes > BACKLOG_BYTES_MAX) this.close("too many bytes are queued for sending");
    else this.#socket.send(frame as Uint8Array<ArrayBuffer>);
  }

  close(reason: string): void {
    if (this.#ended) return;
    this.#ended = true;
    const text = closeReason(reason);
    this.#socket.close(NORMAL, text);
    this.#clock.defer(() => this.onClose(text));
  }
}
