import { UnreadEvents } from "../client/unread-events.ts";
import { WaitingLocks } from "../client/waiting-locks.ts";
import { NodeClock } from "../platform/node/clock.ts";
import { processLimits } from "../platform/node/resources.ts";

interface Budgets {
  readonly waitingLocks: WaitingLocks;
  readonly unreadEvents: UnreadEvents;
}

let budgets: Budgets | undefined;

/** The budgets that all clients of this thread share: those of nodes, and those of `connect`. */
export function processBudgets(): Budgets {
  if (budgets !== undefined) return budgets;
  const { waitingLocksBytes, unreadEventsBytes, revisionEventsBytes } = processLimits();
  budgets = {
    waitingLocks: new WaitingLocks(waitingLocksBytes),
    unreadEvents: new UnreadEvents(new NodeClock(), unreadEventsBytes, revisionEventsBytes),
  };
  return budgets;
}
