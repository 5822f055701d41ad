/**
 * Runs one member as a process. A member that was started by hand stops on signals. A member that the launcher
 * (launcher.ts) has started stops when the launcher requests it, or when the launcher dies.
 */
import { spawn } from "node:child_process";
import { setTimeout as delay } from "node:timers/promises";
import { isatty } from "node:tty";
import { StoreError } from "../../base/errors.ts";
import type { Node } from "../../embed/node.ts";
import type { NodeOptions } from "../../embed/options.ts";
import { quoted } from "../../platform/node/own-command.ts";
import { isWindows } from "../../platform/node/windows.ts";
import type { NodeStatus } from "../../replica/status.ts";
import { exitCodeOf, memberReasonOf, SilentExit, withRunnableCommands } from "../exit.ts";
import { oncePerInterrupt } from "../signals.ts";
import type { LogLevel } from "./settings.ts";

export interface MemberDetails {
  readonly name: string;
  /** Hexadecimal. */
  readonly id: string;
  readonly pid: number;
  readonly clientUrl: string;
  readonly peerUrl: string;
  readonly dir: string;
}

/** Sent to the launcher as soon as the member listens. There may be no quorum yet. */
export interface MemberUp extends MemberDetails {
  readonly event: "up";
}

/** The lines of `server --json`: "waiting" while there is no quorum, then "ready". */
type MemberEvent = StartProgress & MemberDetails;

/** A waiting member needs a quorum of the members in `quorumOf`. */
type StartProgress = { readonly event: "ready" } | { readonly event: "waiting"; readonly quorumOf: readonly string[] };

export interface MemberFailed {
  readonly event: "failed";
  readonly name: string;
  readonly message: string;
  /** The code of the error, if it is a `StoreError`. */
  readonly code?: string | undefined;
  readonly exitCode: number;
}

/**
 * The launcher's stop request. `transferLeadership` is false for the last running member, because no member is left to take over
 * leadership.
 */
export interface StopMember {
  readonly command: "stop";
  readonly transferLeadership: boolean;
}

export interface MemberRun {
  readonly node: Omit<NodeOptions, "log">;
  readonly name: string;
  readonly logLevel: LogLevel;
  readonly json: boolean;
  /** The launcher started this member, and reads the messages of `process.send`. */
  readonly launched: boolean;
}

/** If the launcher has died, a member that cannot close within this time just exits. */
const ORPHAN_CLOSE_MS = 5_000;
const LEARNER_POLL_MS = 200;

type Stop = { readonly transferLeadership: boolean; readonly orphan?: boolean };

/** Returns when the member was stopped and has closed. Throws if it fails. */
export async function runMember(run: MemberRun): Promise<void> {
  const { launched } = run;
  // Without this mask, LevelDB creates files that other users can read.
  process.umask(0o077);
  let stop: (how: Stop) => void = () => {};
  const stopped = new Promise<Stop>((resolve) => {
    stop = resolve;
  });
  listenForStop(launched, (how) => stop(how));

  try {
    await openAndServe(run, stopped);
  } catch (cause) {
    const message = messageWithRecoverySteps(cause, run);
    if (!launched || !process.connected) {
      process.stderr.write(`Error: ${message}\n`);
      throw new SilentExit(exitCodeOf(cause));
    }
    // The launcher prints the error with the member's name.
    const failed: MemberFailed = {
      event: "failed",
      name: run.name,
      message,
      code: StoreError.is(cause) ? cause.code : undefined,
      exitCode: exitCodeOf(cause),
    };
    await new Promise<void>((resolve) => process.send?.(failed, () => resolve()));
    throw new SilentExit(failed.exitCode);
  }
}

/**
 * The error message, with the recovery commands if the member must be added to the cluster again. It also names the
 * data directory, because the user may have started the member with the wrong one.
 */
function messageWithRecoverySteps(error: unknown, { node: { dir = "" }, launched }: MemberRun): string {
  if (!StoreError.is(error)) return memberReasonOf(error);
  const place = ` (its data directory is ${dir})`;
  const { why, command } = error.details;
  if (command === undefined) return memberReasonOf(error) + (error.status === "DATA_LOSS" ? place : "");
  const isCorrupt = error.code === "WAL_CORRUPT" || error.code === "STATE_CORRUPT";
  // A corrupt directory certainly belongs to this member, so advise deleting it. An empty one may be the wrong
  // directory. Without a quorum, `command` fails, and the directory may be the last copy of the data. Then `&&`
  // prevents `rm`. Windows shells have no common syntax for that.
  const removal = isWindows ? `\nOnly if that succeeds, delete ${quoted(dir)}.` : ` &&\n  rm -r ${quoted(dir)}`;
  return [
    `[${error.code}] ${why}${isCorrupt ? "" : place}:`,
    withRunnableCommands(`  ${command}`) + (isCorrupt ? removal : ""),
    launched ? "It then restarts automatically." : "Then start it again.",
  ].join("\n");
}

async function openAndServe(run: MemberRun, stopped: Promise<Stop>): Promise<void> {
  const [{ Node }, { usesAutopilot }, { createLogger }, { formatId }] = await Promise.all([
    import("../../embed/node.ts"),
    import("../../embed/options.ts"),
    import("./logging.ts"),
    import("../../base/ids.ts"),
  ]);
  const waiting = new AbortController();
  const opening = Node.open({
    ...run.node,
    // The launcher's own messages are plain text on the same stream, so a launched member logs human-readable lines
    // too.
    log: createLogger(run.logLevel, run.name, run.launched),
    signal: waiting.signal,
  });
  const first = await Promise.race([opening.then((node) => ({ node })), stopped.then(() => undefined)]);
  if (first === undefined) {
    // The member was stopped while it waited for its peers. It has acknowledged nothing, so no leadership transfer is
    // needed.
    waiting.abort();
    const late = await opening.catch(() => undefined);
    await late?.close({ transferLeadership: false });
    return;
  }

  const { node } = first;
  const place: MemberDetails = {
    name: run.name,
    id: formatId(node.id),
    pid: process.pid,
    clientUrl: node.clientUrl ?? "",
    peerUrl: node.peerUrl ?? "",
    dir: run.node.dir ?? "",
  };
  if (run.launched) process.send?.({ event: "up", ...place } satisfies MemberUp);
  else if (usesAutopilot(run.node)) {
    reportRoles(node, run, () => ({ ...place, id: formatId(node.id), clientUrl: node.clientUrl ?? "" }));
  } else {
    void reportProgress(node, (event) => {
      (run.json ? printJsonEvent : printTextEvent)({ ...event, ...place });
      if (event.event === "ready") notifySystemd();
    });
  }

  const end = await Promise.race([stopped.then((how) => ({ how })), node.closed.then((error) => ({ error }))]);
  if ("error" in end) {
    if (end.error !== undefined) throw end.error;
    return;
  }
  if (end.how.orphan === true) setTimeout(() => process.exit(1), ORPHAN_CLOSE_MS).unref();
  await node.close({ transferLeadership: end.how.transferLeadership });
  const error = await node.closed;
  if (error?.code === "BACKUP_INCOMPLETE") throw error;
}

/** With the autopilot, the role and the readiness may change at any time. A spare does not listen for clients. */
function reportRoles(node: Node, { json, name }: MemberRun, details: () => MemberDetails): void {
  const report = ({ role, isReady, reason }: NodeStatus): void => {
    const place = details();
    if (json) {
      process.stdout.write(`${JSON.stringify({ event: isReady ? "ready" : "waiting", role, reason, ...place })}\n`);
      return;
    }
    const clients = place.clientUrl === "" ? "" : `clients ${place.clientUrl}, `;
    process.stderr.write(`${name} (${role}) ${isReady ? `ready: ${clients}peers ${place.peerUrl}` : reason}\n`);
  };
  report(node.status);
  node.onChange(report);
  node.ready().then(notifySystemd, () => {}); // The caller reports why the node has stopped.
}

/**
 * Notifies systemd that the member is ready, for a unit of type "notify". Node.js cannot open that kind of socket
 * itself.
 */
function notifySystemd(): void {
  if (process.env.NOTIFY_SOCKET === undefined) return;
  const notifier = spawn("systemd-notify", ["--ready"], { stdio: "inherit" });
  notifier.once("error", (error) => process.stderr.write(`warning: cannot notify systemd: ${error.message}\n`));
}

function printJsonEvent(event: MemberEvent): void {
  process.stdout.write(`${JSON.stringify(event)}\n`);
}

function printTextEvent(event: MemberEvent): void {
  const { name, clientUrl, peerUrl } = event;
  const what = event.event === "ready" ? "ready" : `is waiting for a quorum of ${event.quorumOf.join(", ")}`;
  const peers = peerUrl === "" ? "" : `, peers ${peerUrl}`;
  process.stderr.write(`${name} ${what}: clients ${clientUrl}${peers}\n`);
}

/** Reports that the member is waiting for a quorum, and then that it is ready. */
async function reportProgress(node: Node, report: (event: StartProgress) => void): Promise<void> {
  if (node.leader === undefined) {
    const names = node.members.map(({ name, peerUrls }) => name || peerUrls.join()).sort();
    // A single member elects itself at once.
    if (names.length > 1) report({ event: "waiting", quorumOf: names });
    if (!(await waitForQuorum(node))) return;
  }
  report({ event: "ready" });
}

/** Waits for a quorum. Resolves with false if the member stops first. */
async function waitForQuorum(node: Node): Promise<boolean> {
  await using client = node.client();
  for (;;) {
    try {
      if (node.members.some(({ id, isLearner }) => isLearner && id === node.id)) {
        // A learner is ready once it follows a leader. `status` fails if the member has stopped.
        if ((await client.status(node.name)).leader !== undefined) return true;
        await delay(LEARNER_POLL_MS);
      } else {
        await client.members.list({ timeoutMs: 60_000 });
        return true;
      }
    } catch (error) {
      if (!StoreError.is(error, "TIMEOUT") && !StoreError.is(error, "DEADLINE_EXCEEDED")) return false;
    }
  }
}

function listenForStop(launched: boolean, stop: (how: Stop) => void): void {
  if (launched) {
    // Ctrl-C and a closed terminal signal the whole process group. The launcher decides when its members stop.
    process.on("SIGINT", () => {});
    process.on("SIGHUP", () => {});
    process.on("SIGTERM", () => stop({ transferLeadership: true }));
    process.on("message", (message) => {
      const { command, transferLeadership } = message as StopMember;
      if (command === "stop") stop({ transferLeadership });
    });
    const orphaned = () => stop({ transferLeadership: false, orphan: true });
    process.on("disconnect", orphaned);
    if (!process.connected) orphaned();
    return;
  }
  handleStopSignals(
    () => stop({ transferLeadership: true }),
    (exitCode) => process.exit(exitCode),
  );
}

/**
 * Calls `stop` on the first Ctrl-C or signal, and `kill` on the second.
 *
 * `nohup` makes a process ignore SIGHUP, but Node.js undoes that. So a process without a terminal ignores SIGHUP here.
 */
export function handleStopSignals(stop: () => void, kill: (exitCode: number) => void): void {
  let isStopping = false;
  const onSignal = oncePerInterrupt((exitCode: number) => {
    if (isStopping) return kill(exitCode);
    isStopping = true;
    stop();
  });
  const hasTerminal = [0, 1, 2].some((fd) => isatty(fd));
  process.on("SIGINT", () => onSignal(130));
  process.on("SIGTERM", () => onSignal(143));
  process.on("SIGHUP", () => {
    if (hasTerminal) onSignal(129);
  });
}
