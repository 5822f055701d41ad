/**
 * Runs Node's own HTTP servers and clients on the connections of a simulated machine
 * (docs/internals/design/code.md#simulator). Each request has a connection of its own, because all machines would share
 * the pools of the agents.
 */
import dns from "node:dns";
import http from "node:http";
import https from "node:https";
import net from "node:net";
import { Duplex } from "node:stream";
import { clearTimeout, nextTick, setImmediate, setTimeout } from "../../platform/node/real-time.ts";
import { fetchOverHttp } from "./fetch.ts";

/** One direction of a connection: what a socket sends to the network, or the network to a socket. */
export interface Sink {
  write(bytes: Uint8Array): void;
  /** With a code such as "ECONNRESET" if the connection has failed. */
  close(code?: string): void;
}

export interface HttpHost {
  /** Throws an error with the code "EADDRINUSE". With port 0, it takes a free one. */
  listen(port: number, accept: (out: Sink, from: string) => Sink): Listening;
  /** Whether requests to this host stay in the simulation. */
  isMachine(hostname: string): boolean;
  /** Returns undefined if the request should go to the real network. */
  dial(hostname: string, port: number, socket: Sink): Sink | undefined;
}

export interface Listening {
  readonly port: number;
  /** Whether it keeps the process alive. */
  hasRef: boolean;
  close(): void;
}

export interface NetworkHost {
  readonly http: HttpHost;
  /** The application is about to do something real, such as "writes the file a.txt". Returns true if it may. */
  allows(what: string): boolean;
}

const LOOPBACK = "127.0.0.1";

/** What Node's HTTP code and web frameworks use of a `net.Socket`. */
class Socket extends Duplex {
  readonly remoteFamily = "IPv4";
  readonly remotePort = 49_152;
  readonly localAddress = LOOPBACK;
  readonly remoteAddress: string;
  out: Sink | undefined;
  #idle: NodeJS.Timeout | undefined;

  constructor(remoteAddress: string) {
    super({
      allowHalfOpen: false,
      read() {},
      write: (chunk: Buffer, _, done) => {
        this.#idle?.refresh();
        if (chunk.length > 0) this.out?.write(Uint8Array.from(chunk));
        done();
      },
      destroy: (error, done) => {
        clearTimeout(this.#idle);
        this.out?.close();
        done(error);
      },
    });
    this.remoteAddress = remoteAddress;
    this.once("finish", () => this.destroy());
  }

  readonly in: Sink = {
    write: (bytes) => {
      this.#idle?.refresh();
      if (!this.destroyed) this.push(Buffer.from(bytes));
    },
    close: (code) =>
      void (code === undefined ? this.push(null) : this.destroy(Object.assign(new Error(code), { code }))),
  };

  setTimeout(ms: number, callback?: () => void): this {
    clearTimeout(this.#idle);
    this.#idle = ms > 0 && !this.destroyed ? setTimeout(() => this.emit("timeout"), ms).unref() : undefined;
    return callback === undefined ? this : this[ms > 0 ? "once" : "off"]("timeout", callback);
  }

  address = (): net.AddressInfo => ({ address: LOOPBACK, family: "IPv4", port: 0 });
  destroySoon = (): this => this.end();
  setNoDelay = (): this => this;
  setKeepAlive = (): this => this;
  ref = (): this => this;
  unref = (): this => this;
}

/** For each server that listens on a machine, what `close` does. */
const closers = new WeakMap<net.Server, (callback: unknown) => void>();

function listen(host: NetworkHost, args: unknown[], real: () => unknown, server: net.Server): unknown {
  const [first, callback] = [args[0], args.find((each) => typeof each === "function") as (() => void) | undefined];
  const port = Number(
    (typeof first === "object" ? (first as net.ListenOptions | null)?.port : first === callback ? 0 : first) ?? 0,
  );
  if (!(server instanceof http.Server) || Number.isNaN(port))
    return host.allows("listens for TLS, HTTP/2, raw TCP or a Unix socket") ? real() : server;
  const sockets = new Set<Socket>();
  let listening: Listening | undefined;
  const closeIfDone = (): void => {
    if (listening === undefined && sockets.size === 0) nextTick(() => server.emit("close"));
  };
  try {
    listening = host.http.listen(port, (out, from) => {
      const socket = Object.assign(new Socket(from), { out });
      sockets.add(socket.once("close", () => sockets.delete(socket) && closeIfDone()));
      server.emit("connection", socket);
      return socket.in;
    });
  } catch (error) {
    nextTick(() => server.emit("error", error));
    return server;
  }
  closers.set(server, (done) => {
    if (typeof done === "function") server.once("close", () => done());
    listening?.close();
    listening = undefined;
    closeIfDone();
  });
  const setRef = (hasRef: boolean) => () => Object.assign(listening ?? {}, { hasRef }) && server;
  Object.defineProperty(server, "listening", { get: () => listening !== undefined, configurable: true });
  Object.assign(server, {
    address: () => (listening === undefined ? null : { address: LOOPBACK, family: "IPv4", port: listening.port }),
    getConnections: (done: (error: null, count: number) => void) => nextTick(done, null, sockets.size),
    ref: setRef(true),
    unref: setRef(false),
  });
  // Node.js caches this header for the whole process, and starts a timer for the cache.
  server.prependListener("request", (_, response) => {
    response.sendDate = false;
  });
  if (callback !== undefined) server.once("listening", callback);
  nextTick(() => server.emit("listening"));
  return server;
}

function close(_: NetworkHost, [callback]: unknown[], real: () => unknown, server: net.Server): unknown {
  const closer = closers.get(server);
  closer?.(callback);
  return closer === undefined ? real() : server;
}

/** Every request passes an agent, however the application has imported `http.request`. */
function addRequest(
  host: NetworkHost,
  args: unknown[],
  real: () => unknown,
  agent: { readonly options?: http.AgentOptions },
): unknown {
  const [request, { port, timeout = agent.options?.timeout }] = args as [http.ClientRequest, http.RequestOptions];
  const socket = new Socket(request.host);
  const url = `${request.protocol}//${request.host}`;
  if (request.protocol === "http:") socket.out = host.http.dial(request.host, Number(port), socket.in);
  if (socket.out === undefined) {
    const why = request.protocol === "http:" ? "but no machine has this name" : "which needs TLS";
    return host.allows(`calls ${url}, ${why}`) ? real() : undefined;
  }
  socket.once("free", () => socket.destroy()).setTimeout(timeout ?? 0);
  return request.onSocket(socket as unknown as net.Socket);
}

/**
 * With `NODE_USE_ENV_PROXY`, the constructor of a request rewrites it for its agent's proxy, before `addRequest`. It sets
 * the host first. So at that moment, a request to a machine gets an agent without a proxy. Returns a function that undoes this.
 */
export function bypassProxies(currentHost: () => NetworkHost | undefined): () => void {
  const { prototype } = http.ClientRequest;
  function set(this: { agent?: { readonly options?: http.AgentOptions } }, value: string): void {
    Object.defineProperty(this, "host", { value, configurable: true, enumerable: true, writable: true });
    const { agent } = this;
    if (agent?.options?.proxyEnv === undefined || agent instanceof https.Agent) return;
    if (currentHost()?.http.isMachine(value))
      this.agent = new http.Agent({ ...agent.options, proxyEnv: undefined }) as object;
  }
  Object.defineProperty(prototype, "host", { set, configurable: true });
  return () => void Reflect.deleteProperty(prototype, "host");
}

function connect(host: NetworkHost, args: unknown[], real: () => unknown, socket: net.Socket): unknown {
  const [first, second] = args.flat() as [(net.TcpNetConnectOpts & { path?: string }) | number, unknown];
  const to =
    typeof first === "object" ? (first.path ?? `${first.host ?? "localhost"}:${first.port}`) : `${second}:${first}`;
  return host.allows(`opens a TCP connection to ${to}`) ? real() : socket;
}

/** Fastify, for one, looks up the address that it listens on. */
function lookup(host: NetworkHost, args: unknown[], real: () => unknown): unknown {
  const [name, options] = args as [string, dns.LookupOptions | undefined];
  const address = name === "localhost" ? LOOPBACK : name;
  const family = net.isIP(address);
  if (family === 0) return host.allows(`looks up the host name ${name}`) ? real() : undefined;
  const result = options?.all === true ? [[{ address, family }]] : [address, family];
  return setImmediate(args.at(-1) as () => void, ...([null, ...result] as unknown as []));
}

type Patch = readonly [
  owner: object,
  name: string,
  simulated: (host: NetworkHost, args: unknown[], real: () => unknown, self: never) => unknown,
];

export const NETWORK_PATCHES: readonly Patch[] = [
  [net.Server.prototype, "listen", listen],
  [net.Server.prototype, "close", close],
  [net.Socket.prototype, "connect", connect],
  [http.Agent.prototype, "addRequest", addRequest],
  [dns, "lookup", lookup],
  [globalThis, "fetch", (_, args) => fetchOverHttp(...(args as Parameters<typeof fetch>))],
];
