/** Polls functions that may fail, hang, or return anything: discovery, and the read of the backup target. */
import { messageOf } from "../base/errors.ts";
import type { Clock } from "../platform/clock.ts";
import type { Logger } from "../platform/log.ts";
import type { Random } from "../platform/random.ts";
import { formatAddress, parseAddress, parseReachableAddress } from "../transport/address.ts";

const DISCOVERY_TIMEOUT_MS = 10_000;
/** A replica dials at most this many of the discovered addresses. Any replica that it reaches names the members. */
const DISCOVERED_MAX = 32;

export interface HookWorld {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Logger;
  /** A call has ended. */
  readonly onChange: () => void;
}

/** Keeps the last result of a function. One call runs at a time, unless it times out. A late result still counts. */
export class Polled<A, T> {
  readonly #world: HookWorld;
  readonly #what: string;
  readonly #call: (argument: A) => Promise<T>;
  readonly #timeoutMs: number | undefined;
  #endedAt = -Infinity;
  #isCalling = false;
  #isClosed = false;
  #calls = 0;
  /** The number of the call that has returned `value`. */
  #valueCall = 0;
  /** The last result. It stays after a failure. */
  value: T | undefined;
  /** Set if the last call has failed. */
  failure: string | undefined;

  /** Without `timeoutMs`, the function must end a call that hangs. */
  constructor(world: HookWorld, what: string, call: (argument: A) => Promise<T>, timeoutMs?: number) {
    this.#timeoutMs = timeoutMs;
    this.#world = world;
    this.#what = what;
    this.#call = call;
  }

  get hasEnded(): boolean {
    return this.#endedAt > -Infinity;
  }

  /** When the next call is due. Infinity during a call, because its end is reported. */
  dueAt(intervalMs: number): number {
    return this.#isCalling ? Infinity : this.#endedAt + intervalMs;
  }

  /** From now on, a failure is expected. */
  close(): void {
    this.#isClosed = true;
  }

  /** Calls the function, unless its last call has ended less than `intervalMs` ago. */
  refresh(argument: A, intervalMs: number): void {
    const { clock, log, onChange } = this.#world;
    if (clock.now() < this.dueAt(intervalMs)) return;
    this.#isCalling = true;
    const call = ++this.#calls;
    let isOver = false;
    const end = (failure: string | undefined): void => {
      if (isOver) return;
      isOver = true;
      timer?.cancel();
      if (failure !== undefined && failure !== this.failure) log.warn({ error: failure }, `${this.#what} has failed`);
      this.#isCalling = false;
      this.#endedAt = clock.now();
      this.failure = failure;
      onChange();
    };
    const ms = this.#timeoutMs;
    const timer = ms === undefined ? undefined : clock.after(ms, () => end(`no result within ${ms} ms`));
    const keep = (value: T): void => {
      if (call < this.#valueCall) return;
      this.#valueCall = call;
      this.value = value;
      this.failure = undefined;
      if (isOver) onChange();
      else end(undefined);
    };
    this.#call(argument).then(keep, (error) => this.#isClosed || end(messageOf(error)));
  }
}

/** Completes an address with the scheme and the port of `ownUrl`. Throws `BAD_CONFIG`. */
export function peerUrlOf(address: string, ownUrl: string): string {
  const { secure, port } = parseAddress(ownUrl);
  const isIpv6 = !address.startsWith("[") && address.split(":").length > 2;
  let url = address;
  if (!address.includes("://")) {
    const hasPort = !isIpv6 && /:\d+$/.test(address);
    const host = address.replace(/^\[(.*)\]$/, "$1");
    url = hasPort ? `${secure ? "wss" : "ws"}://${address}` : formatAddress(host, port, secure);
  }
  parseReachableAddress(url);
  return url;
}

export function discoveryOf(
  world: HookWorld,
  discover: () => Promise<readonly string[]>,
  ownUrl: string,
): Polled<void, readonly string[]> {
  const call = async (): Promise<readonly string[]> => {
    const found = await discover();
    if (!Array.isArray(found) || !found.every((address) => typeof address === "string")) {
      throw new TypeError("the result is not a list of addresses");
    }
    const first = found.length > DISCOVERED_MAX ? Math.floor(world.random.next() * found.length) : 0;
    const some = [...found.slice(first), ...found.slice(0, first)].slice(0, DISCOVERED_MAX);
    return some.map((address) => peerUrlOf(address, ownUrl));
  };
  return new Polled(world, "discovery", call, DISCOVERY_TIMEOUT_MS);
}
