/**
 * Runs a command for `lock` and `watch`, and ends all processes that it has started. The command gets a process group
 * of its own, so that one signal reaches them all. Windows has neither process groups nor signals: see `signalTree`.
 */
import { type ChildProcess, type StdioOptions, spawn, spawnSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { constants } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { LONGEST_MS } from "../platform/node/clock.ts";
import { isWindows } from "../platform/node/windows.ts";

/** The time between SIGTERM and SIGKILL, in which processes can clean up. */
const GRACE_MS = 5_000;
const LOOK_MS = 20;
/** SIGTSTP takes effect within this time. */
const STOPPED_MS = 50;
/** How long to wait for processes that SIGKILL cannot end, because they belong to another user. */
const UNKILLED_MS = 2_000;

/** A lock or a leadership that the command must not outlast. */
export interface LockDeadline {
  /** Milliseconds for which the lock is certainly still held. A renewal raises this. */
  left(): number;
  /** The command gets SIGTERM this long before the lock may end. */
  readonly warningMs: number;
  /** Aborts when the lock is lost. The command is then killed at once. */
  readonly lost: AbortSignal;
}

/**
 * Resolves with the exit code, or with an error message if the command did not start. If a signal ended it, the code is
 * 128 plus the signal's number, as in a shell. Resolves with `undefined` if the hold ended first.
 *
 * Signals to this process end the whole group, and SIGKILL follows after five seconds. A command that reads a terminal
 * handles Ctrl-C itself. With a `hold`, only processes that cannot be killed are left at the end.
 *
 * `input` is what the command reads from its standard input. Default: what this process would read. Throws `E2BIG` if
 * `env` is too long.
 */
export async function runCommand(
  [file = "", ...args]: readonly string[],
  env: Readonly<Record<string, string>>,
  { hold, input }: { readonly hold?: LockDeadline; readonly input?: Uint8Array } = {},
): Promise<number | string | undefined> {
  // On Windows, Node.js itself kills a child that is not detached when this process ends.
  const watchdog = isWindows ? undefined : startWatchdog();
  let child: ChildProcess;
  try {
    const stdio: StdioOptions = [input === undefined ? "inherit" : "pipe", "inherit", "inherit"];
    child = spawn(file, args, { stdio, detached: !isWindows, env: { ...process.env, ...env } });
  } catch (error) {
    watchdog?.stdin?.end();
    throw error;
  }
  child.stdin?.on("error", () => {}); // The command need not read its input.
  child.stdin?.end(input);
  const ended = new Promise<number | string>((resolve) => {
    child.once("error", (error) => resolve(error.message));
    child.once("exit", (code, by) => resolve(code ?? 128 + constants.signals[by!]));
  });
  if (child.pid === undefined) {
    watchdog?.stdin?.end();
    return ended;
  }
  const group = child.pid;
  watchdog?.stdin?.write(`${group}\n`);
  const send = (signal: NodeJS.Signals): void => (isWindows ? signalTree(child, signal) : signalGroup(group, signal));

  let killing: NodeJS.Timeout | undefined;
  let killedAt: number | undefined;
  const kill = (): void => {
    killedAt ??= performance.now();
    send("SIGKILL");
  };
  const end = (signal: NodeJS.Signals): void => {
    killing ??= setTimeout(kill, GRACE_MS);
    send(signal);
  };

  let isOver = false;
  let looking: NodeJS.Timeout | undefined;
  /** Runs again at each deadline, because a renewal may have moved the deadline meanwhile. */
  const lookAt = (held: LockDeadline): void => {
    const untilEnd = held.left() - LOOK_MS;
    const untilWarning = untilEnd - held.warningMs;
    if (untilWarning <= 0 && !isOver) end("SIGTERM");
    if (untilWarning <= 0) isOver = true;
    if (untilEnd <= 0) kill();
    else looking = setTimeout(lookAt, Math.min(untilWarning > 0 ? untilWarning : untilEnd, LONGEST_MS), held);
  };
  const handlers: Partial<Record<NodeJS.Signals, () => void>> = {
    SIGTERM: () => end("SIGTERM"),
    SIGHUP: () => end("SIGHUP"),
    SIGQUIT: () => end("SIGQUIT"),
    SIGINT: () => (process.stdin.isTTY ? send("SIGINT") : end("SIGINT")),
    SIGWINCH: () => send("SIGWINCH"),
  };
  if (hold !== undefined) {
    const stop = (): void => {
      // Ctrl-Z stops this process, and then nobody renews the lock. So stop the command too.
      signalGroup(group, "SIGSTOP");
      process.off("SIGTSTP", stop);
      process.kill(process.pid, "SIGTSTP");
      // The timer fires after a shell has continued this process, or right away if there is no shell.
      setTimeout(() => {
        process.on("SIGTSTP", stop);
        signalGroup(group, hold.left() > 0 ? "SIGCONT" : "SIGKILL");
      }, STOPPED_MS);
    };
    handlers.SIGTSTP = stop;
    hold.lost.addEventListener("abort", kill, { once: true });
    if (hold.lost.aborted) kill();
    lookAt(hold);
  }
  for (const [signal, handler] of Object.entries(handlers)) process.on(signal, handler);

  try {
    const result = await ended;
    if (!isWindows && (hold !== undefined || killing !== undefined)) {
      // The command may have left processes behind. On Windows, nothing leads to them once the command has ended.
      if (runs(group)) end("SIGTERM");
      while (runs(group)) {
        if (killedAt !== undefined && performance.now() - killedAt > UNKILLED_MS) {
          process.stderr.write(`processes of the command still run and cannot be killed (process group ${group})\n`);
          break;
        }
        await delay(LOOK_MS);
      }
    }
    return isOver || hold?.lost.aborted === true ? undefined : result;
  } finally {
    clearTimeout(killing);
    clearTimeout(looking);
    hold?.lost.removeEventListener("abort", kill);
    for (const [signal, handler] of Object.entries(handlers)) process.off(signal, handler);
    watchdog?.stdin?.end("over\n");
  }
}

/**
 * Starts a shell that kills the process group if this process is killed. The shell reads the group's id from a pipe,
 * and "over" at the end. If the pipe closes before that, it kills the group.
 */
function startWatchdog(): ChildProcess {
  const script = 'read -r group && { read -r over || kill -s KILL -- "-$group"; }';
  const watchdog = spawn("/bin/sh", ["-c", script], { detached: true, stdio: ["pipe", "ignore", "ignore"] });
  // On a machine without a shell the command runs without this protection.
  watchdog.on("error", () => {});
  watchdog.stdin?.on("error", () => {});
  watchdog.unref();
  return watchdog;
}

function signalGroup(group: number, signal: NodeJS.Signals): void {
  try {
    process.kill(-group, signal);
  } catch {
    // The group has ended, or belongs to another user. `runs` finds out.
  }
}

/**
 * Windows cannot ask a process to end. So each signal that would end the command kills it, with its descendants. The
 * command shares the console, which tells it of Ctrl-C and of a new size.
 */
function signalTree(child: ChildProcess, signal: NodeJS.Signals): void {
  // After the exit, another process may have the id.
  const hasExited = child.exitCode !== null || child.signalCode !== null;
  if (hasExited || signal === "SIGINT" || signal === "SIGWINCH") return;
  // The full path, because Windows would look in the working directory first.
  const taskkill = join(process.env.SystemRoot ?? "C:\\Windows", "System32", "taskkill.exe");
  // Block until it is done, so that the lock is not released while a descendant still runs.
  spawnSync(taskkill, ["/F", "/T", "/PID", String(child.pid)], { stdio: "ignore", timeout: UNKILLED_MS });
  child.kill("SIGKILL");
}

/**
 * Whether a process of the group still runs. A zombie does not count: it may stay for ever if the first process of a
 * container does not reap it.
 */
function runs(group: number): boolean {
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
    // The format is "pid (name) state parent group ...". The name may hold any character, so search from its end.
    const stat = readFileSync(`/proc/${pid}/stat`, "latin1");
    const [state, , its] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return Number(its) === group && state !== "Z";
  } catch {
    return false;
  }
}
