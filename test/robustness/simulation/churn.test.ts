/** A few seeds of `npm run sim -- --churn`. */
import { expect, test } from "vitest";
import { GRAY } from "./churn/faults.ts";
import { type ChurnOptions, simulateChurn } from "./churn/run.ts";

test.for<ChurnOptions>([
  {
    seed: 1,
    severity: "graceful",
    bootstrap: "discovery",
    workload: "watches",
    faults: ["rolling deploy"],
    seconds: 2,
  },
  { seed: 4, severity: "graceful", bootstrap: "discovery", workload: "kv", faults: ["blue/green"], seconds: 3 },
  { seed: 2, severity: "survivable", bootstrap: "list", workload: "lock", seconds: 10 },
  { seed: 3, severity: "destructive", bootstrap: "discovery", workload: "kv", faults: ["empty disk"], seconds: 10 },
  {
    seed: 5,
    severity: "graceful",
    bootstrap: "discovery",
    backup: true,
    workload: "kv",
    faults: ["scale to zero"],
    seconds: 5,
  },
])("every guarantee holds under $severity churn (seed $seed)", async (options) => {
  const report = await simulateChurn({ nodes: 3, ...options });
  expect(Object.entries(report.verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
  expect(report.operations.ok).toBeGreaterThan(0);
  expect(Math.max(...Object.values(report.faults))).toBeGreaterThan(0);
});

test.for<ChurnOptions>([
  { seed: 17, bootstrap: "discovery", faults: ["rolling deploy"] },
  { seed: 18, bootstrap: "list", faults: ["rolling restart"] },
])("a deploy uploads no snapshot: $faults (seed $seed)", async (options) => {
  const defaults = { nodes: 3, backup: true, severity: "graceful", workload: "kv", seconds: 3 } as const;
  const { verdicts, rareEvents } = await simulateChurn({ ...defaults, ...options });
  expect(Object.entries(verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
  expect(rareEvents["uploaded snapshots"]).toBe(1);
});

test.for<ChurnOptions>([
  { seed: 7, severity: "graceful", bootstrap: "list", workload: "watches", faults: ["restart"] },
  { seed: 8, bootstrap: "discovery", workload: "lock", faults: ["faults during a restart"] },
  { seed: 12, bootstrap: "discovery", faults: ["rival on an empty disk"] },
  { seed: 10, bootstrap: "list", faults: ["late disk"] },
  { seed: 11, bootstrap: "discovery", faults: ["copied directory"] },
])("replicas restart and join in place, and every guarantee holds: $faults (seed $seed)", async (options) => {
  const defaults = { nodes: 3, backup: true, severity: "survivable", workload: "kv", seconds: 5 } as const;
  const { verdicts, rareEvents } = await simulateChurn({ ...defaults, ...options });
  expect(Object.entries(verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
  expect(Object.keys(rareEvents)).toEqual(expect.arrayContaining(["restart in place", "join in place"]));
});

test.for<ChurnOptions>([
  { seed: 13, bootstrap: "discovery", workload: "watches" },
  { seed: 14, bootstrap: "list", workload: "lock" },
])("a cluster goes back in time after its restarts (seed $seed)", async (options) => {
  const defaults = { nodes: 3, backup: true, severity: "survivable", faults: ["restart"], seconds: 3 } as const;
  const { verdicts, rareEvents } = await simulateChurn({ ...defaults, ...options, goesBack: true });
  expect(Object.entries(verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
  expect(rareEvents["going back"]).toBe(1);
});

test.for<ChurnOptions>([
  { seed: 15, bootstrap: "discovery", restores: "target up" },
  { seed: 16, bootstrap: "list", restores: "target down" },
])(
  "a cluster outlives its copy, and stops after a restore of all disks, with the $restores (seed $seed)",
  async (options) => {
    const defaults = { nodes: 3, backup: true, severity: "survivable", workload: "kv", seconds: 3 } as const;
    const faults = ["power loss of all"];
    const { verdicts, rareEvents } = await simulateChurn({ ...defaults, faults, copies: true, ...options });
    expect(Object.entries(verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
    expect([rareEvents.copies, rareEvents["restored disks"]]).toEqual([1, 1]);
  },
);

test("a voter that has missed the swaps of all other voters catches up (seed 451016986)", {
  tags: ["nightly"],
  timeout: 300_000,
}, async () => {
  // The faults that this seed drew when it found the bug.
  const faults = [
    ...["scale out", "scale in", "rolling deploy", "rolling restart", "long outage", "leave", "exchanged addresses"],
    ...["rollback to the founders", "lying discovery", "failing discovery", "leader isolation", "slow links"],
  ];
  const { verdicts } = await simulateChurn({ seed: 451_016_986, faults, standbys: 0 });
  expect(Object.entries(verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
});

test.for(GRAY)("every guarantee holds with the fault %s", { tags: ["nightly"], timeout: 300_000 }, async (fault) => {
  const options = { seed: 19, nodes: 3, bootstrap: "discovery", severity: "survivable", seconds: 5 } as const;
  const { verdicts, faults } = await simulateChurn({ ...options, faults: [fault] });
  expect(Object.entries(verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
  expect(faults[fault]).toBeGreaterThan(0);
});

test("the same seed gives the same run", async () => {
  const options = { seed: 6, nodes: 3, severity: "survivable", faults: ["kill during a swap"], seconds: 3 } as const;
  const first = await simulateChurn(options);
  expect(first.faults["kill during a swap"]).toBeGreaterThan(0);
  expect((await simulateChurn(options)).traceHash).toBe(first.traceHash);
});

test.for([
  { seed: 2_988_079_444, what: "a seal counts although its members close at once" },
  { seed: 3_999_176_210, what: "without any disk or backup, new replicas ask for a bootstrap" },
])("$what (seed $seed)", { tags: ["nightly"] }, async ({ seed }) => {
  const { verdicts } = await simulateChurn({ seed, without: GRAY });
  expect(Object.entries(verdicts).filter(([, { verdict }]) => verdict !== "ok")).toEqual([]);
});
