/** Which keys are attached to which lease. A key is its number in the key index, from 1, and a lease is its slot. */
import { Column } from "../base/column.ts";
import { NO_SLOT } from "./slots.ts";

const NO_KEY = 0;

/**
 * The keys of a lease are a doubly linked list. Most leases have one key. Its links are 0, and so take no memory.
 */
export class Attachments {
  size: number = 0;
  /** By slot. */
  readonly #first = new Column();
  // The other columns are by key.
  readonly #slots = new Column();
  readonly #next = new Column();
  /** The first key of a list has no previous one. Its row has the number of the other keys instead. */
  readonly #previous = new Column();

  /** `NO_SLOT` if the key has no lease. */
  slotOf(key: number): number {
    return this.#slots.get(key);
  }

  countOf(slot: number): number {
    const first = this.#first.get(slot);
    return first === NO_KEY ? 0 : 1 + this.#previous.get(first);
  }

  /** The caller may detach the key that it has just got, but must change nothing else of the lease. */
  *keysOf(slot: number): Generator<number, void, undefined> {
    for (let key = this.#first.get(slot); key !== NO_KEY; ) {
      const next = this.#next.get(key);
      yield key;
      key = next;
    }
  }

  /** The key must have no lease. */
  add(key: number, slot: number): void {
    const first = this.#first.get(slot);
    if (first === NO_KEY) this.#first.set(slot, key);
    else {
      this.#link(key, this.#next.get(first));
      this.#link(first, key);
      this.#previous.set(first, this.#previous.get(first) + 1);
    }
    this.#slots.set(key, slot);
    this.size += 1;
  }

  /** The key must have a lease. */
  delete(key: number): void {
    const slot = this.#slots.get(key);
    const left = this.countOf(slot) - 1;
    if (key === this.#first.get(slot)) this.#first.set(slot, this.#next.get(key));
    else this.#link(this.#previous.get(key), this.#next.get(key));
    if (left > 0) this.#previous.set(this.#first.get(slot), left - 1);
    this.#slots.set(key, NO_SLOT);
    this.#next.set(key, NO_KEY);
    this.#previous.set(key, NO_KEY);
    this.size -= 1;
  }

  #link(key: number, next: number): void {
    this.#next.set(key, next);
    if (next !== NO_KEY) this.#previous.set(next, key);
  }
}
