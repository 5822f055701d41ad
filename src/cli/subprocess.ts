/**
 * Runs a child process for `lock` and `watch`, and terminates all of its descendants. The child gets its own process
 * group, so that one signal reaches them all. Windows has neither process groups nor signals: see `signalTree`.
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { constants } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { spawn as crossSpawn } from "cross-spawn";
import { messageOf } from "../base/errors.ts";
import { isWindows } from "../platform/node/windows.ts";
import { oncePerInterrupt } from "./signals.ts";

/** The grace period between SIGTERM and SIGKILL. */
const GRACE_MS = 5_000;
const POLL_MS = 20;
/** A timer does not count the time for which the machine was suspended, but the lock does. */
const DEADLINE_CHECK_MS = 250;
/** SIGTSTP takes effect within this time. */
const SUSPEND_MS = 50;
/** How long to wait for processes that survive SIGKILL because they belong to another user. */
const KILL_WAIT_MS = 2_000;

/** A lock or leadership that the command must not outlive. */
export interface LockDeadline {
  /** Milliseconds for which the lock is guaranteed to be held. A lease renewal raises this. */
  remainingMs(): number;
  /** The command gets SIGTERM this long before the lock may expire. */
  readonly warningMs: number;
  /** Aborts when the lock is lost. The command is then killed at once. */
  readonly lost: AbortSignal;
}

/**
 * Resolves with the exit code, or with an error message if the command did not start. If a signal killed it, the code
 * is 128 plus the signal's number, as in a shell. Resolves with `undefined` if the lock expired or was lost first.
 *
 * Signals to this process terminate the whole group, and SIGKILL follows after five seconds. A command that reads from
 * a terminal handles Ctrl-C itself. With a `hold`, only processes that cannot be killed outlive this call.
 *
 * `input` is the command's stdin. Default: this process's stdin. Throws `E2BIG` if `env` is too long.
 */
export async function runCommand(
  [file = "", ...args]: readonly string[],
  env: Readonly<Record<string, string>>,
  { hold, input }: { readonly hold?: LockDeadline; readonly input?: Uint8Array } = {},
): Promise<number | string | undefined> {
  // On Windows, Node.js itself kills a child that is not detached when this process exits.
  const watchdog = isWindows ? undefined : startWatchdog();
  let child: ChildProcess;
  try {
    // Unlike Node.js, cross-spawn also starts scripts on Windows, such as `npm.cmd`.
    child = crossSpawn(file, args, {
      env: { ...process.env, ...env },
      detached: !isWindows,
      stdio: [input === undefined ? "inherit" : "pipe", "inherit", "inherit"],
    });
  } catch (error) {
    watchdog?.stdin?.end();
    if ((error as NodeJS.ErrnoException).code === "E2BIG") throw error;
    return messageOf(error);
  }
  // The command need not read its input.
  child.stdin?.on("error", () => {}).end(input);
  const ended = new Promise<number | string>((resolve) => {
    child.on("error", (error) => resolve(error.message));
    child.once("exit", (code, signal) => resolve(code ?? 128 + constants.signals[signal!]));
  });
  if (child.pid === undefined) {
    watchdog?.stdin?.end();
    return ended;
  }
  const group = child.pid;
  watchdog?.stdin?.write(`${group}\n`);
  const send = (signal: NodeJS.Signals): void => (isWindows ? signalTree(child, signal) : signalGroup(group, signal));

  let killTimer: NodeJS.Timeout | undefined;
  let killedAt: number | undefined;
  const kill = (): void => {
    killedAt ??= performance.now();
    send("SIGKILL");
  };
  const end = (signal: NodeJS.Signals): void => {
    killTimer ??= setTimeout(kill, GRACE_MS);
    send(signal);
  };

  let isExpired = false;
  let deadlineTimer: NodeJS.Timeout | undefined;
  /** Runs again at each deadline, because a lease renewal may have extended it. */
  const checkDeadline = (held: LockDeadline): void => {
    const untilEnd = held.remainingMs() - POLL_MS;
    const untilWarning = untilEnd - held.warningMs;
    if (untilWarning <= 0 && !isExpired) end("SIGTERM");
    if (untilWarning <= 0) isExpired = true;
    if (untilEnd <= 0) kill();
    else
      deadlineTimer = setTimeout(
        checkDeadline,
        Math.min(untilWarning > 0 ? untilWarning : untilEnd, DEADLINE_CHECK_MS),
        held,
      );
  };
  const handlers: Partial<Record<NodeJS.Signals, () => void>> = {
    SIGTERM: () => end("SIGTERM"),
    SIGHUP: () => end("SIGHUP"),
    SIGQUIT: () => end("SIGQUIT"),
    // Many commands take a second SIGINT as the order to skip their shutdown.
    SIGINT: oncePerInterrupt(() => (process.stdin.isTTY ? send("SIGINT") : end("SIGINT"))),
    SIGWINCH: () => send("SIGWINCH"),
  };
  if (hold !== undefined) {
    const stop = (): void => {
      // Ctrl-Z suspends this process, which then cannot renew the lease. So suspend the command too.
      signalGroup(group, "SIGSTOP");
      process.off("SIGTSTP", stop);
      process.kill(process.pid, "SIGTSTP");
      // The timer fires after a shell has resumed this process, or right away if there is no shell.
      setTimeout(() => {
        process.on("SIGTSTP", stop);
        signalGroup(group, hold.remainingMs() > 0 ? "SIGCONT" : "SIGKILL");
      }, SUSPEND_MS);
    };
    handlers.SIGTSTP = stop;
    hold.lost.addEventListener("abort", kill, { once: true });
    if (hold.lost.aborted) kill();
    checkDeadline(hold);
  }
  for (const [signal, handler] of Object.entries(handlers)) process.on(signal, handler);

  try {
    const result = await ended;
    if (!isWindows && (hold !== undefined || killTimer !== undefined)) {
      // The command may have left processes behind. On Windows, they cannot be found once the command has exited.
      if (isGroupRunning(group)) end("SIGTERM");
      while (isGroupRunning(group)) {
        if (killedAt !== undefined && performance.now() - killedAt > KILL_WAIT_MS) {
          process.stderr.write(
            `processes of the command are still running and cannot be killed (process group ${group})\n`,
          );
          break;
        }
        await delay(POLL_MS);
      }
    }
    return isExpired || hold?.lost.aborted === true ? undefined : result;
  } finally {
    clearTimeout(killTimer);
    clearTimeout(deadlineTimer);
    hold?.lost.removeEventListener("abort", kill);
    for (const [signal, handler] of Object.entries(handlers)) process.off(signal, handler);
    watchdog?.stdin?.end("over\n");
  }
}

/**
 * Starts a shell that kills the process group if this process is killed. The shell reads the group's id from a pipe,
 * and then waits for "over". If the pipe closes first, it kills the group.
 */
function startWatchdog(): ChildProcess {
  const script = 'read -r group && { read -r over || kill -s KILL -- "-$group"; }';
  const watchdog = spawn("/bin/sh", ["-c", script], { detached: true, stdio: ["pipe", "ignore", "ignore"] });
  // On a host without a shell, the command runs without this protection.
  watchdog.on("error", () => {});
  watchdog.stdin?.on("error", () => {});
  watchdog.unref();
  return watchdog;
}

function signalGroup(group: number, signal: NodeJS.Signals): void {
  try {
    process.kill(-group, signal);
  } catch {
    // The group has exited, or belongs to another user. `isGroupRunning` detects which.
  }
}

/**
 * Windows has no graceful termination. So each terminating signal kills the command and its descendants. The command
 * shares the console, which notifies it of Ctrl-C and of resizes.
 */
function signalTree(child: ChildProcess, signal: NodeJS.Signals): void {
  // After the exit, the pid may have been reused.
  const hasExited = child.exitCode !== null || child.signalCode !== null;
  if (hasExited || signal === "SIGINT" || signal === "SIGWINCH") return;
  // Use the full path, because Windows would search the working directory first.
  const taskkill = join(process.env.SystemRoot ?? "C:\\Windows", "System32", "taskkill.exe");
  // Block until it is done, so that the lock is not released while a descendant still runs.
  spawnSync(taskkill, ["/F", "/T", "/PID", String(child.pid)], { stdio: "ignore", timeout: KILL_WAIT_MS });
  child.kill("SIGKILL");
}

/**
 * Whether any process of the group still runs. Zombies do not count: they may stay forever if PID 1 of a container does
 * not reap them.
 */
function isGroupRunning(group: number): boolean {
  try {
    process.kill(-group, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "EPERM";
  }
  try {
    return readdirSync("/proc").some((name) => /^[0-9]+$/.test(name) && isRunningIn(name, group));
  } catch {
    return true; // without /proc, zombies count too
  }
}

function isRunningIn(pid: string, group: number): boolean {
  try {
    // The format is "pid (name) state parent group ...". The name may contain any character, so parse from its end.
    const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
    const [state, , its] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return Number(its) === group && state !== "Z";
  } catch {
    return false;
  }
}
