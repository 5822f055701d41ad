/** The rate and the CPU time of a load that is already running. */
import { setTimeout as sleep } from "node:timers/promises";
import { cpuSeconds } from "../../test/support/process-stats.ts";

export interface MeasureFlags {
  readonly seconds: string;
  readonly warmup: string;
  /** The processes of the members or of Redis, with commas between them. */
  readonly pid?: string | undefined;
}

/** The CPU time of this process, and on Linux also of the servers. */
export function cpuMs({ pid }: MeasureFlags): number {
  const { user, system } = process.cpuUsage();
  const pids = pid === undefined || process.platform !== "linux" ? [] : pid.split(",");
  return pids.reduce((sum, each) => sum + 1_000 * cpuSeconds(Number(each)), (user + system) / 1_000);
}

/** `done` returns the number of operations so far. */
export async function measure(
  flags: MeasureFlags,
  done: () => number,
): Promise<{ readonly opsPerSecond: number; readonly cpuMsPerOp: number }> {
  await sleep(Number(flags.warmup) * 1_000);
  const [before, startedAt, cpuBefore] = [done(), performance.now(), cpuMs(flags)];
  await sleep(Number(flags.seconds) * 1_000);
  const ops = done() - before;
  return {
    opsPerSecond: (ops * 1_000) / (performance.now() - startedAt),
    cpuMsPerOp: (cpuMs(flags) - cpuBefore) / ops,
  };
}
