/**
 * A *suspect* is a job that may be one that kills its process. A client runs only one at a time, in all its queues. So such
 * a job cannot take the same healthy jobs along until they have failed too.
 */

import type { ClientView } from "../../../client/namespace.ts";
import type { Clock } from "../../../platform/clock.ts";
import { perClient } from "../../per-client.ts";
import type { JobFields } from "../format.ts";

const SUSPECT_LOSSES = 2;
/** A suspect holds back the others only for this long, because it may be waiting for one of them. */
const OTHERS_WAIT_MS = 600_000;

export function isSuspect({ losses }: Pick<JobFields, "losses">): boolean {
  return losses >= SUSPECT_LOSSES;
}

/** A worker. It is called when a suspect that has held it back has ended. */
type Worker = () => void;

/** The suspects that a client's workers are claiming or running. */
export class RunningSuspects {
  readonly #clock: Clock;
  readonly #runs = new Set<{ readonly since: number; readonly waiters: Set<Worker> }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  allows(job: JobFields, worker: Worker): boolean {
    if (!isSuspect(job)) return true;
    for (const { since, waiters } of this.#runs) {
      if (this.#clock.now() - since >= OTHERS_WAIT_MS) continue;
      waiters.add(worker);
      return false;
    }
    return true;
  }

  add(ended: Promise<unknown>): void {
    const run = { since: this.#clock.now(), waiters: new Set<Worker>() };
    this.#runs.add(run);
    const remove = (): void => {
      this.#runs.delete(run);
      for (const waiter of run.waiters) waiter();
    };
    ended.then(remove, remove);
  }
}

export const suspectsOf: (client: ClientView) => RunningSuspects = perClient(
  ({ host }) => new RunningSuspects(host.clock),
);
