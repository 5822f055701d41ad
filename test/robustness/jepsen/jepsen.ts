/**
 * Jepsen-style fault injection on real processes, sockets and disks, with the simulator's workloads, history and
 * checkers. A run starts one cluster, injects faults, heals them, and then checks every guarantee.
 */

import { existsSync, mkdirSync } from "node:fs";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { crc32 } from "../../../src/base/crc32.ts";
import { formatId } from "../../../src/base/ids.ts";
import { prng, type RandomSource } from "../../../src/base/prng.ts";
import { Client } from "../../../src/client/client.ts";
import { type Clock, sleep } from "../../../src/platform/clock.ts";
import { silent } from "../../../src/platform/log.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { NodeRandom } from "../../../src/platform/node/random.ts";
import type { Credentials } from "../../../src/protocol/identity.ts";
import { DEFAULTS } from "../../../src/server/options.ts";
import { checkLinearizability } from "../../../src/testing/checkers/linearizability.ts";
import { OK, type Verdict, violation } from "../../../src/testing/checkers/verdict.ts";
import { History } from "../../../src/testing/history.ts";
import { connectChannel } from "../../../src/transport/channel/client-channel.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { checkAvailability } from "../framework/checkers/availability.ts";
import type { RunRecord } from "../framework/checkers/run-record.ts";
import { checkSerializable } from "../framework/checkers/serializable.ts";
import { Collector } from "../framework/collector.ts";
import { checkStore, checkWatchers } from "../framework/final-checks.ts";
import { withFragment } from "../framework/fragment.ts";
import { errorsAsViolations, LOADS, type Load, NEEDS_FULL_HISTORY } from "../framework/loads.ts";
import { type CustomFault, Nemesis } from "../framework/nemesis.ts";
import type { RunSummary } from "../framework/report.ts";
import { type Call, KvWorkload, toKeyValue } from "../framework/workloads/kv.ts";
import { ROOT_USER } from "../framework/workloads/permissions.ts";
import { TURN_WORKLOADS, type TurnWorkload } from "../framework/workloads/turns.ts";
import { WatchWorkload } from "../framework/workloads/watches.ts";
import { type CrashPreset, CrashWorkload } from "./crash.ts";
import { canMount, ProcessCluster, TRAILING_ENTRIES } from "./process-cluster.ts";

export interface JepsenOptions {
  readonly nodes: number;
  /** Three members vote, and the others are standbys: learners that serve linearizable reads. */
  readonly autopilot: boolean;
  readonly seconds: number;
  /** Names from `JEPSEN_FAULTS`. Faults that this machine does not allow are skipped, with the reason. */
  readonly faults: readonly string[];
  /** Names of `MIXED_WORKLOADS`, or one of `LONE_WORKLOADS`. */
  readonly workloads: readonly string[];
  /** Runs the rounds of this preset. `seconds` is then ignored, and `faults` must be empty. */
  readonly crash?: CrashPreset | undefined;
  /** Seeds the faults and operations. Real processes are not deterministic, so a seed repeats the plan, not the run. */
  readonly seed: number;
  readonly dir: string;
  readonly main: string;
  /** The command of an older release. The members begin with it, and are upgraded one by one, evenly over the run. */
  readonly oldMain?: string;
  readonly replay: string;
  /** Called each second with a progress line. */
  readonly onProgress?: (line: string) => void;
}

export interface JepsenReport {
  readonly summary: RunSummary;
  readonly history: History<RunRecord>;
}

/** These workloads can share one cluster. */
export const MIXED_WORKLOADS: readonly string[] = ["kv", ...Object.keys(TURN_WORKLOADS), "watches"];
/** Each of these needs its own cluster. */
export const LONE_WORKLOADS: readonly string[] = Object.keys(LOADS);

/**
 * Every fault that can be injected into real processes. Append new rows. `skip` says why a machine does not support
 * one.
 */
export const JEPSEN_FAULTS: readonly string[] = [
  "partition",
  "one-way partition",
  "partial partition",
  "bridge",
  "flapping links",
  "slow links",
  "broken connections",
  "byte rate",
  "kill",
  "kill of several",
  "kill of all",
  "pause",
  "rolling restart",
  "leadership transfer",
  "member replacement",
  "membership change",
  "compaction",
  "bit flip",
  "disk full",
  "fast clock",
  "slow clock",
  "clock jump",
  "leader isolation",
  "leader pause",
  "snapshot catch-up",
];

const ELECTION_MS = 1_000;
const WINDOW_MS = 10 * ELECTION_MS;
const MAX_FRAME_BYTES = 64 << 20;
const SETTLE_MS = 60_000;
/** On a busy machine, a runnable process may wait to be scheduled. */
const SLACK_MS = 1_000;
const THINK_MS = 40;
const WORKERS_PER_NODE = 3;
const WATCHERS = 8;
const LIBFAKETIME: readonly string[] = [
  "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
  "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
  "/usr/lib64/faketime/libfaketimeMT.so.1",
];
/** Settings that make log compactions, and faults during flushes, occur within seconds. */
export const MEMBER_FLAGS: readonly string[] = [
  `--trailing-entries=${TRAILING_ENTRIES}`,
  "--flush-interval-ms=300",
  `--election-timeout=${ELECTION_MS}`,
];

export async function jepsen(options: JepsenOptions): Promise<JepsenReport> {
  const { nodes, autopilot, seed, dir } = options;
  const clock = new NodeClock();
  const begun = clock.now();
  let isOver = false;
  // All times are relative to the start of the run.
  const time: Clock = {
    now: () => clock.now() - begun,
    wallNow: () => clock.wallNow(),
    // After a violation, a workload may still be retrying. Its timers would keep the process alive.
    after: (ms, callback) => clock.after(ms, () => isOver || callback()),
    every: (ms, callback) => clock.every(ms, callback),
    defer: (callback) => clock.defer(callback),
  };
  const random = (label: string): RandomSource => prng((seed ^ crc32(encodeUtf8(label))) >>> 0);
  const history = new History<RunRecord>();
  const { kinds, skipped, faketime, smallDisks } = allowed(options.faults, dir, { nodes, autopilot });
  const roles = new Map<string, string>();
  const cluster = new ProcessCluster({
    nodes,
    autopilot,
    dir,
    main: options.main,
    clock: time,
    random: random("cluster"),
    note: (note, member, detail) => history.note(time.now(), note, member, detail),
    onRole: (member, role, term) => {
      if (roles.get(member) === `${role} ${term}`) return;
      roles.set(member, `${role} ${term}`);
      history.add({ type: "role", time: time.now(), member, role, term });
    },
    onHealth: (connected, quorum) => history.add({ type: "health", time: time.now(), connected, quorum }),
    smallDisks,
    ...(options.workloads.includes("permissions") ? { user: ROOT_USER } : {}),
    // Failover times count only with the default settings.
    flags: options.crash === undefined ? MEMBER_FLAGS : [],
    faketime,
    ...(options.oldMain === undefined ? {} : { oldMain: options.oldMain }),
  });
  const verdicts: Record<string, Verdict> = {};
  const clients: Client[] = [];
  const network = new WebSocketNetwork();
  /** The real client, on the run's clock, because its session deadlines are compared with other times. */
  const open = async (endpoints: readonly string[], credentials?: Credentials): Promise<Client> => {
    const client = await Client.open({
      clock: time,
      random: new NodeRandom(),
      endpoints,
      dial: async (endpoint, timeoutMs) => {
        const connection = await network.dial(endpoint, { maxFrameBytes: MAX_FRAME_BYTES, timeoutMs });
        return connectChannel(connection, { clock: time, log: silent, timeoutMs, credentials });
      },
    });
    clients.push(client);
    return client;
  };
  const openSome = (count: number, user?: Credentials): Promise<readonly Client[]> =>
    Promise.all(Array.from({ length: count }, () => open(cluster.clientUrls(), user)));
  const kvs: KvWorkload[] = [];
  const turns: TurnWorkload[] = [];
  let load: Load | undefined;
  let crash: CrashWorkload | undefined;
  let watches: WatchWorkload | undefined;
  let collector: Collector | undefined;
  const working = () => (load === undefined ? kvs : [load.workload]);
  const nemesis = new Nemesis({
    clock: time,
    random: random("nemesis"),
    controls: cluster,
    kinds,
    custom: customFaults(cluster),
    meanPauseMs: 2_500,
    onFault: (fault) => history.fault(time.now(), fault),
  });
  try {
    await cluster.open();
    if (!(await cluster.ready())) throw new Error(`jepsen: the cluster did not start: ${cluster.failures.join("; ")}`);
    options.onProgress?.(`members run: pids ${cluster.pids.join(" ")}`);
    const urls = cluster.clientUrls();
    const makeLoad = LOADS[options.workloads[0]!];
    if (options.crash !== undefined) {
      const { electionTimeoutMs } = DEFAULTS;
      const client = await open(cluster.directUrls());
      const workload = new CrashWorkload({
        ...options.crash,
        cluster,
        client,
        clock: time,
        history,
        electionTimeoutMs,
      });
      crash = workload;
      load = { workload, check: () => workload.check() };
      workload.start();
    } else if (makeLoad !== undefined) {
      if (NEEDS_FULL_HISTORY.has(options.workloads[0]!)) cluster.compactLimit = () => 0;
      load = await makeLoad({
        clock: time,
        random,
        clients: await openSome(2 * nodes),
        open: (_, count, user) => openSome(count, user),
        note: (note, detail) => history.note(time.now(), note, "", detail),
        onCall: (call) => history.add({ type: "call", ...call }),
        faults: () => kinds,
        slackMs: SLACK_MS,
      });
      load.workload.start();
      load.start?.();
    } else {
      const named = options.workloads.filter((name) => name !== "watches");
      const workers = Math.max(named.length, WORKERS_PER_NODE * nodes);
      for (const [i, name] of named.entries()) {
        const mine = Array.from({ length: workers }, (_, w) => w).filter((w) => w % named.length === i);
        // Every other worker uses only one member, so that each member gets requests in every state.
        const own = await Promise.all(mine.map((w) => open(w % 2 === 0 ? urls : [urls[(w >> 1) % urls.length]!])));
        const turn = TURN_WORKLOADS[name];
        if (turn !== undefined) turns.push(turn);
        kvs.push(
          new KvWorkload({
            clock: time,
            random: random(name),
            history,
            calls: own.map((client) => countingReads(client, cluster, time)),
            thinkMs: THINK_MS,
            firstProcess: kvs.length * workers,
            ...(turn === undefined ? {} : { turn: turn.turn() }),
          }),
        );
      }
      if (options.workloads.includes("watches")) {
        watches = new WatchWorkload({ clock: time, random: random("watches"), clients: await openSome(WATCHERS) });
        collector = collectorOf(await open(cluster.directUrls()), time);
        cluster.compactLimit = () => collector?.collected ?? 1;
        watches.start();
        collector.start();
      }
      for (const kv of kvs) kv.start();
    }
    const from = time.now();
    // Once without other faults, because they may prevent the snapshot.
    if (kinds.includes("snapshot catch-up")) {
      const installed = await cluster.forceSnapshot(SETTLE_MS);
      verdicts["a member that lags installs a snapshot"] = installed ? OK : violation(`none within ${SETTLE_MS} ms`);
    }
    if (kinds.length > 0) nemesis.start();
    await crash?.runRounds(options.onProgress);
    let upgrades = 0;
    for (let second = 1; crash === undefined && second <= options.seconds; second++) {
      await sleep(time, 1_000);
      // With three members, the builds are mixed in the second and the third quarter of the run.
      for (; upgrades < Math.min(nodes, Math.floor((second * (nodes + 1)) / options.seconds)); upgrades++)
        await cluster.upgrade();
      if (second % 10 === 0 || second === options.seconds)
        options.onProgress?.(progress(second, options, history, nemesis, cluster));
    }
    history.note(time.now(), "faults end");
    const healed = await within(time, nemesis.stop(), SETTLE_MS);
    verdicts["faults heal"] = healed
      ? OK
      : violation(`a fault had not healed ${SETTLE_MS} ms after the last one began`);
    const to = time.now();
    if (load?.resume !== undefined) Object.assign(verdicts, await load.resume());
    const quiet = await within(time, Promise.all(working().map((each) => each.stop())), SETTLE_MS);
    verdicts["every call completes"] = quiet
      ? OK
      : violation(`calls had not completed ${SETTLE_MS} ms after the faults`);
    // Among the other workloads, only the lease workload records each call in the history.
    if (load === undefined || options.workloads.includes("leases")) {
      const span = { windowMs: WINDOW_MS, from, to };
      verdicts["operations succeed while a quorum is connected"] = checkAvailability(history.records, span);
    }
    const converged = await cluster.until(() => cluster.converged, SETTLE_MS);
    verdicts["the cluster converges"] = converged ? OK : violation(`not converged ${SETTLE_MS} ms after the faults`);
    Object.assign(verdicts, await checkStore(await open(urls), time, history, turns));
    if (watches !== undefined && collector !== undefined) {
      const bounds = { compactedTo: cluster.compactedTo, limitMs: SETTLE_MS };
      Object.assign(verdicts, await errorsAsViolations(checkWatchers(time, watches, collector, bounds)));
    }
    if (load !== undefined) Object.assign(verdicts, await errorsAsViolations(load.check()));
    verdicts["no member fails"] = cluster.failures.length === 0 ? OK : violation(cluster.failures.join("; "));
  } finally {
    await Promise.all(clients.map((client) => client.close().catch(() => {})));
    await cluster.close();
    isOver = true;
  }
  const end = time.now();

  if (load === undefined) {
    options.onProgress?.("checking the history");
    const operations = history.operations();
    verdicts.linearizability = withFragment(
      checkLinearizability(operations, { maxStates: 2_000_000 }),
      operations,
      (some) => checkLinearizability(some, { maxStates: 3_000 }),
    );
    verdicts["serializable reads"] = checkSerializable(history.records, { maxStates: 2_000_000 });
  }
  verdicts["hash agreement"] = cluster.hashes.verdict();
  const unexpected = working().flatMap((each) => each.unexpected);
  verdicts["errors are named"] = unexpected.length === 0 ? OK : violation(unexpected.map(String).join("; "));

  for (const record of load?.records?.() ?? []) history.add(record);
  for (const watch of watches?.records() ?? []) history.add({ type: "watch", time: end, watch });
  if (watches !== undefined) cluster.counters.count("watch compacted", watches.compacted);
  const operations = { invoked: 0, ok: 0, failed: 0, unknown: 0 };
  const errors: Record<string, number> = {};
  for (const { counts, errors: codes } of working()) {
    for (const key of Object.keys(operations) as (keyof typeof operations)[]) operations[key] += counts[key];
    for (const [code, count] of codes) errors[code] = (errors[code] ?? 0) + count;
  }
  const summary: RunSummary = {
    harness: "jepsen",
    ok: Object.values(verdicts).every(({ verdict }) => verdict === "ok"),
    replay: options.replay,
    nodes,
    workload: options.workloads.join(","),
    durationMs: end,
    verdicts,
    operations,
    errors,
    faults:
      crash === undefined
        ? Object.fromEntries(kinds.map((kind) => [kind, nemesis.counts.get(kind) ?? 0]))
        : { kill: crash.failoversMs.length },
    rareEvents: Object.fromEntries(Object.entries(cluster.counters.toJSON()).filter(([, count]) => count > 0)),
    skipped,
  };
  return { summary, history };
}

/** Which of the requested faults this machine and this cluster allow. */
export function allowed(
  requested: readonly string[],
  dir: string,
  { nodes, autopilot }: Pick<JepsenOptions, "nodes" | "autopilot">,
): {
  readonly kinds: readonly string[];
  readonly skipped: Readonly<Record<string, string>>;
  readonly faketime: string | undefined;
  readonly smallDisks: boolean;
} {
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  const skipped: Record<string, string> = {};
  const clocks = requested.filter((kind) => kind.endsWith("clock") || kind === "clock jump");
  const faketime = clocks.length === 0 ? undefined : LIBFAKETIME.find((file) => existsSync(file));
  if (faketime === undefined) for (const kind of clocks) skipped[kind] = "libfaketime is not installed";
  const smallDisks = requested.includes("disk full") && canMount(dir);
  if (requested.includes("disk full") && !smallDisks)
    skipped["disk full"] = "no small file system can be mounted (needs root)";
  if (requested.includes("snapshot catch-up") && nodes < 3) skipped["snapshot catch-up"] = "needs three members";
  if (requested.includes("membership change") && autopilot)
    skipped["membership change"] = "the autopilot would remove a temporary member";
  return { kinds: requested.filter((kind) => skipped[kind] === undefined), skipped, faketime, smallDisks };
}

/** Faults of real processes that have no counterpart in the simulator. Append new rows. */
export function customFaults(cluster: ProcessCluster): Readonly<Record<string, CustomFault>> {
  return {
    "broken connections": async ({ random, durationMs, begin, end, wait }) => {
      begin("");
      for (let left = durationMs; left > 0; left -= 200) {
        cluster.breakConnections(0.1 + 0.4 * random());
        await wait(200);
      }
      end("");
    },
    "byte rate": async ({ random, durationMs, begin, end, wait }) => {
      const rate = Math.round(20_000 + random() * 200_000);
      begin(`${rate} bytes/s`);
      cluster.limitRate(rate);
      await wait(durationMs);
      cluster.limitRate(Infinity);
      end("");
    },
    "kill of all": async ({ random, begin, end, wait }) => {
      begin("");
      const names = [...cluster.names];
      for (const name of names) cluster.kill(name);
      for (const name of names) {
        await wait(random() * 500);
        cluster.start(name);
      }
      end("");
    },
    "rolling restart": async ({ begin, end, wait }) => {
      begin("");
      for (const name of [...cluster.names]) {
        await cluster.stop(name);
        cluster.start(name);
        await wait(1_500);
      }
      end("");
    },
    "snapshot catch-up": async ({ begin, end }) => {
      begin("");
      end((await cluster.forceSnapshot(5 * ELECTION_MS)) ? "" : "none was installed in time");
    },
  };
}

function countingReads(client: Client, cluster: ProcessCluster, clock: Clock): Call {
  return async (request, options) => {
    const response = await client.request(request, options);
    if (request.kind === "range" && request.serializable !== true)
      cluster.countRead(formatId(response.header.memberId), clock.wallNow());
    return response;
  };
}

function collectorOf(client: Client, clock: Clock): Collector {
  const [key, rangeEnd] = [encodeUtf8("k"), encodeUtf8("l")];
  return new Collector({
    clock,
    newest: () =>
      client.request({ kind: "range", key, rangeEnd, countOnly: true }, { timeoutMs: 2_000 }).then(
        ({ header }) => header.revision,
        () => undefined,
      ),
    read: (at) =>
      client.request({ kind: "range", key, rangeEnd, serializable: true, revision: at }, { timeoutMs: 2_000 }).then(
        ({ result }) => (result.kind === "range" ? result.kvs.map(toKeyValue) : undefined),
        () => undefined, // the member is behind or going down: retried
      ),
  });
}

function progress(
  second: number,
  { seconds }: JepsenOptions,
  history: History<RunRecord>,
  nemesis: Nemesis,
  cluster: ProcessCluster,
): string {
  let ok = 0;
  for (const { type } of history.records) if (type === "ok" || type === "call") ok += 1;
  const faults = [...nemesis.counts.values()].reduce((sum, count) => sum + count, 0);
  const failed = cluster.failures.length === 0 ? "" : `, ${cluster.failures.length} members failed`;
  return `${second}/${seconds} s: ${ok} operations, ${faults} faults, leader ${cluster.leader ?? "none"}, members ${cluster.names.join(" ")}${failed}`;
}

/** Resolves with false on timeout. */
function within(clock: Clock, promise: Promise<unknown>, ms: number): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = clock.after(ms, () => resolve(false));
    promise.then(
      () => {
        timer.cancel();
        resolve(true);
      },
      () => {
        timer.cancel();
        resolve(false);
      },
    );
  });
}
