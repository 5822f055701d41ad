/**
 * Runs one probe and prints one line of JSON with the violated guarantee, if any. The runner (test/mutation/main.ts)
 * starts it in a copy of the project, once unmodified and once with a mutant. Each kind of probe imports only what it
 * needs, because most probes take less time than all imports.
 */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { messageOf } from "../../src/base/errors.ts";
import type { ChurnOptions } from "../robustness/simulation/churn/run.ts";
import type { SimOptions } from "../robustness/simulation/simulate.ts";
import type { PropertyName } from "../unit/concurrency/properties/run.ts";
import { guaranteeOf } from "./guarantees.ts";

export type Probe =
  /** The Raft core alone, under the fault injection of test/unit/raft/chaos.ts. */
  | { readonly kind: "core"; readonly seeds: number; readonly first?: number }
  /** A test, by its file and a pattern for its title. Each part between two ".*" must stand in that file. */
  | { readonly kind: "rule"; readonly file: string; readonly name: string }
  /** Model checking cases, by name. */
  | { readonly kind: "small"; readonly cases: readonly string[] }
  /** Generated programs over the concurrency API. The failing program must shrink to a few steps. */
  | { readonly kind: "property"; readonly name: PropertyName }
  /** Replicas with the autopilot, under churn. */
  | { readonly kind: "churn"; readonly seeds: readonly number[]; readonly options: Omit<ChurnOptions, "seed"> }
  /** Whole clusters. */
  | { readonly kind: "sim"; readonly seeds: readonly number[]; readonly options: Omit<SimOptions, "seed"> };

export interface ProbeResult {
  readonly verdict: "ok" | "violation" | "crash";
  readonly guarantee: string;
  readonly message: string;
  readonly seed: number;
  /** CPU time, which is what an idle machine would take. */
  readonly cpuSeconds?: number;
}

const CORE_STEPS = 3_000;
const SHRUNK_STEPS_MAX = 6;
/** Unspecific verdicts of a simulation. Any other violation is reported in preference to them. */
const WEAK = ["every call completes", "the cluster converges", "serves after the faults", "no member fails"];

async function runProbe(probe: Probe): Promise<ProbeResult> {
  if (probe.kind === "core") {
    const { chaos } = await import("../unit/raft/chaos.ts");
    const first = probe.first ?? 1;
    for (let seed = first; seed < first + probe.seeds; seed++) {
      try {
        chaos(seed, CORE_STEPS);
      } catch (error) {
        const found = guaranteeOf(error);
        if (found === undefined) return { verdict: "crash", guarantee: "", message: String(error), seed };
        return { verdict: "violation", ...found, seed };
      }
    }
    return { verdict: "ok", guarantee: "", message: "", seed: 0 };
  }
  if (probe.kind === "rule") return ruleProbe(probe.file, probe.name);
  if (probe.kind === "small") return smallProbe(probe.cases);
  if (probe.kind === "property") return propertyProbe(probe.name);
  /** A crash that names no guarantee. A later seed may still name one. */
  let crash: ProbeResult | undefined;
  for (const seed of probe.seeds) {
    const report = await (probe.kind === "churn"
      ? (await import("../robustness/simulation/churn/run.ts")).simulateChurn({ ...probe.options, seed })
      : (await import("../robustness/simulation/simulate.ts")).simulate({ ...probe.options, seed, fragments: false }));
    if (report.ok) continue;
    const broken = Object.entries(report.verdicts).filter(([, { verdict }]) => verdict === "violation");
    const [guarantee, verdict] = broken.find(([name]) => !WEAK.includes(name)) ?? broken[0] ?? ["", undefined];
    const message = verdict?.verdict === "violation" ? verdict.message : "undecided";
    // A member that stopped on a violated invariant names it. Any other stop is a crash.
    if (guarantee === "no member fails") {
      const found = guaranteeOf(message);
      if (found !== undefined) return { verdict: "violation", guarantee: found.guarantee, message, seed };
      crash ??= { verdict: "crash", guarantee, message, seed };
      continue;
    }
    return { verdict: guarantee === "" ? "crash" : "violation", guarantee, message, seed };
  }
  return crash ?? { verdict: "ok", guarantee: "", message: "", seed: 0 };
}

async function propertyProbe(name: PropertyName): Promise<ProbeResult> {
  const { checkProperty, Violation } = await import("../unit/concurrency/properties/run.ts");
  const { counterexample, errorInstance, seed } = await checkProperty(name);
  if (counterexample === null) return { verdict: "ok", guarantee: "", message: "", seed: 0 };
  const [steps] = counterexample;
  const guarantee = `${messageOf(errorInstance)} (steps: ${steps.length})`;
  const isFound = errorInstance instanceof Violation && steps.length <= SHRUNK_STEPS_MAX;
  return {
    verdict: isFound ? "violation" : "crash",
    guarantee,
    message: `${guarantee}: ${JSON.stringify(steps)}`,
    seed,
  };
}

async function smallProbe(names: readonly string[]): Promise<ProbeResult> {
  const { caseOf } = await import("../model-check/cases.ts");
  const { search } = await import("../model-check/search.ts");
  for (const name of names) {
    const { violation: broken } = await search(await caseOf(name).model());
    if (broken === undefined) continue;
    const guarantee = guaranteeOf(broken.invariant)?.guarantee ?? broken.invariant;
    return { verdict: "violation", guarantee, message: broken.invariant, seed: 0 };
  }
  return { verdict: "ok", guarantee: "", message: "", seed: 0 };
}

export interface Tested {
  readonly testResults: readonly {
    readonly assertionResults: readonly {
      readonly fullName: string;
      readonly status: string;
      readonly failureMessages: readonly string[];
    }[];
  }[];
}

const TIMEOUT = /^\w*Error: (Test|Hook) timed out/;
/** Thrown by the test itself, in a property, or by the promise of `expect(promise).resolves`. */
const MALFORMED = /^(Error: Property failed[\s\S]*\bGot |Error: promise rejected ")?(Type|Reference)Error\b/;

/** Any failure counts, unless a busy machine explains it, or a mutant that uses a name which no longer exists. */
export function killsMutant(failure: string): boolean {
  return !TIMEOUT.test(failure) && !MALFORMED.test(failure);
}

function ruleProbe(file: string, name: string): ProbeResult {
  // The copy has no build, and these tests need none.
  const args = [
    "node_modules/vitest/vitest.mjs",
    "run",
    "--config",
    "test/mutation/vitest.config.ts",
    file,
    "-t",
    name,
  ];
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
  const start = stdout.indexOf("{");
  if (start < 0) return { verdict: "crash", guarantee: "", message: stderr.slice(-400), seed: 0 };
  const tests = (JSON.parse(stdout.slice(start)) as Tested).testResults.flatMap((each) => each.assertionResults);
  const run = tests.filter(({ status }) => status === "passed" || status === "failed");
  if (run.length === 0) return { verdict: "crash", guarantee: "", message: `no test "${name}" in ${file}`, seed: 0 };
  const failures = run.filter(({ status }) => status === "failed");
  const failed = failures.find(({ failureMessages }) => killsMutant(failureMessages[0] ?? "")) ?? failures[0];
  if (failed === undefined) return { verdict: "ok", guarantee: "", message: "", seed: 0 };
  const message = failed.failureMessages[0] ?? "";
  const verdict = killsMutant(message) ? "violation" : "crash";
  return { verdict, guarantee: failed.fullName.trim(), message: message.split("\n")[0] ?? "", seed: 0 };
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const finding = await runProbe(JSON.parse(process.argv[2] ?? "") as Probe);
  const { user, system } = process.cpuUsage();
  process.stdout.write(`${JSON.stringify({ ...finding, cpuSeconds: (user + system) / 1_000_000 })}\n`);
}
