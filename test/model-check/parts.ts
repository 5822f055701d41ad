/**
 * The parts of a model that are real quorate objects. An input's effect depends only on the part's state, so each
 * transition runs once and is memoized.
 */
import { isDeepStrictEqual } from "node:util";
import { NumberMap } from "../../src/base/number-map.ts";

/** Objects that take one input after another. */
export interface Live<In, Out> {
  take(input: In): Out | Promise<Out>;
  /** Two objects with the same text behave the same from now on. */
  state(): string;
}

export interface Step<Out> {
  /** The number of the next state. */
  readonly next: number;
  readonly out: Out;
}

interface State<In, Out> {
  /** The inputs that lead to the state. */
  readonly path: readonly In[];
  /** An object in this state. The next input consumes it, which saves a replay. */
  live: Live<In, Out> | undefined;
  readonly steps: Map<string, (Step<Out> | { readonly error: unknown }) & { readonly input: In }>;
}

/** How many alternative paths to known states a part remembers. */
const OTHERS_MAX = 10_000;

export class Part<In, Out> {
  readonly #begin: () => Live<In, Out> | Promise<Live<In, Out>>;
  /** By their texts. */
  readonly #numbers = new Map<string, number>();
  /** Each object begins in state 0. */
  readonly #states: State<In, Out>[] = [{ path: [], live: undefined, steps: new Map() }];
  readonly #others: { readonly state: State<In, Out>; readonly path: readonly In[] }[] = [];

  constructor(begin: () => Live<In, Out> | Promise<Live<In, Out>>) {
    this.#begin = begin;
  }

  /** `name` names the input. Throws a promise if the input has never run in this state: see `whenKnown`. */
  step(state: number, name: string, input: () => In): Step<Out> {
    const known = this.#states[state]!.steps.get(name);
    if (known === undefined) throw this.#run(state, name, input());
    if ("error" in known) throw known.error;
    return known;
  }

  /**
   * Objects may reach a state by several paths. Replays inputs on objects that came by another path than the first, and
   * returns how many behaved the same. Throws if one did not: `state()` then omits something, and the search may be
   * incomplete.
   */
  async check(most: number): Promise<number> {
    const inputs = this.#others.flatMap(({ state, path: way }) => [...state.steps].map((step) => ({ way, step })));
    const sample = inputs.filter((_, i) => i % Math.ceil(inputs.length / most) === 0);
    for (const { way: path, step } of sample) {
      const [name, known] = step;
      const live = await this.#after(path);
      const out = await Promise.resolve(live.take(known.input)).catch((error: unknown) => ({ error }));
      if ("error" in known || !isDeepStrictEqual(out, known.out) || this.#numbers.get(live.state()) !== known.next)
        throw new Error(`two objects look the same, and "${name}" makes a difference`);
    }
    return sample.length;
  }

  async #run(state: number, name: string, input: In): Promise<void> {
    const from = this.#states[state]!;
    const live = from.live ?? (await this.#after(from.path));
    from.live = undefined;
    if (state === 0) this.#numbers.set(live.state(), 0);
    const path = [...from.path, input];
    try {
      const out = await live.take(input);
      const text = live.state();
      const next = this.#numbers.get(text) ?? this.#states.length;
      from.steps.set(name, { next, out, input });
      this.#numbers.set(text, next);
      const known = this.#states[next];
      if (known === undefined) this.#states.push({ path, live, steps: new Map() });
      else {
        known.live = live;
        if (this.#others.length < OTHERS_MAX) this.#others.push({ state: known, path });
      }
    } catch (error) {
      from.steps.set(name, { error, input });
    }
  }

  async #after(path: readonly In[]): Promise<Live<In, Out>> {
    const live = await this.#begin();
    for (const input of path) await live.take(input);
    return live;
  }
}

/** Reruns `ask` each time a part throws a promise, once that promise is fulfilled. */
export function whenKnown<T>(ask: () => T): T | Promise<T> {
  try {
    return ask();
  } catch (error) {
    if (error instanceof Promise) return error.then(() => whenKnown(ask));
    throw error;
  }
}

/** Whether this is a request id (raft-host/request-ids.ts), whose value does not matter. */
const isRef = (key: unknown): boolean => typeof key === "number" && key > 2 ** 32;

/** Serializes an object, except functions and fields whose names start with an entry of `without`. */
export function print(value: unknown, without: readonly string[] = [], seen: unknown[] = []): string {
  if (typeof value === "function") return "f";
  if (typeof value !== "object" || value === null) return String(value);
  const at = seen.indexOf(value);
  if (at >= 0) return `@${at}`;
  seen.push(value);
  const each = (one: unknown): string => print(one, without, seen);
  // Its arrays contain stale data.
  if (value instanceof NumberMap)
    return each(
      new Map(
        value
          .keys()
          .sort()
          .map((key) => [key, value.get(key)]),
      ),
    );
  if (value instanceof Uint8Array) return `<${Buffer.from(value).toString("base64")}>`;
  // A block of timers, of which few are set.
  if (value instanceof Float64Array) return `<${value.subarray(0, value.findLastIndex(Number.isFinite) + 1).join()}>`;
  if (Array.isArray(value) || value instanceof Set) return `[${Array.from(value, each).join()}]`;
  if (value instanceof Map) {
    const entries = Array.from(value, ([key, one]) => (isRef(key) ? each(one) : `${each(key)}:${each(one)}`));
    return `{${entries.join()}}`;
  }
  const fields = Object.entries(value).filter(([name]) => !without.some((start) => name.startsWith(start)));
  return `(${fields.map(([, one]) => each(one)).join()})`;
}
