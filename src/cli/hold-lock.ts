/**
 * The implementation of `lock` and `elect`. They hold a lock or leadership until Ctrl-C, until the child command exits,
 * or until the session is lost.
 */
import { onceAborted } from "../base/abort.ts";
import { decodeUtf8 } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import { Election, observeElection } from "../concurrency/election.ts";
import { Mutex } from "../concurrency/mutex.ts";
import { Session } from "../concurrency/session.ts";
import type { RangeRequest } from "../protocol/requests.ts";
import { CommandError, EXIT, fail, SilentExit } from "./exit.ts";
import { type CallLimits, type Globals, print, requireReachable, withClient } from "./globals.ts";
import { runCommand } from "./subprocess.ts";

const ELECTION_TTL = 60;
/**
 * The command gets SIGTERM when only this fraction of the TTL is left, or `MAX_WARNING_MS` if that is less. The
 * fraction is small, because a failover delays lease renewals, and a delay alone must not terminate the command.
 */
const WARNING_TTL_FRACTION = 0.2;
const MAX_WARNING_MS = 5_000;

export async function holdLock(globals: Globals, name: string, words: readonly string[], ttl: number): Promise<void> {
  if (name === "") fail("badArguments", "a lock needs a name");
  if (words[0] === "") fail("badArguments", "the command to run is empty");
  await withSession(globals, ttl, "session expired", async (client, session, { signal, timeoutMs }) => {
    const mutex = new Mutex(session, name);
    await awaitAcquired(client, session, name, mutex.lock({ signal }), (holder) => `${holder} holds the lock`);
    const lost = mutex.signal;
    try {
      if (words.length > 0) await runLocked(mutex, words, lost);
      else {
        // Do not print the value: etcdctl prints an empty line there, because its locks have no value.
        const request = { kind: "range", key: mutex.key, keysOnly: true } as const;
        await printHeldKey(globals, client, request, "lock lost on init", timeoutMs);
        await untilAborted(signal, lost);
      }
    } catch (error) {
      // Throw this error, not a later one from the unlock. Closing the session releases the lock anyway.
      if (!lost.aborted) await mutex.unlock().catch(() => {});
      throw error;
    }
    lost.throwIfAborted();
    await mutex.unlock();
  });
}

export async function campaign(globals: Globals, name: string, proposal: string): Promise<void> {
  if (name === "") fail("badArguments", "an election needs a name");
  await withSession(globals, ELECTION_TTL, "elect: session expired", async (client, session, { signal, timeoutMs }) => {
    const election = new Election(session, name);
    await awaitAcquired(
      client,
      session,
      name,
      election.campaign(proposal, { signal }),
      (leader) => `${leader} is the leader`,
    );
    const lost = election.signal;
    await printHeldKey(globals, client, { kind: "range", key: election.key }, "elect: session expired", timeoutMs);
    await untilAborted(signal, lost);
    lost.throwIfAborted();
    await election.resign();
  });
}

export async function observeLeader(globals: Globals, name: string): Promise<void> {
  if (name === "") fail("badArguments", "an election needs a name");
  await withClient(globals, async (client, { signal, timeoutMs }) => {
    await requireReachable(client, { signal, timeoutMs });
    try {
      for await (const { header, kv } of observeElection(client, name, { signal })) {
        const { revision } = header;
        await print(globals, { header, result: { kind: "range", revision, kvs: [kv], more: false, count: 1 } });
      }
    } catch (error) {
      // As in etcdctl, Ctrl-C is the normal way to stop observing.
      if (!signal.aborted) throw error;
    }
  });
}

/**
 * Opens a session for `use`, and closes it afterwards. If the session is lost, the command fails with the message
 * `expired`.
 */
async function withSession(
  globals: Globals,
  ttl: number,
  expired: string,
  use: (client: Client, session: Session, call: CallLimits) => Promise<void>,
): Promise<void> {
  await withClient(globals, async (client, call) => {
    await using session = await Session.open(client, { ttl, ...call });
    try {
      await use(client, session, call);
    } catch (error) {
      if (StoreError.is(error, "SESSION_LOST")) throw new CommandError("error", expired);
      throw error;
    }
  });
}

/**
 * Waits for `acquired`. At a terminal, prints the current lock holder or leader meanwhile. A job without a terminal waits
 * silently, because cron would mail the line.
 */
async function awaitAcquired(
  client: Client,
  session: Session,
  name: string,
  acquired: Promise<unknown>,
  describeHolder: (value: string) => string,
): Promise<void> {
  let isOver = false;
  const reportHolder = async (): Promise<void> => {
    const { kvs } = await client.get(`${name}/`, { prefix: true, limit: 1, sort: { by: "create" } });
    const [first] = kvs;
    if (isOver || first === undefined || first.lease === session.lease) return;
    // The keys of etcdctl's locks have empty values.
    process.stderr.write(`waiting: ${describeHolder(first.text() || "another client")}\n`);
  };
  // If the cluster is unreachable, `acquired` reports the error.
  if (process.stderr.isTTY) void reportHolder().catch(() => {});
  try {
    await acquired;
  } finally {
    isOver = true;
  }
}

/** Prints the held key as `get` would. If the key no longer exists, fails with the message `lost`. */
async function printHeldKey(
  globals: Globals,
  client: Client,
  request: RangeRequest,
  lost: string,
  timeoutMs: number,
): Promise<void> {
  const response = await client.request(request, { timeoutMs });
  if (response.result.kvs.length === 0) fail("error", lost);
  await print(globals, response);
}

/** Resolves when one of the signals aborts. */
function untilAborted(...signals: readonly AbortSignal[]): Promise<void> {
  return new Promise((resolve) => {
    for (const each of signals) onceAborted(each, resolve);
  });
}

/** Returns only after all processes of the command have exited, so the lock is then safe to release. */
async function runLocked(mutex: Mutex, words: readonly string[], lost: AbortSignal): Promise<void> {
  const { session } = mutex;
  const { clock } = session.client.host;
  const env = {
    ETCD_LOCK_KEY: decodeUtf8(mutex.key),
    ETCD_LOCK_REV: String(mutex.header?.revision),
  };
  const hold = {
    remainingMs: () => session.deadline - clock.now(),
    warningMs: Math.min(MAX_WARNING_MS, session.ttl * 1_000 * WARNING_TTL_FRACTION),
    lost,
  };
  const result = await runCommand(words, env, { hold });
  if (result === undefined) throw new StoreError("SESSION_LOST", { details: { leaseId: session.lease } });
  if (typeof result === "string") fail("error", result);
  if (result !== EXIT.ok) throw new SilentExit(result);
}
