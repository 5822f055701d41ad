/** Kubernetes' controller of a Deployment, with the default strategy: 25 % surge, and 25 % unavailable. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Machine, Platform, Replica } from "./platform.ts";

export interface Release {
  /** Each process is killed after so long. Its container restarts with its disk, later each time. */
  readonly crashAfterMs?: number;
  readonly graceMs?: number;
}

interface Pod {
  readonly machine: Machine;
  readonly release: Release;
  /** Undefined while its container starts, or waits for its restart. */
  replica: Replica | undefined;
}

const isReady = ({ replica }: Pod): boolean => replica?.probe?.isReady === true && !replica.isStopping;

export class Deployment {
  readonly #platform: Platform;
  readonly #size: number;
  /** Without those that are terminating. */
  #pods: readonly Pod[];
  readonly #work: Promise<unknown>[] = [];

  /** Takes over the running replicas. */
  constructor(platform: Platform, release: Release) {
    this.#platform = platform;
    this.#pods = platform.replicas.map((replica) => ({ machine: replica.machine, release, replica }));
    this.#size = this.#pods.length;
  }

  /** Replaces all pods of other releases but `keep`. Like Kubernetes, it does not wait for a pod that is terminating. */
  async rollOut(release: Release, keep = 0): Promise<void> {
    const most = this.#size + Math.ceil(this.#size / 4);
    const least = this.#size - Math.floor(this.#size / 4);
    const newPods = (): readonly Pod[] => this.#pods.filter((pod) => pod.release === release);
    const oldPods = (): readonly Pod[] => this.#pods.filter((pod) => pod.release !== release);
    while (oldPods().length > keep || newPods().length < this.#size - keep) {
      // Pods that are not ready go first, and then the voters, which is the worst order.
      const rank = (pod: Pod): number => (!isReady(pod) ? 0 : pod.replica?.probe?.role === "voter" ? 1 : 2);
      const mayCreate = (): boolean => this.#pods.length < most && newPods().length < this.#size - keep;
      const next = (): Pod | undefined => {
        const [pod] = oldPods().toSorted((a, b) => rank(a) - rank(b));
        const allowed = oldPods().length + newPods().filter(isReady).length > least;
        if (pod === undefined || !allowed || oldPods().length <= keep) return undefined;
        return !isReady(pod) || this.#pods.filter(isReady).length > least ? pod : undefined;
      };
      await this.#platform.until("the rollout goes on", () => mayCreate() || next() !== undefined);
      if (mayCreate()) this.#create(release);
      else if (next() !== undefined) this.#delete(next()!);
    }
    await this.#platform.until("the new pods are ready", () => newPods().every(isReady));
  }

  /** Resolves when no pod starts or terminates any more. */
  async idle(): Promise<void> {
    await Promise.all(this.#work);
  }

  #create(release: Release): void {
    const pod: Pod = { machine: this.#platform.newMachine(), release, replica: undefined };
    this.#pods = [...this.#pods, pod];
    this.#track(this.#runContainer(pod));
  }

  async #runContainer(pod: Pod): Promise<void> {
    const { crashAfterMs, graceMs } = pod.release;
    const exists = (): boolean => this.#pods.includes(pod);
    const wait = async (ms: number): Promise<boolean> => {
      for (const end = performance.now() + ms; exists() && performance.now() < end;) await sleep(50);
      return exists();
    };
    for (let backoffMs = 0; await wait(backoffMs); backoffMs = Math.max(10_000, 2 * backoffMs)) {
      const replica = await this.#platform.start(pod.machine);
      if (!exists()) return this.#platform.stop(replica, "SIGTERM", graceMs);
      pod.replica = replica;
      if (crashAfterMs === undefined || !(await wait(crashAfterMs))) return;
      pod.replica = undefined;
      await this.#platform.signal(replica, "SIGKILL");
    }
  }

  #delete(pod: Pod): void {
    const { replica, release } = pod;
    this.#pods = this.#pods.filter((other) => other !== pod);
    if (replica === undefined) return;
    this.#track(this.#platform.stop(replica, "SIGTERM", release.graceMs));
  }

  #track(work: Promise<void>): void {
    this.#work.push(work.catch((error: Error) => this.#platform.problems.push(error.message)));
  }
}
