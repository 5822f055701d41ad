/** `runInBackground`: work that lasts as long as its service (docs/guide/embedding.md). */
import { exponentialBackoff, withJitter } from "../base/backoff.ts";
import { errorChainOf, StoreError } from "../base/errors.ts";
import { check, func } from "../base/validate.ts";
import type { ClientView } from "../client/namespace.ts";
import { ClientCallContext, clientSchema } from "./call-context.ts";
import { escapedStackOf } from "./queue/job-error.ts";
import { closing } from "./session.ts";

const BACKOFF_MS = 1_000;
const BACKOFF_MS_MAX = 30_000;

/**
 * Runs `fn` until it returns. After an error, it logs a warning, and runs `fn` again, with a backoff of up to 30 seconds.
 *
 * `signal` aborts at the node's `handover()`, and when the client closes. `close()` waits for `fn`, as for a function under a
 * lock. An error after that abort ends the task too. So you need not keep the promise, which rejects only with `INVALID_REQUEST`.
 *
 * @example
 * runInBackground(client, (signal) => withLeadership(client, "locks/report", report, { signal }));
 */
export async function runInBackground(client: ClientView, fn: (signal: AbortSignal) => unknown): Promise<void> {
  check(clientSchema, client, "client");
  check(func(), fn, "the background function");
  const { host } = client;
  const [{ clock, random, sessions }, task] = [host, `the background task ${fn.name}`.trim()];
  if (sessions.isClosing) return;
  using context = new ClientCallContext(client, {}, sessions.stopping);
  const endTask = sessions.addTask();
  const endJob = sessions.addJob({
    describe: () => task,
    interrupt: () => context.end(closing()),
    isReleasing: () => false,
    // A recovery ends all sessions, but this task has none.
    abort() {},
    abandon() {
      host.warn(`close() has stopped waiting for ${task}. End it when its signal aborts`);
      endJob();
    },
  });
  for (let failures = 0; context.ended === undefined; failures++) {
    const startedAt = clock.now();
    try {
      await fn(context.signal);
      break;
    } catch (error) {
      // A stopped embedded member does not come back.
      if (StoreError.is(error, "STOPPED") && !host.canFailOver()) break;
      const isStopping = context.ended !== undefined;
      if (isStopping && errorChainOf(error).some((each) => StoreError.is(each))) break;
      host.onJobError?.(task, error);
      host.warn(
        `${task} has failed${isStopping ? "" : ", and runs again"}: ${escapedStackOf(error)}`,
        "background",
        task,
      );
    }
    if (clock.now() - startedAt > BACKOFF_MS_MAX) failures = 0;
    await context.pause(
      withJitter(exponentialBackoff(BACKOFF_MS, Math.min(failures, 8), BACKOFF_MS_MAX), random.next()),
    );
  }
  endJob();
  endTask();
}
