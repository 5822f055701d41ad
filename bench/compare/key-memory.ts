/**
 * The memory that each key takes in a member: the JavaScript heap and its buffers, after a garbage collection. Resident
 * memory varies too much to show a change of a few percent. There is only one round, and runs differ by up to a tenth.
 */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { RUN_TS } from "../../scripts/run-ts-flags.ts";
import { formatNumber } from "../support/statistics.ts";
import type { Benchmark } from "./comparison.ts";

const MEMBER = fileURLToPath(new URL("./key-memory-member.ts", import.meta.url));
/** Only for the estimate of the duration. */
const KEYS_PER_SECOND = 40_000;

export const KEY_MEMORY_CASES = { written: "after the puts", restarted: "after a restart" } as const;

export const keyMemory: Benchmark = {
  name: "key-memory",
  title: "memory for each key, with the largest number of --keys",
  columns: [{ metric: "bytesPerKey", title: "bytes/key" }],
  seconds: ({ builds, sizes }) => (builds.length * Math.max(...sizes.keys)) / KEYS_PER_SECOND,
  run: async (comparison) => {
    const { scratch, sizes, progress } = comparison;
    const keys = Math.max(...sizes.keys);
    const half = Math.ceil(keys / 2);
    for (const { name, library } of comparison.builds) {
      const member = ["--expose-gc", ...RUN_TS, MEMBER, library!, join(scratch.dir, `key-memory-${name}`)];
      const bytesAfter = (from: number, to: number): number =>
        Number(execFileSync(process.execPath, [...member, String(from), String(to)], { encoding: "utf8" }));
      // The difference between half of the keys and all of them leaves out the caches of a fixed size.
      const before = { written: bytesAfter(0, half), restarted: bytesAfter(0, 0) };
      const after = { written: bytesAfter(half, 2 * half), restarted: bytesAfter(0, 0) };
      const perKey = (when: keyof typeof KEY_MEMORY_CASES): number => (after[when] - before[when]) / half;
      for (const when of ["written", "restarted"] as const) {
        comparison.add("key-memory", KEY_MEMORY_CASES[when], name, { bytesPerKey: perKey(when) });
      }
      progress?.done(keys / KEYS_PER_SECOND, `${name}: ${formatNumber(perKey("written"))} bytes for each key`);
    }
    scratch.empty();
  },
};
