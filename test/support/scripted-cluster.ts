import { expect, onTestFinished } from "vitest";
import { type ClusterOptions, SimulatedCluster, SimulatedWorld, type WorldOptions } from "../../src/testing/index.ts";

/**
 * A simulated cluster that a test scripts step by step. It closes with the test, and no member may have failed by then.
 */
export class ScriptedCluster {
  readonly world: SimulatedWorld;
  readonly cluster: SimulatedCluster;

  constructor(seed: number, options: Partial<ClusterOptions> = {}, world: Partial<WorldOptions> = {}) {
    this.world = new SimulatedWorld({ seed, ...world });
    this.cluster = new SimulatedCluster(this.world, { nodes: 3, ...options });
    for (const name of this.cluster.names) this.cluster.start(name);
    onTestFinished(() => {
      for (const name of this.cluster.names) this.cluster.kill(name, "process");
      expect(this.cluster.failures).toEqual([]);
    });
  }

  get now(): number {
    return this.world.clock.now();
  }

  /** Waits until all members run and one leads. */
  async ready(): Promise<this> {
    expect(await this.cluster.ready(), this.cluster.failures.join("; ")).toBe(true);
    return this;
  }

  async leader(): Promise<string> {
    await this.ready();
    return this.cluster.leader!;
  }

  get followers(): string[] {
    return this.cluster.names.filter((name) => name !== this.cluster.leader);
  }

  settle<T>(promise: Promise<T>): Promise<T> {
    return this.world.settle(promise);
  }

  /** Partitions a member from its peers. Clients still reach it. */
  isolate(name: string): void {
    for (const other of this.cluster.names) {
      if (other === name) continue;
      this.cluster.partition(name, other);
      this.cluster.partition(other, name);
    }
  }
}
