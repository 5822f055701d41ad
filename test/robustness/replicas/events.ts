/** What platforms do every day. Each scenario begins with a cluster under load, which must then serve without an operator. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Deployment } from "./deployment.ts";
import type { Platform, Replica } from "./platform.ts";
import type { Run } from "./run.ts";

interface Event {
  readonly what: string;
  /** The zone of each replica at the start, or their number. */
  readonly replicas: number | readonly string[];
  readonly megabytes?: number;
  /** Calls may fail meanwhile, for example because a killed process holds a lock. */
  readonly crashes?: boolean;
  /** How many running replicas vote afterwards, at least. Default 3. */
  readonly voters?: number;
  readonly prepare?: (platform: Platform) => void;
  readonly act: (platform: Platform) => Promise<unknown>;
}

const scenario =
  ({ what, replicas, megabytes, crashes = false, voters = 3, prepare, act }: Event) =>
  async (run: Run): Promise<void> => {
    const { platform, load, step } = run;
    const zones = typeof replicas === "number" ? Array.from({ length: replicas }, () => undefined) : replicas;
    const start = (zone: string | undefined): Promise<Replica> => platform.startReady(platform.newMachine(zone));
    prepare?.(platform);
    await step(`${zones.length} replicas start`, async () => {
      const first = await Promise.all(zones.slice(0, 3).map((zone) => platform.start(platform.newMachine(zone))));
      await platform.bootstrap(first[0]!);
      await platform.until("they are ready", () => platform.ready.length === first.length);
      await Promise.all(zones.slice(3).map(start));
      await platform.settled(zones.length < 3 ? 1 : 3);
      if (megabytes !== undefined) await platform.leader!.ask({ megabytes });
    });
    load.mayFail = crashes;
    await step(what, async () => {
      await act(platform);
      await platform.settled(voters);
      await run.progress();
    });
    await run.requireAllWrites();
  };

export const stopAll = (platform: Platform, replicas: readonly Replica[], graceMs?: number): Promise<unknown> =>
  Promise.all(replicas.map((replica) => platform.stop(replica, "SIGTERM", graceMs)));
export const startMore = (platform: Platform, count: number): Promise<Replica[]> =>
  Promise.all(Array.from({ length: count }, () => platform.startReady()));

async function rollOut(platform: Platform, old: ConstructorParameters<typeof Deployment>[1] = {}): Promise<void> {
  const deployment = new Deployment(platform, old);
  await deployment.rollOut({});
  await deployment.idle();
}

const rollout = (replicas: number): Event => ({
  what: "Kubernetes' default rollout",
  replicas,
  act: rollOut,
  voters: replicas < 3 ? 1 : 3,
});

/** All at once, and the replicas with the data first, which is the worst choice. */
const scaleDown = (from: number, to: number): Event => ({
  what: `scale down to ${to}`,
  replicas: from,
  voters: to < 3 ? 1 : 3,
  act(platform) {
    const rank = ({ probe }: Replica): number => ["voter", "standby", "spare"].indexOf(probe!.role);
    return stopAll(platform, platform.replicas.toSorted((a, b) => rank(a) - rank(b)).slice(0, from - to));
  },
});

/** One request never ends, and a keep-alive connection always has the next one waiting. */
export function keepBusy({ machine, port }: Replica): void {
  const open = () => connect(port!, machine.address).on("error", () => {});
  open().write("PUT /flags/slow HTTP/1.1\r\nHost: web\r\nContent-Length: 4\r\n\r\ntr");
  const busy = open();
  const ask = (): unknown => busy.write("GET /balances/ada HTTP/1.1\r\nHost: web\r\n\r\n");
  busy.on("data", ask);
  ask();
}

/** Waits until no zone has two voters, and kills all replicas of the leader's zone, or of this one. */
async function loseZone(platform: Platform, lost?: string): Promise<void> {
  const zones = (): number => new Set(platform.voters.map(({ machine }) => machine.zone)).size;
  await platform.until("the voters are in three zones", () => zones() === 3 && platform.voters.length === 3);
  await platform.settled(3);
  const zone = lost ?? platform.leader!.machine.zone;
  const victims = platform.replicas.filter(({ machine }) => machine.zone === zone);
  await Promise.all(victims.map((replica) => platform.signal(replica, "SIGKILL")));
}

const TABLE: Readonly<Record<string, Event>> = {
  "open-requests": {
    what: "a rollout, while each pod has an open request and a busy connection until it is killed",
    replicas: 4,
    async act(platform) {
      platform.replicas.forEach(keepBusy);
      await rollOut(platform, { graceMs: 5_000 });
    },
  },
  "all-voters-close": {
    what: "all voters close beside ready replicas",
    replicas: 6,
    act: (platform) => stopAll(platform, platform.voters),
  },
  "slow-copy": {
    what: "a default rollout, in which each copy takes 25 s",
    replicas: 3,
    megabytes: 10,
    prepare: (platform) => platform.useProxies(),
    async act(platform) {
      platform.bytesPerSecond = 400_000;
      const startedAt = performance.now();
      await rollOut(platform);
      assert.ok(performance.now() - startedAt > 3 * 20_000, "the copies were not slow");
    },
  },
  "two-evicted": {
    what: "two of three pods are evicted, and replaced 3 s later",
    replicas: 3,
    act: (platform) =>
      Promise.all([stopAll(platform, platform.voters.slice(1)), sleep(3_000).then(() => startMore(platform, 2))]),
  },
  "two-crashes": {
    what: "two voters crash 20 s apart",
    replicas: 5,
    crashes: true,
    async act(platform) {
      const { leader, voters } = platform;
      await platform.signal(leader!, "SIGKILL");
      await sleep(20_000);
      await platform.signal(voters.find((voter) => voter !== leader)!, "SIGKILL");
    },
  },
  "crashing-release": {
    what: "a release crashes after a minute, and is rolled back while one old replica still runs",
    replicas: 4,
    crashes: true,
    async act(platform) {
      const good = {};
      const deployment = new Deployment(platform, good);
      await deployment.rollOut({ crashAfterMs: 60_000 }, 1);
      await platform.until("the release crashes", () => platform.events.some(({ event }) => event === "killed"));
      await deployment.rollOut(good);
      await deployment.idle();
    },
  },
  "node-dies": {
    what: "the node dies on which the first voters have started",
    replicas: ["a", "a", "a", "b", "c"],
    crashes: true,
    voters: 2,
    act: (platform) => loseZone(platform, "a"),
  },
  "zone-lost": {
    what: "one of three zones is lost",
    replicas: ["a", "b", "c", "a", "b", "c"],
    crashes: true,
    act: (platform) => loseZone(platform),
  },
  "hung-disk": {
    what: "the disk of a voter hangs",
    replicas: 4,
    crashes: true,
    async act(platform) {
      const victim = platform.voters.find((voter) => voter !== platform.leader)!;
      writeFileSync(`${victim.machine.dir}.hung`, "");
      await platform.until("it has lost its vote", () => victim.probe?.role === "spare");
    },
  },
  "rollout-2": rollout(2),
  "rollout-3": rollout(3),
  "rollout-4": rollout(4),
  "rollout-10": rollout(10),
  "scale-10-3": scaleDown(10, 3),
  "scale-6-2": scaleDown(6, 2),
  "scale-3-1": scaleDown(3, 1),
  "blue-green": {
    what: "blue/green with 200 MB, and a grace period of 3 s",
    replicas: 3,
    megabytes: 200,
    async act(platform) {
      const blue = platform.replicas;
      await startMore(platform, 3);
      await stopAll(platform, blue, 3_000);
    },
  },
  "full-stop": {
    what: "all replicas stop at once, and start again with their volumes",
    replicas: 5,
    crashes: true,
    async act(platform) {
      const { replicas } = platform;
      // Docker's grace period is half of closeTimeoutMs. So a replica that waits for a successor is killed.
      await stopAll(platform, replicas, 10_000);
      assert.ok(!platform.events.some(({ event }) => event === "killed"), "the stop was not quick");
      await Promise.all(replicas.map(({ machine }) => platform.startReady(machine)));
    },
  },
};

export const EVENTS = Object.fromEntries(Object.entries(TABLE).map(([name, event]) => [name, scenario(event)]));
