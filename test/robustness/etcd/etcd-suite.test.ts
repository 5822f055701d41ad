/**
 * etcd's robustness suite (docs/internals/testing.md). Skipped without Go or its module registry.
 *
 * @module-tag nightly
 */
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { beforeAll, beforeEach, describe, expect, type TestContext, test } from "vitest";
import { budget } from "../../support/budget.ts";
import { buildRobustness, hasTool, Unreachable } from "../../support/etcd-programs.ts";
import { runSuite, type SuiteOptions, type SuiteResult } from "./etcd-suite.ts";

const isRequired = process.env.QUORATE_REQUIRE_CLIENTS === "1";
const REPORTS = fileURLToPath(new URL("../../../.jepsen", import.meta.url));
/** The first build compiles etcd for minutes. */
const TIMEOUT_MS = 1_200_000;

describe.skipIf(!isRequired && !hasTool({ tool: "go" }))("etcd's suite (needs go)", { timeout: TIMEOUT_MS }, () => {
  let driver: string;
  let unreachable: Unreachable | undefined;
  beforeAll(() => {
    try {
      driver = buildRobustness();
    } catch (error) {
      if (isRequired || !(error instanceof Unreachable)) throw error;
      unreachable = error;
    }
  }, TIMEOUT_MS);
  beforeEach(({ skip }) => skip(unreachable !== undefined, unreachable?.message));

  /** The directory of a test that fails stays. */
  function run(context: TestContext, options: Omit<SuiteOptions, "driver" | "dir">): Promise<SuiteResult> {
    mkdirSync(REPORTS, { recursive: true });
    const dir = mkdtempSync(join(REPORTS, `etcd-seed-${options.seed}-`));
    context.onTestFinished(({ task }) => {
      if (task.result?.state === "pass") rmSync(dir, { recursive: true, maxRetries: 5 });
      else console.error(`The log of this run is in ${dir}`);
    });
    return runSuite({ ...options, driver, dir });
  }

  const runs = [
    ...Array.from({ length: budget(2, 20) }, (_, i) => ({ seed: 1 + i, autopilot: false })),
    ...Array.from({ length: budget(2, 10) }, (_, i) => ({ seed: 21 + i, autopilot: true })),
  ];
  for (const { seed, autopilot } of runs) {
    const traffic = seed % 2 === 1 ? "etcd" : "kubernetes";
    test(`seed ${seed}: ${traffic} traffic, ${autopilot ? "autopilot" : "fixed members"}`, async (context) => {
      const { checks, counts, faults } = await run(context, { traffic, autopilot, seed, faultsMs: 6_000 });
      console.log(`seed ${seed}: ${JSON.stringify(counts)}, faults: ${faults.join(", ")}`);
      // The suite itself also passes if it has skipped a check, or had nothing to check.
      expect(checks).toEqual({
        assumptions: "Success",
        linearization: "Success",
        watch: "Success",
        serializable: "Success",
      });
      expect(counts.watchEvents).toBeGreaterThan(0);
      expect(counts.readsAtOldRevisions).toBeGreaterThan(0);
      expect(counts.readsAtFollowers).toBeGreaterThan(0);
      // Only the autopilot's learners serve linearizable reads.
      if (autopilot) expect(counts.readsAtLearners).toBeGreaterThan(0);
    });
  }

  test("a withheld event is a violation", async (context) => {
    const options = { traffic: "etcd", autopilot: false, seed: 0, faultsMs: 0, withholdEvent: true } as const;
    const { checks } = await run(context, options);
    expect(checks).toMatchObject({ watch: expect.stringContaining("broke Reliable"), serializable: "Success" });
  });
});
