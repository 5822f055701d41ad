/** The HTTP/2 client, built on `node:http2`. Loaded when a client first connects to an etcd server. */
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  constants,
  type IncomingHttpHeaders,
} from "node:http2";
import { createConnection, isIP } from "node:net";
import { connect as connectTls } from "node:tls";
import { onceAborted } from "../../base/abort.ts";
import { EMPTY } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { pauseAwareTimeout } from "../../platform/clock.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { parseAddress } from "../address.ts";
import type { HttpCall, HttpClient } from "../http-client.ts";
import type { Headers } from "../http-exchange.ts";
import { lookup } from "./lookup.ts";
import type { Tls } from "./tls.ts";
import { tlsFailed, tlsFailureOf } from "./tls-failure.ts";

const clock = new NodeClock();

/** With a smaller window, the server would often have to wait during a large response. */
const STREAM_BYTES = 1 << 20;
/** The window of all streams together. It is so large that one slow reader does not hold up the other streams. */
const CONNECTION_BYTES = 1 << 30;
/** In megabytes. With Node's default of 10, connections with many calls in flight would fail. */
const MEMORY_MAX = 4_096;

export interface Http2DialOptions {
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** How to connect with TLS. Default: trust Node's own certificate authorities, and send no certificate. */
  readonly tls?: Tls | undefined;
}

/** Throws `BAD_CONFIG` if `url` is not an address. Rejects with `UNAVAILABLE`, `TLS_FAILED` or `CANCELLED`. */
export function dialHttp2(url: string, { timeoutMs, signal, tls }: Http2DialOptions): Promise<HttpClient> {
  const { host, port, secure } = parseAddress(url);
  const authority = `${secure ? "https" : "http"}://${host.includes(":") ? `[${host}]` : host}:${port}`;
  return new Promise((resolve, reject) => {
    if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
    const address = { host, port, lookup, ALPNProtocols: ["h2"] };
    const socket = !secure
      ? createConnection(address)
      : tls === undefined
        ? connectTls({ ...address, servername: isIP(host) === 0 ? host : "" })
        : tls.connect(address);
    const session = connect(authority, {
      maxSessionMemory: MEMORY_MAX,
      settings: { enablePush: false, initialWindowSize: STREAM_BYTES },
      createConnection: () => socket,
    });
    let isSettled = false;
    const settled = (): void => {
      isSettled = true;
      timer.cancel();
      forget();
      session.off("error", failed);
      socket.off("error", failed);
    };
    const failed = (error: Error): void => {
      if (isSettled) return;
      settled();
      session.on("error", () => {}).destroy();
      socket.on("error", () => {}).destroy();
      const fault = tlsFailureOf(error) ?? / TLS_FAILED: (.*)$/s.exec(error.message)?.[1];
      if (fault !== undefined) {
        reject(tlsFailed(url, fault, error));
        return;
      }
      const { code = error.message } = error as NodeJS.ErrnoException;
      reject(new StoreError("UNAVAILABLE", { message: `quorate: could not connect to ${url}: ${code}`, cause: error }));
    };
    const timer = pauseAwareTimeout(clock, timeoutMs, () => failed(new Error(`no response within ${timeoutMs} ms`)));
    const forget = onceAborted(signal, () => failed(new Error("cancelled")));
    session.on("error", failed);
    // If the server rejects the client's certificate, Node.js reports that only on the socket
    // (findings/node-http2-session-does-not-tell-of-a-refused-certificate.sh).
    socket.on("error", failed);
    session.once("goaway", (code, _last, data) => failed(new Error(goAwayReason(code, data))));
    // Node.js reports no error if the server just closes the connection.
    session.once("close", () => failed(new Error("connection lost")));
    // The settings show that the server speaks HTTP/2. A member that rejects the client sends its reason right after
    // them, so wait for one more event loop iteration.
    session.once("remoteSettings", () =>
      clock.defer(() => {
        if (isSettled) return;
        settled();
        session.setLocalWindowSize(CONNECTION_BYTES);
        resolve(new Http2Client(session, `${host}:${port}`));
      }),
    );
  });
}

function goAwayReason(code: number, data: NodeJS.ArrayBufferView | undefined): string {
  const why = data === undefined ? "" : `: ${Buffer.from(data.buffer, data.byteOffset, data.byteLength)}`;
  return `the other side is going away (${code})${why}`;
}

class Http2Client implements HttpClient {
  readonly remote: string;
  onClose: (reason: string) => void = () => {};
  readonly #session: ClientHttp2Session;
  #reason: string | undefined;

  constructor(session: ClientHttp2Session, remote: string) {
    this.#session = session;
    this.remote = remote;
    session.on("error", (error) => this.#closed(error.message));
    session.on("goaway", (code, _last, data) => this.#closed(goAwayReason(code, data)));
    session.on("close", () => this.#closed("connection lost"));
  }

  request(path: string, headers: Headers): HttpCall {
    if (this.#reason !== undefined) return new LostCall(this.#reason);
    return new Http2Call(this.#session.request({ ":method": "POST", ":path": path, ...headers }));
  }

  ping(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#reason !== undefined) return;
      this.#session.ping((error) => {
        if (error === null) resolve();
      });
    });
  }

  close(): void {
    this.#session.destroy();
  }

  #closed(reason: string): void {
    if (this.#reason !== undefined) return;
    this.#reason = reason;
    this.onClose(reason);
  }
}

const ignore = (): void => {};

class Http2Call implements HttpCall {
  onData: HttpCall["onData"] = ignore;
  onEnd: HttpCall["onEnd"] = ignore;
  onAbort: HttpCall["onAbort"] = ignore;
  readonly #stream: ClientHttp2Stream;
  #head: IncomingHttpHeaders | undefined;
  #trailers: IncomingHttpHeaders | undefined;
  #isOver = false;
  #reason = "connection lost";

  constructor(stream: ClientHttp2Stream) {
    this.#stream = stream;
    stream.on("response", (head) => {
      this.#head = head;
    });
    stream.on("data", (chunk: Buffer) => {
      if (!this.#isOver) this.onData(chunk);
    });
    stream.on("trailers", (trailers) => {
      this.#trailers = trailers;
      // Node.js emits "end" only a few event loop iterations later. If all data was read, do not wait for that.
      if (stream.readableLength === 0 && !stream.isPaused()) this.#end();
    });
    stream.on("end", () => this.#end());
    stream.on("error", (error) => {
      this.#reason = error.message;
    });
    stream.on("close", () => this.#close());
  }

  write(bytes: Uint8Array): void {
    if (!this.#isOver) this.#stream.write(bytes);
  }

  end(bytes: Uint8Array = EMPTY): void {
    if (!this.#isOver) this.#stream.end(bytes);
  }

  cancel(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#stream.close(constants.NGHTTP2_CANCEL);
    // Read and drop the rest, because unread data would keep the stream open.
    this.#stream.resume();
  }

  pause(): void {
    this.#stream.pause();
  }

  resume(): void {
    this.#stream.resume();
  }

  #end(): void {
    if (this.#isOver || this.#head === undefined || this.#stream.rstCode) return;
    this.#isOver = true;
    this.onEnd(Number(this.#head[":status"]), { ...this.#head, ...this.#trailers } as Headers);
  }

  #close(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    const mayBeProcessed = this.#stream.id !== undefined && this.#stream.rstCode !== constants.NGHTTP2_REFUSED_STREAM;
    this.onAbort(this.#reason, mayBeProcessed);
  }
}

/** A call on a connection that is already lost. */
class LostCall implements HttpCall {
  onData: HttpCall["onData"] = ignore;
  onEnd: HttpCall["onEnd"] = ignore;
  onAbort: HttpCall["onAbort"] = ignore;
  #isOver = false;

  constructor(reason: string) {
    clock.defer(() => {
      if (!this.#isOver) this.onAbort(reason, false);
    });
  }

  write(): void {}
  end(): void {}
  pause(): void {}
  resume(): void {}

  cancel(): void {
    this.#isOver = true;
  }
}
