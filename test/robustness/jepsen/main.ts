/**
 * `npm run jepsen -- --seconds N`: fault injection on real member processes (test/robustness/jepsen/jepsen.ts). Writes
 * a directory with the history, the fault schedule and report.html under .jepsen/ or `--out`.
 */
import { randomInt } from "node:crypto";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { count, flags, seedOf, whole } from "../../../scripts/arguments.ts";
import { writeRunFolder } from "../framework/run-folder.ts";
import { JEPSEN_FAULTS, jepsen, LONE_WORKLOADS, MIXED_WORKLOADS } from "./jepsen.ts";

const USAGE = `usage: npm run jepsen -- [--seconds 60] [--nodes 3] [--faults all|none|A,B] [--workload mix|all|A,B]
         [--seed N] [--out DIR] [--history FILE] [--json] [--from DIR] [--autopilot]
       npm run crash -- [--rounds 20] [--writers 50] [--all] [--nodes 3] [--out DIR] [--json]
  crash: the preset --crash. Kills the leader (--all: every member) in each round, while clients write
  --from: a checkout of an older release with its build. Members begin with it, and are upgraded one by one
  --autopilot: with --nodes 4 or 5. Three members vote, and the others are standbys, which serve reads as learners
  faults: ${JEPSEN_FAULTS.join(", ")}
  workloads: ${MIXED_WORKLOADS.join(", ")}, which run together (mix);
    ${LONE_WORKLOADS.join(", ")}, each of which runs alone; all is mix and then each of these
example: npm run jepsen -- --seconds 300 --nodes 5 --faults all`;

const root = fileURLToPath(new URL("../../..", import.meta.url));

function some(text: string, all: readonly string[], name: string): readonly string[] {
  const chosen = text.split(",").map((item) => item.trim());
  const unknown = chosen.find((item) => !all.includes(item));
  if (unknown !== undefined) throw new Error(`--${name}: unknown value "${unknown}"; choose from ${all.join(", ")}`);
  return chosen;
}

/** Exits cleanly on signals, so that the members and mounts are cleaned up (process-cluster.ts). */
function exitOnSignals(): void {
  const parent = process.ppid;
  for (const [signal, number] of Object.entries({ SIGHUP: 1, SIGINT: 2, SIGTERM: 15 })) {
    process.once(signal, () => process.exit(128 + number));
  }
  // npm forwards a signal only to its shell.
  setInterval(() => process.ppid === parent || process.exit(128 + 15), 1_000).unref();
}

async function main(): Promise<number> {
  const { values } = flags(
    {
      options: {
        seconds: { type: "string", default: "60" },
        nodes: { type: "string", default: "3" },
        faults: { type: "string", default: "all" },
        workload: { type: "string", default: "mix" },
        seed: { type: "string" },
        out: { type: "string" },
        history: { type: "string" },
        from: { type: "string" },
        autopilot: { type: "boolean", default: false },
        crash: { type: "boolean", default: false },
        rounds: { type: "string" },
        writers: { type: "string" },
        all: { type: "boolean" },
        json: { type: "boolean", default: false },
      },
    },
    USAGE,
  );
  const seconds = whole(values.seconds, "seconds", 1, 86_400);
  const { autopilot } = values;
  const nodes = autopilot ? whole(values.nodes, "nodes", 4, 5) : whole(values.nodes, "nodes", 1, 7);
  const seed = values.seed === undefined ? randomInt(0x1_0000_0000) : seedOf(values.seed);
  const { rounds = "20", writers = "50", all = false } = values;
  const crash = values.crash ? { rounds: count(rounds, "rounds"), writers: count(writers, "writers"), all } : undefined;
  if (crash === undefined && (values.rounds ?? values.writers ?? values.all) !== undefined) {
    throw new Error("--rounds, --writers and --all are options of npm run crash");
  }
  if (crash !== undefined && autopilot) throw new Error("--autopilot is an option of npm run jepsen");
  const faults =
    crash !== undefined || values.faults === "none"
      ? []
      : values.faults === "all"
        ? JEPSEN_FAULTS
        : some(values.faults, JEPSEN_FAULTS, "faults");
  const runs =
    crash !== undefined
      ? [["crash"]]
      : values.workload === "all"
        ? [MIXED_WORKLOADS, ...LONE_WORKLOADS.map((name) => [name])]
        : [
            values.workload === "mix"
              ? MIXED_WORKLOADS
              : some(values.workload, [...MIXED_WORKLOADS, ...LONE_WORKLOADS], "workload"),
          ];
  const alone = runs[0]!.find((name) => LONE_WORKLOADS.includes(name));
  if (runs[0]!.length > 1 && alone !== undefined) throw new Error(`--workload: ${alone} runs alone`);
  const main = join(root, "dist/cli/main.js");
  if (!existsSync(main)) throw new Error("there is no build: run `npm run build` first");

  exitOnSignals();
  const say = (line: string): void => console.error(line);
  const results: unknown[] = [];
  let ok = true;
  for (const workloads of runs) {
    const replay =
      crash !== undefined
        ? `npm run crash -- --rounds ${rounds} --writers ${writers} --nodes ${nodes}${all ? " --all" : ""}`
        : `npm run jepsen -- --seconds ${seconds} --nodes ${nodes} --faults ${quoted(values.faults)} --workload ${workloads.join(",")} --seed ${seed}${autopilot ? " --autopilot" : ""}`;
    say(replay);
    const out = join(
      values.out ?? join(root, ".jepsen"),
      `seed-${seed}-${workloads.length > 1 ? "mix" : workloads[0]}`,
    );
    const data = join(out, "data");
    rmSync(data, { recursive: true, force: true });
    const { summary, history } = await jepsen({
      nodes,
      autopilot,
      seconds: Math.ceil(seconds / runs.length),
      faults,
      workloads,
      crash,
      seed,
      dir: data,
      main,
      ...(values.from === undefined ? {} : { oldMain: resolve(values.from, "dist/cli/main.js") }),
      replay,
      onProgress: say,
    });
    writeRunFolder(out, summary, history);
    if (values.history !== undefined) writeFileSync(values.history, history.toJsonLines());
    if (summary.ok) rmSync(data, { recursive: true, force: true });
    ok &&= summary.ok;
    for (const [guarantee, verdict] of Object.entries(summary.verdicts)) {
      say(verdict.verdict === "ok" ? `  ok  ${guarantee}` : `  ${verdict.verdict}  ${guarantee}: ${verdict.message}`);
    }
    for (const [fault, why] of Object.entries(summary.skipped)) say(`  skipped: ${fault}: ${why}`);
    const { ok: done, failed, unknown } = summary.operations as Record<string, number>;
    say(`  ${done} operations (${failed} rejected, ${unknown} unknown), faults ${JSON.stringify(summary.faults)}`);
    say(`  ${summary.rareEvents["snapshot install"] ?? 0} snapshots installed`);
    const reads = Object.entries(summary.rareEvents).filter(([event]) => event.startsWith("read at"));
    for (const [event, times] of reads) say(`  ${times} x linearizable ${event}`);
    say(`  ${join(out, "report.html")}`);
    if (!summary.ok) say(replay);
    results.push({ ...summary, report: join(out, "report.html") });
  }
  if (values.json) console.log(JSON.stringify({ ok, runs: results }));
  return ok ? 0 : 1;
}

function quoted(text: string): string {
  return text.includes(" ") ? `"${text}"` : text;
}

main().then(
  (code) => {
    process.exitCode = code;
  },
  (error: unknown) => {
    const known = error instanceof Error && (error.message.startsWith("--") || error.message.startsWith("there is"));
    console.error(known ? `${error.message}\n${USAGE}` : error);
    process.exitCode = 2;
  },
);
