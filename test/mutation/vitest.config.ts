import { defineConfig } from "vitest/config";

/** For probes that run single tests. They need no build. */
export default defineConfig({
  test: {
    include: ["test/{unit/*,integration,robustness/simulation,e2e/upgrade}/*.test.ts"],
    setupFiles: ["test/mutation/setup.ts"],
    pool: "forks",
    reporters: [["json", { stdout: true }]],
    // Each mutant changes few files, so the others need not be compiled again. The cache is removed with the copy.
    fsModuleCache: true,
    fsModuleCachePath: "module-cache",
    tags: [{ name: "slow" }, { name: "nightly" }],
    // A timeout on a busy machine must not count as a detection.
    testTimeout: 120_000,
    // As in the main configuration. With the default of one second, a baseline could fail on a busy machine.
    expect: { poll: { timeout: 60_000 } },
  },
});
