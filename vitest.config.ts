import { execFileSync } from "node:child_process";
import { delimiter, resolve } from "node:path";
import { defineConfig, type Plugin, type TestProjectInlineConfiguration } from "vitest/config";
import { SHORT_RUN } from "./scripts/v8-flags.ts";

/**
 * Files with a process of their own: they change or measure their whole process, or take longest. The others share a few processes, because a
 * new one costs more than most of them do. They leave nothing behind there: no mock, no variable of the environment.
 */
const ALONE = [
  "test/repo/{architecture,docs}.test.ts",
  "test/e2e/cli/cluster.test.ts",
  "test/integration/node.test.ts",
];

/** `npm test` leaves out what takes long. `npm run test:all` runs it too, and prints how long each file took. */
const LONG = [
  "test/{e2e/deploy,e2e/package,e2e/environments,regression,compat/client-backends}/*.test.ts",
  "test/e2e/cli/{arguments,lock-and-elect,mirror,snapshot,watch}.test.ts",
  "test/e2e/upgrade/upgrade.test.ts",
  "test/integration/{catch-up,corruption,durability,error-advice,tls}.test.ts",
  "test/unit/replica/restore.test.ts",
  "test/robustness/simulation/{exactly-once,leases,membership,mutating-callers}.test.ts",
  "test/unit/storage/{corruption,crash,torn-writes}.test.ts",
  "test/e2e/browser/*.test.ts",
];
const LONG_ALONE = [
  "test/{repo/docs-code,repo/contributing,e2e/examples,e2e/schedulers}.test.ts",
  "test/compat/etcd-clients/*.test.ts",
  "test/compat/differential/{differential,users}.test.ts",
  "test/{integration/fake-timers,e2e/cli/recovery}.test.ts",
  "test/integration/untyped-callers.test.ts",
  "test/robustness/simulation/seeds.test.ts",
  "test/{robustness/jepsen/jepsen,unit/testing/linearizability-search}.test.ts",
];
const MODEL_CHECKS = ["test/mutation/model-check.test.ts"];
const NOT_SHORT_SHARED = [...ALONE, ...LONG, ...LONG_ALONE, ...MODEL_CHECKS];

/** The largest model check reads hundreds of megabytes at random. With huge pages from glibc, it takes a third less CPU time. */
const HUGE_PAGES = { GLIBC_TUNABLES: "glibc.malloc.hugetlb=1" };

const project = (
  name: string,
  isolate: boolean,
  include: string[],
  exclude: string[] = [],
  env: Record<string, string> = {},
): TestProjectInlineConfiguration => ({ extends: true, test: { name, isolate, include, exclude, env } });

// vitest begins with the project whose name sorts first: files with a process of their own take longest.
const short = [
  project("short, alone", true, ALONE),
  project("short, shared", false, ["{test,bench}/**/*.test.ts"], NOT_SHORT_SHARED),
];
const long = [
  project("long (model checks)", true, MODEL_CHECKS, [], HUGE_PAGES),
  project("long, alone", true, LONG_ALONE),
  project("long, shared", false, LONG, LONG_ALONE),
];

/** `--changed`: after an edit nobody wants to wait. Of the files that vitest finds for it, those of the folders with a change run. */
const isAfterEdit = process.argv.some((word) => word.startsWith("--changed"));
function afterEdit(): TestProjectInlineConfiguration[] {
  const status = execFileSync("git", ["status", "--porcelain", "--untracked-files=all"], { encoding: "utf8" });
  const folders = [...status.matchAll(/^.. (?:.* -> )?(?:src|test\/unit)\/([^/\n]+)\//gm)].map(([, folder]) => folder);
  if (folders.length === 0) return short;
  const include = [...new Set(folders)].map((folder) => `test/unit/${folder}/**/*.test.ts`);
  return [project("changed", false, include, NOT_SHORT_SHARED)];
}

// Node.js reads these certificates at each start, which takes longer than all else there. Tests start many processes, and none needs them.
delete process.env.NODE_EXTRA_CA_CERTS;
// quorate's texts say `npx quorate`, unless `quorate` is installed. The tests compare the texts of a machine where it is.
process.env.PATH = `${resolve("test/support/bin")}${delimiter}${process.env.PATH}`;
delete process.env.npm_command;

/**
 * vitest turns each use of an imported name into the call of a getter, which V8 cannot inline. Constants mean the same here, because no
 * import is circular and no export changes.
 */
const IMPORTS_AS_CONSTANTS: Plugin = {
  name: "imports as constants",
  enforce: "post",
  transform: (code) => ({
    code: code.replaceAll(
      /^import (\{[^}]*\}) from ("\.[^"]+\.ts");/gm,
      (_, names: string, path: string, at: number) =>
        `import * as module${at} from ${path}; const ${names.replaceAll(" as ", ": ")} = module${at};`,
    ),
    // All other code keeps its line and column.
    map: null,
  }),
};

export default defineConfig({
  plugins: [IMPORTS_AS_CONSTANTS],
  test: {
    // Real-process tests wait for elections on a shared two-core machine; the bound only ends a hang.
    testTimeout: 120_000,
    hookTimeout: 120_000,
    // The default of one second is less than a process may take to start.
    expect: { poll: { timeout: 60_000 } },
    pool: "forks",
    execArgv: [...SHORT_RUN],
    // Keeps compiled modules in `node_modules`. The next run then takes three seconds of processor time less.
    experimental: { fsModuleCache: true },
    // chai's proxies find misspelt assertions, and the types do that too. Without them `expect` takes a third less, and some tests call it a
    // hundred thousand times.
    // The summary of a failure has no diff (scripts/test.ts), so its message shows more of each value than the default 40 characters.
    chaiConfig: { useProxy: false, truncateThreshold: 300 } as object,
    // Two more than CI has processors: many tests wait more than half of their time for elections, starts of processes and disks. `npm run
    // test:all` prints how busy the processors were, and `VITEST_MAX_WORKERS=3` tries another number.
    maxWorkers: 4,
    // Only code that runs in the processes of the tests counts. The commands, members and browsers that they start do not.
    coverage: { provider: "v8", include: ["src/**/*.ts"], exclude: ["src/ui/**"], reporter: ["text-summary", "html"] },
    projects: isAfterEdit ? afterEdit() : [...long, ...short],
  },
});
