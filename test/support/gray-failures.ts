/** Slow machines, load and deploys for the scenarios of replicas. */
import { sleep, type Timer } from "../../src/platform/clock.ts";
import { outcome } from "./failure.ts";
import type { Rig } from "./replica-scenario.ts";

/** Puts with pauses between them, while the replica runs. Returns the growing list of the calls. */
export function keepWriting({ world: { clock }, replicas }: Rig, host: string, pauseMs = 500, bytes = 1) {
  const calls: { readonly ms: number; readonly result: string }[] = [];
  const replica = replicas.get(host);
  const value = new Uint8Array(bytes);
  const loop = async (): Promise<void> => {
    while (replicas.running.get(host) === replica) {
      const startedAt = clock.now();
      const result = await outcome(replica.client.put(`load/${host}`, value));
      calls.push({ result, ms: clock.now() - startedAt });
      await sleep(clock, pauseMs);
    }
  };
  void loop();
  return calls;
}

/** Sets the one-way delay between this host and all others. */
export function moveAway({ world }: Rig, host: string, ms: number): void {
  for (const other of world.hostNames) {
    world.network.delay(host, other, ms);
    world.network.delay(other, host, ms);
  }
}

/** Blocks the event loop of a host again and again. In between, the loop is free for `idleMs`. */
export function keepBusy({ world }: Rig, hostOf: () => string | undefined, busyMs: number, idleMs: number): Timer {
  return world.clock.every(busyMs + idleMs, () => {
    const name = hostOf();
    if (name === undefined) return;
    world.host(name).pause();
    world.clock.after(busyMs, () => world.host(name).resume());
  });
}

/** A rollout of Kubernetes. A new pod needs `startMs`. When it has been ready for `minReadyMs`, an old one is stopped. */
export async function rollOut(rig: Rig, stop: (old: string) => unknown, startMs = 2_000, minReadyMs = 1_000) {
  const { world, replicas } = rig;
  for (const old of [...replicas.running.keys()]) {
    await world.runFor(startMs);
    await rig.start([`new-${old}`]);
    await rig.until(() => rig.stateOf(`new-${old}`).isReady, 30_000);
    await world.runFor(minReadyMs);
    stop(old);
  }
}

export const transfersOf = ({ warnings }: Rig): string[] =>
  warnings.filter((line) => line.includes("transferring the leadership"));
