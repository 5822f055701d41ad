/** Runs commands inside a cluster's namespaces, and waits for conditions. */
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";

/** It only ends a hang. */
const WAIT_MS = 300_000;
const POLL_MS = 1_000;

/** Returns the output. Rejects with it if a command fails. */
export function sh(script: string, input = ""): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = execFile("bash", ["-ec", script], { timeout: WAIT_MS }, (error, stdout, stderr) => {
      if (error === null) resolve(stdout.trim());
      else reject(new Error(`${script}: ${error.killed ? "timed out" : "failed"}\n${stdout}${stderr}`));
    });
    // A command need not read its input.
    child.stdin!.on("error", () => {}).end(input);
  });
}

/** Repeats `attempt` until it neither rejects nor returns false or undefined. */
export async function until<T>(what: string, attempt: () => Promise<T | false | undefined>): Promise<T> {
  let cause: unknown;
  for (const end = performance.now() + WAIT_MS; performance.now() < end; await sleep(POLL_MS)) {
    try {
      const result = await attempt();
      if (result !== false && result !== undefined) return result;
    } catch (error) {
      cause = error;
    }
  }
  throw new Error(`waited in vain until ${what}`, { cause });
}

/**
 * The arguments of `unshare` that run a script in new namespaces, with no route out. Cgroups and the machine's sysctls are
 * read-only there. When `unshare` ends, the kernel ends all processes in them, and removes their mounts and links.
 */
export function confined(lines: readonly string[]): string[] {
  const script = [
    "mount --bind /proc/sys /proc/sys",
    // Each network namespace has its own.
    "mount --bind /proc/sys/net /proc/sys/net",
    "mount -o remount,bind,ro /proc/sys",
    'for path in $(findmnt -Rnlo TARGET /sys); do mount -o remount,bind,ro "$path"; done',
    "mount --bind /dev/null /dev/kmsg",
    "mount -t tmpfs tmpfs /run",
    "ip link set lo up",
    "echo 1 >/proc/sys/net/ipv4/ip_forward",
    ...lines,
  ];
  const namespaces = ["--net", "--mount", "--uts", "--ipc", "--pid"];
  return [...namespaces, "--fork", "--kill-child", "--mount-proc", "bash", "-ec", script.join("\n")];
}
