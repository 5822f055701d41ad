import { defineConfig } from "vitest/config";

/** For probes of single rules: no build before them. */
export default defineConfig({
  test: {
    include: ["test/{unit/*,e2e/cli,robustness/simulation}/*.test.ts"],
    setupFiles: ["test/mutation/setup.ts"],
    pool: "forks",
    // A time-out on a busy machine is no finding.
    testTimeout: 120_000,
  },
});
