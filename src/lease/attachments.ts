/** Which keys are attached to which lease. A key is its number in the key index, from 1, and a lease is its slot. */
import { Column } from "../base/column.ts";
import { NO_SLOT } from "./slots.ts";

const NO_KEY = 0;

/**
 * The keys of a lease are a doubly linked list, in the order in which they were attached. Most leases have one key. Its
 * links are 0, and so take no memory.
 */
export class Attachments {
  size: number = 0;
  /** By slot. */
  readonly #first = new Column();
  // The other columns are by key.
  readonly #slots = new Column();
  /** The last key of a list has no next one. Its row has the number of the other keys instead. */
  readonly #next = new Column();
  /** The row of the first key has the last one instead, unless that is the same. */
  readonly #previous = new Column();

  /** `NO_SLOT` if the key has no lease. */
  slotOf(key: number): number {
    return this.#slots.get(key);
  }

  countOf(slot: number): number {
    const first = this.#first.get(slot);
    return first === NO_KEY ? 0 : 1 + this.#next.get(this.#lastAfter(first));
  }

  /** The caller may detach the key that it has just got, but must change nothing else of the lease. */
  *keysOf(slot: number): Generator<number, void, undefined> {
    let key = this.#first.get(slot);
    for (let left = this.countOf(slot); left > 0; left--) {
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
      const count = this.countOf(slot);
      this.#link(this.#lastAfter(first), key);
      this.#setEnds(slot, first, key, count + 1);
    }
    this.#slots.set(key, slot);
    this.size += 1;
  }

  /** The key must have a lease. */
  delete(key: number): void {
    const slot = this.#slots.get(key);
    const first = this.#first.get(slot);
    const last = this.#lastAfter(first);
    const count = this.countOf(slot);
    if (count === 1) this.#first.set(slot, NO_KEY);
    else if (key === first) this.#setEnds(slot, this.#next.get(key), last, count - 1);
    else if (key === last) this.#setEnds(slot, first, this.#previous.get(key), count - 1);
    else {
      this.#link(this.#previous.get(key), this.#next.get(key));
      this.#setEnds(slot, first, last, count - 1);
    }
    this.#slots.set(key, NO_SLOT);
    this.#next.set(key, NO_KEY);
    this.#previous.set(key, NO_KEY);
    this.size -= 1;
  }

  #lastAfter(first: number): number {
    const last = this.#previous.get(first);
    return last === NO_KEY ? first : last;
  }

  #link(key: number, next: number): void {
    this.#next.set(key, next);
    this.#previous.set(next, key);
  }

  #setEnds(slot: number, first: number, last: number, count: number): void {
    this.#first.set(slot, first);
    this.#previous.set(first, last === first ? NO_KEY : last);
    this.#next.set(last, count - 1);
  }
}
