import { onceAborted } from "../base/abort.ts";
import { badConfig, bareMessageOf, forCaller, messageOf, StoreError, throwForCaller } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { check, flag, func, object, type Schema, signal as signalShape, text } from "../base/validate.ts";
import type { Client } from "../client/client.ts";
import { warnOfIgnoredOptions } from "../client/ignored-options.ts";
import type { Router } from "../client/router.ts";
import {
  BACKUP_FAILED,
  GOING_BACK,
  LOST_WRITES,
  type Logger,
  MAY_HAVE_LOST_WRITES,
  NO_ZONE_TOLERANCE,
  NOT_READY,
  QUOTA_EXCEEDED,
  QUOTA_NEAR,
  SECOND_CLUSTER,
  silent,
} from "../platform/log.ts";
import { directoryOf } from "../platform/node/backup-url.ts";
import { checkBuildOutput } from "../platform/node/build-output.ts";
import { refuseEtcdDir } from "../platform/node/etcd-files.ts";
import { runnableAnywhere } from "../platform/node/own-command.ts";
import { requireRealTimers } from "../platform/node/real-time.ts";
import { checkPath } from "../platform/node/stray-characters.ts";
import { checkNewDir, checkNewName, hasShellSyntax } from "../platform/node/unexpanded-path.ts";
import type { Member } from "../protocol/key-value.ts";
import {
  closeReplica,
  followReplica,
  handOver,
  type LocalReplica,
  metricsWithoutMember,
} from "../replica/local-replica.ts";
import { explainStop } from "../replica/recovery/interruptions.ts";
import { simulatedNodes } from "../replica/simulated.ts";
import { type NodeStatus, RECOVER_OPTIONS, type RecoverOptions, type Recovery, type Role } from "../replica/status.ts";
import { withEnvironment } from "./environment.ts";
import { type ExitOptions, exitOnSignals } from "./exit-on-signals.ts";
import { fixedReplica } from "./fixed-replica.ts";
import { checkAddresses, copyOptions, NODE_OPTIONS, type NodeOptions, usesAutopilot } from "./options.ts";
import { resolvedOptions } from "./resolved-options.ts";
import { openRouter } from "./router.ts";
import { warnOnce } from "./warn-once.ts";

const CLIENT_OPTIONS: Schema<NonNullable<Parameters<Node["client"]>[0]>> = object({
  exactlyOnce: flag,
  user: text,
});
const CLOSE_OPTIONS: Schema<NonNullable<Parameters<Node["close"]>[0]>> = object({
  transferLeadership: flag,
  leave: flag,
});
const READY_OPTIONS: Schema<NonNullable<Parameters<Node["ready"]>[0]>> = object({ signal: signalShape });

/** If the error mentions a quorate command, rewrites it to the form in which users run it in this installation. */
function withOwnCommand(error: unknown): unknown {
  if (!StoreError.is(error) || error.details.command === undefined) return error;
  const { code, outcome, details, cause } = error;
  const command = runnableAnywhere(String(details.command));
  const message = error.message.replace(String(details.command), () => command);
  return new StoreError(code, { outcome, message, cause, details: { ...details, command } });
}

const WITH_REASON: ReadonlySet<string> = new Set([NOT_READY, QUOTA_NEAR, QUOTA_EXCEEDED, NO_ZONE_TOLERANCE]);

/**
 * The default logger. `Node.open` waits for its peers indefinitely, so it must not wait silently. A member must not
 * stop silently either: later calls fail with `STOPPED`, which does not say why.
 */
function warningsOnly(name: string): Logger {
  let last: string | undefined;
  return {
    ...silent,
    warn(fields, message) {
      if (WITH_REASON.has(message) && "reason" in fields) process.emitWarning(`quorate: ${message}: ${fields.reason}`);
      if (message === BACKUP_FAILED && "error" in fields) process.emitWarning(`quorate: ${message}: ${fields.error}`);
      if (message === GOING_BACK) process.emitWarning(`quorate: ${message}: ${JSON.stringify(fields)}`);
      if (!("waitingFor" in fields) || !Array.isArray(fields.waitingFor)) return;
      const warning = `quorate: Node.open is waiting for ${fields.waitingFor.join(", ")}: ${message}`;
      if (warning !== last) process.emitWarning(warning);
      last = warning;
    },
    error(fields, message) {
      if (message === SECOND_CLUSTER) process.emitWarning(`quorate: ${message}`, { code: "CLUSTER_MISMATCH" });
      if (message === LOST_WRITES || message === MAY_HAVE_LOST_WRITES)
        process.emitWarning(`quorate: ${message}: ${JSON.stringify(fields)}`);
      if (message !== "the member is stopping" || !("code" in fields && "error" in fields)) return;
      const reason = bareMessageOf(fields.error);
      process.emitWarning(`quorate: the member ${name} is stopping: ${reason}`, { code: String(fields.code) });
    },
  };
}

/** The member logs in the middle of its own work. An error of the application's logger must not interrupt that work. */
function withoutErrors(log: Logger): Logger {
  let hasWarned = false;
  const at = (level: keyof Logger) => (fields: object, message: string) => {
    try {
      log[level](fields, message);
    } catch (error) {
      if (!hasWarned) process.emitWarning(`quorate: the logger has thrown an error: ${messageOf(error)}`);
      hasWarned = true;
    }
  };
  return { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") };
}

/**
 * An embedded member of a cluster: it runs inside this process. An open node keeps the process alive.
 *
 * @example
 * await using node = await Node.open({ dir: "data" });
 * const client = node.client();
 * await client.put("greeting", "hello");
 */
export class Node implements AsyncDisposable {
  readonly #replica: LocalReplica;
  readonly #router: Router;
  readonly #hasAutopilot: boolean;
  readonly #stopped = new AbortController();
  #isClosing = false;

  private constructor(replica: LocalReplica, router: Router, hasAutopilot: boolean) {
    this.#replica = replica;
    this.#router = router;
    this.#hasAutopilot = hasAutopilot;
    void replica.stopped.then((error) => this.#stopped.abort(error ?? new StoreError("STOPPED")));
    if (hasAutopilot) followReplica(router, replica);
    else router.setMember(replica.server);
  }

  /**
   * Opens a member. By default it forms a single-member cluster. With `peers` it bootstraps a new cluster with them,
   * and with `join` it joins a running one. Close the member when you are done, or the process does not exit.
   *
   * With `autopilot`, it returns as soon as the replica listens, and opens its data afterwards. Errors from then on,
   * such as `WAL_CORRUPT`, resolve `closed`. If another process has the `dir`, this one is a spare, and takes over when
   * the directory is free. `backup` needs the autopilot, and a single member without a peer address then has it by default.
   * In that case, it returns when the member serves, or when it must wait: for the target, or for `recover()`.
   *
   * Throws `BAD_CONFIG`, `ADDRESS_IN_USE`, `DATA_DIR_IN_USE`, `DATA_DIR_MISMATCH`, `FORMAT_TOO_NEW`, `FORMAT_TOO_OLD`, `WAL_CORRUPT`,
   * `STATE_CORRUPT`, `MEMBER_DATA_LOST`, and `CANCELLED` if `signal` aborts.
   */
  static async open(options: NodeOptions = {}): Promise<Node> {
    try {
      check(NODE_OPTIONS, options, "", "BAD_CONFIG");
      if (options.env !== undefined) return await Node.open(withEnvironment(copyOptions(options)));
      const hasAutopilot = usesAutopilot(options);
      const isImplied = hasAutopilot && options.autopilot === undefined;
      const simulated = simulatedNodes.open?.({ ...options, hasAutopilot }, fixedReplica);
      if (simulated !== undefined) {
        const { replica, router } = await simulated;
        return new Node(replica, router, hasAutopilot);
      }
      requireRealTimers();
      checkAddresses(options);
      checkPath("dir", options.dir);
      if (options.dir !== undefined) checkNewDir("dir", options.dir);
      checkNewName(options);
      refuseEtcdDir(options.dir);
      checkPath("backup.url", options.backup?.url);
      const {
        log: logger = warningsOnly(options.name ?? "default"),
        signal,
        thread,
        autopilot: given,
        ...rest
      } = copyOptions(options);
      const autopilot = given ?? isImplied;
      if (thread === true && rest.backup?.target !== undefined) {
        throw badConfig("backup.target cannot move to a worker thread: use backup.url, or no thread");
      }
      const url = rest.backup?.url ?? "";
      // Loaded only here, because it needs the code of all targets.
      if (hasShellSyntax(url)) await (await import("./new-target.ts")).checkNewTarget(url, signal);
      const log = withoutErrors(logger);
      const warn = (message: string): void =>
        options.log ? log.warn({}, message) : process.emitWarning(`quorate: ${message}`);
      checkBuildOutput("dir", rest.dir, warn);
      checkBuildOutput("backup.url", directoryOf(url), warn);
      // The member's code is loaded only in the thread that runs it (docs/internals/design/replicas.md#worker-thread).
      const threads = thread === true ? await import("./thread.ts") : undefined;
      const settings = autopilot === true ? {} : autopilot || undefined;
      const router = await openRouter(rest, settings, options.log && log);
      let replica: LocalReplica;
      if (settings === undefined) {
        const open = threads?.openMemberInThread ?? (await import("./member.ts")).openMember;
        replica = fixedReplica(await open(rest, { log, signal }));
      } else {
        const resolved = resolvedOptions(rest);
        const open = threads?.openReplicaInThread ?? (await import("./autopilot.ts")).openReplica;
        replica = await open(resolved, settings, { log, signal });
      }
      const node = new Node(replica, router, hasAutopilot);
      if (isImplied) await node.#opened(signal);
      return node;
    } catch (error) {
      throw forCaller(withOwnCommand(error));
    }
  }

  /** Without the option `autopilot`, callers expect the member and its errors at once. */
  async #opened(signal: AbortSignal | undefined): Promise<void> {
    try {
      await this.#until(() => this.isReady || this.#replica.state.isBlocked === true, signal);
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  /** The id of this member. With the autopilot, it changes each time that the replica becomes a spare. */
  get id(): MemberId {
    return this.#replica.state.id;
  }

  /** The name of this member. */
  get name(): string {
    return this.#replica.state.name;
  }

  /** The id of the current leader, which may be this member. `undefined` if this member knows no leader. */
  get leader(): MemberId | undefined {
    return this.#replica.state.leader;
  }

  /** The URL at which clients reach this member. `undefined` if it does not listen for clients. */
  get clientUrl(): string | undefined {
    return this.#replica.state.clientUrl;
  }

  /** The URL at which other members reach this member. `undefined` if it does not listen for peers. */
  get peerUrl(): string | undefined {
    return this.#replica.state.peerUrl;
  }

  /** All members of the cluster, as known to this member. */
  get members(): readonly Member[] {
    // Copy the list, because the member itself uses it.
    return structuredClone(this.#replica.state.members).map(printable);
  }

  /** What this replica is to its cluster. Without the autopilot: "voter", or "joining" for a learner. */
  get role(): Role {
    return this.#replica.state.role;
  }

  /** Whether this replica can serve calls. Use it for a readiness probe. `status.reason` says why not. */
  get isReady(): boolean {
    return this.#replica.state.isReady && !this.#isClosing;
  }

  /** The role, the readiness with its reason, and what the autopilot knows and did. */
  get status(): NodeStatus {
    const { role, reason, autopilot } = this.#replica.state;
    const why = this.#isClosing ? "closing" : reason;
    return { role, isReady: this.isReady, reason: why, autopilot: structuredClone(autopilot) };
  }

  /**
   * Calls `listener` after each change of the role, the readiness or its reason. Returns a function that removes it. An
   * error of the listener becomes an unhandled rejection, and does not affect the replica.
   */
  onChange(listener: (status: NodeStatus) => void): () => void {
    check(func(), listener, "listener");
    let last = this.status;
    let isRemoved = false;
    const remove = this.#replica.onChange(() => {
      const { status } = this;
      if (status.role === last.role && status.reason === last.reason) return;
      last = status;
      // The replica is in the middle of its own work.
      void Promise.resolve().then(() => isRemoved || listener(status));
    });
    return () => {
      isRemoved = true;
      remove();
    };
  }

  /**
   * Resolves when `isReady` is true. It has no timeout. Throws `CANCELLED` if `signal` aborts, `STOPPED` if the node
   * closes, or the error with which it has stopped.
   */
  async ready(options: { readonly signal?: AbortSignal | undefined } = {}): Promise<void> {
    check(READY_OPTIONS, options);
    await this.#until(() => this.isReady, options.signal).catch(throwForCaller);
  }

  async #until(holds: () => boolean, signal: AbortSignal | undefined): Promise<void> {
    if (holds() && signal?.aborted !== true) return;
    const cleanUps: (() => void)[] = [];
    await new Promise<void>((resolve, reject) => {
      cleanUps.push(
        onceAborted(signal, () => reject(new StoreError("CANCELLED", { cause: signal?.reason }))),
        this.#replica.onChange(() => holds() && resolve()),
        onceAborted(this.#stopped.signal, () => reject(this.#stopped.signal.reason)),
      );
    }).finally(() => {
      for (const cleanUp of cleanUps) cleanUp();
    });
  }

  /**
   * Bootstraps a new, empty cluster on this replica, which the others then join. It needs the autopilot. Call it once,
   * on one replica, and only if you know that no cluster exists: never at each start. Throws `BAD_CONFIG` if this
   * replica, or one that it reaches, belongs to a cluster.
   */
  bootstrap(): Promise<void>;
  bootstrap(ignored?: unknown): Promise<void> {
    warnOfIgnoredOptions("node.bootstrap", ignored, warnOnce);
    return this.#replica.bootstrap().catch(throwForCaller);
  }

  /**
   * Makes the cluster go on after it has lost its quorum for good. It needs the autopilot. Call it on any one replica, and
   * only after a person has decided that the lost voters do not return: never at each start.
   *
   * It takes the newest state among the running replicas and the backups, and begins a new generation with it. The other
   * replicas join that. Writes may be lost, so first look at the result of `dryRun`. All sessions and locks end.
   *
   * With `backup`, it first asks in the backup target whether a leader is alive, which takes ten seconds. If it has
   * seen a new upload, it also waits until the next one is overdue, for up to 1.5 times `backup.intervalMs`.
   *
   * With `to`, it takes the cluster back to that moment instead, also while the cluster runs. That undoes all later writes.
   *
   * Throws `BAD_CONFIG` while the cluster has a quorum, while no replica responds at an address that `gone` does not name, if no data
   * is left, or if no backup has the moment; `UNAVAILABLE` if the backup target fails; `CLUSTER_MISMATCH` or `CANCELLED` if another
   * call was first; and `STOPPED` if the node closes.
   */
  async recover(options: RecoverOptions = {}): Promise<Recovery> {
    check(RECOVER_OPTIONS, options);
    const { to, dryRun, lockDelayMs, gone } = options;
    const recovery = this.#replica.recover({ to: to?.toString(), dryRun, lockDelayMs, gone });
    return recovery.catch((error: unknown) => throwForCaller(explainStop(error)));
  }

  /**
   * Resolves when the member has stopped: with the error that stopped it, or with `undefined` after `close()`. If all replicas
   * stop while writes are in no backup, the leader's has `BACKUP_INCOMPLETE`. With `thread`, it resolves five seconds after a
   * fatal error at the latest, even if the thread hangs.
   */
  get closed(): Promise<StoreError | undefined> {
    return this.#replica.stopped;
  }

  /**
   * Creates a client, which closes with the node. Keep it: each call creates another one, and the hundredth open client
   * causes a warning.
   *
   * While this member votes, the client calls it without a socket.
   * Otherwise it calls the voters on their peer ports. Its sessions, locks and watches survive each change of role.
   *
   * With `exactlyOnce: false`, a write whose outcome is unknown is not retried. By default the client has all
   * permissions. With `user`, it has only that user's permissions, and needs no password: use this to test which
   * permissions an application needs.
   */
  client(options: { readonly exactlyOnce?: boolean | undefined; readonly user?: string | undefined } = {}): Client {
    check(CLIENT_OPTIONS, options);
    return this.#router.client(options);
  }

  /**
   * Resolves with the metrics of this member in the Prometheus text format, for your application's `/metrics` endpoint. It
   * has none of prom-client's default metrics, whose names begin with `process_` or `nodejs_`. It needs no quorum and no
   * permission. A replica on which no member runs, such as a spare or a closed node, has only `etcd_server_has_leader`
   * and `etcd_server_is_leader`.
   *
   * @example
   * const body = `${await registry.metrics()}\n${await node.metrics()}${client.metrics()}`;
   */
  metrics(): Promise<string>;
  async metrics(ignored?: unknown): Promise<string> {
    warnOfIgnoredOptions("node.metrics", ignored, warnOnce);
    const text = await this.#replica.memberMetrics();
    return text ?? metricsWithoutMember(!this.#stopped.signal.aborted && this.leader !== undefined);
  }

  /**
   * Lets this node end the process. At SIGINT, SIGTERM or SIGUSR2, it calls `handover()`, waits for `drain`, the workers and the
   * background tasks, calls `close()` and `cleanUp`, and exits: with 0, or with 1 after an error. After a fatal error of the store,
   * it prints the error, runs `cleanUp`, and exits. A second Ctrl-C exits at once.
   *
   * If you close the node yourself, the listeners are removed, and the process goes on. Throws `BAD_CONFIG` at a second call.
   *
   * @example
   * node.exitOnSignals({ drain: server, cleanUp: () => pool.end() });
   */
  exitOnSignals(options: ExitOptions = {}): void {
    const router = this.#router;
    const setGrace = (graceMs: number | undefined): number => {
      if (graceMs !== undefined && this.#hasAutopilot)
        throw badConfig("with the autopilot, pass graceMs to Node.open, as autopilot.graceMs");
      return router.setGrace(graceMs);
    };
    const stop = (): Promise<unknown> => {
      router.beginDrain();
      void this.handover();
      return router.stopTasks();
    };
    const { stopped: closed, failed } = this.#replica;
    exitOnSignals({ clock: router.clock, closed, failed, setGrace, stop, close: () => this.close() }, options);
  }

  /**
   * Begins the stop: it ends the workers, schedules and background tasks, and gives this replica's vote away. Other calls of its
   * clients keep working. If you handle SIGTERM yourself, call this beside the draining of your requests, and call `close()`
   * afterwards. The replica then takes no vote from a replica that stays. Safe to call twice.
   *
   * A standby takes over. If there are too few, and the exits would take the quorum, the replicas that stay become the
   * only voters. Otherwise, without a successor, the replica keeps its vote and its data. Resolves when the cluster does
   * not need this replica any more, and after `closeTimeoutMs` at the latest. `close()` shares that time.
   * If all replicas stop and have a `backup`, the clients work for about 5 more seconds, or up to 9 while jobs run.
   * Then the last writes are uploaded, and calls fail with `UNAVAILABLE`.
   * Without the autopilot, there is no vote to give away, and it resolves at once. So the same shutdown code works in tests.
   */
  handover(): Promise<void>;
  async handover(ignored?: unknown): Promise<void> {
    warnOfIgnoredOptions("node.handover", ignored, warnOnce);
    if (this.#hasAutopilot) await handOver(this.#router, this.#replica);
    else void this.#router.stopTasks();
  }

  /**
   * Shuts the member down gracefully. It transfers leadership to another member (unless `transferLeadership` is false), responds
   * to the calls in flight and flushes its state. Safe to call twice.
   *
   * Before that, it releases the sessions, `Election` leaderships and `putEphemeral` keys of its own clients, whose signals abort.
   * Without a quorum, that fails after a few seconds, and the leases expire later. Orphaned sessions, sessions that were
   * opened with a `lease`, and keys with a `ttl` are not revoked.
   *
   * A function that runs in `withLock`, `withLeadership`, `withSemaphore`, `withReadLock` or `initializeOnce` keeps its lock, and
   * can still write. So does a handle or a `Mutex`. This waits up to 10 seconds for their release, and for jobs and background tasks.
   * With the autopilot, it waits until 7 seconds (`graceMs` and two more) after the first `handover()` or `close()`, but for at
   * least one second. Then a lock expires after its TTL, and a job goes back to its queue. A node in memory without a port waits only one second.
   *
   * With the autopilot, it includes `handover()`. With `leave`, a voter gives up its vote even without a successor, if
   * the other voters have a quorum: use this to shrink a cluster with fixed `peers`. If all replicas close, and have
   * `backup`, they seal the data and upload it. The next replicas then go on by themselves, even with empty disks.
   */
  async close(options: { readonly transferLeadership?: boolean; readonly leave?: boolean } = {}): Promise<void> {
    check(CLOSE_OPTIONS, options);
    if (options.leave === true && !this.#hasAutopilot) throw badConfig("close({ leave: true }) needs the autopilot");
    this.#isClosing = true;
    await closeReplica(this.#router, this.#replica, options);
  }

  /** Like `close`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}
