import { WaitingLocks } from "../client/waiting-locks.ts";
import { processLimits } from "../platform/node/resources.ts";

let budget: WaitingLocks | undefined;

/** The budget that all clients of this thread share: those of nodes, and those of `connect`. */
export function processWaitingLocks(): WaitingLocks {
  return (budget ??= new WaitingLocks(processLimits().waitingLocksBytes));
}
