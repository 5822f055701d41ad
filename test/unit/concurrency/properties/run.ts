/** Runs a generated program on a simulated cluster. Throws if it violates a guarantee. */

import * as fc from "fast-check";
import { StoreError } from "../../../../src/base/errors.ts";
import { op } from "../../../../src/client/txn.ts";
import { sleep } from "../../../../src/platform/clock.ts";
import { budget } from "../../../support/budget.ts";
import { runDetailsOf } from "../../../support/run-details.ts";
import { testSeed } from "../../../support/seed.ts";
import { Holders } from "./holders.ts";
import { busyLoop, leaveIterator } from "./loops.ts";
import { type Machine, OWN_ERROR, Scene, TTL } from "./scene.ts";
import { SharedHolders } from "./shared-holders.ts";
import { type FaultStep, PROGRAMS, STM_KEYS, type Step } from "./steps.ts";
import { runStm, runWideStm, stmKey } from "./stm.ts";

export type PropertyName = keyof typeof PROGRAMS;

/** `QUORATE_RUNS` sets the number of programs for each property. */
const RUNS = Number(process.env.QUORATE_RUNS || budget(6, 30));
/** After an election, a lease has its whole TTL again, and an election timeout more. */
const LEASES_GONE_MS = TTL * 1_000 + 2_500;

export class Violation extends Error {}

export function checkProperty(name: PropertyName): Promise<fc.RunDetails<[readonly Step[], number]>> {
  const seeds = fc.noShrink(fc.integer({ min: 1, max: 1_000 }));
  return runDetailsOf<[readonly Step[], number]>(fc.property(PROGRAMS[name], seeds, runProgram), {
    seed: testSeed(),
    numRuns: RUNS,
    plugins: [fc.unbiased()],
  });
}

async function runProgram(steps: readonly Step[], seed: number): Promise<void> {
  const scene = await Scene.open(seed);
  const { world, cluster, machines, operator, violations } = scene;
  const settle = async (what: string, promise: Promise<unknown>): Promise<void> => {
    let isSettled = false;
    const settled = promise.finally(() => {
      isSettled = true;
    });
    settled.catch(() => {});
    scene.require(await world.until(() => isSettled || violations.length > 0, 200_000), `${what} never ends`);
    if (violations.length > 0) throw new Violation(violations[0]);
    await settled;
  };
  try {
    await settle("a call", start(scene, steps));
    await settle("the cluster's recovery", calm(scene));
    for (const check of scene.finalChecks) await settle("a check", (async () => check())());
    await settle("a check", checkLeftovers(scene));
    scene.require(cluster.failures.length === 0, `a member failed: ${cluster.failures[0]}`);
    if (violations.length > 0) throw new Violation(violations[0]);
  } finally {
    // After a violation, a function may still run under a lock. `close` waits for it, so the virtual clock must advance.
    for (const client of [operator, ...machines.map((machine) => machine.client)]) await world.settle(client.close());
    for (const name of cluster.names) cluster.kill(name, "process");
  }
}

async function start(scene: Scene, steps: readonly Step[]): Promise<void> {
  const holders = { exclusive: new Holders(scene), shared: new SharedHolders(scene) };
  let at = 0;
  const calls = steps.map(async (step, id) => {
    const machine = scene.machines[step.machine]!;
    at += step.afterMs;
    await sleep(machine.clock, at);
    await run(scene, holders, machine, step, id).catch((error: unknown) => {
      const isExpected = error === OWN_ERROR || (StoreError.is(error) && error.code !== "INTERNAL");
      scene.require(isExpected, `${step.kind} throws ${error instanceof Error ? error.stack : error}`);
    });
  });
  await Promise.all(calls);
}

async function run(
  scene: Scene,
  holders: { readonly exclusive: Holders; readonly shared: SharedHolders },
  machine: Machine,
  step: Step,
  id: number,
) {
  const { operator } = scene;
  switch (step.kind) {
    case "stm":
      return runStm(scene, machine, step, id);
    case "wide stm":
      return runWideStm(scene, machine, id);
    case "write":
      for (let i = 0; i < step.times; i++) {
        const puts = Array.from({ length: STM_KEYS }, (_, key) => op.put(stmKey(key), `write ${id}.${i}`));
        await operator
          .txn()
          .then(...puts)
          .commit();
      }
      return;
    case "compact":
      return operator.compact(scene.revision);
    case "hold":
      return holders.exclusive.hold(machine, step);
    case "share":
      return holders.shared.hold(machine, step);
    case "initializeOnce":
      return holders.exclusive.initializeOnce(machine, step);
    case "present":
      return holders.exclusive.present(machine, step, id);
    case "delete": {
      const [oldest] = (await operator.get(step.prefix, { prefix: true, sort: { by: "create" }, limit: 1 })).kvs;
      if (oldest === undefined) return;
      scene.deleted.add(oldest.createRevision);
      await (step.revoke ? operator.lease.revoke(oldest.lease) : operator.delete(oldest.key));
      return scene.onDeleted.get(oldest.createRevision)?.();
    }
    case "leave iterator":
      return leaveIterator(scene, machine, step);
    case "busy loop":
      return busyLoop(scene, machine, step, id);
    case "fault":
      return inject(scene, machine, step);
  }
}

async function inject(scene: Scene, machine: Machine, { fault, member, ms }: FaultStep): Promise<void> {
  const { cluster, world } = scene;
  const name = cluster.names[member]!;
  const partition = (one: string, others: readonly string[]) => {
    const links = others.flatMap((other) => [[one, other] as const, [other, one] as const]);
    for (const [from, to] of links) world.network.cut(from, to);
    return () => {
      for (const [from, to] of links) world.network.heal(from, to);
    };
  };
  scene.isDisturbed = true;
  const heal = {
    "partition member": () =>
      partition(
        name,
        cluster.names.filter((other) => other !== name),
      ),
    "partition client": () => partition(machine.name, cluster.names),
    "partition link": () => partition(machine.name, [name]),
    "pause client": () => scene.pause(machine.name),
    "crash member": () => {
      cluster.kill(name, "power loss");
      return () => cluster.start(name);
    },
  }[fault]();
  await sleep(world.clock, ms);
  heal();
}

/** Waits until the cluster serves again, lost sessions have expired, and the operator has seen every change. */
async function calm(scene: Scene): Promise<void> {
  const { operator, world } = scene;
  const call = { timeoutMs: 60_000 };
  await operator.get("calm", call);
  await sleep(world.clock, scene.isDisturbed ? 2 * LEASES_GONE_MS : 200);
  const { revision } = await operator.put("calm", "", call);
  while (scene.revision < revision) await sleep(world.clock, 10);
}

async function checkLeftovers(scene: Scene): Promise<void> {
  const { operator, cluster, world, machines } = scene;
  await sleep(world.clock, 200);
  for (const prefix of ["lock/", "once/", "services/"]) {
    scene.require((await operator.get(prefix, { prefix: true })).count === 0, `a key below ${prefix} is left`);
  }
  const watchers = [...cluster.servers.values()].reduce(
    (sum, server) => sum + server.metricSources().watches.watchers,
    0,
  );
  // One is the operator's.
  scene.require(watchers === 1, "a watch is left");
  scene.require(scene.listeners === 0, "a listener is left on a signal");
  for (const { client, clientClock } of machines) {
    await client.close();
    await sleep(world.clock, 0);
    scene.require(clientClock.pending.size === 0, "a timer is left after close()");
  }
  const hasLeases = async () => (await operator.lease.list()).leases.length > 0;
  if (await hasLeases()) await sleep(world.clock, LEASES_GONE_MS);
  scene.require(!(await hasLeases()), "a lease is left one TTL after close()");
}
