/** Runs the steps that hold a semaphore, a read lock or several names, and checks their guarantees. */
import { StoreError } from "../../../../src/base/errors.ts";
import type { SharedLockHandle } from "../../../../src/concurrency/locks/handle.ts";
import { tryAcquireLock, withLock } from "../../../../src/concurrency/locks/lock.ts";
import {
  tryAcquireReadLock,
  tryAcquireSemaphore,
  withReadLock,
  withSemaphore,
} from "../../../../src/concurrency/locks/shared-lock.ts";
import type { Compare } from "../../../../src/protocol/requests.ts";
import { type Machine, OWN_ERROR, type Scene, TTL, work } from "./scene.ts";
import type { ShareStep } from "./steps.ts";

type Handle = SharedLockHandle<readonly Compare[]>;

export class SharedHolders {
  readonly #scene: Scene;
  readonly #all: { readonly step: ShareStep; readonly machine: string; readonly lock: Handle }[] = [];

  constructor(scene: Scene) {
    this.#scene = scene;
  }

  async hold(machine: Machine, step: ShareStep): Promise<void> {
    const scene = this.#scene;
    const { client } = machine;
    const { names, permits, weight, holdMs, throws, limit } = step;
    const options = { ...scene.optionsOf(machine, limit), ttl: TTL };
    let hasRun = false;
    const job = async (lock: Handle): Promise<void> => {
      hasRun = true;
      this.#acquired(machine, step, lock);
      await work(machine, holdMs, lock.signal);
      const hasReason = scene.isDisturbed || scene.deleted.has(lock.token) || options.signal?.aborted === true;
      scene.require(!lock.signal.aborted || hasReason, "a holder lost its lock without a reason");
      if (throws) throw OWN_ERROR;
    };
    if (step.tries) {
      await using lock = await (permits === undefined
        ? tryAcquireLock(client, names, options)
        : permits === Infinity
          ? tryAcquireReadLock(client, names, options)
          : tryAcquireSemaphore(client, names, permits, { ...options, weight }));
      if (lock !== undefined) await job(lock);
      return;
    }
    await (permits === undefined
      ? withLock(client, names, job, options)
      : permits === Infinity
        ? withReadLock(client, names, job, options)
        : withSemaphore(client, names, permits, job, { ...options, weight })
    ).catch((error: unknown) => {
      const isRejected = StoreError.is(error) && error.outcome === "rejected";
      scene.require(!hasRun || !isRejected, 'a call says "rejected" although its function has run');
      throw error;
    });
  }

  #acquired(machine: Machine, step: ShareStep, lock: Handle): void {
    const scene = this.#scene;
    const knows = (holder: { readonly machine: string; readonly lock: Handle }): boolean =>
      scene.isRunning(holder.machine) && !scene.deleted.has(holder.lock.token) && !holder.lock.signal.aborted;
    const holder = { step, machine: machine.name, lock };
    for (const name of knows(holder) ? step.names : []) {
      const others = this.#all.filter((other) => other.step.names.includes(name) && knows(other));
      const taken = [...others, holder].reduce((sum, { step }) => sum + (step.weight ?? 1), 0);
      scene.require(taken <= (step.permits ?? 1), `${name} has more holders than permits`);
      scene.require(
        others.every((other) => other.step.permits === step.permits),
        `${name} has holders of different kinds`,
      );
    }
    this.#all.push(holder);
  }
}
