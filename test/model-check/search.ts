/**
 * An explicit-state model checker. It explores every interleaving of a small model breadth first, so the first violated
 * invariant comes with a shortest trace.
 *
 * A model describes a few parts of quorate, the messages between them, and a budget of events. A world (a global state)
 * is a list of numbers. Most of them are ids of states that a `Numbered` interns, so a world is small, and equal worlds
 * are equal lists.
 */

/** A state of the whole model. */
export type World = readonly number[];

export interface Model {
  readonly start: World;
  /** The enabled events, each as an integer below 2^31, in a fixed order. */
  events(world: World): readonly number[];
  /**
   * The world after the event, or undefined if the event changes nothing. Throws an error that names a violated
   * invariant. Returns a promise only if the event runs asynchronous code that has not run in this state before.
   */
  after(world: World, event: number): number[] | undefined | Promise<number[] | undefined>;
  /** One line of a trace: the event, and what it did. */
  describe(world: World, event: number): string;
  /** After a search: throws if worlds that look equal may differ. Tries about `most` paths into each part. */
  check?(most: number): Promise<void>;
}

export interface Limits {
  /** Seconds of CPU time. Default: no limit. */
  readonly seconds?: number;
  /** Stops after this many worlds. Each takes about 100 bytes. Default: no limit. */
  readonly worlds?: number;
  /** Called after each depth. */
  readonly onDepth?: (progress: Progress) => void;
}

export interface Progress {
  /** Different worlds seen. */
  readonly worlds: number;
  /** Events tried. */
  readonly events: number;
  /** All worlds that this number of events can reach were seen. */
  readonly depth: number;
  /** CPU time. */
  readonly seconds: number;
}

export interface SearchResult extends Progress {
  /** Every world within the budget was seen. */
  readonly complete: boolean;
  /** The violated invariant, and the shortest trace to it. */
  readonly violation: { readonly invariant: string; readonly trace: readonly string[] } | undefined;
}

/** Interns values: gives the same number to values with the same key, and keeps the first. */
export class Numbered<T> {
  readonly #numbers = new Map<string, number>();
  readonly all: T[] = [];

  of(key: string, make: () => T): number {
    let number = this.#numbers.get(key);
    if (number === undefined) {
      number = this.all.push(make()) - 1;
      this.#numbers.set(key, number);
    }
    return number;
  }

  /** The first value with this key. */
  get(key: string, make: () => T): T {
    return this.all[this.of(key, make)]!;
  }
}

export async function search(model: Model, limits: Limits = {}): Promise<SearchResult> {
  const { seconds = Number.POSITIVE_INFINITY, worlds = Number.POSITIVE_INFINITY, onDepth } = limits;
  const begun = process.cpuUsage();
  const used = (): number => {
    const { user, system } = process.cpuUsage(begun);
    return (user + system) / 1e6;
  };
  const seen = new Seen();
  /** For each world in the order of its discovery: the world and the event that led to it. */
  const parents = new Numbers();
  const causes = new Numbers();
  let events = 0;
  let depth = 0;
  const progress = (): Progress => ({ worlds: seen.count, events, depth, seconds: used() });

  /** Replays the path to world number `last`, and then the event `final`. */
  const trace = async (last: number, final: number): Promise<string[]> => {
    const path = [final];
    for (let at = last; at > 0; at = parents.at(at)) path.unshift(causes.at(at));
    const lines: string[] = [];
    let world = model.start;
    for (const event of path) {
      lines.push(model.describe(world, event));
      if (lines.length < path.length) world = (await model.after(world, event)) ?? world;
    }
    return lines;
  };

  seen.add(model.start);
  parents.push(0);
  causes.push(0);
  /** The worlds of one depth, each prefixed by its length. */
  let level = new Numbers();
  level.push(model.start.length);
  for (const part of model.start) level.push(part);
  for (let parent = 0; level.length > 0; depth++) {
    const next = new Numbers();
    for (let at = 0; at < level.length; parent++) {
      if (seen.count >= worlds || ((parent & 1023) === 0 && used() > seconds)) {
        return { ...progress(), complete: false, violation: undefined };
      }
      const world: number[] = [];
      for (const end = at + level.at(at); at < end;) world.push(level.at(++at));
      at += 1;
      for (const event of model.events(world)) {
        events += 1;
        let after: number[] | undefined;
        try {
          const next = model.after(world, event);
          after = next instanceof Promise ? await next : next;
        } catch (error) {
          const invariant = error instanceof Error ? error.message : String(error);
          return { ...progress(), complete: false, violation: { invariant, trace: await trace(parent, event) } };
        }
        if (after === undefined || !seen.add(after)) continue;
        parents.push(parent);
        causes.push(event);
        next.push(after.length);
        for (const part of after) next.push(part);
      }
    }
    level = next;
    onDepth?.({ ...progress(), depth: depth + 1 });
  }
  return { ...progress(), complete: true, violation: undefined };
}

/** A long list of whole numbers, in 4 bytes each. */
class Numbers {
  #chunks: Int32Array[] = [];
  length = 0;

  at(index: number): number {
    return this.#chunks[index >>> 18]![index & 0x3ffff]!;
  }

  push(value: number): void {
    const inChunk = this.length & 0x3ffff;
    if (inChunk === 0) this.#chunks.push(new Int32Array(1 << 18));
    this.#chunks[this.#chunks.length - 1]![inChunk] = value;
    this.length += 1;
  }
}

/**
 * The worlds seen so far, each as a hash of 63 bits. Among a billion worlds, two different ones share a hash with a chance of about one in
 * twenty. The search then misses what only one of them leads to.
 */
class Seen {
  /** The two halves of a hash are neighbours, so that a lookup costs one cache miss. */
  #halves = new Int32Array(1 << 13);
  count = 0;

  /** Returns whether the world is new. */
  add(world: World): boolean {
    let a = 0x9e3779b9 | 0;
    let b = 0x85ebca6b | 0;
    for (const part of world) {
      a = Math.imul(a ^ part, 0xcc9e2d51);
      a ^= a >>> 15;
      b = Math.imul(b + part, 0x1b873593) ^ (b >>> 13);
    }
    if (this.count * 4 >= this.#halves.length) this.#grow();
    // 0 marks a free place, so the lowest bit is always set.
    const isNew = this.#put(a ^ (b >>> 7), b | 1);
    if (isNew) this.count += 1;
    return isNew;
  }

  #grow(): void {
    const old = this.#halves;
    this.#halves = new Int32Array(old.length * 2);
    for (let at = 0; at < old.length; at += 2) if (old[at + 1] !== 0) this.#put(old[at]!, old[at + 1]!);
  }

  #put(low: number, high: number): boolean {
    const halves = this.#halves;
    const mask = halves.length - 1;
    let at = (low << 1) & mask;
    for (; halves[at + 1] !== 0; at = (at + 2) & mask) if (halves[at + 1] === high && halves[at] === low) return false;
    halves[at] = low;
    halves[at + 1] = high;
    return true;
  }
}
