/** The table of mutants still matches the source, and the runner detects a known one. */
import { spawn, spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { describe, expect, onTestFinished, test } from "vitest";
import { RUN_TS } from "../../scripts/run-ts-flags.ts";
import { applyMutant, readSources } from "../support/mutate.ts";
import { cpuSeconds, descendants } from "../support/process-stats.ts";
import { isRunning } from "../support/work.ts";
import { guaranteeOf } from "./guarantees.ts";
import { MUTANTS } from "./table.ts";

const root = fileURLToPath(new URL("../..", import.meta.url));
const sources = readSources(root);

describe("MUTANTS", () => {
  test.each(MUTANTS)("$id applies: $what", (mutant) => {
    expect(applyMutant(mutant, sources).size).toBeGreaterThan(0);
  });

  test("has unique ids", () => {
    expect(new Set(MUTANTS.map(({ id }) => id)).size).toBe(MUTANTS.length);
  });

  test("a mutant that no longer matches the source is an error", () => {
    const [row] = MUTANTS;
    const edit = { ...row!.edits[0]!, find: "this stands nowhere" };
    expect(() => applyMutant({ ...row!, edits: [edit] }, sources)).toThrow("stands 0 times");
  });
});

describe("guaranteeOf", () => {
  test("names the guarantee of a rule, and ignores other errors", () => {
    expect(guaranteeOf(new Error("O1: term 3 is led by 1 and by 2"))?.guarantee).toBe("O1: one leader per term");
    expect(guaranteeOf("n1 stopped: INTERNAL quorate: an invariant was violated: V3: falls")?.guarantee).toBe(
      "invariant V3",
    );
    expect(guaranteeOf(new TypeError("x is not a function"))).toBeUndefined();
  });
});

test("npm run test:mutation detects a mutant and names the guarantee", () => {
  const args = [...RUN_TS, "test/mutation/main.ts", "--only", "w-ack-before-write", "--no-baseline", "--json"];
  const done = spawnSync(process.execPath, args, { cwd: root, encoding: "utf8" });
  expect(done.status, done.stderr).toBe(0);
  const { rows } = JSON.parse(done.stdout) as { rows: { id: string; guarantee: string }[] };
  expect(rows).toMatchObject([
    { id: "w-ack-before-write", guarantee: "O6: votes and acknowledgements are durable before they are sent" },
  ]);
});

const onLinux = test.skipIf(process.platform !== "linux");

onLinux("npm run test:mutation leaves no process behind at SIGTERM", { tags: ["nightly"] }, async () => {
  // The baseline of this mutant runs for minutes.
  const args = [...RUN_TS, "test/mutation/main.ts", "--only", "pilot-history-fills-small-machine"];
  const runner = spawn(process.execPath, args, { cwd: root, stdio: "ignore" });
  let pids: number[] = [];
  onTestFinished(() => {
    // If the test fails before its signal, the runner still has to stop its probe.
    runner.kill("SIGTERM");
    for (const pid of pids.filter(isRunning)) process.kill(pid, "SIGKILL");
  });
  // A probe that still loads its files would fail by itself, because the runner removes them.
  await expect
    .poll(() => descendants(runner.pid!).some((pid) => cpuSeconds(pid) > 10), { timeout: 600_000 })
    .toBe(true);
  pids = descendants(runner.pid!);
  runner.kill("SIGTERM");
  await expect.poll(() => pids.filter(isRunning)).toEqual([]);
});
