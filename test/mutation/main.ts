/**
 * Mutation testing (`npm run test:mutation`): applies the mutants of test/mutation/table.ts one at a time to a copy of
 * the project, and runs each one's probe. A checker or an invariant must name the violated guarantee within two
 * minutes, and find nothing in the unmodified code. Each core has a copy of its own.
 */
import { spawn } from "node:child_process";
import { cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { flags } from "../../scripts/arguments.ts";
import { applyMutant, readSources } from "../support/mutate.ts";
import { descendants } from "../support/process-stats.ts";
import type { Probe, ProbeResult } from "./probe.ts";
import { MUTANTS } from "./table.ts";

const USAGE = `usage: npm run test:mutation -- [--only ID[,ID]] [--json] [--no-baseline]
  mutants: ${MUTANTS.map(({ id }) => id).join(", ")}`;

/** CPU time, because a probe takes longer by the wall clock on a busy machine. */
const LIMIT_SECONDS = 120;
/** Wall clock time. Only catches hangs. */
const HANG_MS = 900_000;
const root = fileURLToPath(new URL("../..", import.meta.url));

interface Row {
  readonly id: string;
  readonly catalogue: readonly string[];
  readonly what: string;
  readonly found: boolean;
  readonly guarantee: string;
  readonly message: string;
  readonly seed: number;
  readonly seconds: number;
}

function copyProject(): string {
  const dir = mkdtempSync(join(tmpdir(), "quorate-mutants-"));
  for (const part of ["src", "test", "scripts", "package.json", "tsconfig.json"]) {
    cpSync(join(root, part), join(dir, part), { recursive: true });
  }
  symlinkSync(join(root, "node_modules"), join(dir, "node_modules"));
  return dir;
}

/** A process group would be simpler. But Node.js creates one only with `setsid`, after which Linux may ignore the probes' low priority. */
function kill(pids: readonly number[]): void {
  for (const pid of pids) {
    try {
      process.kill(pid, "SIGKILL");
    } catch {
      // It has exited since it was listed.
    }
  }
}

/** A probe without a result within the limit is a failure too: it is too slow, or hangs. */
function run(dir: string, probe: Probe): Promise<ProbeResult> {
  return new Promise((resolve) => {
    const args = ["test/mutation/probe.ts", JSON.stringify(probe)];
    // The probes need the full budgets of their tests. Extra certificates only slow down each start of Node.js.
    // Node.js strips the types again only from files whose text has changed. That cache is removed with the copy.
    const NODE_COMPILE_CACHE = join(dir, "compile-cache");
    const env = { ...process.env, QUORATE_NIGHTLY: "1", NODE_EXTRA_CA_CERTS: undefined, NODE_COMPILE_CACHE };
    const child = spawn(process.execPath, args, { cwd: dir, env, stdio: ["ignore", "pipe", "pipe"] });
    let out = "";
    let err = "";
    child.stdout.on("data", (data) => {
      out += data;
    });
    child.stderr.on("data", (data) => {
      err += data;
    });
    const timer = setTimeout(() => kill([child.pid!, ...descendants(child.pid!)]), HANG_MS);
    child.once("exit", (code, signal) => {
      clearTimeout(timer);
      try {
        resolve(JSON.parse(out.trim().split("\n").at(-1) ?? "") as ProbeResult);
      } catch {
        const why = signal === null ? `exited with code ${code}: ${err.slice(-400)}` : "no verdict in time";
        resolve({ verdict: "crash", guarantee: "", message: why, seed: 0 });
      }
    });
  });
}

/** Calls `work` for each item. Each copy of the project serves one call at a time. */
async function inCopies<T>(
  dirs: readonly string[],
  items: readonly T[],
  work: (item: T, dir: string) => Promise<void>,
) {
  const queue = [...items];
  await Promise.all(
    dirs.map(async (dir) => {
      while (queue.length > 0) await work(queue.shift()!, dir);
    }),
  );
}

/** The probes to run on the unmodified code. The tests of one file share a run, because its start costs more than most tests. */
function baselineProbes(probes: readonly Probe[]): readonly Probe[] {
  const merged = new Map<string, Probe>();
  for (const probe of probes) {
    if (probe.kind !== "rule") merged.set(JSON.stringify(probe), probe);
    else {
      const names = probes.flatMap((each) => (each.kind === "rule" && each.file === probe.file ? [each.name] : []));
      merged.set(probe.file, { ...probe, name: [...new Set(names)].join("|") });
    }
  }
  return [...merged.values()];
}

async function main(): Promise<number> {
  const { values } = flags(
    {
      options: {
        only: { type: "string" },
        json: { type: "boolean", default: false },
        "no-baseline": { type: "boolean", default: false },
      },
    },
    USAGE,
  );
  const wanted = values.only?.split(",");
  const unknown = wanted?.find((id) => !MUTANTS.some((mutant) => mutant.id === id));
  if (unknown !== undefined) throw new Error(`unknown mutant "${unknown}"\n${USAGE}`);
  const mutants = MUTANTS.filter(({ id }) => wanted?.includes(id) ?? true);
  const say = (line: string): void => console.error(line);
  const dirs = Array.from({ length: Math.min(availableParallelism(), mutants.length) }, copyProject);
  const removeCopies = (): void => {
    for (const dir of dirs) rmSync(dir, { recursive: true, force: true });
  };
  const sources = readSources(dirs[0]!);
  for (const signal of ["SIGINT", "SIGTERM"] as const) {
    process.once(signal, () => {
      kill(descendants(process.pid));
      removeCopies();
      process.exit(1);
    });
  }
  const rows: Row[] = [];
  const baselines: { readonly probe: Probe; readonly seconds: number; readonly finding: ProbeResult }[] = [];
  try {
    for (const mutant of mutants) applyMutant(mutant, sources);
    if (!values["no-baseline"]) {
      const probes = baselineProbes(mutants.map(({ probe }) => probe));
      await inCopies(dirs, probes, async (probe, dir) => {
        const begun = performance.now();
        const finding = await run(dir, probe);
        const seconds = finding.cpuSeconds ?? (performance.now() - begun) / 1_000;
        baselines.push({ probe, seconds, finding });
        const name = JSON.stringify(probe).slice(0, 120);
        say(`baseline ${baselines.length}/${probes.length}: ${finding.verdict} in ${seconds.toFixed(0)} s  ${name}`);
        if (finding.verdict !== "ok") say(`  ${finding.guarantee}: ${finding.message} (seed ${finding.seed})`);
      });
    }
    await inCopies(dirs, mutants, async (mutant, dir) => {
      const planted = applyMutant(mutant, sources);
      for (const [file, text] of planted) writeFileSync(join(dir, file), text);
      const begun = performance.now();
      const finding = await run(dir, mutant.probe);
      const seconds = finding.cpuSeconds ?? (performance.now() - begun) / 1_000;
      for (const file of planted.keys()) writeFileSync(join(dir, file), sources.get(file)!);
      const { id, what, catalogue = [] } = mutant;
      const found = finding.verdict === "violation" && seconds <= LIMIT_SECONDS;
      rows.push({
        id,
        catalogue,
        what,
        found,
        guarantee: finding.guarantee,
        message: finding.message,
        seed: finding.seed,
        seconds,
      });
      const verdict = found
        ? `killed by "${finding.guarantee}"`
        : `SURVIVED (${finding.verdict}) ${finding.message.slice(0, 300)}`;
      say(
        `${rows.length}/${mutants.length} ${id} ${catalogue.join(" ")}: ${verdict}, seed ${finding.seed}, ${seconds.toFixed(0)} s`,
      );
    });
  } finally {
    removeCopies();
  }
  const missed = rows.filter(({ found }) => !found).map(({ id }) => id);
  const unsound = baselines.filter(({ finding }) => finding.verdict !== "ok");
  const catalogue = new Set(rows.filter(({ found }) => found).flatMap((row) => row.catalogue));
  const totals = { bugs: rows.length, found: rows.length - missed.length, missed, catalogue: [...catalogue].sort() };
  if (values.json) console.log(JSON.stringify({ ...totals, baselines, rows }));
  else {
    console.log(
      `${totals.found} of ${totals.bugs} mutants killed, covering the known bugs ${totals.catalogue.join(" ")}`,
    );
    if (missed.length > 0) console.log(`survived: ${missed.join(", ")}`);
    if (unsound.length > 0) console.log(`${unsound.length} probes fail on the unmodified code`);
  }
  return missed.length === 0 && unsound.length === 0 ? 0 : 1;
}

main().then(
  (code) => {
    process.exitCode = code;
  },
  (error: unknown) => {
    console.error(error instanceof Error ? error.message : error);
    process.exitCode = 2;
  },
);
