/**
 * An unauthenticated client for fuzzing. It sends a member every request of every protocol, valid and malformed, and reports
 * the responses. The requests derive from the protocol tables, so new ones are covered automatically.
 */
import { Agent, request as askHttp1 } from "node:http";
import { type ClientHttp2Session, connect as connectHttp2 } from "node:http2";
import { concatBytes, encodeUtf8, viewOf } from "../../src/base/bytes.ts";
import { leaseId } from "../../src/base/ids.ts";
import type { Random } from "../../src/platform/random.ts";
import { encodeClientHello, encodeRequest, encodeWatchRequest } from "../../src/protocol/codec.ts";
import { framePrefix } from "../../src/protocol/etcd/framing.ts";
import { CALLS, type Method, RANGE_STREAM, WATCH } from "../../src/protocol/etcd/messages.ts";
import { type FieldRows, type FieldType, fieldIn } from "../../src/protocol/fields.ts";
import { REQUESTS as TABLE } from "../../src/protocol/request-table.ts";
import type { Request } from "../../src/protocol/requests.ts";
import { httpUrl } from "../../src/protocol/urls.ts";
import { streamHandlers } from "../../src/server/etcd/streams.ts";
import { unaryHandlers } from "../../src/server/etcd/unary.ts";
import { watchHandler } from "../../src/server/etcd/watch.ts";
import type { Service } from "../../src/server/service.ts";
import { FROM_CLIENT, FROM_SERVER, FrameWriter } from "../../src/transport/channel/client-wire.ts";
import { decodeFrame } from "../../src/transport/frame.ts";
import type { Connection } from "../../src/transport/network.ts";
import { WebSocketNetwork } from "../../src/transport/node/websocket.ts";

const key = Uint8Array.of(0);
/** Every key. */
const everything = { key, rangeEnd: key };
const value = encodeUtf8("x");
const leader = { name: key, key, revision: 2, lease: leaseId(7) };

type Samples = { readonly [K in Request["kind"]]: Omit<Extract<Request, { readonly kind: K }>, "kind"> };

/** The requests that ask for more than the minimum. `sampleOf` generates all others. */
const SAMPLES: Partial<Samples> = {
  range: everything,
  children: { prefix: new Uint8Array(), separator: value, startAfter: new Uint8Array() },
  put: { key, value, prevKv: true },
  deleteRange: { ...everything, prevKv: true },
  txn: { compare: [], success: [{ kind: "range", ...everything }], failure: [] },
  leaseTimeToLive: { id: leader.lease, keys: true },
  proclaim: { value, leader },
  resign: { leader },
  userAdd: { name: "new", password: "" },
  roleAdd: { name: "new" },
  roleGrantPermission: { name: "new", permission: { type: "read", key } },
};

/** A value for a field. Fields of bytes are the first of all keys. */
function sampleOf(form: FieldType): unknown {
  if (form === "bytes") return key;
  if (form === "text") return "root";
  if (form === "url") return "ws://127.0.0.1:1";
  if (form === "boolean") return true;
  if (form === "id" || form === "lease") return 7n;
  if (typeof form === "string") return 1;
  if ("words" in form) return Object.keys(form.words)[0];
  if ("listOf" in form) return [sampleOf(form.listOf.form)];
  return "rows" in form ? sampleOfRows(form.rows) : { kind: "range", ...everything };
}

function sampleOfRows(rows: FieldRows): Record<string, unknown> {
  const fields = Object.entries(rows).map(([name, row]) => [name, fieldIn(row)] as const);
  const needed = fields.filter(([, { isOptional }]) => isOptional !== true);
  return Object.fromEntries(needed.map(([name, { form }]) => [name, sampleOf(form)]));
}

/** One of each kind. */
export const REQUESTS: readonly Request[] = Object.entries(TABLE.table).map(
  ([kind, [, fields]]) =>
    ({ kind, ...(SAMPLES[kind as Request["kind"]] ?? sampleOfRows(fields as unknown as FieldRows)) }) as Request,
);

/** The handlers are not called here. They know the messages of their calls. */
const nobody = undefined as unknown as Service;
const METHODS = [...unaryHandlers(nobody), ...streamHandlers(nobody), watchHandler(nobody)].map(
  ({ method }) => method as Method<unknown, unknown>,
);
const KINDS = new Map(Object.entries(CALLS).map(([kind, method]) => [method as unknown, kind]));

function sampleFor(method: Method<unknown, unknown>): unknown {
  const kind = KINDS.get(method);
  if (kind !== undefined) return REQUESTS.find((request) => request.kind === kind);
  if (method.path === RANGE_STREAM.path) return { kind: "range", ...everything };
  if (method.path === WATCH.path) return { kind: "create", ...everything, startRevision: 1, prevKv: true };
  return method.request.fromJson(encodeUtf8("{}"));
}

const PAGES = [
  "/health",
  "/livez?verbose",
  "/readyz?verbose",
  "/version",
  "/metrics",
  "/",
  "/ui/",
  "/debug/vars",
  "/v2/keys",
];
/** Streams that the member keeps open end after this time without a message. */
const QUIET_MS = 200;

export interface UnauthenticatedClientOptions {
  /** Where the member listens for clients. */
  readonly url: string;
  readonly random: Random;
  /** Default: none. */
  readonly token?: string | undefined;
  /** Gets everything that the member sends. */
  readonly onReceived: (bytes: Uint8Array, what: string) => void;
}

export class UnauthenticatedClient implements Disposable {
  readonly #options: UnauthenticatedClientOptions;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 1 });
  #socket: Socket | undefined;
  #session: ClientHttp2Session | undefined;

  constructor(options: UnauthenticatedClientOptions) {
    this.#options = options;
  }

  /**
   * Sends each request that `chosen` accepts over every protocol, and then `malformed` corrupted copies. Returns how
   * many it has sent.
   */
  async round(malformed: number, chosen: (kind: string | undefined) => boolean = () => true): Promise<number> {
    let sent = 0;
    const attempt = async (bytes: Uint8Array, ask: (bytes: Uint8Array) => Promise<void>): Promise<void> => {
      await ask(bytes);
      for (let i = 0; i < malformed; i++) await ask(corrupted(bytes, this.#options.random));
      sent += 1 + malformed;
    };
    for (const request of REQUESTS) {
      if (!chosen(request.kind)) continue;
      await attempt(encodeRequest(request), (body) => this.#overWebSocket(request.kind, body));
    }
    for (const method of METHODS) {
      if (!chosen(KINDS.get(method))) continue;
      const { path, gateway, request } = method;
      const message = request.encode(sampleFor(method));
      await attempt(concatBytes([framePrefix(message.length), message]), (body) => this.#overGrpc(path, body));
      const json = encodeUtf8(JSON.stringify(request.toJson(sampleFor(method))));
      for (const each of gateway) await attempt(json, (body) => this.#overHttp("POST", `/v3${each}`, body));
    }
    if (chosen(undefined)) {
      const watch = encodeWatchRequest({ kind: "create", ...everything, startRevision: 1, prevKv: true });
      await attempt(watch, (body) => this.#overWebSocket("watch", body));
      for (const page of PAGES) await attempt(encodeUtf8(page), (path) => this.#overHttp("GET", pathOf(path)));
    }
    return sent;
  }

  async #overWebSocket(what: string, body: Uint8Array): Promise<void> {
    if (this.#socket?.isOpen !== true) this.#socket = await Socket.open(this.#options);
    await this.#socket.ask(what, body);
  }

  #overGrpc(path: string, body: Uint8Array): Promise<void> {
    const { url, token, onReceived: heard } = this.#options;
    if (this.#session === undefined || this.#session.closed || this.#session.destroyed) {
      this.#session = connectHttp2(httpUrl(url)).on("error", () => {});
    }
    const headers = { ":method": "POST", ":path": path, "content-type": "application/grpc", te: "trailers" };
    const stream = this.#session.request(token === undefined ? headers : { ...headers, token });
    const head = (fields: object): void => heard(encodeUtf8(JSON.stringify(fields)), path);
    stream.on("response", head).on("trailers", head);
    stream.on("data", (part: Uint8Array) => heard(part, path)).on("error", () => {});
    stream.setTimeout(QUIET_MS, () => stream.close());
    stream.end(body);
    return new Promise((resolve) => stream.once("close", resolve));
  }

  #overHttp(method: string, path: string, body?: Uint8Array): Promise<void> {
    const { url, token, onReceived: heard } = this.#options;
    return new Promise((resolve) => {
      const headers = token === undefined ? {} : { authorization: token };
      const call = askHttp1(`${httpUrl(url)}${path}`, { method, headers, agent: this.#agent }, (answer) => {
        heard(encodeUtf8(JSON.stringify(answer.headers)), path);
        answer.on("data", (part: Uint8Array) => heard(part, path)).on("error", () => {});
      });
      call.setTimeout(QUIET_MS, () => call.destroy());
      call.once("close", resolve).on("error", () => {});
      call.end(body);
    });
  }

  [Symbol.dispose](): void {
    this.#socket?.close();
    this.#session?.destroy();
    this.#agent.destroy();
  }
}

/** quorate's native protocol, below the client, to send what no client would. */
class Socket {
  readonly #connection: Connection;
  #call = 0;
  #onResponse: () => void = () => {};
  isOpen = true;

  private constructor(connection: Connection, { token, onReceived: heard }: UnauthenticatedClientOptions) {
    this.#connection = connection;
    connection.onFrame = (frame) => {
      heard(frame, "over a WebSocket");
      decodeFrame(frame, (message) => {
        const [type] = message;
        const isAnswer = type === FROM_SERVER.response || type === FROM_SERVER.error;
        if (type === FROM_SERVER.pong || (isAnswer && viewOf(message).getUint32(1) === this.#call)) this.#onResponse();
      });
    };
    connection.onClose = (reason) => {
      heard(encodeUtf8(reason), "over a WebSocket");
      this.isOpen = false;
      this.#onResponse();
    };
    const first = new FrameWriter(256);
    first.plain(FROM_CLIENT.hello, encodeClientHello());
    if (token !== undefined) first.plain(FROM_CLIENT.login, encodeUtf8(token));
    connection.send(first.finish());
  }

  static async open(options: UnauthenticatedClientOptions): Promise<Socket> {
    const dialling = { maxFrameBytes: 1 << 30, timeoutMs: 10_000 };
    return new Socket(await new WebSocketNetwork().dial(options.url, dialling), options);
  }

  /** Resolves on the response, or when the member has closed the connection. */
  ask(what: string, body: Uint8Array): Promise<void> {
    this.#call += 1;
    const frame = new FrameWriter(256);
    if (what === "watch") {
      frame.watch(this.#call, false, 1 << 16);
      frame.response(FROM_CLIENT.watchRequest, this.#call, body);
      // A malformed request may get no response.
      frame.plain(FROM_CLIENT.ping);
    } else frame.call(this.#call, 2_000, 0, undefined, body);
    return new Promise((resolve) => {
      this.#onResponse = resolve;
      this.#connection.send(frame.finish());
    });
  }

  close(): void {
    this.#connection.close("enough");
  }
}

/** Corrupts the bytes: one byte changed, truncated, extended, or replaced entirely. */
function corrupted(bytes: Uint8Array, { next, bytes: drawn }: Random): Uint8Array {
  const at = Math.floor(next() * bytes.length);
  const how = next();
  if (how < 0.5) return bytes.map((byte, i) => (i === at ? Math.floor(next() * 256) : byte));
  if (how < 0.7) return bytes.slice(0, at);
  return how < 0.9 ? concatBytes([bytes, drawn(8)]) : drawn(bytes.length + 1);
}

/** Node.js rejects other characters in a path. */
const pathOf = (bytes: Uint8Array): string => `/${encodeURI(Buffer.from(bytes).toString("latin1")).replace(/^\//, "")}`;
