/**
 * `npm run bench:replicas`: measures replicas with the autopilot and `thread: true`, as real processes.
 *
 * 1. The median put of the other replicas while the leader's application is 80 % busy, against a busy follower's.
 * 2. The puts per second of eight replicas against three. The same number of callers is spread over all replicas.
 * 3. The resident memory of a spare against a process with only a client.
 *
 * `--seconds N` is the length of one measurement (default 4), and `--rounds N` their number (default 3).
 */
import type { ChildProcess } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import Table from "cli-table3";
import { count, flags } from "../../scripts/arguments.ts";
import type { NodeOptions, Role } from "../../src/index.ts";
import { freeBlock } from "../../src/platform/node/ports.ts";
import { built } from "../../test/support/build.ts";
import { machineLine } from "../support/machine.ts";
import { Scratch, stop } from "../support/scratch.ts";
import { formatNumber, median } from "../support/statistics.ts";

const { values } = flags({
  options: { seconds: { type: "string", default: "4" }, rounds: { type: "string", default: "3" } },
});
const ms = 1_000 * count(values.seconds, "seconds");
const rounds = count(values.rounds, "rounds");
/** Divisible by three and by eight. */
const CALLERS = 240;
const PROGRAM = fileURLToPath(new URL("./replica.mjs", import.meta.url));

interface Status {
  readonly role: Role;
  readonly isLeader: boolean;
  readonly clientUrl: string;
}

function reply<T>(child: ChildProcess): Promise<T> {
  return new Promise((resolve, reject) => {
    const onExit = (code: number | null): void => reject(new Error(`a process has exited with ${code}`));
    child.once("exit", onExit).once("message", ({ result }: { readonly result: T }) => {
      child.off("exit", onExit);
      resolve(result);
    });
  });
}

function ask<T>(child: ChildProcess, command: string, options: object = {}): Promise<T> {
  child.send({ command, ...options });
  return reply(child);
}

built();
await using scratch = new Scratch("replicas");
const port = await freeBlock(3);
const peers = [0, 1, 2].map((i) => ({ name: `voter-${i}`, peerUrl: `ws://127.0.0.1:${port + i}` }));
let spares = 0;

async function start(options: NodeOptions | { readonly endpoints: readonly string[] }): Promise<ChildProcess> {
  const args = ["--expose-gc", PROGRAM, JSON.stringify(options)];
  const child = scratch.run(process.execPath, args, { stdio: ["ignore", "inherit", "inherit", "ipc"] });
  await reply(child);
  return child;
}

function startReplica(name: string, more: NodeOptions): Promise<ChildProcess> {
  return start({ name, peers, dir: join(scratch.dir, name), autopilot: true, ...more });
}

const startSpare = (): Promise<ChildProcess> =>
  startReplica(`spare-${++spares}`, { listenPeerUrl: "ws://127.0.0.1:0" });
const voters = await Promise.all(peers.map(({ name }) => startReplica(name, { listenClientUrl: "ws://127.0.0.1:0" })));
const statuses = (): Promise<Status[]> => Promise.all(voters.map((voter) => ask<Status>(voter, "status")));

async function medianPut(busy: "leader" | "follower"): Promise<number> {
  const chosen = voters[(await statuses()).findIndex(({ isLeader }) => isLeader === (busy === "leader"))]!;
  const others = voters.filter((voter) => voter !== chosen).map((voter) => ask<number[]>(voter, "latencies", { ms }));
  await ask(chosen, "busy", { ms });
  return median((await Promise.all(others)).flat());
}

/** The first half warms up the new processes. */
async function putsPerSecond(replicas: readonly ChildProcess[]): Promise<number> {
  const write = (): Promise<number[]> =>
    Promise.all(replicas.map((replica) => ask<number>(replica, "write", { ms, callers: CALLERS / replicas.length })));
  await write();
  return (await write()).reduce((a, b) => a + b);
}

async function megabytes(starting: Promise<ChildProcess>): Promise<number> {
  const child = await starting;
  const bytes = await ask<number>(child, "memory");
  await stop(child, "SIGKILL");
  return bytes / 1e6;
}

const samples: Readonly<Record<"leader" | "follower" | "three" | "eight" | "spare" | "client", number[]>> = {
  ...{ leader: [], follower: [], three: [] },
  ...{ eight: [], spare: [], client: [] },
};
for (let round = 1; round <= rounds; round++) {
  samples.three.push(await putsPerSecond(voters));
  const five = await Promise.all(Array.from({ length: 5 }, startSpare));
  samples.eight.push(await putsPerSecond([...voters, ...five]));
  await Promise.all(five.map((spare) => stop(spare, "SIGKILL")));
  for (const busy of ["follower", "leader"] as const) samples[busy].push(await medianPut(busy));
  samples.spare.push(await megabytes(startSpare()));
  samples.client.push(await megabytes(start({ endpoints: (await statuses()).map(({ clientUrl }) => clientUrl) })));
  const last = Object.entries(samples).map(([name, all]) => `${name} ${formatNumber(all.at(-1)!)}`);
  console.error(`round ${round} of ${rounds}: ${last.join(", ")}`);
}

const of = (name: keyof typeof samples): number => median(samples[name]);
const [busy, scale, memory] = [of("leader") / of("follower"), of("eight") / of("three"), of("spare") - of("client")];
const both = (one: keyof typeof samples, other: keyof typeof samples, unit: string): string =>
  `${formatNumber(of(one))} / ${formatNumber(of(other))} ${unit}`;
const verdict = (isMet: boolean): string => (isMet ? "met" : "MISSED");
const table = new Table({ head: ["", "medians", "result", "target", ""], style: { head: [], border: [] } });
table.push(
  [
    "put, busy leader / busy follower",
    both("leader", "follower", "ms"),
    `${formatNumber(busy)} x`,
    "<= 1.5 x",
    verdict(busy <= 1.5),
  ],
  [
    "puts, eight replicas / three",
    both("eight", "three", "per s"),
    `${formatNumber(scale)} x`,
    ">= 0.9 x",
    verdict(scale >= 0.9),
  ],
  [
    "memory, spare - client",
    both("spare", "client", "MB"),
    `${formatNumber(memory)} MB`,
    "<= 15 MB",
    verdict(memory <= 15),
  ],
);
console.log(`${machineLine()}\n${table}`);
