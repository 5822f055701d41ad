/**
 * `node test/e2e/deploy/production.ts`: executes docs/operations/deployment.md and upgrades-and-membership.md
 * literally. Each machine is a set of Linux namespaces with its own address, host name and files. Needs root on Linux,
 * Python, and npm's registry. `ssh`, `scp` and `systemctl` are stubs.
 *
 * The clone contains only committed files. With `-- --from COMMIT` the cluster starts on that release, so the upgrade
 * is real.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { flags } from "../../../scripts/arguments.ts";

const { values } = flags({ options: { from: { type: "string", default: "HEAD" } } });
const HOSTS = ["n1", "n2", "n3", "n4"];
const root = mkdtempSync(join(tmpdir(), "quorate-production-"));
const machines = new Map<string, ChildProcess>();

interface Ran {
  readonly code: number | null;
  readonly output: string;
}

async function run(command: string, args: readonly string[], env: NodeJS.ProcessEnv = process.env): Promise<Ran> {
  const child = spawn(command, args, { env, cwd: join(root, "admin/quorate"), stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding("utf8").on("data", (text: string) => {
      output += text;
    });
  }
  const [code] = (await once(child, "exit")) as [number | null];
  return { code, output };
}

async function must(command: string, args: readonly string[]): Promise<void> {
  const { code, output } = await run(command, args);
  if (code !== 0) throw new Error(`${command} ${args.join(" ")} ended with ${code}:\n${output}`);
}

async function found(command: string): Promise<string> {
  return (await run("sh", ["-c", `command -v ${command}`])).output.trim();
}

function tool(name: string, text: string): void {
  const file = join(root, "bin", name);
  writeFileSync(file, text);
  chmodSync(file, 0o755);
}

/** Keeps namespaces open. */
async function hold(name: string, ...spaces: readonly string[]): Promise<number> {
  const child = spawn("unshare", [...spaces, "sh", "-c", "echo up; exec sleep infinity"], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  await once(child.stdout!, "data");
  machines.set(name, child);
  writeFileSync(join(root, "machines", name), String(child.pid));
  return child.pid!;
}

async function build(): Promise<void> {
  for (const dir of ["bin", "machines", "admin/quorate"]) mkdirSync(join(root, dir), { recursive: true });
  await must("git", ["clone", "--quiet", resolve("."), "."]);
  await must("git", ["reset", "--quiet", "--hard", values.from]);
  tool("systemctl", readFileSync("test/e2e/deploy/systemctl.py", "utf8"));
  // The machines reach only each other, but npm needs its registry.
  tool("npm", `#!/bin/sh\nexec nsenter -t ${process.pid} -n "${await found("npm")}" "$@"\n`);
  const enter = `nsenter -t "$(cat "${root}/machines/$host")" -m -u -n sh -c`;
  tool("ssh", `#!/bin/sh\nhost=$1; shift\nexec ${enter} "cd; $*"\n`);
  tool(
    "scp",
    `#!/bin/sh
set -e
[ "$1" != -r ] || shift
for last; do :; done
host=\${last%%:*}
while [ $# -gt 1 ]; do
  # A file that is there stays the same one, and belongs to whom it did.
  tar -C "$(dirname "$1")" -c "$(basename "$1")" | ${enter} "cd; tar -C \${last#*:} --overwrite --no-same-owner -x"
  shift
done
`,
  );
  await hold("wire", "--net");
  await inSpace("wire", "-n", "ip link add wire type bridge && ip link set wire up");
  for (const host of HOSTS) await addMachine(host);
}

async function inSpace(name: string, spaces: string, script: string): Promise<void> {
  await must("nsenter", ["-t", String(machines.get(name)!.pid), ...spaces.split(" "), "sh", "-ec", script]);
}

const addresses = new Map<string, string>();

/** Adds an empty machine. If the host name was in use, it now resolves to the new machine. */
async function addMachine(host: string): Promise<void> {
  const number = addresses.size + (addresses.has(host) ? 10 : 1);
  addresses.set(host, `10.77.0.${number}`);
  const name = `${host}.example.org`;
  const pid = await hold(name, "--mount", "--uts", "--net", "--propagation", "private");
  const link = `link${number}`;
  await inSpace(
    "wire",
    "-n",
    `ip link add ${link} type veth peer name eth0 netns ${pid}; ip link set ${link} master wire up`,
  );
  const own = join(root, host);
  await inSpace(
    name,
    "-m -u -n",
    `hostname ${name}
    ip link set lo up
    ip addr add ${addresses.get(host)}/24 dev eth0
    ip link set eth0 up
    # Files of its own, over those of this machine, which stay as they are.
    for dir in etc root usr var/lib; do
      mkdir -p ${own}/$dir.new ${own}/$dir.work
      mount -t overlay overlay -o lowerdir=/$dir,upperdir=${own}/$dir.new,workdir=${own}/$dir.work /$dir
    done`,
  );
  const names = [...addresses].map(([each, address]) => `${address} ${each}.example.org ${each}`).join("\n");
  for (const each of addresses.keys()) {
    await inSpace(`${each}.example.org`, "-m", `printf '127.0.0.1 localhost\\n${names}\\n' > /etc/hosts`);
  }
}

/** Simulates the loss of a machine and its disk. */
async function lose(host: string): Promise<void> {
  process.kill(Number(readFileSync(join(root, host, "quorate.service"), "utf8")), "SIGKILL");
  const machine = machines.get(`${host}.example.org`)!;
  machine.kill("SIGKILL");
  await once(machine, "exit");
  rmSync(join(root, host), { recursive: true, maxRetries: 5 });
  rmSync(join(root, "machines", `${host}.env`));
  await addMachine(host);
}

/** Runs a script on the host, as in a terminal session. Stops at the first command that fails. */
async function type(host: string, script: string): Promise<Ran> {
  const env = {
    PATH: `${root}/bin:${process.env.PATH}`,
    HOME: process.env.HOME ?? "/root",
    MACHINE: join(root, host),
  };
  const kept = join(root, "machines", `${host}.env`);
  const shell = ["sh", "-ec", `[ ! -f ${kept} ] || . ${kept}\n${script}\nexport -p > ${kept}`];
  if (host === "admin") return run(shell[0]!, shell.slice(1), env);
  const pid = machines.get(`${host}.example.org`)!.pid;
  return run("nsenter", ["-t", String(pid), "-m", "-u", "-n", ...shell], env);
}

interface Step {
  readonly hosts: readonly string[];
  readonly together: boolean;
  readonly script: string;
}

/** The steps of each section, including those that it repeats from other sections. */
function read(page: string): Map<string, Step[]> {
  const sections = new Map<string, Step[]>();
  let steps: Step[] = [];
  const parts =
    /^## (?<section>.*)$|^```sh\n# on (?<names>.*?)(?<together> at once)?\n(?<script>[\s\S]*?)^```|^On (?<again>n\d), run the commands of (?<those>.*?) again/gm;
  for (const { groups } of page.matchAll(parts)) {
    const { section, names, together, script, again, those } = groups!;
    if (section !== undefined) sections.set(section, (steps = []));
    else if (names !== undefined)
      steps.push({ hosts: names.split(", "), together: together !== undefined, script: script! });
    else {
      for (const [, title] of those!.matchAll(/\[(.*?)\]/g)) {
        const known = sections.get(title!)!.filter(({ hosts }) => hosts.length > 1 && hosts.includes("n3"));
        steps.push(...known.map(({ script }) => ({ hosts: [again!], together: false, script })));
      }
    }
  }
  return sections;
}

/** The recovery comes last, because it stops the member that the other page adds. */
function pages(): string {
  const [deployment, changes] = ["deployment", "upgrades-and-membership"].map((name) =>
    readFileSync(`docs/operations/${name}.md`, "utf8"),
  );
  const [setUp, recovery] = deployment!.split(/^(?=## Recover from quorum loss$)/m);
  return `${setUp}${changes}${recovery}`;
}

/** What happens before the operator follows each section. */
const EVENTS: Readonly<Record<string, () => Promise<unknown>>> = {
  // The timer has saved earlier backups.
  "Renew the certificates": () => type("n1", "touch /var/lib/quorate/backups/20200101-0000.snap"),
  "Replace a failed machine": () => lose("n3"),
};

/** Checks that each member serves its new certificate. */
const SHOWN = `
  const { readFileSync } = require("node:fs");
  const { connect } = require("node:tls");
  const [ca, cert, key] = ["ca.crt", "client.crt", "client.key"].map((file) => readFileSync("/etc/quorate/client/" + file));
  for (const host of ["n1.example.org", "n2.example.org", "n3.example.org"]) {
    const socket = connect({ host, port: 7400, servername: host, ca, cert, key }, () => {
      const { raw } = socket.getPeerCertificate();
      const made = readFileSync("${root}/admin/quorate/certs/" + host + "/member.crt", "latin1").replace(/-----.*-----|\\s/g, "");
      if (raw.toString("base64") !== made) throw new Error(host + " shows its old certificate");
      socket.end();
    });
  }`;

async function follow(): Promise<void> {
  let last = "";
  for (const [section, steps] of read(pages())) {
    if (steps.length > 0) console.log(`\n${section}`);
    await EVENTS[section]?.();
    for (const { hosts, together, script } of steps) {
      const began = performance.now();
      const check = (host: string, { code, output }: Ran): void => {
        last = output;
        if (code === 0) return;
        const log = join(root, host, "log");
        const said = existsSync(log) ? readFileSync(log, "utf8").slice(-4_000) : "";
        throw new Error(`on ${host}: ended with ${code}\n${script}\n${output}\n--- its log\n${said}`);
      };
      if (together) {
        const ran = await Promise.all(hosts.map((host) => type(host, script)));
        for (const [i, host] of hosts.entries()) check(host, ran[i]!);
      } else {
        for (const host of hosts) check(host, await type(host, script));
      }
      const seconds = ((performance.now() - began) / 1_000).toFixed(1);
      console.log(`  ${hosts.join(", ")}: ${script.trim().split("\n")[0]} (${seconds} s)`);
    }
    if (section === "Renew the certificates") await inSpace("n1.example.org", "-m -n", `node -e '${SHOWN}'`);
  }
  if (!last.endsWith("greeting\nhello\n")) throw new Error(`the restored cluster does not have the key:\n${last}`);
}

/** Stops every process in the machines, and no other. */
async function end(): Promise<void> {
  for (const [name, child] of machines) {
    const host = name.replace(".example.org", "");
    if (HOSTS.includes(host)) await type(host, "systemctl stop quorate || true").catch(() => {});
    child.kill("SIGKILL");
  }
  rmSync(root, { recursive: true, force: true, maxRetries: 5 });
}

let failed = 0;
try {
  await build();
  await follow();
} catch (error) {
  failed = 1;
  console.error((error as Error).message);
} finally {
  await end();
}
console.log(`\n${1 - failed} passed, ${failed} failed`);
process.exit(failed);
