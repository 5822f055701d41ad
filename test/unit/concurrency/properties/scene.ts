/** The simulated cluster and machines on which one generated program runs, and what the oracles know of the run. */

import { getEventListeners } from "node:events";
import { Client } from "../../../../src/client/client.ts";
import { SnapshotStream } from "../../../../src/client/snapshot.ts";
import { op } from "../../../../src/client/txn.ts";
import type { WatchEvent } from "../../../../src/client/watch.ts";
import type { WaitOptions } from "../../../../src/concurrency/call-context.ts";
import { type Clock, fixedRateTimer, sleep, type Timer } from "../../../../src/platform/clock.ts";
import { silent } from "../../../../src/platform/log.ts";
import { MAX_FRAME_BYTES, SimulatedCluster } from "../../../../src/testing/cluster.ts";
import type { SimulatedWorld } from "../../../../src/testing/world.ts";
import { connectChannel } from "../../../../src/transport/channel/client-channel.ts";
import { type Limit, MACHINES } from "./steps.ts";

export const TTL = 3;
/** The number of keys below `jobs/`. */
export const JOBS = 24;

/** Counts the timers that have neither fired nor been cancelled. */
class CountingClock implements Clock {
  readonly pending = new Set<Timer>();
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  now = (): number => this.#clock.now();
  wallNow = (): number => this.#clock.wallNow();
  defer = (callback: () => void): void => this.#clock.defer(callback);
  every = (ms: number, callback: () => void): Timer => fixedRateTimer(this, ms, callback);

  after(ms: number, callback: () => void): Timer {
    const timer = this.#clock.after(ms, () => {
      this.pending.delete(timer);
      callback();
    });
    this.pending.add(timer);
    return {
      cancel: () => {
        this.pending.delete(timer);
        timer.cancel();
      },
    };
  }
}

export interface Machine {
  readonly name: string;
  readonly client: Client;
  /** The application's own timers. They stop while the machine is paused. */
  readonly clock: Clock;
  readonly clientClock: CountingClock;
}

export class Scene {
  readonly cluster: SimulatedCluster;
  readonly world: SimulatedWorld;
  readonly machines: Machine[] = [];
  /** A client that is exempt from faults. */
  operator!: Client;
  /** Every change of the store, as the operator's watch has reported it. */
  readonly events: WatchEvent[] = [];
  readonly violations: string[] = [];
  /** Checks that run when all faults are healed and the cluster has recovered. */
  readonly finalChecks: (() => void | Promise<void>)[] = [];
  /** Keys that the operator has deleted, or is about to, by their create revision. */
  readonly deleted = new Set<number>();
  /** Runs when the operator has the response to a deletion. */
  readonly onDeleted = new Map<number, () => void>();
  /** True from the first fault or busy loop on. Until then, a response takes only a few milliseconds. */
  isDisturbed = false;
  readonly #signals: AbortSignal[] = [];
  readonly #pauses = new Map<string, number>();
  readonly #resumedAt = new Map<string, number>();

  private constructor(cluster: SimulatedCluster) {
    this.cluster = cluster;
    this.world = cluster.world;
  }

  static async open(seed: number): Promise<Scene> {
    const scene = new Scene(await SimulatedCluster.open({ seed }));
    const { cluster, world } = scene;
    scene.operator = await cluster.client("operator");
    for (let i = 0; i < MACHINES; i++) scene.machines.push(await scene.#machine(`app${i}`, i > 0));
    const jobs = Array.from({ length: JOBS }, (_, i) => op.put(`jobs/${i}`, "0"));
    await world.settle(
      scene.operator
        .txn()
        .then(...jobs)
        .commit(),
    );
    // Connect first, so that short delays fall between the requests of a call.
    await world.settle(Promise.all(scene.machines.map(({ client, name }) => client.put(`ready/${name}`, ""))));
    void scene.#record();
    return scene;
  }

  async #machine(name: string, preferLeader: boolean): Promise<Machine> {
    const { clock, random, network } = this.world.host(name).boot();
    const clientClock = new CountingClock(clock);
    const client = await Client.open({
      SnapshotStream,
      clock: clientClock,
      random,
      holder: name,
      preferLeader,
      endpoints: this.cluster.names.map(SimulatedCluster.clientUrl),
      dial: async (endpoint, timeoutMs, signal) => {
        const connection = await network.dial(endpoint, { maxFrameBytes: MAX_FRAME_BYTES, timeoutMs });
        return connectChannel(connection, { clock: clientClock, log: silent, timeoutMs, signal });
      },
    });
    return { name, client, clock, clientClock };
  }

  async #record(): Promise<void> {
    try {
      for await (const { events } of this.operator.watch("", { prefix: true, startRevision: 1 })) {
        this.events.push(...events);
      }
    } catch (error) {
      if (!this.operator.host.closed.aborted) this.violations.push(`the operator's watch failed: ${error}`);
    }
  }

  /** The newest revision in `events`. */
  get revision(): number {
    return this.events.at(-1)?.kv.modRevision ?? 1;
  }

  require(holds: boolean, violation: string): void {
    if (!holds) this.violations.push(violation);
  }

  /** The options with which a caller gives up as `limit` says. Without a limit, its signal never aborts. */
  optionsOf({ clock }: Machine, limit: Limit): WaitOptions {
    const abort = new AbortController();
    this.#signals.push(abort.signal);
    if (limit?.by === "abort") clock.after(limit.ms, () => abort.abort());
    return { signal: abort.signal, timeoutMs: limit?.by === "timeout" ? limit.ms + 1 : undefined };
  }

  /** Listeners on the signals of `optionsOf` that have not aborted. */
  get listeners(): number {
    return this.#signals.reduce((sum, signal) => sum + getEventListeners(signal, "abort").length, 0);
  }

  /** True if the machine's event loop has been running for a moment, so that its overdue timers have fired. */
  isRunning(name: string): boolean {
    return !this.world.host(name).paused && this.world.clock.now() > (this.#resumedAt.get(name) ?? 0) + 1;
  }

  /** Pauses a machine. Pauses may overlap. Returns the function that ends this one. */
  pause(name: string): () => void {
    this.isDisturbed = true;
    this.#pauses.set(name, (this.#pauses.get(name) ?? 0) + 1);
    this.world.host(name).pause();
    return () => {
      this.#pauses.set(name, this.#pauses.get(name)! - 1);
      if (this.#pauses.get(name)! > 0) return;
      this.#resumedAt.set(name, this.world.clock.now());
      this.world.host(name).resume();
    };
  }

  /**
   * Simulates synchronous work: time passes, and nothing else runs on the machine. Its event loop runs again only if the
   * caller does not compute again before its next real wait.
   */
  async compute(name: string, ms: number): Promise<void> {
    const resume = this.pause(name);
    await sleep(this.world.clock, ms);
    this.world.clock.defer(resume);
  }
}

/** Sleeps on the machine, but not after `signal` has aborted. */
export function work({ clock }: Machine, ms: number, signal: AbortSignal): Promise<void> {
  const over = Promise.withResolvers<void>();
  clock.after(ms, over.resolve);
  if (signal.aborted) over.resolve();
  signal.addEventListener("abort", () => over.resolve(), { once: true });
  return over.promise;
}

/** The exception of the application's own function. */
export const OWN_ERROR = new Error("the application's own error");
