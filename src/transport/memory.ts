/**
 * The simulated network: in memory, with random latencies and fault injection. It is deterministic: the same seed gives
 * the same run.
 *
 * Connections behave like TCP: they deliver all frames in order, or close. During a network partition, frames wait.
 * Only `loss`, `duplicate` and `reorder` break that guarantee. Raft tolerates all three.
 */
import { messageOf, StoreError } from "../base/errors.ts";
import type { Clock } from "../platform/clock.ts";
import type { Random } from "../platform/random.ts";
import { closeReason, formatAddress, noCertificate, parseAddress, parseListenAddress } from "./address.ts";
import { BACKLOG_BYTES_MAX, type Connection, type Listener, type ListenOptions, type Network } from "./network.ts";

export interface MemoryNetworkOptions {
  readonly clock: Clock;
  readonly random: Random;
  /** The minimum and maximum one-way latency. Default 0.2 to 2 ms. */
  readonly latencyMs?: readonly [number, number];
  /** The maximum bytes that may be queued in one connection. Default `BACKLOG_BYTES_MAX`. */
  readonly backlogBytes?: number;
}

/** A reordered or duplicated frame is delayed by up to this much, so that several newer heartbeats overtake it. */
const STRAY_MS = 300;
const FIRST_PORT = 40_000;

/** The faults from one host to another. */
interface LinkFaults {
  cut: boolean;
  loss: number;
  duplicate: number;
  reorder: number;
  delayMs: number;
  bytesPerMs: number;
}

const HEALTHY: Readonly<LinkFaults> = {
  cut: false,
  loss: 0,
  duplicate: 0,
  reorder: 0,
  delayMs: 0,
  bytesPerMs: Infinity,
};

type InTransit =
  | { readonly kind: "open" }
  | { readonly kind: "frame"; readonly bytes: Uint8Array }
  | { readonly kind: "close"; readonly reason: string };

interface Listening {
  readonly host: string;
  readonly options: ListenOptions;
  readonly accepted: Set<ConnectionEnd>;
}

export class MemoryNetwork {
  readonly #clock: Clock;
  /** By "from\nto". */
  readonly #links = new Map<string, LinkFaults>();
  /** By "host:port". */
  readonly #listening = new Map<string, Listening>();
  readonly #ends = new Set<ConnectionEnd>();
  /** Directions in which frames wait for a partition to heal. */
  readonly #held = new Set<Direction>();
  readonly #crashes = new Map<string, number>();
  readonly #context: NetworkContext;
  #nextPort = FIRST_PORT;

  constructor(options: MemoryNetworkOptions) {
    const { clock, random, latencyMs: [least, most] = [0.2, 2] } = options;
    this.#clock = clock;
    this.#context = {
      clock,
      backlogBytes: options.backlogBytes ?? BACKLOG_BYTES_MAX,
      link: (from, to) => this.#links.get(`${from}\n${to}`) ?? HEALTHY,
      latency: (link) => link.delayMs + least + random.next() * (most - least),
      chance: (of) => of > 0 && random.next() < of,
      stray: () => random.next() * STRAY_MS,
      held: this.#held,
      ends: this.#ends,
    };
  }

  /** The network as the host `name` sees it. `cut` and the other faults name hosts, not addresses. */
  endpoint(name: string): Network {
    return {
      listen: async (options) => this.#listen(name, options),
      dial: (url, options) => this.dial(name, url, options),
    };
  }

  /** Partitions one direction. Its frames wait for `heal`. */
  cut(from: string, to: string): void {
    this.#link(from, to).cut = true;
  }

  heal(from: string, to: string): void {
    this.#link(from, to).cut = false;
    for (const way of [...this.#held]) {
      if (way.from !== from || way.to !== to) continue;
      this.#held.delete(way);
      way.resume();
    }
  }

  /** The probability that a frame is lost, from 0 to 1. */
  loss(from: string, to: string, chance: number): void {
    this.#link(from, to).loss = chance;
  }

  /** The probability that a frame arrives a second time, late. */
  duplicate(from: string, to: string, chance: number): void {
    this.#link(from, to).duplicate = chance;
  }

  /** The probability that a frame arrives late, after newer ones. */
  reorder(from: string, to: string, chance: number): void {
    this.#link(from, to).reorder = chance;
  }

  /** Adds to the latency. Frames stay in order. */
  delay(from: string, to: string, ms: number): void {
    this.#link(from, to).delayMs = ms;
  }

  /** Limits the bandwidth of each connection. */
  throttle(from: string, to: string, bytesPerSecond: number): void {
    this.#link(from, to).bytesPerMs = bytesPerSecond / 1_000;
  }

  /** Kills the processes of a host. What they have sent still arrives, then their connections close. */
  crash(name: string): void {
    this.#crashes.set(name, (this.#crashes.get(name) ?? 0) + 1);
    for (const [key, { host }] of [...this.#listening]) if (host === name) this.#listening.delete(key);
    for (const end of [...this.#ends]) if (end.host === name) end.die();
  }

  #link(from: string, to: string): LinkFaults {
    const key = `${from}\n${to}`;
    let link = this.#links.get(key);
    if (link === undefined) {
      link = { ...HEALTHY };
      this.#links.set(key, link);
    }
    return link;
  }

  #listen(host: string, options: ListenOptions): Listener {
    const address = parseListenAddress(options.url);
    if (address.secure) throw noCertificate(options.url);
    const port = address.port === 0 ? this.#freePort(address.host) : address.port;
    const key = `${address.host}:${port}`;
    if (this.#listening.has(key)) {
      throw new StoreError("ADDRESS_IN_USE", { message: `quorate: the address ${options.url} is in use` });
    }
    const listening: Listening = { host, options, accepted: new Set() };
    this.#listening.set(key, listening);
    return {
      url: formatAddress(address.host, port),
      close: async () => {
        if (this.#listening.get(key) === listening) this.#listening.delete(key);
        for (const end of [...listening.accepted]) end.close("the listener was closed");
        // Let the callbacks of the closed connections run before this resolves.
        await new Promise<void>((resolve) => this.#clock.defer(resolve));
      },
    };
  }

  #freePort(host: string): number {
    while (this.#listening.has(`${host}:${this.#nextPort}`)) this.#nextPort++;
    return this.#nextPort++;
  }

  /** `accept` hands the connection to the listener. */
  dial(
    from: string,
    url: string,
    options: { readonly maxFrameBytes: number; readonly timeoutMs: number },
    accept: (listener: ListenOptions, connection: Connection) => void = (listener, connection) =>
      listener.onConnection(connection),
  ): Promise<Connection> {
    return new Promise((resolve, reject) => {
      const { host, port } = parseAddress(url);
      const key = `${host}:${port}`;
      const to = this.#listening.get(key)?.host ?? host;
      const context = this.#context;
      const crashes = this.#crashes.get(from);
      let here: ConnectionEnd | undefined;
      const fail = (why: string): void =>
        reject(new StoreError("UNAVAILABLE", { message: `quorate: could not connect to ${url}: ${why}` }));
      const timer = this.#clock.after(options.timeoutMs, () => {
        here?.close("cancelled by the caller");
        fail(`no response within ${options.timeoutMs} ms`);
      });
      const lost = (a: string, b: string): boolean => context.link(a, b).cut || context.chance(context.link(a, b).loss);
      if (lost(from, to)) return;
      this.#clock.after(context.latency(context.link(from, to)), () => {
        // The process that dialled has died since.
        if (this.#crashes.get(from) !== crashes) return;
        const listening = this.#listening.get(key);
        if (listening === undefined) {
          if (lost(to, from)) return;
          this.#clock.after(context.latency(context.link(to, from)), () => {
            timer.cancel();
            fail("connection refused");
          });
          return;
        }
        const opened = new ConnectionEnd(context, from, url, options.maxFrameBytes, () => {});
        here = opened;
        const there = new ConnectionEnd(context, listening.host, from, listening.options.maxFrameBytes, () => {
          listening.accepted.delete(there);
        });
        opened.connect(there);
        there.connect(opened);
        listening.accepted.add(there);
        opened.onOpen = () => {
          timer.cancel();
          resolve(opened);
        };
        there.accept((connection) => accept(listening.options, connection));
      });
    });
  }
}

interface NetworkContext {
  readonly clock: Clock;
  readonly backlogBytes: number;
  link(from: string, to: string): Readonly<LinkFaults>;
  latency(link: Readonly<LinkFaults>): number;
  chance(of: number): boolean;
  stray(): number;
  readonly held: Set<Direction>;
  readonly ends: Set<ConnectionEnd>;
}

/** One direction of a connection. Each item in the queue has a timer. */
class Direction {
  readonly from: string;
  readonly to: string;
  readonly #net: NetworkContext;
  readonly #target: ConnectionEnd;
  readonly #queue: InTransit[] = [];
  #lastAt = 0;
  /** When the last byte so far has left the sender. */
  #sentAt = 0;
  /** How many timers fired during a partition. `resume` starts the same number again. */
  #owed = 0;
  waitingBytes = 0;
  isOrdered = false;

  constructor(net: NetworkContext, from: string, target: ConnectionEnd) {
    this.#net = net;
    this.from = from;
    this.to = target.host;
    this.#target = target;
  }

  push(item: InTransit): void {
    const net = this.#net;
    const link = this.isOrdered ? HEALTHY : net.link(this.from, this.to);
    if (item.kind === "frame") {
      if (net.chance(link.loss)) return;
      if (net.chance(link.duplicate)) this.#stray(item.bytes.slice());
      if (net.chance(link.reorder)) {
        this.#stray(item.bytes);
        return;
      }
      this.waitingBytes += item.bytes.length;
    }
    this.#queue.push(item);
    this.#schedule(item.kind === "frame" ? item.bytes.length : 0);
  }

  resume(): void {
    for (; this.#owed > 0; this.#owed--) this.#schedule(0);
  }

  #schedule(bytes: number): void {
    const { clock } = this.#net;
    const link = this.#net.link(this.from, this.to);
    this.#sentAt = Math.max(this.#sentAt, clock.now()) + bytes / link.bytesPerMs;
    const at = Math.max(this.#lastAt, this.#sentAt + this.#net.latency(link));
    this.#lastAt = at;
    clock.after(at - clock.now(), () => this.#due());
  }

  #due(): void {
    if (this.#net.link(this.from, this.to).cut) {
      this.#owed += 1;
      this.#net.held.add(this);
      return;
    }
    const item = this.#queue.shift();
    if (item === undefined) return;
    if (item.kind === "frame") this.waitingBytes -= item.bytes.length;
    this.#target.receive(item);
  }

  #stray(bytes: Uint8Array): void {
    const { clock } = this.#net;
    clock.after(this.#net.latency(this.#net.link(this.from, this.to)) + this.#net.stray(), () => {
      if (!this.#net.link(this.from, this.to).cut) this.#target.receive({ kind: "frame", bytes });
    });
  }
}

export class ConnectionEnd implements Connection {
  readonly host: string;
  readonly remote: string;
  readonly #net: NetworkContext;
  readonly #maxFrameBytes: number;
  readonly #onEnd: () => void;
  #out: Direction | undefined;
  #other: ConnectionEnd | undefined;
  /** The dialling side is open once the response has arrived. */
  #state: "opening" | "open" | "ended" = "opening";
  onOpen: () => void = () => {};
  onFrame: (frame: Uint8Array) => void = () => {};
  onClose: (reason: string) => void = () => {};

  constructor(net: NetworkContext, host: string, remote: string, maxFrameBytes: number, onEnd: () => void) {
    this.#net = net;
    this.host = host;
    this.remote = remote;
    this.#maxFrameBytes = maxFrameBytes;
    this.#onEnd = onEnd;
    net.ends.add(this);
  }

  connect(other: ConnectionEnd): void {
    this.#out = new Direction(this.#net, this.host, other);
    this.#other = other;
  }

  requireOrder(): void {
    for (const end of [this, this.#other!]) end.#out!.isOrdered = true;
  }

  accept(onConnection: (connection: Connection) => void): void {
    this.#state = "open";
    this.#out?.push({ kind: "open" });
    this.#guarded(() => onConnection(this));
  }

  get bufferedBytes(): number {
    return this.#out?.waitingBytes ?? 0;
  }

  send(frame: Uint8Array): void {
    if (this.#state !== "open" || this.#out === undefined) return;
    if (this.#out.waitingBytes > this.#net.backlogBytes) {
      this.close(`more than ${this.#net.backlogBytes} bytes are queued for sending`);
      return;
    }
    this.#out.push({ kind: "frame", bytes: frame.slice() });
  }

  close(reason: string): void {
    if (this.#state === "ended") return;
    const text = closeReason(reason);
    this.#out?.push({ kind: "close", reason: text });
    this.#end();
    this.#net.clock.defer(() => this.onClose(text));
  }

  /** Only the other side gets `onClose`, because this process is dead. */
  die(): void {
    if (this.#state === "ended") return;
    this.#out?.push({ kind: "close", reason: "connection lost: the other side died" });
    this.#end();
  }

  receive(item: InTransit): void {
    if (this.#state === "ended") return;
    switch (item.kind) {
      case "open":
        this.#state = "open";
        this.onOpen();
        return;
      case "frame": {
        const { bytes } = item;
        if (this.#state !== "open") return;
        if (bytes.length > this.#maxFrameBytes) {
          this.close(`a frame of ${bytes.length} bytes is larger than ${this.#maxFrameBytes}`);
          return;
        }
        this.#guarded(() => this.onFrame(bytes));
        return;
      }
      case "close":
        this.#end();
        this.onClose(item.reason);
    }
  }

  #end(): void {
    this.#state = "ended";
    this.#net.ends.delete(this);
    this.#onEnd();
  }

  /** If a handler throws, only its own connection is closed. */
  #guarded(call: () => void): void {
    try {
      call();
    } catch (error) {
      this.close(`the receiver failed: ${messageOf(error)}`);
    }
  }
}
