/**
 * The implementation of `lock` and `elect`. They hold a lock or leadership until Ctrl-C, until the child command exits,
 * or until the session is lost.
 */
import { onceAborted } from "../base/abort.ts";
import { decodeUtf8 } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { Client } from "../client/client.ts";
import { Election, observeElection } from "../concurrency/locks/election.ts";
import { acquireHolder } from "../concurrency/locks/lock.ts";
import { Mutex } from "../concurrency/locks/mutex.ts";
import { lockStatus } from "../concurrency/locks/status.ts";
import { Session } from "../concurrency/session.ts";
import { READERS } from "../lock-queue/sharing.ts";
import type { RangeRequest } from "../protocol/requests.ts";
import { type CallLimits, print, requireReachable, withClient } from "./connection.ts";
import { CommandError, EXIT, fail, SilentExit } from "./exit.ts";
import type { Globals } from "./globals.ts";

const ELECTION_TTL = 60;
/**
 * The command gets SIGTERM when only this fraction of the TTL is left, or `MAX_WARNING_MS` if that is less. The
 * fraction is small, because a failover delays lease renewals, and a delay alone must not terminate the command.
 */
const WARNING_TTL_FRACTION = 0.2;
const MAX_WARNING_MS = 5_000;

export interface LockFlags {
  readonly ttl: number;
  readonly status?: boolean;
  readonly try?: boolean;
  readonly read?: boolean;
  readonly permits?: number;
  readonly weight?: number;
  readonly and?: readonly string[];
}

/** A lock that this process holds. */
interface HeldLock {
  readonly session: Session;
  /** The key of the first name. */
  readonly key: Uint8Array;
  /** The fencing token. Shared holders have none. */
  readonly token: number | undefined;
  /** The revision of the handover, which etcdctl reports. The next waiter's token may be lower. */
  readonly revision: number | undefined;
  readonly lost: AbortSignal;
  readonly release: () => Promise<unknown>;
}

const EXPIRED = "session expired";

export async function holdLock(
  globals: Globals,
  name: string,
  words: readonly string[],
  flags: LockFlags,
): Promise<void> {
  const { ttl, weight, and = [] } = flags;
  if ([name, ...and].includes("")) fail("badArguments", "a lock needs a name");
  if (words[0] === "") fail("badArguments", "the command to run is empty");
  // Load it only for a command, and before the lock is held.
  if (words.length > 0) await import("./subprocess.ts");
  if (flags.read && flags.permits !== undefined) fail("badArguments", "use either --read or --permits");
  if (weight !== undefined && weight > (flags.permits ?? 0))
    fail("badArguments", "--weight needs --permits, and must not exceed it");
  const permits = flags.read ? READERS : flags.permits;
  const waits = flags.try !== true;

  if (waits && permits === undefined && and.length === 0) {
    // Without the flags that etcdctl lacks, behave like etcdctl: fail if the session expires during the wait.
    return await withSession(globals, ttl, EXPIRED, async (client, session, call) => {
      const mutex = new Mutex(session, name);
      await awaitAcquired(
        client,
        session,
        name,
        mutex.lock({ signal: call.signal }),
        (holder) => `${holder} holds the lock`,
      );
      const { key, header, fencingToken: token, signal: lost } = mutex;
      const lock = { session, key, token, revision: header?.revision, lost, release: () => mutex.unlock() };
      await useLock(globals, client, lock, words, call);
    });
  }
  await withClient(globals, async (client, call) => {
    await requireReachable(client, call);
    const options = { ttl, weight, signal: call.signal, timeoutMs: waits ? undefined : call.timeoutMs };
    const holder = await acquireHolder(client, [name, ...and], { permits, waits }, options);
    // Print nothing, because cron would mail the line.
    if (holder === undefined) throw new SilentExit(EXIT.busy);
    const { session, queueKeys } = holder;
    const lost = holder.ended.signal;
    await using _ = session;
    const [token, revision] = permits === undefined ? [holder.token, holder.revision] : [];
    const lock = { session, key: queueKeys[0]!.key, token, revision, lost, release: () => holder.release() };
    await useLock(globals, client, lock, words, call).catch((error: unknown) => throwExpired(error, EXPIRED));
  });
}

export async function printLockStatus(
  globals: Globals,
  name: string,
  words: readonly string[],
  flags: LockFlags,
): Promise<void> {
  if (name === "") fail("badArguments", "a lock needs a name");
  if (words.length > 0 || (flags.try ?? flags.read ?? flags.permits ?? flags.weight ?? flags.and) !== undefined) {
    fail("badArguments", "--status takes only the name of a lock");
  }
  const { formatLockStatus } = await import("./output/responses.ts");
  const status = await withClient(globals, (client, call) => lockStatus(client, name, call));
  process.stdout.write(formatLockStatus(status, globals));
}

/** Runs the command, or waits for Ctrl-C if there is none. Then releases the lock. */
async function useLock(
  globals: Globals,
  client: Client,
  lock: HeldLock,
  words: readonly string[],
  { signal, timeoutMs }: CallLimits,
): Promise<void> {
  const { key, lost } = lock;
  try {
    if (words.length > 0) await runLocked(lock, words);
    else {
      // Do not print the value: etcdctl prints an empty line there, because its locks have no value.
      await printHeldKey(globals, client, { kind: "range", key, keysOnly: true }, "lock lost on init", timeoutMs);
      await untilAborted(signal, lost);
    }
  } catch (error) {
    // Throw this error, not a later one from the release. Closing the session releases the lock anyway.
    if (!lost.aborted) await lock.release().catch(() => {});
    throw error;
  }
  lost.throwIfAborted();
  await lock.release();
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
    await use(client, session, call).catch((error: unknown) => throwExpired(error, expired));
  });
}

function throwExpired(error: unknown, message: string): never {
  throw StoreError.is(error, "SESSION_LOST") ? new CommandError("error", message) : error;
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
    const first = (await lockStatus(client, name, { limit: 1 })).holders[0]?.kv;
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
async function runLocked({ session, key, token, revision, lost }: HeldLock, words: readonly string[]): Promise<void> {
  const { clock } = session.client.host;
  const env = {
    QUORATE_LOCK_TOKEN: String(token ?? ""),
    ETCD_LOCK_KEY: decodeUtf8(key),
    ETCD_LOCK_REV: String(revision ?? ""),
  };
  const hold = {
    remainingMs: () => session.expiresAt - clock.now(),
    warningMs: Math.min(MAX_WARNING_MS, session.ttl * 1_000 * WARNING_TTL_FRACTION),
    lost,
  };
  const { runCommand } = await import("./subprocess.ts");
  const result = await runCommand(words, env, { hold });
  if (result === undefined) throw new StoreError("SESSION_LOST", { details: { leaseId: session.lease } });
  if (typeof result === "string") fail("error", result);
  if (result !== EXIT.ok) throw new SilentExit(result);
}
