import { UnreadEvents } from "../client/unread-events.ts";
import { NodeClock } from "../platform/node/clock.ts";
import { processLimits } from "../platform/node/resources.ts";

let budget: UnreadEvents | undefined;

/** The budget that all clients of this thread share: those of nodes, and those of `connect`. */
export function processUnreadEvents(): UnreadEvents {
  return (budget ??= new UnreadEvents(new NodeClock(), processLimits().unreadEventsBytes));
}
