/** `withLeadership`: runs a function as the leader, and campaigns again after a loss. */

import { Cancellation, onceAborted } from "../../base/abort.ts";
import { unshared } from "../../base/bytes.ts";
import { forCaller, messageOf, StoreError, throwForCaller } from "../../base/errors.ts";
import { check, func } from "../../base/validate.ts";
import { bytesOf } from "../../client/kv.ts";
import type { ClientView } from "../../client/namespace.ts";
import { awaitCleanup } from "../../lock-queue/waiter.ts";
import { ClientCallContext, clientSchema, isRetryable, queueText } from "../call-context.ts";
import { closing, interrupted } from "../session.ts";
import { type LockHandle, released } from "./handle.ts";
import { acquireWithin, type LockOptions, OPTIONS_WITH_VALUE, waitOf } from "./lock.ts";

export interface LeadershipOptions extends LockOptions {
  /** The value that observers of the election see while this process is the leader. Default: `pid@host`, as for a lock. */
  readonly value?: string | Uint8Array | undefined;
}

/** The backoff before `withLeadership` reruns a job that has failed. */
const RERUN_BACKOFF_MS = 100;
/** If a leader's function runs this long before a `NO_SPACE`, the store has had space in between. */
const HAD_SPACE_MS = 60_000;
/**
 * A function may delete its own key while it cleans up after an error. That looks like a loss which a fence has shown first.
 * But real losses rarely end this many short runs in a row.
 */
const KEYLESS_RUNS_MAX = 3;
const SHORT_RUN_MS = 60_000;
/** A leader's function gets a warning if it still runs this long after its signal has aborted. */
const STUCK_MS = 30_000;

/** The outcome "rejected" would tell the caller that its function has not run. So would the code of a timed-out wait. */
export function throwAfterJob(error: unknown): never {
  if (!StoreError.is(error, "DEADLINE_EXCEEDED")) throw forCaller(error, "unknown");
  const message = `${error.message}. The function has run, and its session has ended`;
  throw new StoreError("SESSION_LOST", { outcome: "unknown", message, cause: error });
}

/**
 * Leader election: runs `fn` while this process is the leader, and returns the result of `fn`. One process is the
 * leader at a time, and the others wait.
 *
 * If the leadership is lost, its `signal` aborts. Once `fn` has finished after such a loss, this process campaigns
 * again, and `fn` runs again. The same happens if `fn` throws an error that an outage can cause, such as `NO_LEADER`,
 * `SESSION_LOST`, `TOO_MANY_REQUESTS` or `DEADLINE_EXCEEDED`. That includes the timeout of a wait for a busy lock.
 * It also happens if `fn` throws because a fence has shown the loss first. The client logs a warning with the cause.
 * If three runs in a row end that way, each within a minute, `fn` probably deletes its own key. This call then throws its error.
 *
 * If the campaign or `fn` fails with `NO_SPACE`, this logs a warning, and campaigns again with a backoff. `timeoutMs`
 * limits each wait, for the leadership or for space.
 *
 * Any other error of `fn` fails this call, and the next process becomes the leader. Also throws the other errors of
 * `acquireLock`, except `TOO_MANY_REQUESTS`. If `fn` has run before, their outcome is "unknown", and a timeout has the code `SESSION_LOST`.
 *
 * The leadership is never released while `fn` runs. If `fn` ignores its aborted `signal` for 30 seconds, the client warns.
 * `close()` waits for `fn`, as with `withLock`. If `fn` then throws, this call throws `CANCELLED`, with that error as its `cause`.
 *
 * @example
 * await withLeadership(client, "locks/scheduler", async ({ signal }) => {
 *   while (!signal.aborted) await runDueJobs(signal);
 * });
 */
export async function withLeadership<T>(
  client: ClientView,
  name: string | Uint8Array,
  fn: (leadership: LockHandle) => Promise<T> | T,
  options: LeadershipOptions = {},
): Promise<T> {
  check(clientSchema, client, "client");
  check(func(), fn, "the leadership callback");
  check(OPTIONS_WITH_VALUE, options);
  const [own, value] = [
    unshared(bytesOf(name, "name of an election")),
    unshared(bytesOf(options.value ?? client.host.holder, "value")),
  ];
  const request = { kind: "election", names: [own], value } as const;
  const who = `a candidate in ${queueText("election", [own])}`;
  let last: Run<T> | undefined;
  const campaign = async (context: ClientCallContext): Promise<LockHandle> => {
    if (last?.kind === "noSpace") await context.waitForSpace(who, last.error);
    return await context.retryWhileFull(who, () => acquireWithin(client, context, request, options));
  };
  while (last?.kind !== "finished") {
    // Each wait has its own timeout and backoff. Runs that soon find the store full again are part of one wait.
    using context = new ClientCallContext(client, waitOf(options, "election", [own]));
    const waitsForSpace = last?.kind === "noSpace";
    do {
      const hasRun = last !== undefined;
      await using leadership: LockHandle = await campaign(context).catch(hasRun ? throwAfterJob : throwForCaller);
      if (!leadership.startJob()) throw forCaller(closing(), hasRun ? "unknown" : "rejected");
      last = await runAsLeader(leadership, fn, options.signal, who, last);
    } while (waitsForSpace && last.kind === "noSpace" && last.durationMs < HAD_SPACE_MS);
  }
  return last.result;
}

/** How a run of a leader's function has ended. Unless it has finished, the function runs again. */
type Run<T> =
  | { readonly kind: "finished"; readonly result: T }
  /** `keylessRuns`: how many short runs in a row have thrown an error that only the missing key at the release explains. */
  | { readonly kind: "interrupted"; readonly keylessRuns: number }
  | { readonly kind: "noSpace"; readonly error: StoreError; readonly durationMs: number };

async function runAsLeader<T>(
  leadership: LockHandle,
  fn: (leadership: LockHandle) => Promise<T> | T,
  signal: AbortSignal | undefined,
  who: string,
  previous: Run<T> | undefined,
): Promise<Run<T>> {
  const { client } = leadership.session;
  const { clock, sessions } = client.host;
  const startedAt = clock.now();
  let keylessRuns = 0;
  const warnOfRerun = (why: string): void => {
    const isEnding = signal?.aborted === true || sessions.isClosing || client.host.closed.aborted;
    if (!isEnding) client.host.warn(`${who} campaigns again, because ${why}`, "rerun", who);
  };
  try {
    const result = await runAndWarnIfStuck(leadership, fn, who);
    // If no member responds, the leadership expires with its lease.
    const hadKey = await awaitCleanup(client.host, leadership.release(), signal);
    // `fn` finished as the leader, so it must not run again. After a lost leadership, it may have stopped halfway.
    if ((leadership.isReleased || hadKey === undefined) && !leadership.isLost) return { kind: "finished", result };
    warnOfRerun(lossText(leadership));
  } catch (error) {
    if (signal?.aborted === true) throw error;
    if (sessions.isClosing && !leadership.isReleased) throw interrupted(error);
    const durationMs = clock.now() - startedAt;
    if (StoreError.is(error, "NO_SPACE")) return { kind: "noSpace", error, durationMs };
    const isLost = leadership.isLost || StoreError.is(error, "SESSION_LOST");
    const mayRunAgain = (isLost && !leadership.isReleased) || isRetryable(error, client);
    if (!mayRunAgain) {
      if (durationMs < SHORT_RUN_MS) keylessRuns = 1 + (previous?.kind === "interrupted" ? previous.keylessRuns : 0);
      if (keylessRuns === KEYLESS_RUNS_MAX || !(await releaseShowsLoss(leadership, signal))) throw error;
    }
    const hasFailed = !isAbortBy(leadership.signal, error);
    warnOfRerun(hasFailed ? `its function has failed: ${messageOf(error)}` : lossText(leadership));
    // Back off: `fn` may depend on another session that is permanently lost, and would then fail again immediately.
    using context = new ClientCallContext(client, { signal });
    await context.pause(RERUN_BACKOFF_MS);
  }
  return { kind: "interrupted", keylessRuns };
}

/** The lock stays, because a release would let two functions run. So only the log can explain why the work has stopped. */
async function runAndWarnIfStuck<T>(
  leadership: LockHandle,
  fn: (leadership: LockHandle) => Promise<T> | T,
  who: string,
): Promise<T> {
  const { client } = leadership.session;
  const returned = new Cancellation();
  const warnIfStuck = async (): Promise<void> => {
    using context = new ClientCallContext(client, {});
    await context.pause(STUCK_MS, returned);
    if (returned.aborted || context.ended !== undefined || leadership.isReleased) return;
    const effect = leadership.isLost ? "It campaigns again" : "A successor takes over";
    const problem = `the function of ${who} has ignored its aborted signal for ${STUCK_MS / 1_000} s`;
    client.host.warn(`${problem}. ${effect} only when the function has returned`, "stuck", who);
  };
  const unsubscribe = onceAborted(leadership.signal, () => void warnIfStuck());
  try {
    return await fn(leadership);
  } finally {
    unsubscribe();
    returned.abort(released);
  }
}

/** A fence can tell the function of a loss before the handle knows of it. The release finds out whether the key was gone. */
async function releaseShowsLoss(leadership: LockHandle, signal: AbortSignal | undefined): Promise<boolean> {
  if (leadership.isReleased) return false;
  const hadKey = await awaitCleanup(leadership.session.client.host, leadership.release(), signal);
  return hadKey === false || leadership.isLost;
}

function lossText({ signal: { reason } }: LockHandle): string {
  return `it has lost the leadership: ${StoreError.is(reason, "SESSION_LOST") ? reason.message : "its key is gone"}`;
}

/** A cancelled call throws the reason of its signal, or an error with that `cause`. */
export function isAbortBy({ aborted, reason }: AbortSignal, error: unknown): boolean {
  return aborted && (error === reason || (error instanceof Error && error.cause === reason));
}
