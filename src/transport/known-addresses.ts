/**
 * Addresses that have proved to belong to clients or members. Limits for unauthenticated callers reserve a little
 * capacity for them, so that a flood from any number of other addresses does not keep them from reconnecting.
 */

/** Above this many, the address with the oldest proof is forgotten. */
export const KNOWN_ADDRESSES_MAX = 4_096;

/** An address is a result of `hostOf`. */
export class KnownAddresses {
  readonly #addresses = new Set<string>();

  add(address: string): void {
    this.#addresses.delete(address);
    this.#addresses.add(address);
    if (this.#addresses.size > KNOWN_ADDRESSES_MAX) this.#addresses.delete(this.#addresses.values().next().value!);
  }

  has(address: string): boolean {
    return this.#addresses.has(address);
  }
}
