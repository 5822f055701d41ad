/** Shell commands that start a background process, and checks of whether it still runs. */
import { readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { onTestFinished } from "vitest";
import { isAlive, type Running } from "./cli.ts";

/** For `sh -c`: starts work in the background, prints its process id, then goes on with `rest`. */
export const working = (rest: string): string => `sleep 1000 & echo "work $!"; ${rest}`;

/** The process that `working` started, once it is there. */
export async function workOf(running: Running): Promise<number> {
  await running.until(({ stdout }) => /work \d+\n/.test(stdout));
  const pid = Number(/work (\d+)\n/.exec(running.stdout)![1]);
  onTestFinished(() => {
    if (isRunning(pid)) process.kill(pid, "SIGKILL");
  });
  return pid;
}

/** A zombie does not count as running. In a container, its parent may never reap it. */
export function isRunning(pid: number): boolean {
  if (!isAlive(pid)) return false;
  try {
    return !/^\d+ \(.*\) Z/.test(readFileSync(`/proc/${pid}/stat`, "latin1"));
  } catch {
    return isAlive(pid);
  }
}

export async function gone(pid: number): Promise<void> {
  while (isRunning(pid)) await delay(10);
}
