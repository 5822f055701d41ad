/** What the Queues view keeps while the user looks at something else. Another login starts anew. */
import type { Action } from "../concurrency/queue/inspect/changes.ts";

/** Of the retry or the removal of all failed jobs. */
export interface Progress {
  readonly action: Action;
  /** The number of jobs that the user has agreed to. */
  readonly count: number;
  readonly done: number;
  readonly isRunning: boolean;
  readonly error?: Error;
}

export interface QueueMemory {
  /** The addresses of the queues that this user has opened. An incomplete search may miss them. */
  readonly opened: Set<string>;
  /** By the address of the queue. */
  readonly progress: Map<string, Progress>;
  /** Has the event "progress". */
  readonly events: EventTarget;
}

export const newQueueMemory = (): QueueMemory => ({
  opened: new Set(),
  progress: new Map(),
  events: new EventTarget(),
});
