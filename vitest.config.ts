import { execFileSync } from "node:child_process";
import { delimiter, resolve } from "node:path";
import { defineConfig, type TestProjectInlineConfiguration } from "vitest/config";

/**
 * Files with a process of their own: they change or measure their whole process, or take longest. The others share a few processes, because a
 * new one costs more than most of them do. They leave nothing behind there: no mock, no variable of the environment.
 */
const ALONE = ["test/{architecture,docs}.test.ts", "test/cli/cluster.test.ts", "test/node/node.test.ts"];

/** `npm test` leaves out what takes long. `npm run test:all` runs it too, and prints how long each file took. */
const LONG = [
  "test/{deploy,field,packed,ways}/**/*.test.ts",
  "test/cli/{arguments,holding,mirror,snapshot,watch}.test.ts",
  "test/frozen/upgrade.test.ts",
  "test/node/{advice,catch-up,damage,durability,tls}.test.ts",
  "test/replica/restore.test.ts",
  "test/sim/{careless-programs,leases,membership,once}.test.ts",
  "test/storage/{crash,damage,torn-writes}.test.ts",
  "test/web/*.test.ts",
];
const LONG_ALONE = [
  "test/{docs-code,examples,recipes}.test.ts",
  "test/clients/*.test.ts",
  "test/etcd/{differential,users}.test.ts",
  "test/field/{fake-timers,restart,same-on-all-members}.test.ts",
  "test/node/careless-callers.test.ts",
  "test/sim/seeds.test.ts",
  "test/small-scope/long.test.ts",
  "test/{fault-runs/jepsen,testing/linearizability-search}.test.ts",
];

const project = (
  name: string,
  isolate: boolean,
  include: string[],
  exclude: string[] = [],
): TestProjectInlineConfiguration => ({ extends: true, test: { name, isolate, include, exclude } });

// vitest begins with the project whose name sorts first: files with a process of their own take longest.
const short = [
  project("short, alone", true, ALONE),
  project("short, shared", false, ["test/**/*.test.ts"], [...ALONE, ...LONG, ...LONG_ALONE]),
];
const long = [project("long, alone", true, LONG_ALONE), project("long, shared", false, LONG, LONG_ALONE)];

/** `--changed`: after an edit nobody wants to wait. Of the files that vitest finds for it, those of the folders with a change run. */
const isAfterEdit = process.argv.some((word) => word.startsWith("--changed"));
function afterEdit(): TestProjectInlineConfiguration[] {
  const status = execFileSync("git", ["status", "--porcelain", "--untracked-files=all"], { encoding: "utf8" });
  const folders = [...status.matchAll(/^.. (?:.* -> )?(?:src|test)\/([^/\n]+)\//gm)].map(([, folder]) => folder);
  if (folders.length === 0) return short;
  const include = [...new Set(folders)].map((folder) => `test/${folder}/**/*.test.ts`);
  return [project("changed", false, include, [...ALONE, ...LONG, ...LONG_ALONE])];
}

// Node.js reads these certificates at each start, which takes longer than all else there. Tests start many processes, and none needs them.
delete process.env.NODE_EXTRA_CA_CERTS;
// quorate's texts say `npx quorate`, unless `quorate` is installed. The tests compare the texts of a machine where it is.
process.env.PATH = `${resolve("test/support/bin")}${delimiter}${process.env.PATH}`;
delete process.env.npm_command;

export default defineConfig({
  test: {
    // Real-process tests wait for elections on a shared two-core machine; the bound only ends a hang.
    testTimeout: 120_000,
    hookTimeout: 120_000,
    pool: "forks",
    // Keeps compiled modules in `node_modules`. The next run then takes three seconds of processor time less.
    experimental: { fsModuleCache: true },
    // chai's proxies find misspelt assertions, and the types do that too. Without them `expect` takes a third less, and some tests call it a
    // hundred thousand times.
    chaiConfig: { useProxy: false } as object,
    // Two more than CI has processors: many tests wait more than half of their time for elections, starts of processes and disks. `npm run
    // test:all` prints how busy the processors were, and `VITEST_MAX_WORKERS=3` tries another number.
    maxWorkers: 4,
    projects: isAfterEdit ? afterEdit() : [...long, ...short],
  },
});
