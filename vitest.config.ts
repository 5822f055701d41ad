import { readdirSync, readFileSync } from "node:fs";
import { delimiter, resolve } from "node:path";
import { defineConfig } from "vitest/config";
import { budget } from "./test/support/budget.ts";

/** The tests in these folders are slow, also without the tag. */
const SLOW_FOLDERS = /^test\/(e2e|compat|robustness|model-check|mutation)\//;

/** vitest's own filter for tags would load each file before it skips its tests. See "Test suites" in CONTRIBUTING.md. */
function suiteOf(file: string): string {
  const [, tag] = /@module-tag (short|slow|nightly|alone)\b/.exec(readFileSync(file, "utf8")) ?? [];
  return tag ?? (SLOW_FOLDERS.test(file) ? "slow" : "short");
}

const files = ["test", "bench"].flatMap((top) =>
  readdirSync(top, { recursive: true, encoding: "utf8" })
    .filter((name) => name.endsWith(".test.ts"))
    .map((name) => `${top}/${name.replaceAll("\\", "/")}`),
);

// Node.js reads these certificates at each start, which takes longer than all else there. Tests start many processes, and only
// installers need them (test/support/installer-env.ts).
if (process.env.NODE_EXTRA_CA_CERTS) process.env.QUORATE_INSTALLER_CA_CERTS = process.env.NODE_EXTRA_CA_CERTS;
delete process.env.NODE_EXTRA_CA_CERTS;
// Node.js takes three times as long to start a TypeScript program if it must strip the types of each module again.
process.env.NODE_COMPILE_CACHE ??= resolve("node_modules/.cache/node");
// quorate's texts say `npx quorate`, unless `quorate` is installed. The tests compare the texts of a machine where it is.
process.env.PATH = `${resolve("test/support/bin")}${delimiter}${process.env.PATH}`;
delete process.env.npm_command;
// In a pod, `doctor` would suggest other commands.
delete process.env.KUBERNETES_SERVICE_HOST;

export default defineConfig({
  test: {
    tags: [
      { name: "short", description: "a file that `npm test` runs, although its folder is slow" },
      { name: "slow", description: "a file that `npm test` leaves to `npm run test:all`" },
      { name: "nightly", description: "a file or a test that only `npm run test:nightly` runs" },
      { name: "alone", description: "a nightly file that needs the machine for itself, and runs after all others" },
    ],
    projects: ["short", "slow", "nightly", "alone"].map((name) => ({
      extends: true,
      test: {
        name,
        include: files.filter((file) => suiteOf(file) === name),
        ...(name === "alone" && { maxWorkers: 1, sequence: { groupOrder: 1 } }),
      },
    })),
    // Files share a few processes, because a new one costs more than most files do. So a file must leave nothing behind: no mock, no
    // fake timer, no environment variable.
    isolate: false,
    pool: "forks",
    // Many tests wait most of their time for elections, processes and disks, so even two cores need four workers.
    maxWorkers: 4,
    // These bounds only end a hang. A busy machine must not reach them, even with the budgets of the night.
    testTimeout: budget(120_000, 1_200_000),
    hookTimeout: 120_000,
    expect: { poll: { timeout: 60_000 } },
    // The summary of a failure has no diff (scripts/test.ts), so its message shows more of each value than the default 40 characters.
    chaiConfig: { truncateThreshold: 300 },
    // Only code that runs in the processes of the tests counts. The commands, members and browsers that they start do not.
    coverage: { provider: "v8", include: ["src/**/*.ts"], exclude: ["src/ui/**"], reporter: ["text-summary", "html"] },
  },
});
