/** The performance budgets. Each is checked against the results of the same run, never against an earlier one. */
import { median } from "../support/statistics.ts";
import { BULK_CASES } from "./bulk-jobs.ts";
import { ratios, type Sample, type Sizes, summary } from "./comparison.ts";
import { EMBEDDED_GET } from "./embedded.ts";
import { ELECTION_TIMEOUT_MS, FAIL_OVER_CASE } from "./fail-over.ts";
import { keysCase } from "./growth.ts";
import { IDLE_CASES } from "./idle.ts";
import { BULLMQ, COUNTER_CASES, GROUP_CASES, JOBS_CASES, LONE_CASES, STM } from "./jobs.ts";
import { SERVING } from "./kubernetes.ts";
import { FIRST_TEN, LARGE_RANGE_CASES, LAST_TEN } from "./large-range.ts";
import { LAST_WATCHER, PREFIX_CASES } from "./loads.ts";
import { DISTANCE_CASES, FEW_WAITERS, LOCK_CASES, PLAIN_PUTS, TTL_CASES, waitersCase } from "./locks.ts";
import { MEMORY_CASE } from "./memory.ts";
import { FLEXIBLE, RATE_CASES } from "./rate-limits.ts";

export interface Verdict {
  readonly budget: string;
  readonly wanted: string;
  /** `undefined` if this run did not measure it. */
  readonly measured: number | undefined;
  readonly unit: string;
  readonly met: boolean | undefined;
}

type Sign = "<=" | ">=" | "<";
const MEETS: Readonly<Record<Sign, (measured: number, bound: number) => boolean>> = {
  "<=": (measured, bound) => measured <= bound,
  ">=": (measured, bound) => measured >= bound,
  "<": (measured, bound) => measured < bound,
};

/** The metrics that the budget against the baseline covers. Each row has some of them. */
const BASELINE_METRICS = {
  opsPerSecond: "ops/s",
  meanMs: "time",
  elapsedMs: "time",
  startMs: "time",
  failOverMs: "time",
  restartMs: "restart time",
  catchUpMs: "catch-up time",
  membersSeconds: "CPU time",
  cpuMsPerOp: "CPU time",
  roundTrips: "round trips",
} as const;

export function verdicts(samples: readonly Sample[], sizes: Pick<Sizes, "waiters">): Verdict[] {
  const of = (contender: string, benchmark: string, name: string, metric: string): number | undefined =>
    summary(samples, benchmark, name, contender, metric)?.median;
  const ratio = (benchmark: string, name: string, metric: string, base = "etcd"): number | undefined =>
    divided(of("quorate", benchmark, name, metric), of(base, benchmark, name, metric));
  const list: Verdict[] = [];
  const add = (budget: string, measured: number | undefined, unit: string, sign: Sign, bound: number) =>
    list.push({
      budget,
      wanted: `${sign} ${bound.toLocaleString("en-US")}`,
      measured,
      unit,
      met: measured === undefined ? undefined : MEETS[sign](measured, bound),
    });

  add("put 256 B, 1 client: p50", ratio("put", "1 client", "p50Ms"), "x etcd", "<=", 0.65);
  add("put 256 B, 1 client: ops/s", ratio("put", "1 client", "opsPerSecond"), "x etcd", ">=", 1);
  add("put 256 B, 1 client, cold start: ops/s", ratio("cold-start", "1 client", "opsPerSecond"), "x etcd", ">=", 1);
  for (const clients of ["100 clients", "1,000 clients"]) {
    add(`put 256 B, ${clients}: ops/s`, ratio("put", clients, "opsPerSecond"), "x etcd", ">=", 5);
    add(`put 256 B, ${clients}: p99`, ratio("put", clients, "p99Ms"), "x etcd", "<=", 0.5);
  }
  for (const name of LARGE_RANGE_CASES) {
    add(`large range, ${name}: time`, ratio("large-range", name, "meanMs"), "x etcd", "<=", 0.01);
  }
  const [lastTen, firstTen] = [LAST_TEN, FIRST_TEN].map((name) => of("quorate", "large-range", name, "meanMs"));
  add(`large range, ${LAST_TEN}: time`, divided(lastTen, firstTen), `x ${FIRST_TEN}`, "<=", 2);
  for (const [{ of: name }, bound] of [
    [RATE_CASES.flood, 0.5],
    [RATE_CASES.floods, 1],
  ] as const) {
    add(`rateLimit, ${name}: CPU time`, ratio("rate-limit", name, "cpuMsPerOp", FLEXIBLE), "x Redis", "<=", bound);
  }
  for (const [{ of: name }, bound] of [
    [LOCK_CASES.alone, 1],
    [LOCK_CASES.apart, 3],
    [LOCK_CASES.together, 3],
  ] as const) {
    add(`withLock, ${name}: ops/s`, ratio("lock", name, "opsPerSecond"), "x etcd", ">=", bound);
  }
  for (const [{ of: name }, bound] of [
    [DISTANCE_CASES.uncontended, 2.5],
    [DISTANCE_CASES.handover, 1.5],
    [DISTANCE_CASES.ttl, 1.5],
  ] as const) {
    add(name, of("quorate", "distance", name, "roundTrips"), "round trips", "<=", bound);
  }
  for (const { of: name } of TTL_CASES) {
    add(`put with ttl, ${name}: ops/s`, ratio("put-ttl", name, "opsPerSecond", PLAIN_PUTS), "x plain puts", ">=", 0.5);
  }
  const [few, many] = [FEW_WAITERS, sizes.waiters].map(waitersCase) as [string, string];
  const handovers = (name: string): number | undefined => of("quorate", "waiters", name, "opsPerSecond");
  add(`${many}: handovers/s`, divided(handovers(many), handovers(few)), `x ${few}`, ">=", 0.5);
  const errors = samples.filter(({ benchmark }) => benchmark === "waiters").map(({ metrics }) => metrics.errors!);
  add("waiters: errors in the worst round", errors.length === 0 ? undefined : Math.max(...errors), "errors", "<=", 0);
  add("linearizable get, 100 clients: ops/s", ratio("get", "100 clients", "opsPerSecond"), "x etcd", ">=", 10);
  for (const [name, metric, sign, bound] of [
    ["put 256 B, 100 clients", "opsPerSecond", ">=", 1.4],
    ["put 256 B, 1,000 clients", "opsPerSecond", ">=", 1.4],
    ["get, 100 clients", "opsPerSecond", ">=", 1.2],
    ["serializable get, 100 clients", "opsPerSecond", ">=", 1],
    [LAST_WATCHER, "p50Ms", "<=", 0.7],
  ] as const) {
    const what = metric === "p50Ms" ? "p50" : "ops/s";
    add(`clientv3: ${name}: ${what}`, ratio("clientv3", name, metric), "x etcd", sign, bound);
  }
  for (const [name, bound] of [
    [PREFIX_CASES.live, 0.9],
    [PREFIX_CASES.replay, 2],
  ] as const) {
    add(`clientv3: ${name}: events/s`, ratio("watch-prefix", name, "opsPerSecond"), "x etcd", ">=", bound);
  }
  for (const name of JOBS_CASES) {
    add(`Queue, ${name}: jobs/s`, ratio("jobs", name, "opsPerSecond"), "x etcd", ">=", 2);
    add(`Queue, ${name}: jobs/s`, ratio("jobs", name, "opsPerSecond", BULLMQ), "x BullMQ", ">=", 1);
  }
  for (const contender of ["quorate", "etcd"]) {
    const [short, long] = GROUP_CASES.map((name) => of(contender, "groups", name, "cpuMsPerOp"));
    add(`Queue on ${contender}, ${GROUP_CASES[1]}: CPU time`, divided(long, short), "x a short group", "<=", 1.5);
  }
  for (const name of LONE_CASES) add(`Queue, ${name}`, of("quorate", "jobs", name, "entries"), "log entries", "<=", 3);
  for (const [kind, metric, base, bound] of [
    ["add", "elapsedMs", BULLMQ, 1],
    ["clear", "elapsedMs", BULLMQ, 3],
    ["idle", "cpuMs", "baseline", 1.25],
  ] as const) {
    add(`Queue, ${BULK_CASES[kind]}`, ratio("bulk-jobs", BULK_CASES[kind], metric, base), `x ${base}`, "<=", bound);
  }
  add(`Queue, ${BULK_CASES.urgent}`, of("quorate", "bulk-jobs", BULK_CASES.urgent, "worstMs"), "ms", "<=", 100);
  for (const name of COUNTER_CASES)
    add(`increment, ${name}: ops/s`, ratio("counter", name, "opsPerSecond", STM), "x stm", ">=", 100);
  add("many watchers: ops/s", ratio("watch-many", "100 clients", "opsPerSecond"), "x etcd", ">=", 2.5);
  const crowd = ratio("kubernetes", SERVING, "membersSeconds");
  add("Kubernetes API server: CPU time of the members", crowd, "x etcd", "<=", 1.1);
  add("serializable get in process", of("quorate", "embedded", EMBEDDED_GET, "opsPerSecond"), "ops/s", ">=", 500_000);
  add("memory per node", of("quorate", "memory", MEMORY_CASE, "mbPerNode"), "MB", "<=", 80);
  add("idle replicas: CPU time", ratio("idle", IDLE_CASES.mean, "cpuMsPerSecond"), "x etcd", "<", 1);
  add("memory per node", ratio("memory", MEMORY_CASE, "mbPerNode"), "x etcd", "<", 1);
  for (const [which, metric, bound] of [
    ["median", "failOverMs", 1],
    ["worst round", "worstMs", 3],
  ] as const) {
    const failOver = of("quorate", "fail-over", FAIL_OVER_CASE, metric);
    add(`failover, ${which}`, divided(failOver, ELECTION_TIMEOUT_MS), "election timeouts", "<=", bound);
  }
  const [small, large] = [10_000, 1_000_000].map(keysCase);
  const growth = (keys: string): number | undefined => of("quorate", "growth", keys, "opsPerSecond");
  add("10,000 -> 1,000,000 keys: ops/s", divided(growth(large!), growth(small!)), "x", ">=", 0.8);
  add("restart with 1,000,000 keys", ratio("growth", large!, "restartMs"), "x etcd", "<=", 1.5);
  add("catch-up of a new member with 1,000,000 keys", ratio("growth", large!, "catchUpMs"), "x etcd", "<=", 1);
  for (const [row, speed] of speedsAgainstBaseline(samples)) add(row, speed, "x the baseline's speed", ">=", 0.95);
  return list;
}

/** For each row that the baseline has run: the median ratio of paired rounds. Above 1, this build is faster. */
function speedsAgainstBaseline(samples: readonly Sample[]): Map<string, number> {
  const speeds = new Map<string, number>();
  for (const { benchmark, of, metrics } of samples.filter(({ contender }) => contender === "baseline")) {
    for (const [metric, title] of Object.entries(BASELINE_METRICS)) {
      const paired = metric in metrics ? ratios(samples, { benchmark, of, metric, base: "baseline" }) : [];
      if (paired.length === 0) continue;
      speeds.set(`${benchmark}, ${of}: ${title}`, metric === "opsPerSecond" ? median(paired) : 1 / median(paired));
    }
  }
  return speeds;
}

function divided(a: number | undefined, b: number | undefined): number | undefined {
  return a === undefined || b === undefined ? undefined : a / b;
}
