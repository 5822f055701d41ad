/**
 * `npm run test:replicas`: runs examples/web-service as real processes, under load, through each event in the life of a
 * replica. Nothing changes the membership but the autopilot. The run fails if an acknowledged write is lost, if a lock
 * has two holders, or if a call fails while there is a quorum. It needs Linux, and a machine that is otherwise idle.
 */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { loadavg } from "node:os";
import { join, resolve } from "node:path";
import { flags } from "../../../scripts/arguments.ts";
import { built } from "../../support/build.ts";
import { freeBlock } from "../../support/ports.ts";
import { overlappingHolders } from "./checks.ts";
import { Load } from "./load.ts";
import { Platform, type Replica } from "./platform.ts";

flags({ options: {} });
built();
mkdirSync(".jepsen", { recursive: true });
const root = mkdtempSync(resolve(".jepsen/replicas-"));
const platform = new Platform(root, await freeBlock(1));
const load = new Load(platform);
const begun = performance.now();
const secondsSince = (time: number): string => ((performance.now() - time) / 1_000).toFixed(1);

// On an overloaded machine, calls time out although the cluster is correct. So the log records each stall of the machine.
setInterval(async () => {
  const startedAt = performance.now();
  await writeFile(join(root, "probe"), "probe", { flush: true }).catch(() => {});
  const ms = Math.round(performance.now() - startedAt);
  if (ms > 1_000) platform.note(`the test's own fsync took ${ms} ms, at a load average of ${loadavg()[0]}`);
}, 500).unref();

/** Waits for more successful calls, so that no step passes on a cluster that has stalled. */
function progress(count: () => number = () => load.calls): Promise<void> {
  const goal = count() + 20;
  return platform.until("calls succeed", () => count() >= goal);
}

async function step(what: string, act: () => Promise<void>): Promise<void> {
  const [startedAt, before] = [performance.now(), load.calls];
  platform.note(`--- ${what}`);
  load.slowestMs = 0;
  await act();
  if (!load.isQuorumLost) await progress();
  const violations = [...platform.problems, ...overlappingHolders(platform.events)];
  if (violations.length > 0) throw new Error([`${what}:`, ...violations].join("\n  "));
  const slowest = load.isQuorumLost ? "" : `, the slowest in ${load.slowestMs} ms`;
  console.log(`ok  ${what} (${secondsSince(startedAt)} s, ${load.calls - before} calls${slowest})`);
}

/** Scaling in stops voters first, which is the worst order. */
async function scaleTo(count: number): Promise<void> {
  await Promise.all(Array.from({ length: Math.max(0, count - platform.replicas.length) }, () => platform.startReady()));
  while (platform.replicas.length > count) await platform.stop(platform.leader ?? platform.replicas[0]!);
  await platform.settled(Math.min(count, 3));
  await progress();
}

async function hasFlags(replica: Replica, names: readonly string[]): Promise<boolean> {
  const { body } = await replica.call<Record<string, boolean>>("GET", "/flags");
  return names.every((name) => body[name] === true);
}

/** The replicas serve flags from their watches, so this also shows that no watch has missed an event. */
async function allHaveFlags(): Promise<readonly string[]> {
  const names = [...load.flags];
  for (const replica of platform.replicas) {
    await platform.until(`${replica.label} has all acknowledged flags`, () => hasFlags(replica, names));
  }
  return names;
}

const follower = (): Replica => platform.voters.find((voter) => voter !== platform.leader)!;

async function startAndScale(): Promise<void> {
  await step("a replica responds to its health check before there is a cluster", async () => {
    const first = await platform.start();
    assert.equal((await first.call("GET", "/healthz")).status, 200);
    await platform.until("it waits for the bootstrap hook", () => first.probe?.role === "waiting");
    mkdirSync(platform.sharedDir);
    await platform.settled(1);
  });
  await step("replicas start far apart, and a learner's own client puts, watches and locks", async () => {
    const second = await platform.startReady();
    await platform.until("the second replica is a learner", () => second.probe?.role === "joining");
    await progress(() => load.served.joining);
    await allHaveFlags();
    await scaleTo(3);
  });
  await step("scale 3 -> 5 -> 8 -> 2 -> 3", async () => {
    for (const count of [5, 8, 2, 3]) await scaleTo(count);
    assert.ok(load.served.spare > 0);
  });
}

async function loseReplicas(): Promise<void> {
  await step("the leader is killed, and returns with an empty disk", async () => {
    const leader = platform.leader!;
    await platform.stop(leader, "SIGKILL");
    rmSync(leader.machine.dir, { recursive: true });
    await platform.startReady(leader.machine);
    await platform.settled(3);
  });
  await step("a voter is killed, and returns with its disk under a new name and address", async () => {
    const voter = follower();
    await platform.stop(voter, "SIGKILL");
    await platform.startReady({ ...platform.newMachine(), dir: voter.machine.dir });
    await platform.settled(3);
  });
  // The autopilot swaps a silent voter after 30 seconds. The next two steps use that time.
  await platform.stop(follower(), "SIGKILL");
  const shared = platform.newMachine();
  const processes = (): readonly Replica[] => platform.replicas.filter(({ machine }) => machine === shared);
  await step("four processes start with one directory and one peer port, as under pm2", async () => {
    await Promise.all([1, 2, 3, 4].map(() => platform.startReady(shared)));
  });
  await step("the leader's application is 80 % busy, then blocked for 3 s: no election", async () => {
    const leader = platform.leader!;
    const seen = platform.events.length;
    await leader.block({ blockMs: 100, idleMs: 25, times: 40 });
    await leader.block({ blockMs: 3_000, idleMs: 0, times: 1 });
    await progress();
    assert.equal(platform.leader?.label, leader.label);
    // An election would make the other voter unready for a moment.
    const voters = platform.voters.filter(({ machine }) => machine !== shared).map(({ label }) => label);
    const unready = platform.events.slice(seen).filter((e) => e.isReady === false && voters.includes(e.process));
    assert.deepEqual(unready, []);
  });
  await step("a killed voter never returns, and a replica with a new name and an empty disk gets its vote", () =>
    platform.settled(3),
  );
  await step("the process that has the shared directory exits, twice, and another takes over", async () => {
    for (const signal of ["SIGTERM", "SIGKILL"] as const) {
      await platform.stop(processes().find(({ probe }) => probe?.role === "voter")!, signal);
      await platform.settled(3);
    }
    await platform.stop(processes().find(({ probe }) => probe?.role === "spare")!);
  });
}

async function deploy(): Promise<void> {
  await step("a rolling deploy: each replica gets a new name, a new address and an empty disk", async () => {
    for (const old of platform.replicas) {
      await platform.startReady();
      await platform.stop(old);
    }
    await platform.settled(3);
    await allHaveFlags();
    const lastOfCron = () => platform.events.findLast(({ event }) => event.startsWith("cron"));
    const runsCron = ({ label }: Replica) => lastOfCron()?.process === label && lastOfCron()?.event === "cron started";
    await platform.until("a new replica runs the cron job", () => platform.replicas.some(runsCron));
  });
}

async function loseQuorum(): Promise<void> {
  await scaleTo(4);
  const known = await allHaveFlags();
  const survivor = follower();
  const killed = platform.voters.filter((voter) => voter !== survivor);
  const saysSo = ({ probe }: Replica): boolean => probe?.isReady === false && /quorum/.test(probe.reason ?? "");
  let stopped: Promise<void> | undefined;
  await step("two voters are killed at once, under load: the cluster stops and says so", async () => {
    load.isQuorumLost = true;
    await Promise.all(killed.map((voter) => platform.signal(voter, "SIGKILL")));
    stopped = load.stop();
    const puts = platform.replicas.map((replica) => replica.call("PUT", "/flags/without-quorum", "true"));
    // An empty replica must not bootstrap a second cluster.
    await platform.start();
    await platform.until("each replica says that the quorum is lost", () => platform.replicas.every(saysSo));
    for (const { status } of await Promise.all(puts)) assert.equal(status, 503);
    console.log(`    ${survivor.label}: ${survivor.probe!.reason}`);
  });
  await step("a voter restarts without a quorum, and serves the flags from its own disk", async () => {
    await platform.signal(survivor, "SIGKILL");
    const again = await platform.start(survivor.machine);
    await platform.until("it serves the flags", () => hasFlags(again, known));
    assert.deepEqual(platform.ready, []);
  });
  await step("the voters return: every acknowledged write is there", async () => {
    await stopped;
    await Promise.all(killed.map(({ machine }) => platform.startReady(machine)));
    await platform.settled(3);
    await allHaveFlags();
    assert.deepEqual(await load.lostDeposits(platform.replicas[0]!), []);
  });
}

try {
  for (const part of [startAndScale, loseReplicas, deploy, loseQuorum]) await part();
  const holds = platform.events.filter(({ event }) => event.endsWith(" started")).length;
  console.log(
    `PASS in ${secondsSince(begun)} s: ${load.calls} calls, none failed while there was a quorum; ` +
      `${holds} lock holders, never two at once; no acknowledged write lost`,
  );
} catch (error) {
  console.error(
    `FAIL ${(error as Error).message}\nThe log and the data directories are in ${root}, see ${join(root, "log")}`,
  );
  process.exitCode = 1;
}
await platform.killAll();
await load.stop();
if (process.exitCode !== 1) rmSync(root, { recursive: true, maxRetries: 5 });
process.exit();
