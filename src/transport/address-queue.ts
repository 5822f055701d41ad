import type { KnownAddresses } from "./known-addresses.ts";

/** A known address with at most this many connections loses one only if no other address has any. */
const RESERVED_PER_ADDRESS = 8;

/**
 * The eviction queue for connections: in order of arrival, grouped by remote address. The victim is the oldest
 * connection of the address that has the most. So a flood from one machine does not evict the connections of others.
 */
export class AddressQueue<T> {
  readonly #addresses = new Map<T, string>();
  readonly #byAddress = new Map<string, Set<T>>();
  readonly #known: KnownAddresses | undefined;

  constructor(known?: KnownAddresses) {
    this.#known = known;
  }

  get size(): number {
    return this.#addresses.size;
  }

  /** `remote` is "host:port". Does nothing for an item that is in the queue. */
  add(item: T, remote: string): void {
    if (this.#addresses.has(item)) return;
    const address = hostOf(remote);
    this.#addresses.set(item, address);
    this.#byAddress.set(address, (this.#byAddress.get(address) ?? new Set<T>()).add(item));
  }

  delete(item: T): void {
    const address = this.#addresses.get(item);
    if (address === undefined) return;
    this.#addresses.delete(item);
    const items = this.#byAddress.get(address)!;
    items.delete(item);
    if (items.size === 0) this.#byAddress.delete(address);
  }

  /** The item to close next. Undefined if the queue is empty. */
  get victim(): T | undefined {
    let most: ReadonlySet<T> = new Set();
    for (const [address, items] of this.#byAddress) {
      if (items.size > most.size && (items.size > RESERVED_PER_ADDRESS || !this.#known?.has(address))) most = items;
    }
    return (most.size > 0 ? most : this.#addresses).keys().next().value;
  }
}

/**
 * The host in "host:port", as the limits count it. For IPv6 that is the /64 prefix, because one machine can use all of its
 * addresses. IPv4 addresses that are mapped or translated to IPv6 stay apart, and a mapped one counts as its IPv4 address.
 */
export function hostOf(remote: string): string {
  const ipv6 = /^\[(?!::|64:ff9b:)([\da-f:]+)/.exec(remote)?.[1];
  if (ipv6 === undefined) return remote.replace(/:\d+$/, "").replace(/^\[::ffff:([\d.]+)\]$/, "$1");
  const zeros = ":0".repeat(Math.max(0, 8 - ipv6.split(":").filter(Boolean).length));
  return ipv6.replace("::", `${zeros}:`).split(":", 4).join(":");
}
