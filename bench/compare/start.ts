/** The startup cost of a member and of a CLI command. */
import { spawnSync } from "node:child_process";
import { childrenSeconds, threadsSeconds } from "../../test/support/process-stats.ts";
import { cleanEnvironment, type Member } from "./cluster.ts";
import type { Benchmark } from "./comparison.ts";

const START_SECONDS = 2;
const STARTS = 5;
/** Linux counts the CPU time of exited processes in hundredths of a second. */
const COMMANDS = 3;
const NEW_MEMBER = "member, first start";
const RESTART = "member, restart";
const COMMAND = "the command `get`";

export const start: Benchmark = {
  name: "start",
  title: "startup: from the start of a process to its first response",
  columns: [
    { metric: "startMs", title: "ms" },
    { metric: "startCpuMs", title: "CPU ms" },
  ],
  seconds: ({ sizes, contenders }) => sizes.rounds * contenders.length * STARTS * START_SECONDS,
  run: async (comparison) => {
    for (let i = 0; i < comparison.sizes.rounds * STARTS; i++) {
      for (const contender of comparison.contenders) {
        let startedAt = performance.now();
        const add = (of: string, { pid }: Member): void => {
          const metrics = { startMs: performance.now() - startedAt, startCpuMs: threadsSeconds(pid) * 1_000 };
          comparison.add("start", of, contender.name, metrics);
        };
        await comparison.withClusters([contender], 1, async ([running]) => {
          const member = running!.cluster.members[0]!;
          add(NEW_MEMBER, member);
          await member.stop();
          startedAt = performance.now();
          member.start();
          await member.ready();
          add(RESTART, member);
          if (contender.name === "etcd" || contender.command === undefined) return;
          comparison.add("start", COMMAND, contender.name, timed([...contender.command, "get", "a"], member));
        });
        comparison.progress?.done(START_SECONDS, `${contender.name}: started`);
      }
    }
  },
};

function timed([program, ...args]: readonly string[], { endpoint }: Member): Record<string, number> {
  const [startedAt, before] = [performance.now(), childrenSeconds()];
  for (let i = 0; i < COMMANDS; i++) {
    const { status, stderr } = spawnSync(program!, [...args, "--endpoints", endpoint], { env: cleanEnvironment() });
    if (status !== 0) throw new Error(`the command failed: ${stderr}`);
  }
  const startCpuMs = ((childrenSeconds() - before) * 1_000) / COMMANDS;
  return { startMs: (performance.now() - startedAt) / COMMANDS, startCpuMs };
}
