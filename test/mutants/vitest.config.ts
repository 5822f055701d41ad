import { defineConfig } from "vitest/config";

/** For probes of single rules: no build before them. */
export default defineConfig({
  test: {
    include: ["test/{cli,conformance,kv,machine,platform,raft,replica,server,sim,storage,transport,turns}/*.test.ts"],
    setupFiles: ["test/mutants/setup.ts"],
    pool: "forks",
    // A time-out on a busy machine is no finding.
    testTimeout: 120_000,
  },
});
