/** Polls functions that may fail, hang, or return anything: discovery, and the read of the backup target. */
import { messageOf } from "../base/errors.ts";
import type { World } from "../platform/world.ts";
import { formatAddress, parseAddress, parseReachableAddress } from "../transport/address.ts";
import { DISCOVERED_MAX } from "./search.ts";

const DISCOVERY_TIMEOUT_MS = 10_000;

export interface HookWorld extends Pick<World, "clock" | "random" | "log"> {
  /** Called when a call of the polled function has ended. */
  readonly onChange: () => void;
}

/**
 * Calls a function on request, and keeps its last result. One call runs at a time, unless it times out. The result of a
 * call that has timed out is still used.
 */
export class Polled<A, T> {
  readonly #world: HookWorld;
  readonly #what: string;
  readonly #call: (argument: A) => Promise<T>;
  readonly #timeoutMs: number | undefined;
  #endedAt = -Infinity;
  #isCalling = false;
  #isClosed = false;
  #calls = 0;
  /** The number of the call that has returned `value`. The late result of an older call does not replace it. */
  #valueCall = 0;
  /** The result of the last call that has succeeded. A later failure does not clear it. */
  value: T | undefined;
  /** The error message of the last call. Undefined if that call has succeeded. */
  failure: string | undefined;

  /** `what` names the function in the log. Without `timeoutMs`, the function itself must end a call that hangs. */
  constructor(world: HookWorld, what: string, call: (argument: A) => Promise<T>, timeoutMs?: number) {
    this.#timeoutMs = timeoutMs;
    this.#world = world;
    this.#what = what;
    this.#call = call;
  }

  get hasEnded(): boolean {
    return this.#endedAt > -Infinity;
  }

  /** When the next call is due. Infinity while a call runs, because `onChange` reports its end. */
  dueAt(intervalMs: number): number {
    return this.#isCalling ? Infinity : this.#endedAt + intervalMs;
  }

  /** Ignores the errors of calls from now on: the owner is closing, so they are expected. */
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
    // The replica dials only the first addresses of a long list, so each call begins at a random one.
    const first = found.length > DISCOVERED_MAX ? Math.floor(world.random.next() * found.length) : 0;
    return [...found.slice(first), ...found.slice(0, first)].map((address) => peerUrlOf(address, ownUrl));
  };
  return new Polled(world, "discovery", call, DISCOVERY_TIMEOUT_MS);
}
