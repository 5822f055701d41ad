/** One scenario of `npm run test:replicas`: a platform, its load, and the checks after each step. */
import assert from "node:assert/strict";
import { overlappingHolders } from "./checks.ts";
import { Load } from "./load.ts";
import type { Platform, Replica } from "./platform.ts";

export const secondsSince = (time: number): string => ((performance.now() - time) / 1_000).toFixed(1);

export class Run {
  readonly platform: Platform;
  load: Load;

  constructor(platform: Platform) {
    this.platform = platform;
    this.load = new Load(platform);
  }

  /** Waits for more successful calls, so that no step passes on a cluster that has stalled. */
  readonly progress = (count: () => number = () => this.load.calls): Promise<void> => {
    const goal = count() + 20;
    return this.platform.until("calls succeed", () => count() >= goal);
  };

  readonly step = async (what: string, act: () => Promise<unknown>): Promise<void> => {
    const { platform, load } = this;
    const [startedAt, before] = [performance.now(), load.calls];
    platform.note(`--- ${what}`);
    load.slowestMs = 0;
    await act();
    if (!load.mayFail) await this.progress();
    const violations = [...platform.problems, ...overlappingHolders(platform.events)];
    if (violations.length > 0) throw new Error([`${what}:`, ...violations].join("\n  "));
    const slowest = load.mayFail ? "" : `, the slowest in ${load.slowestMs} ms`;
    console.log(`  ok  ${what} (${secondsSince(startedAt)} s, ${load.calls - before} calls${slowest})`);
  };

  /** The replicas serve flags from their watches, so this also shows that no watch has missed an event. */
  readonly allHaveFlags = async (): Promise<readonly string[]> => {
    const names = [...this.load.flags];
    for (const replica of this.platform.replicas) {
      await this.platform.until(`${replica.label} has all acknowledged flags`, () => hasFlags(replica, names));
    }
    return names;
  };

  /** Stops the load, and compares the data with what was acknowledged. */
  async requireAllWrites(): Promise<void> {
    await this.load.stop();
    await this.allHaveFlags();
    assert.deepEqual(await this.load.lostDeposits(this.platform.replicas[0]!), []);
  }
}

export async function hasFlags(replica: Replica, names: readonly string[]): Promise<boolean> {
  const { body } = await replica.call<Record<string, boolean>>("GET", "/flags");
  return names.every((name) => body[name] === true);
}
