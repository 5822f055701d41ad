/** Separate hosts on one machine: Linux namespaces on one bridge, each with its own address, loopback and host name. */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import { type Running, type RunOptions, start, temporaryDir } from "./cli.ts";

export const canMakeHosts: boolean =
  spawnSync("unshare", ["-rnum", "ip", "link", "add", "br0", "type", "bridge"]).status === 0;

export interface Host {
  readonly name: string;
  readonly address: string;
  /** Runs a line of shell on this host. The process ends with the test. */
  sh(line: string, options?: Pick<RunOptions, "cwd" | "env">): Running;
}

/** `nsenter` with these arguments runs a command in the namespaces of a process. */
const into = (pid: number): string[] => ["-t", String(pid), "-U", "-n", "-u", "-m", "--preserve-credentials"];

/** Runs `setUp` in new namespaces, and returns the id of a process that keeps them until the test or its process ends. */
async function hold([command, ...args]: readonly string[], setUp: string): Promise<number> {
  const child = spawn(command!, [...args, "sh", "-ec", `${setUp}; echo; exec cat`], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const exited = once(child, "exit");
  onTestFinished(async () => {
    child.stdin.end();
    await exited;
  });
  await Promise.race([once(child.stdout, "data"), exited]);
  if (child.exitCode !== null) throw new Error(`could not set up a namespace: ${setUp}`);
  return child.pid!;
}

/** The hosts web-1, web-2 and so on. On each, `serviceName` resolves to all of them, as a headless Service does. */
export async function makeHosts(count: number, serviceName: string): Promise<readonly Host[]> {
  const addresses = Array.from({ length: count }, (_, i) => `10.9.0.${i + 1}`);
  const hostsFile = join(temporaryDir(), "hosts");
  writeFileSync(hostsFile, addresses.map((address) => `${address} ${serviceName}\n`).join(""));
  const bridge = await hold(
    ["unshare", "-rnum"],
    `ip link add br0 type bridge; ip link set br0 up; mount --bind ${hostsFile} /etc/hosts`,
  );
  const hosts: Host[] = [];
  for (const [i, address] of addresses.entries()) {
    const name = `web-${i + 1}`;
    const setUp = [
      `hostname ${name}`,
      `ip link add eth0 type veth peer name ${name} netns ${bridge}`,
      `nsenter -t ${bridge} -n ip link set ${name} master br0 up`,
      `ip addr add ${address}/24 dev eth0`,
      "ip link set eth0 up",
      "ip link set lo up",
    ];
    const pid = await hold(["nsenter", ...into(bridge), "unshare", "-num"], setUp.join("; "));
    const sh: Host["sh"] = (line, { cwd = "/", env } = {}) =>
      start([`cd '${cwd}' && exec ${line}`], {
        executable: "nsenter",
        program: [...into(pid), "sh", "-c"],
        // Otherwise, glibc returns only the first address of a name in /etc/hosts.
        env: { RESOLV_MULTI: "on", ...env },
      });
    hosts.push({ name, address, sh });
  }
  return hosts;
}
