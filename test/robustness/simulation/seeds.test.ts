/**
 * Deterministic simulation of whole clusters under random faults. The fixed seeds catch regressions. In the nightly
 * suite, a seed from the commit explores new runs.
 */

import { execFileSync } from "node:child_process";
import { describe, expect, test } from "vitest";
import { budget, IS_NIGHTLY } from "../../support/budget.ts";
import { Counters, RARE_AT_LEAST, RARE_EVENTS } from "../framework/counters.ts";
import { FAULT_KINDS } from "../framework/nemesis.ts";
import { type SimOptions, type SimReport, simulate } from "./simulate.ts";

function commitSeed(): number {
  try {
    const commit = execFileSync("git", ["rev-parse", "HEAD"], {
      encoding: "utf8",
      stdio: ["ignore", "pipe", "ignore"],
    });
    return Number.parseInt(commit.slice(0, 8), 16);
  } catch {
    return 1; // an unpacked archive has no commit, so use a fixed seed
  }
}

/** The faults and rare events of all fixed seeds together. */
const coverage = new Counters();
const drawn = commitSeed();

/** The nightly suite runs all fixed seeds, and the commit's. Otherwise only the first one runs. */
const seeds = (...fixed: number[]): number[] => budget(fixed.slice(0, 1), [...fixed, drawn]);

async function holds(options: SimOptions): Promise<SimReport> {
  const report = await simulate(options);
  if (options.seed !== drawn) {
    for (const counts of [report.faults, report.rareEvents]) {
      for (const [name, count] of Object.entries(counts)) coverage.count(name, count);
    }
  }
  const broken = Object.entries(report.verdicts).filter(([, { verdict }]) => verdict !== "ok");
  const virtual = options.seconds === undefined ? "" : ` --virtual ${options.seconds}`;
  const workload = options.workload === undefined ? "" : ` --workload ${options.workload}`;
  const protocol = options.protocol === undefined ? "" : ` --protocol ${options.protocol}`;
  const replay = `npm run sim -- --seed ${options.seed}${virtual}${workload}${protocol}`;
  expect(broken, `replay: ${replay}`).toEqual([]);
  expect(report.operations.ok).toBeGreaterThan(20);
  return report;
}

describe("a cluster under faults keeps its guarantees", () => {
  test.each(seeds(1, 2, 3, 4, 5, 6, 7, 8))("seed %i", async (seed) => {
    await holds({ seed, seconds: 20 });
  });

  test("every kind of fault is injected at once, and hashes are compared", async () => {
    const report = await holds({ seed: 42, nodes: 3, seconds: 60, faults: FAULT_KINDS });
    expect(report.hashComparisons).toBeGreaterThan(50);
    expect(Object.values(report.faults).filter((count) => count > 0).length).toBeGreaterThan(6);
  });

  test("without faults no outcome is unknown", async () => {
    const report = await holds({ seed: 9, nodes: 3, seconds: 10, faults: [] });
    expect(report.operations.unknown).toBe(0);
  });
});

describe("users do what their roles allow, and nothing else", () => {
  test.each(budget([2], [2, 3]))("seed %i", async (seed) => {
    const { metrics } = await holds({ seed, seconds: 12, nodes: 3, workload: "permissions" });
    expect(metrics.denied).toBeGreaterThan(50);
  });
});

describe("leases under faults keep their guarantees", () => {
  test.each(seeds(21, 22, 23, 24, 25, 26))("seed %i", async (seed) => {
    const report = await holds({ seed, seconds: 25, workload: "leases" });
    expect(report.verdicts).toHaveProperty(["no lease is left behind"]);
  });

  test("every kind of fault at once, with frequent lease checkpoints", { tags: ["nightly"] }, async () => {
    await holds({
      seed: 27,
      nodes: 3,
      seconds: 60,
      workload: "leases",
      faults: FAULT_KINDS,
      server: { leaseCheckpointIntervalMs: 700 },
    });
  });

  test.each([
    { seed: 29, seconds: 20 },
    { seed: 30, seconds: 12, faults: [] },
  ])("keys of puts with a ttl expire on time, and leave no lease (seed $seed)", async (options) => {
    await holds({ ...options, nodes: 3, workload: "ttl" });
  });

  test("without faults each expires within a second of its deadline", async () => {
    const report = await holds({ seed: 28, nodes: 3, seconds: 20, workload: "leases", faults: [] });
    expect(report.operations.unknown).toBe(0);
  });
});

describe("watches under faults keep their guarantees", () => {
  test.each(seeds(31, 32, 33, 34, 35, 36))("seed %i", async (seed) => {
    const report = await holds({
      seed,
      seconds: 25,
      workload: "watches",
      server: { watchProgressIntervalMs: 700 },
    });
    for (const guarantee of ["ordered", "unique", "atomic", "reliable", "resumable"]) {
      expect(report.verdicts).toHaveProperty([`watches are ${guarantee}`]);
    }
  });

  test("every kind of fault at once, with catch-up by snapshot", { tags: ["nightly"] }, async () => {
    await holds({
      seed: 37,
      nodes: 3,
      seconds: 40,
      workload: "watches",
      faults: FAULT_KINDS,
      server: { trailingEntries: 1, trailingBytes: 200 },
    });
  });
});

describe("a quota that is hit repeatedly under faults, with little history kept", () => {
  const options = { nodes: 3, clients: 6 } as const;
  // A tenth of the quota, which is free when the alarm clears, exceeds the estimated size of a put.
  const server = {
    quotaBackendBytes: 4_000,
    autoCompactionMode: "revision",
    autoCompactionRetention: 2,
    autoCompactionIntervalMs: 6_000,
    flushIntervalMs: 200,
  } as const;
  test.each(seeds(41, 43))("seed %i", async (seed) => {
    const report = await holds({ ...options, seed, seconds: 20, server });
    // Rejected writes are checked against the store: none of them may appear.
    expect(report.errors.NO_SPACE).toBeGreaterThan(5);
    expect(report.verdicts).toHaveProperty(["alarms clear by themselves"]);
  });

  test("every kind of fault at once", { tags: ["nightly"] }, async () => {
    const faults = FAULT_KINDS;
    const report = await holds({
      ...options,
      seed: 44,
      seconds: 40,
      faults,
      server: { ...server, trailingEntries: 3, trailingBytes: 600 },
    });
    expect(report.errors.NO_SPACE).toBeGreaterThan(5);
  });
});

describe("writes are applied exactly once under faults", () => {
  test.each(seeds(41, 42, 43))("seed %i", async (seed) => {
    const report = await holds({ seed, seconds: 12, workload: "exactly-once" });
    expect(report.verdicts).toHaveProperty(["exactly once"]);
  });

  test("every kind of fault at once, with client sessions expiring constantly", { tags: ["nightly"] }, async () => {
    await holds({
      seed: 45,
      nodes: 3,
      seconds: 25,
      workload: "exactly-once",
      faults: FAULT_KINDS,
      server: { clientIdleMs: 400, trailingEntries: 1, trailingBytes: 200 },
    });
  });
});

describe("locks, elections and configs under faults keep their guarantees", () => {
  const SEEDS = {
    lock: seeds(51, 52),
    election: seeds(53, 55, 58),
    "lock-service": seeds(61, 62),
    "election-service": seeds(63, 64),
    config: seeds(57),
  } as const;
  const GUARANTEES = [
    ...["no write with a stale fencing token commits", "writes match their responses", "fencing tokens increase"],
    ...["a lost session is detected in time", "progress resumes"],
  ];

  test.each(["lock", "election", "lock-service", "election-service"] as const)(
    "%s: some holders are paused past their TTL, and others crash",
    async (workload) => {
      const totals = { acquisitions: 0, lost: 0, pauses: 0 };
      for (const seed of SEEDS[workload]) {
        const { verdicts, metrics, faults } = await holds({ seed, seconds: 20, workload });
        if (!("fast clock" in faults)) expect(verdicts).toHaveProperty(["one holder at a time"]);
        for (const guarantee of GUARANTEES) expect(verdicts).toHaveProperty([guarantee]);
        if (workload.startsWith("election")) expect(verdicts).toHaveProperty(["observers see leaders in order"]);
        if (seed === drawn) continue;
        for (const name of ["acquisitions", "lost", "pauses"] as const) totals[name] += metrics[name] ?? 0;
      }
      if (!IS_NIGHTLY) return;
      // The runs must lose some locks to test anything. Count only the fixed seeds, because the commit's may give a
      // quiet run.
      expect(totals.acquisitions).toBeGreaterThan(20);
      expect(totals.lost).toBeGreaterThan(0);
      expect(totals.pauses).toBeGreaterThan(5);
    },
  );

  test.each(["semaphore", "read-write-lock", "multi-lock"])(
    "%s: holders overlap only as far as the permits allow, and all contenders make progress",
    async (workload) => {
      const { verdicts, metrics } = await holds({ seed: 71, seconds: 8, workload, faults: ["kill", "partition"] });
      expect(verdicts).toHaveProperty(["guarded writes respect the permits"]);
      expect(verdicts).toHaveProperty(["holders respect the permits, in FIFO order"]);
      expect(verdicts).toHaveProperty(["progress resumes"]);
      expect(metrics.mostHolders).toBeGreaterThan(1);
    },
  );

  test("config: every watcher ends on the newest value, despite compactions", async () => {
    for (const seed of SEEDS.config) {
      const { verdicts, metrics } = await holds({ seed, seconds: 15, workload: "config" });
      for (const guarantee of ["report what was written", "are monotonic", "converge to the newest"]) {
        expect(verdicts).toHaveProperty([`configs ${guarantee}`]);
      }
      for (const kind of ["values", "invalid", "absent"]) expect(metrics[kind]).toBeGreaterThan(0);
    }
  });

  test("every kind of fault at once", { tags: ["nightly"] }, async () => {
    await holds({ seed: 59, nodes: 3, seconds: 30, workload: "lock", faults: FAULT_KINDS });
  });
});

describe("clients that use etcd's gRPC API get the same guarantees", () => {
  test.each([
    { seed: 71, workload: "kv" },
    { seed: 72, workload: "watches" },
    { seed: 73, workload: "lock" },
  ])("$workload", async (options) => {
    const faults = ["kill", "leader isolation"] as const;
    const report = await holds({ ...options, seconds: 10, nodes: 3, protocol: "etcd", faults });
    // They retry no write whose outcome is unknown.
    expect(report.operations.unknown).toBeGreaterThan(0);
  });
});

/** Enough clients that several requests arrive during one WAL write. */
describe("requests batched into one entry keep their guarantees under faults", () => {
  const busy = { nodes: 3, clients: 12, thinkMs: 1 } as const;
  test("of every kind", async () => {
    const report = await holds({ ...busy, seed: 71, seconds: 3 });
    expect(report.rareEvents["shared entry"]).toBeGreaterThan(50);
  });

  test("while members die, several at a time", { tags: ["nightly"] }, async () => {
    const faults = ["kill of several", "kill"] as const;
    const report = await holds({ ...busy, seed: 83, seconds: 8, faults });
    expect(report.rareEvents["shared entry"]).toBeGreaterThan(50);
  });
});

/** Dense faults of every kind, and those that cause rare events. With the seeds above, they cover every counter. */
describe("every fault and rare event is covered", { tags: ["nightly"] }, () => {
  const all = { nodes: 3, seconds: 60, faults: FAULT_KINDS, meanPauseMs: 300 };
  /** Faults are what these runs are for: a few dozen operations between two of them are enough. */
  const calm = { ...all, thinkMs: 300 };
  const RUNS: readonly SimOptions[] = [
    { ...calm, seed: 51, workload: "append" },
    { ...calm, seed: 52, workload: "watches" },
    { ...calm, seed: 53, workload: "bank" },
    { ...calm, seed: 54, workload: "set", server: { membershipTransition: "joint" } },
    { ...calm, seed: 55, workload: "register" },
    { ...calm, seed: 56, workload: "leases" },
    { ...calm, seed: 57, seconds: 20, workload: "sweep" },
    { ...all, seed: 61, faults: ["leader isolation", "candidate crash"] },
    { ...all, seed: 62, faults: ["bit flip", "torn write", "disk full"], workload: "bank" },
    { ...all, seed: 63, faults: ["compaction", "kill"], workload: "watches", clients: 2 },
    { ...all, seed: 65, faults: ["compaction"], workload: "watches", clients: 2 },
    // An isolated leader whose clients keep writing has entries to truncate afterwards.
    {
      ...all,
      seed: 64,
      faults: ["leader isolation"],
      clients: 12,
      meanPauseMs: 1_500,
      server: { trailingEntries: 5_000 },
    },
  ];
  test.each(RUNS)("seed $seed, $workload", async (options) => {
    await holds(options);
  });

  test.each(FAULT_KINDS)("the fixed seeds inject: %s", (kind) => {
    expect(coverage.get(kind), kind).toBeGreaterThanOrEqual(RARE_AT_LEAST);
  });

  test.each(RARE_EVENTS)("the fixed seeds reach: $name", ({ name }) => {
    expect(coverage.get(name), name).toBeGreaterThanOrEqual(RARE_AT_LEAST);
  });
});

test("the same seed gives the same trace, byte for byte, and another seed another one", async () => {
  const options = { nodes: 3, seconds: 10, keepTrace: true };
  const one = await simulate({ ...options, seed: 5 });
  const two = await simulate({ ...options, seed: 5 });
  const other = await simulate({ ...options, seed: 6 });
  expect(two.trace).toEqual(one.trace);
  expect(two.traceHash).toBe(one.traceHash);
  expect(two.history.toJsonLines()).toBe(one.history.toJsonLines());
  expect(other.traceHash).not.toBe(one.traceHash);
});
