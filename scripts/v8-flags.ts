const LESS_COLLECTION = ["--min-semi-space-size=16", "--initial-old-space-size=512", "--no-flush-bytecode"];
const LESS_OPTIMIZATION = ["--max-inlined-bytecode-size-cumulative=200", "--interrupt-budget=300000"];

/**
 * The Node.js arguments for test files and checks, which run much code for a few seconds each. They then take about a quarter less CPU
 * time. Only for Node.js 20, which CI has: newer releases have other flags, and do not start with an unknown one.
 */
export const SHORT_RUN: readonly string[] = process.version.startsWith("v20.")
  ? [...LESS_COLLECTION, ...LESS_OPTIMIZATION]
  : [];
