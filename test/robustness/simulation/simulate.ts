/**
 * Deterministic simulation: runs a whole cluster and its clients from one seed. During the faults, no acknowledged
 * write may be lost. After the faults, every call must complete, and the members must agree.
 */

import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { badConfig } from "../../../src/base/errors.ts";
import { type RandomSource, randomInt } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import { type Credentials, SYSTEM_USER } from "../../../src/protocol/identity.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import type { Server } from "../../../src/server/server.ts";
import { checkLinearizability } from "../../../src/testing/checkers/linearizability.ts";
import { OK, type Verdict, violation } from "../../../src/testing/checkers/verdict.ts";
import { SimulatedCluster } from "../../../src/testing/cluster.ts";
import { History, type Operation } from "../../../src/testing/history.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { cutting } from "../../support/breaking-connection.ts";
import { simulatedClient } from "../../support/simulated-client.ts";
import { CheckedCluster } from "../framework/checked-cluster.ts";
import type { RunRecord } from "../framework/checkers/run-record.ts";
import { checkSerializable } from "../framework/checkers/serializable.ts";
import { Collector } from "../framework/collector.ts";
import { checkStore, checkWatchers } from "../framework/final-checks.ts";
import { withFragment } from "../framework/fragment.ts";
import { errorsAsViolations, LOADS, NEEDS_FULL_HISTORY } from "../framework/loads.ts";
import { type FaultKind, Nemesis } from "../framework/nemesis.ts";
import type { RunSummary } from "../framework/report.ts";
import { KvWorkload, toKeyValue } from "../framework/workloads/kv.ts";
import { TURN_WORKLOADS } from "../framework/workloads/turns.ts";
import { LONGEST_VALUE } from "../framework/workloads/values.ts";
import { WatchWorkload } from "../framework/workloads/watches.ts";
import type { WorkloadCounts } from "../framework/workloads/workload.ts";

/** Options of `simulate()`. */
export interface SimOptions {
  /** The same seed and options give the same run, event by event. */
  readonly seed: number;
  /** Default: 3 or 5, drawn from the seed. */
  readonly nodes?: number;
  /** How many virtual seconds the faults last. Default 30. */
  readonly seconds?: number;
  /** How many clients work at the same time. Default: drawn from the seed. */
  readonly clients?: number;
  /** With `false`, clients send no sequence numbers, and retry no write whose outcome is unknown. Default true. */
  readonly exactlyOnce?: boolean;
  /** Whether all clients prefer the leader. Default: each client decides by chance. */
  readonly preferLeader?: boolean;
  /** With "etcd", the clients speak etcd's gRPC. The workload "exactly-once" needs "quorate". Default "quorate". */
  readonly protocol?: "quorate" | "etcd";
  /** Mean pause of a client between two operations, in milliseconds. Default: drawn from the seed. */
  readonly thinkMs?: number;
  /**
   * What the clients do: one of `WORKLOADS`. Default "kv".
   *
   * "kv" reads and writes a few keys, and "watches" also watches them. "exactly-once" checks that retried writes
   * are applied only once. "lock", "election" and "config" use the concurrency primitives. "lock-service" and
   * "election-service" also use the members' services. Each other workload tests one guarantee.
   */
  readonly workload?: string;
  /** The kinds of faults that may happen. `[]` means no faults. Default: drawn from the seed. */
  readonly faults?: readonly FaultKind[];
  /** Mean pause between two faults, in milliseconds. Two sequences of faults run at once. Default 2,000. */
  readonly meanPauseMs?: number;
  /** Options for every member, as for `Node.open`. */
  readonly server?: Partial<ServerOptions>;
  /** Whether members write checkpoints, as they do with a large store. Default false. */
  readonly checkpoints?: boolean;
  /** Keeps a line for each event in `SimReport.trace`. Default false. */
  readonly keepTrace?: boolean;
  /** Whether to search for the smallest part of the history that shows a violation. Default true. */
  readonly fragments?: boolean;
}

/** The result of `simulate()`. */
export interface SimReport {
  readonly seed: number;
  readonly nodes: number;
  /** Every verdict is "ok". */
  readonly ok: boolean;
  /** One verdict for each guarantee. */
  readonly verdicts: Readonly<Record<string, Verdict>>;
  readonly operations: WorkloadCounts;
  /** How often each error code was returned. */
  readonly errors: Readonly<Record<string, number>>;
  /** Further counters of the workload. */
  readonly metrics: Readonly<Record<string, number>>;
  /** How often each kind of fault was injected. */
  readonly faults: Readonly<Record<string, number>>;
  /** How often each rare event happened (counters.ts). */
  readonly rareEvents: Readonly<Record<string, number>>;
  readonly workload: string;
  readonly hashComparisons: number;
  /** How many milliseconds of virtual time the run took. */
  readonly virtualMs: number;
  readonly events: number;
  /** Equal for equal seeds and options. */
  readonly traceHash: string;
  /** All operations and faults. */
  readonly history: History<RunRecord>;
  readonly trace: readonly string[] | undefined;
}

/** How long the members may take to agree after the faults, in virtual time. */
const LIVENESS_MS = 30_000;

/** The longest synchronous write of a good, a fair and a bad disk, in milliseconds. */
const SYNC_MS = [0.5, 4, 20] as const;

const WATCHERS = 8;

export const WORKLOADS: readonly string[] = ["kv", "watches", ...Object.keys(LOADS), ...Object.keys(TURN_WORKLOADS)];

/** The chance that a client's connection is cut at a message. */
const CUT_CHANCE = 0.02;

/**
 * Runs a cluster with clients and faults on virtual time, and checks every guarantee. The run depends only on its
 * options. Rejects with `BAD_CONFIG` if they are invalid.
 *
 * @example
 * const report = await simulate({ seed: 7, nodes: 3, seconds: 10 });
 * if (!report.ok) console.error(report.verdicts);
 */
export async function simulate(options: SimOptions): Promise<SimReport> {
  const workloadName = options.workload ?? "kv";
  if (!WORKLOADS.includes(workloadName)) {
    throw badConfig(`there is no workload "${workloadName}"`);
  }
  if (options.protocol === "etcd" && workloadName === "exactly-once") {
    throw badConfig("etcd has no exactly-once writes: choose another workload");
  }
  const world = new SimulatedWorld({
    seed: options.seed,
    keepTrace: options.keepTrace === true,
    syncMs: [0.1, SYNC_MS[options.seed % SYNC_MS.length]!],
  });
  const shape = world.random("shape");
  const nodes = options.nodes ?? (shape() < 0.75 ? 3 : 5);
  const trailing = [1, 3, 20, 5_000];
  const trailingEntries = trailing[randomInt(shape, 0, trailing.length - 1)]!;
  const housekeeping = world.random("housekeeping");
  const compacts = !NEEDS_FULL_HISTORY.has(workloadName) && housekeeping() < 0.5;
  const applyMs = TURN_WORKLOADS[workloadName]?.applyMs ?? 0;
  const applying = world.random("applying");
  const history = new History<RunRecord>((line) => world.trace.add(line));
  const cluster = new CheckedCluster(world, {
    nodes,
    server: {
      // With a short log, members often catch up by snapshot.
      trailingEntries,
      trailingBytes: trailingEntries * 200,
      flushIntervalMs: randomInt(shape, 50, 2_000),
      requestTimeoutMs: 5_000,
      ...(compacts ? compactionFrom(housekeeping) : {}),
      // Let client sessions expire while their clients still write.
      ...(workloadName === "exactly-once" ? { clientIdleMs: randomInt(shape, 500, 8_000) } : {}),
      membershipTransition: world.random("joint")() < 0.5 ? "joint" : "auto",
      ...options.server,
    },
    note: (note, member, detail) => history.note(world.clock.now(), note, member, detail),
    onRole: (member, role, term) => history.add({ type: "role", time: world.clock.now(), member, role, term }),
    random: world.random("cluster"),
    checkpointRevisions: options.checkpoints === true ? 1 : undefined,
    ...(applyMs === 0 ? {} : { applyMs: () => applying() * applyMs }),
  });
  const urls = cluster.names.map((name) => {
    const url = SimulatedCluster.clientUrl(name);
    return options.protocol === "etcd" ? httpUrl(url) : url;
  });
  const cuts = world.random("cuts");
  let cutsEnd = workloadName !== "exactly-once" || options.faults?.length === 0;
  const clients = await Promise.all(
    Array.from({ length: options.clients ?? randomInt(shape, 2, 6) }, (_, i) =>
      simulatedClient(
        world,
        `client${i}`,
        urls,
        (connection) =>
          workloadName === "exactly-once" ? cutting(connection, () => !cutsEnd && cuts() < CUT_CHANCE) : connection,
        options.exactlyOnce,
        options.preferLeader,
      ),
    ),
  );
  const turns = TURN_WORKLOADS[workloadName];
  const kv = new KvWorkload({
    clock: world.clock,
    random: world.random("workload"),
    history,
    calls: clients.map((client) => (request, call) => client.request(request, call)),
    keys: randomInt(shape, 1, 6),
    thinkMs: options.thinkMs ?? randomInt(shape, 10, 200),
    // An alarm clears when a tenth of the quota is free. A larger value would raise it again at once.
    valueBytes: Math.min(LONGEST_VALUE, (options.server?.quotaBackendBytes ?? Infinity) / 10),
    ...(turns === undefined ? {} : { turn: turns.turn() }),
  });
  if (NEEDS_FULL_HISTORY.has(workloadName)) cluster.compactLimit = () => 0;
  const others: Client[] = [];
  const open = async (name: string, count: number, user?: Credentials): Promise<readonly Client[]> => {
    // Users alternate between quorate's native protocol and etcd's.
    const at = user === undefined || others.length % 2 === 0 ? urls : urls.map(httpUrl);
    const opening = Array.from({ length: count }, (_, i) =>
      simulatedClient(world, `${name}${i}`, at, undefined, undefined, undefined, user),
    );
    const opened = await Promise.all(opening);
    others.push(...opened);
    return opened;
  };
  const load = await LOADS[workloadName]?.({
    clock: world.clock,
    clients,
    open,
    slackMs: 0,
    random: (label) => world.random(label),
    pause: (machine, isPaused) => {
      const host = world.host(machine);
      if (isPaused) host.pause();
      else host.resume();
    },
    note: (note, detail) => history.note(world.clock.now(), note, "", detail),
    onCall: (call) => history.add({ type: "call", ...call }),
    faults: () => nemesis.kinds,
  });
  const workload = load?.workload ?? kv;
  const watchers = await open("watcher", workloadName === "watches" ? WATCHERS : 0);
  const watches = new WatchWorkload({ clock: world.clock, random: world.random("watches"), clients: watchers });
  const collector = watchers.length === 0 ? undefined : collectorOf(world, cluster);
  if (collector !== undefined) cluster.compactLimit = () => collector.collected;
  const nemesis = new Nemesis({
    clock: world.clock,
    random: world.random("nemesis"),
    controls: cluster,
    onFault: (fault) => history.fault(world.clock.now(), fault),
    ...(options.faults === undefined ? {} : { kinds: options.faults }),
    ...(options.meanPauseMs === undefined ? {} : { meanPauseMs: options.meanPauseMs }),
  });
  const sampler = world.clock.every(50, () => cluster.sample());

  const verdicts: Record<string, Verdict> = {};
  for (const name of cluster.names) cluster.start(name);
  const started = await cluster.ready();
  if (!started) verdicts["cluster starts"] = violation(`no leader within 30 s: ${cluster.failures.join("; ")}`);
  else {
    workload.start();
    load?.start?.();
    watches.start();
    collector?.start();
    if (options.faults === undefined || options.faults.length > 0) nemesis.start();
    await world.runFor((options.seconds ?? 30) * 1_000);
    cutsEnd = true;
    history.note(world.clock.now(), "faults end");
    let healed = false;
    void nemesis.stop().then(() => {
      healed = true;
    });
    await world.until(() => healed, 60_000);
    if (load?.resume !== undefined) Object.assign(verdicts, await world.settle(load.resume()));
    let quiet = false;
    void workload.stop().then(() => {
      quiet = true;
    });
    verdicts["every call completes"] = (await world.until(() => quiet, LIVENESS_MS))
      ? OK
      : violation(`${workload.inFlight} calls had not completed ${LIVENESS_MS} ms after the faults ended`);
    verdicts["the cluster converges"] = (await world.until(() => cluster.converged, LIVENESS_MS))
      ? OK
      : violation(`not converged ${LIVENESS_MS} ms after the faults ended: ${statusText(cluster)}`);
    cluster.sample();
    if (options.server?.quotaBackendBytes !== undefined) {
      const free = (): boolean =>
        cluster.names.every((name) => cluster.server(name)?.metricSources().raftHost.machine.alarms.list.length === 0);
      verdicts["alarms clear by themselves"] = (await world.until(free, LIVENESS_MS))
        ? OK
        : violation(`an alarm is still raised ${LIVENESS_MS} ms after the faults ended`);
    }
    const turn = turns === undefined ? [] : [turns];
    Object.assign(verdicts, await world.settle(checkStore(clients[0]!, world.clock, history, turn)));
    if (collector !== undefined) {
      const revisions = cluster.names.map(
        (name) => cluster.server(name)?.metricSources().raftHost.machine.compactRevision ?? 0,
      );
      const bounds = { compactedTo: Math.max(...revisions), limitMs: LIVENESS_MS };
      Object.assign(
        verdicts,
        await world.settle(errorsAsViolations(checkWatchers(world.clock, watches, collector, bounds))),
      );
    }
    if (load !== undefined) Object.assign(verdicts, await world.settle(errorsAsViolations(load.check())));
  }
  sampler.cancel();

  if (started && load === undefined) {
    const operations = history.operations();
    const order = checkLinearizability(operations);
    const bounded = (some: readonly Operation[]): Verdict => checkLinearizability(some, { maxStates: 3_000 });
    verdicts.linearizability = options.fragments === false ? order : withFragment(order, operations, bounded);
    verdicts["serializable reads"] = checkSerializable(history.records);
  }
  verdicts["hash agreement"] = cluster.hashes.verdict();
  verdicts["no member fails"] = cluster.failures.length === 0 ? OK : violation(cluster.failures.join("; "));
  verdicts["errors are named"] =
    workload.unexpected.length === 0 ? OK : violation(workload.unexpected.map((error) => String(error)).join("; "));

  for (const record of load?.records?.() ?? []) history.add(record);
  for (const watch of watches.records()) history.add({ type: "watch", time: world.clock.now(), watch });
  cluster.counters.count("watch compacted", watches.compacted);
  const report: SimReport = {
    seed: options.seed,
    nodes,
    ok: Object.values(verdicts).every(({ verdict }) => verdict === "ok"),
    verdicts,
    operations: workload.counts,
    errors: Object.fromEntries(workload.errors),
    metrics: load?.metrics?.() ?? {},
    faults: Object.fromEntries(nemesis.kinds.map((kind) => [kind, nemesis.counts.get(kind) ?? 0])),
    rareEvents: cluster.counters.toJSON(),
    workload: workloadName,
    hashComparisons: cluster.hashes.compared,
    virtualMs: world.clock.now(),
    events: world.clock.events,
    traceHash: world.trace.hash,
    history,
    trace: world.trace.lines,
  };
  await world.settle(Promise.all([...clients, ...others].map((client) => client.close())));
  for (const name of cluster.names) cluster.kill(name, "process");
  return report;
}

export function collectorOf(world: SimulatedWorld, cluster: SimulatedCluster): Collector {
  /** The member with the newest revision when the collector last asked. */
  let source: Server | undefined;
  return new Collector({
    clock: world.clock,
    newest: async () => {
      let newest: number | undefined;
      source = undefined;
      for (const name of cluster.names) {
        const server = cluster.server(name);
        if (server === undefined || world.host(name).paused) continue;
        const { revision } = server.status();
        if (newest === undefined || revision > newest) [source, newest] = [server, revision];
      }
      return newest;
    },
    read: async (at) => {
      const range = { kind: "range", key: encodeUtf8("k"), rangeEnd: encodeUtf8("l"), serializable: true } as const;
      try {
        const pending = source?.handle({ ...range, revision: at }, { timeoutMs: 2_000 }, SYSTEM_USER);
        // If the member dies meanwhile, its response never comes.
        const late = new Promise<undefined>((resolve) => world.clock.after(2_500, () => resolve(undefined)));
        const response = await Promise.race([pending, late]);
        return response?.result.kind === "range" ? response.result.kvs.map(toKeyValue) : undefined;
      } catch {
        return undefined; // The member is going down, so the collector retries.
      }
    },
  });
}

/** The summary of a run, for run.json and `renderReport()`. */
export function summaryOf(report: SimReport, replay: string): RunSummary {
  const { ok, nodes, workload, verdicts, errors, faults, rareEvents } = report;
  const operations = { ...report.operations };
  const durationMs = report.virtualMs;
  return {
    harness: "simulator",
    ok,
    replay,
    nodes,
    workload,
    durationMs,
    verdicts,
    operations,
    errors,
    faults,
    rareEvents,
    skipped: {},
  };
}

/** Options with which members keep little history, so that clients often ask for compacted revisions. */
function compactionFrom(chance: RandomSource): Partial<ServerOptions> {
  return chance() < 0.5
    ? { autoCompactionRetention: `${randomInt(chance, 200, 3_000)}ms` }
    : {
        autoCompactionMode: "revision",
        autoCompactionRetention: randomInt(chance, 1, 20),
        autoCompactionIntervalMs: randomInt(chance, 50, 1_000),
      };
}

function statusText(cluster: SimulatedCluster): string {
  return cluster.names
    .map((name) => {
      const status = cluster.server(name)?.status();
      return status === undefined
        ? `${name} down`
        : `${name} ${status.role} term ${status.term} commit ${status.commit} applied ${status.applied}`;
    })
    .join("; ");
}
