/**
 * Rare events. The simulations with fixed seeds must cause each of them, because otherwise no test covers it any more.
 * To add an event, append a row.
 */
import type { Logger } from "../../../src/platform/log.ts";

/** A rare event. */
interface RareEvent {
  readonly name: string;
  /** The event happens whenever a member logs this message. Without a message, call `Counters.count`. */
  readonly logged?: string;
}

export const RARE_EVENTS: readonly RareEvent[] = [
  { name: "snapshot install", logged: "installed a snapshot" },
  { name: "joint leave", logged: "left the joint configuration" },
  { name: "log truncation", logged: "truncated conflicting log entries" },
  { name: "watch compacted" },
  { name: "startup failure" },
  { name: "candidate crash before its vote is durable" },
  { name: "shared entry" },
  { name: "value log segment reclaimed" },
];

/** Each rare event must happen this often in the runs of all fixed seeds together. */
export const RARE_AT_LEAST = 10;

const LOGGED: ReadonlyMap<string, string> = new Map([
  ...RARE_EVENTS.flatMap(({ name, logged }) => (logged === undefined ? [] : [[logged, name] as const])),
  // Only with the option `checkpoints`.
  ["loaded the key index from a checkpoint", "start from a checkpoint"],
  ["loaded the key index from the sender's checkpoint", "snapshot with a checkpoint"],
  ["could not write a checkpoint: the next start may be slower", "failed checkpoint"],
]);

/** Counts rare events. */
export class Counters {
  readonly #counts = new Map<string, number>(RARE_EVENTS.map(({ name }) => [name, 0]));

  count(event: string, times: number = 1): void {
    this.#counts.set(event, (this.#counts.get(event) ?? 0) + times);
  }

  get(event: string): number {
    return this.#counts.get(event) ?? 0;
  }

  toJSON(): Readonly<Record<string, number>> {
    return Object.fromEntries(this.#counts);
  }

  /** Makes a logger for members. It counts the rare events among their messages. */
  logger(): Logger {
    const hear = (_fields: object, message: string): void => {
      const event = LOGGED.get(message);
      if (event !== undefined) this.count(event);
    };
    return { debug() {}, info: hear, warn: hear, error: hear };
  }
}
