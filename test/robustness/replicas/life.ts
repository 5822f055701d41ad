/** The scenario "life": one cluster goes through each event in the life of a replica, and at last loses its quorum. */
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import type { Platform, Replica } from "./platform.ts";
import { hasFlags, type Run } from "./run.ts";

export async function life(run: Run): Promise<void> {
  for (const part of [startAndScale, loseReplicas, deploy, loseQuorum]) await part(run);
}

/** Scaling in stops voters first, which is the worst order. */
async function scaleTo({ platform, progress }: Run, count: number): Promise<void> {
  await Promise.all(Array.from({ length: Math.max(0, count - platform.replicas.length) }, () => platform.startReady()));
  while (platform.replicas.length > count) await platform.stop(platform.leader ?? platform.replicas[0]!);
  await platform.settled(Math.min(count, 3));
  await progress();
}

const follower = (platform: Platform): Replica => platform.voters.find((voter) => voter !== platform.leader)!;

async function startAndScale(run: Run): Promise<void> {
  const { platform, load, step, progress, allHaveFlags } = run;
  await step("a replica responds to its health check before there is a cluster", async () => {
    const first = await platform.start();
    assert.equal((await first.call("GET", "/healthz")).status, 200);
    await platform.until("it waits for the bootstrap command", () => first.probe?.role === "waiting");
    await platform.bootstrap(first);
    await platform.settled(1);
  });
  await step("replicas start far apart, and a standby's own client puts, watches and locks", async () => {
    const second = await platform.startReady();
    await platform.until("the second replica is a standby", () => second.probe?.role === "standby");
    await progress(() => load.served.standby);
    await allHaveFlags();
    await scaleTo(run, 3);
  });
  await step("scale 3 -> 5 -> 8 -> 2 -> 3", async () => {
    for (const count of [5, 8, 2, 3]) await scaleTo(run, count);
    assert.ok(load.served.spare > 0);
  });
}

async function loseReplicas({ platform, step, progress }: Run): Promise<void> {
  await step("the leader is killed, and returns with an empty disk", async () => {
    const leader = platform.leader!;
    await platform.stop(leader, "SIGKILL");
    rmSync(leader.machine.dir, { recursive: true });
    await platform.startReady(leader.machine);
    await platform.settled(3);
  });
  await step("a voter is killed, and returns with its disk under a new name and address", async () => {
    const voter = follower(platform);
    await platform.stop(voter, "SIGKILL");
    await platform.startReady({ ...platform.newMachine(), dir: voter.machine.dir });
    await platform.settled(3);
  });
  await platform.stop(follower(platform), "SIGKILL");
  const shared = platform.newMachine();
  const processes = (): readonly Replica[] => platform.replicas.filter(({ machine }) => machine === shared);
  await step("four processes start with one directory and one peer port, as under pm2", async () => {
    await Promise.all([1, 2, 3, 4].map(() => platform.startReady(shared)));
  });
  await step("the leader's application is 80 % busy, then blocked for 3 s: no election", async () => {
    const leader = platform.leader!;
    const seen = platform.events.length;
    await leader.ask({ blockMs: 100, idleMs: 25, times: 40 });
    await leader.ask({ blockMs: 3_000, idleMs: 0, times: 1 });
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

async function deploy({ platform, step, allHaveFlags }: Run): Promise<void> {
  await step("a rolling deploy: each replica gets a new name, a new address and an empty disk", async () => {
    for (const old of platform.replicas) {
      await platform.startReady();
      await platform.stop(old);
    }
    await platform.settled(3);
    await allHaveFlags();
    const last = () => platform.events.findLast(({ event }) => event.startsWith("heartbeat"));
    const leads = ({ label }: Replica) => last()?.process === label && last()?.event === "heartbeat started";
    await platform.until("a new replica runs the leader's task", () => platform.replicas.some(leads));
  });
}

async function loseQuorum(run: Run): Promise<void> {
  const { platform, load, step, allHaveFlags } = run;
  await scaleTo(run, 4);
  const known = await allHaveFlags();
  const survivor = follower(platform);
  const killed = platform.voters.filter((voter) => voter !== survivor);
  const saysSo = ({ probe }: Replica): boolean => probe?.isReady === false && /quorum/.test(probe.reason ?? "");
  await step("two voters are killed at once, under load: the cluster stops and says so", async () => {
    load.mayFail = true;
    await Promise.all(killed.map((voter) => platform.signal(voter, "SIGKILL")));
    void load.stop();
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
    await load.stop();
    await Promise.all(killed.map(({ machine }) => platform.startReady(machine)));
    await platform.settled(3);
    await run.requireAllWrites();
  });
}
