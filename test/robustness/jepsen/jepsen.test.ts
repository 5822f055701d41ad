import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { History, operationsOf } from "../../../src/testing/history.ts";
import { built } from "../../support/build.ts";
import { quorate, type Ran } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import type { RunSummary } from "../framework/report.ts";
import { checkAcknowledged, checkFailovers } from "./crash.ts";

const root = fileURLToPath(new URL("../../..", import.meta.url));

built();

const jepsen = (...args: readonly string[]): Promise<Ran> =>
  quorate(args, { cwd: root, program: ["test/robustness/jepsen/main.ts"] });

describe("npm run jepsen", () => {
  test("a short run under faults keeps every guarantee, and writes its history, fault schedule and report", {
    tags: ["nightly"],
  }, async () => {
    const out = temporaryDir();
    const faults = "kill,partition,pause,broken connections,slow links,clock jump,snapshot catch-up";
    const exported = join(out, "exported.jsonl");
    const { code, stdout, stderr } = await jepsen(
      ...["--seconds", "12", "--faults", faults, "--seed", "11", "--out", out, "--history", exported, "--json"],
    );
    expect(code, stderr).toBe(0);
    const { ok, runs } = JSON.parse(stdout) as { ok: boolean; runs: (RunSummary & { report: string })[] };
    expect(ok).toBe(true);
    const [run] = runs;
    expect(run!.operations.ok).toBeGreaterThan(50);
    expect(Object.values(run!.faults).reduce((sum, count) => sum + count, 0)).toBeGreaterThan(0);
    expect(run!.rareEvents["snapshot install"]).toBeGreaterThan(0);
    expect(run!.rareEvents["read at a follower"]).toBeGreaterThan(0);
    for (const guarantee of [
      "linearizability",
      "operations succeed while a quorum is connected",
      "watches are reliable",
    ]) {
      expect(run!.verdicts).toHaveProperty([guarantee]);
    }
    const { records } = History.parse(readFileSync(exported, "utf8"));
    expect(operationsOf(records).length).toBe(run!.operations.invoked! + 2); // and the final write and read
    expect(readFileSync(join(out, "seed-11-mix", "history.jsonl"), "utf8")).toBe(readFileSync(exported, "utf8"));
    expect(readFileSync(run!.report, "utf8")).toContain('class="fault-band"');
  });

  test("reads at followers and at learners are linearizable", { tags: ["nightly"] }, async () => {
    const faults = "partition,leader isolation,leader pause,kill,leadership transfer";
    const { stdout, stderr } = await jepsen(
      ...["--autopilot", "--nodes", "4", "--seconds", "20", "--workload", "kv", "--faults", faults],
      ...["--seed", "3", "--out", temporaryDir(), "--json"],
    );
    const [run] = (JSON.parse(stdout) as { runs: RunSummary[] }).runs;
    expect(run!.ok, stderr).toBe(true);
    expect(run!.rareEvents["read at a follower"]).toBeGreaterThan(0);
    expect(run!.rareEvents["read at a learner"]).toBeGreaterThan(0);
  });

  test.each([
    ["exactly-once", "exactly once", "kill,broken connections"],
    ["election", "no write with a stale fencing token commits", "kill,broken connections"],
    ["config", "configs converge to the newest", "kill,broken connections"],
    // The harness and the new member must authenticate too.
    ["permissions", "permissions are enforced", "member replacement"],
  ])("%s: %s", { tags: ["nightly"] }, async (workload, guarantee, faults) => {
    const out = temporaryDir();
    const args = ["--seconds", "5", "--workload", workload, "--faults", faults, "--seed", "3", "--out", out, "--json"];
    const { stdout, stderr } = await jepsen(...args);
    const [run] = (JSON.parse(stdout) as { runs: RunSummary[] }).runs;
    expect(run!.ok, stderr).toBe(true);
    expect(run!.verdicts).toHaveProperty([guarantee]);
    expect(run!.operations.ok).toBeGreaterThan(0);
  });
});

describe("npm run crash", () => {
  test("no acknowledged write is lost when all members are killed", async () => {
    const args = ["--crash", "--all", "--rounds", "1", "--writers", "5", "--out", temporaryDir(), "--json"];
    const { code, stdout, stderr } = await jepsen(...args);
    expect(code, stderr).toBe(0);
    const [run] = (JSON.parse(stdout) as { runs: RunSummary[] }).runs;
    expect(run).toMatchObject({
      faults: { kill: 1 },
      verdicts: { "acknowledged puts and deletes survive": { verdict: "ok" } },
    });
  });

  test.each([
    ["a lost put", "1", undefined],
    ["a wrong value", "1", "2"],
    ["a lost delete", undefined, "1"],
  ])("%s is a violation", (_name, acknowledged, found) => {
    const store = new Map(found === undefined ? [] : [["a", found]]);
    expect(checkAcknowledged(new Map([["a", acknowledged]]), store).verdict).toBe("violation");
  });

  test("a slow median or one very slow failover is a violation", () => {
    const runs = [
      [0.1, 1, 3],
      [0.1, 1.1, 1.1],
      [0.1, 0.1, 3.1],
    ];
    expect(runs.map((times) => checkFailovers(times).verdict)).toEqual(["ok", "violation", "violation"]);
  });
});
