/** Virtual time: a queue of events, sorted by time and then by the order in which they were scheduled. */
import { type Clock, fixedRateTimer, type Timer } from "../platform/clock.ts";

interface Event {
  readonly time: number;
  readonly sequence: number;
  /** Undefined once the event was cancelled or has run. */
  callback: (() => void) | undefined;
}

const before = (a: Event, b: Event): boolean => a.time < b.time || (a.time === b.time && a.sequence < b.sequence);

/** A fixed date, so that no run depends on the real one. It is after 2026, when the clock of revisions begins. */
const WALL_ORIGIN = 1_857_852_800_000; // 2028-11-14T22:13:20Z

export class VirtualClock implements Clock {
  /** The Unix time at which `now()` is 0, in milliseconds. */
  wallOrigin: number = WALL_ORIGIN;
  readonly #heap: Event[] = [];
  #now = 0;
  #sequence = 0;
  #events = 0;

  now(): number {
    return this.#now;
  }

  wallNow(): number {
    return this.wallOrigin + this.#now;
  }

  /** The number of events run so far. */
  get events(): number {
    return this.#events;
  }

  after(ms: number, callback: () => void): Timer {
    let time = this.#now + Math.max(0, ms);
    // The sum may be rounded down to `now`. Time must still advance, or a loop that waits for a point in time never
    // ends.
    if (ms > 0 && time === this.#now) time *= 1 + Number.EPSILON;
    const event = this.#push(time, callback);
    return {
      cancel() {
        event.callback = undefined;
      },
    };
  }

  every(ms: number, callback: () => void): Timer {
    return fixedRateTimer(this, Math.max(ms, 0.001), callback);
  }

  defer(callback: () => void): void {
    this.#push(this.#now, callback);
  }

  /** When the next event is due. Undefined if there is none. */
  nextTime(): number | undefined {
    while (this.#heap.length > 0 && this.#heap[0]!.callback === undefined) this.#pop();
    return this.#heap[0]?.time;
  }

  /** Advances time to the next event and runs its callback. Returns false if there is none. */
  runNext(): boolean {
    if (this.nextTime() === undefined) return false;
    const event = this.#pop();
    this.#now = event.time;
    this.#events++;
    const callback = event.callback!;
    event.callback = undefined;
    callback();
    return true;
  }

  /** Advances the clock to `time`. Does nothing if an event is due earlier. */
  advanceTo(time: number): void {
    if (time > this.#now && (this.nextTime() ?? Infinity) >= time) this.#now = time;
  }

  #push(time: number, callback: () => void): Event {
    const event: Event = { time, sequence: this.#sequence++, callback };
    const heap = this.#heap;
    let at = heap.push(event) - 1;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!before(event, heap[parent]!)) break;
      heap[at] = heap[parent]!;
      at = parent;
    }
    heap[at] = event;
    return event;
  }

  #pop(): Event {
    const heap = this.#heap;
    const top = heap[0]!;
    const last = heap.pop()!;
    if (heap.length === 0) return top;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && before(heap[child + 1]!, heap[child]!)) child++;
      if (!before(heap[child]!, last)) break;
      heap[at] = heap[child]!;
      at = child;
    }
    heap[at] = last;
    return top;
  }
}

/** Decides whether the callbacks of a process run now, later (paused) or never (dead). */
export class Gate {
  readonly #clock: VirtualClock;
  #state: "running" | "paused" | "stopped" = "running";
  #held: (() => void)[] = [];

  constructor(clock: VirtualClock) {
    this.#clock = clock;
  }

  get isOpen(): boolean {
    return this.#state === "running";
  }

  get stopped(): boolean {
    return this.#state === "stopped";
  }

  get paused(): boolean {
    return this.#state === "paused";
  }

  /** Runs the callback now, holds it until `resume`, or drops it. */
  run(callback: () => void): void {
    if (this.#state === "running") callback();
    else if (this.#state === "paused") this.#held.push(callback);
  }

  pause(): void {
    if (this.#state === "running") this.#state = "paused";
  }

  /** Schedules the held callbacks to run now, in arrival order. */
  resume(): void {
    if (this.#state !== "paused") return;
    this.#state = "running";
    const held = this.#held;
    this.#held = [];
    for (const callback of held) this.#clock.defer(() => this.run(callback));
  }

  stop(): void {
    this.#state = "stopped";
    this.#held = [];
  }
}

/** The clock of a host. It may run fast or slow, and its wall clock may jump, but `now()` is monotonic. */
export class ClockDrift {
  readonly #clock: VirtualClock;
  #rate = 1;
  #trueAt = 0;
  #localAt = 0;
  #wallOffset = 0;

  constructor(clock: VirtualClock) {
    this.#clock = clock;
  }

  get rate(): number {
    return this.#rate;
  }

  /** With 2, `now()` runs twice as fast as true time. `wallNow()` ignores the rate. */
  set rate(rate: number) {
    this.#localAt = this.now();
    this.#trueAt = this.#clock.now();
    this.#rate = rate;
  }

  jumpWall(ms: number): void {
    this.#wallOffset += ms;
  }

  now(): number {
    return this.#localAt + (this.#clock.now() - this.#trueAt) * this.#rate;
  }

  wallNow(): number {
    return this.#clock.wallNow() + this.#wallOffset;
  }
}

/** The clock of a process. Its gates hold callbacks while the process is paused, and drop them once it is dead. */
export class HostClock implements Clock {
  readonly #clock: VirtualClock;
  readonly #gates: readonly Gate[];
  readonly #drift: ClockDrift;
  /** Runs each callback that has passed the gates. `simulate` replaces it, to know which machine's code is running. */
  enter: (callback: () => void) => void = (callback) => callback();

  /** A callback passes the gates in the order of `gates`. */
  constructor(clock: VirtualClock, gates: readonly Gate[], drift: ClockDrift = new ClockDrift(clock)) {
    this.#clock = clock;
    this.#gates = gates;
    this.#drift = drift;
  }

  now(): number {
    return this.#drift.now();
  }

  wallNow(): number {
    return this.#drift.wallNow();
  }

  after(ms: number, callback: () => void): Timer {
    let cancelled = false;
    // The timer may still be cancelled while a gate holds its callback.
    const unlessCancelled = (): void => {
      if (!cancelled) callback();
    };
    const timer = this.#clock.after(ms / this.#drift.rate, () => this.#pass(0, unlessCancelled));
    return {
      cancel() {
        cancelled = true;
        timer.cancel();
      },
    };
  }

  every(ms: number, callback: () => void): Timer {
    return fixedRateTimer(this, Math.max(ms, 0.001), callback);
  }

  defer(callback: () => void): void {
    this.#clock.defer(() => this.run(callback));
  }

  /** Runs the callback of an external event, such as an incoming message. */
  run(callback: () => void): void {
    this.#pass(0, callback);
  }

  /** Runs the callback if all gates from `from` on are open. Otherwise the first closed one holds or drops it. */
  #pass(from: number, callback: () => void): void {
    for (let i = from; i < this.#gates.length; i++) {
      const gate = this.#gates[i]!;
      if (gate.isOpen) continue;
      gate.run(() => this.#pass(i + 1, callback));
      return;
    }
    this.enter(callback);
  }
}
