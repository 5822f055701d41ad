/** Runs the steps that loop over an iterator or poll an embedded member. */

import { ConfigWatcher } from "../../../../src/concurrency/config-watcher.ts";
import { observeElection } from "../../../../src/concurrency/locks/election.ts";
import { type Clock, sleep } from "../../../../src/platform/clock.ts";
import { inProcessClient } from "../../../support/in-process-client.ts";
import { JOBS, type Machine, type Scene, TTL } from "./scene.ts";
import type { BusyStep, LeaveStep } from "./steps.ts";

const ROUND_MS = 20;
/** A timer that is due fires within this many rounds of a busy loop. */
const ROUNDS_MAX = 4;

const watchJobs = ({ client }: Machine) => ConfigWatcher.open(client, "jobs/", (value) => value, { prefix: true });

export async function leaveIterator(scene: Scene, machine: Machine, { source, ms }: LeaveStep): Promise<void> {
  const { client, clock } = machine;
  const { signal } = scene.optionsOf(machine, undefined);
  await using config = source === "updates" ? await watchJobs(machine) : undefined;
  const iterator: AsyncIterableIterator<unknown> = await {
    watch: () => client.watch("lock/", { prefix: true, signal }),
    list: () => client.list("jobs/", { signal }),
    observeElection: () => observeElection(client, "lock", { signal }),
    updates: () => config!.updates(),
    keepAlive: async () => client.lease.keepAlive((await client.lease.grant(TTL)).id, { signal }),
    snapshot: () => client.snapshot({ signal }),
  }[source]();
  const reading = (async () => {
    for await (const _ of iterator);
  })().catch(() => {});
  await sleep(clock, ms);
  let hasEnded = false;
  void Promise.all([iterator.return!(), reading]).then(() => {
    hasEnded = true;
  });
  await sleep(clock, 0.1);
  scene.require(hasEnded || !scene.isRunning(machine.name), `return() does not end ${source}`);
}

export async function busyLoop(scene: Scene, machine: Machine, { source }: BusyStep, id: number): Promise<void> {
  const { client, clock, name } = machine;
  if (source === "list") await compute(scene, name, clock, source, client.list("jobs/"));
  else if (source === "updates") {
    await using config = await watchJobs(machine);
    await compute(scene, name, clock, source, config.updates());
  } else if (source === "watch") {
    await using watch = client.watch(`busy/${id}`, { startRevision: (await client.get("busy")).revision + 1 });
    // The reader falls behind, so its batches are buffered.
    for (let i = 0; i < JOBS; i++) await client.put(`busy/${id}`, "");
    await compute(scene, name, clock, source, watch, 2 * ROUNDS_MAX);
  } else {
    const server = scene.cluster.server("n1");
    if (server === undefined) return;
    const host = scene.world.host("n1");
    const { boots } = host;
    const polls = async function* () {
      while (host.up && host.boots === boots) {
        // A new client in each round, as in `node.client().get()`.
        await using own = inProcessClient({
          clock: server.clock,
          random: client.host.random,
          channel: server.channel(),
        });
        yield source === "embedded get" ? await own.get("jobs/0", { serializable: true }) : await own.status("");
      }
    };
    // If the member is killed, its loop never resumes.
    await Promise.race([compute(scene, "n1", server.clock, source, polls()), sleep(scene.world.clock, 2_000)]);
  }
}

async function compute(
  scene: Scene,
  machine: string,
  clock: Clock,
  name: string,
  source: AsyncIterable<unknown>,
  rounds: number = JOBS,
): Promise<void> {
  const { boots } = scene.world.host(machine);
  let round = 0;
  let starved = 0;
  // A watch may deliver all changes in fewer batches than there are rounds.
  const idle = clock.after(2_000, () => void source[Symbol.asyncIterator]().return?.());
  for await (const _ of source) {
    if (starved++ === 0) clock.after(1, () => (starved = 0));
    const isAlive = scene.world.host(machine).up && scene.world.host(machine).boots === boots;
    if (!isAlive || ++round === rounds) break;
    scene.require(starved <= ROUNDS_MAX, `a loop over ${name} starves the timers`);
    await scene.compute(machine, ROUND_MS);
  }
  idle.cancel();
}
