/** Simulates replicas with the autopilot while a platform adds, replaces and kills them: `npm run sim -- --churn`. */
import { CHAIN_OBJECTS_MAX, LOG_BYTES_MIN, logBytesOf } from "../../../../src/backup/chain.ts";
import type { Backup } from "../../../../src/backup/names.ts";
import { badConfig } from "../../../../src/base/errors.ts";
import { formatId } from "../../../../src/base/ids.ts";
import { randomInt } from "../../../../src/base/prng.ts";
import type { Client } from "../../../../src/client/client.ts";
import type { Logger } from "../../../../src/platform/log.ts";
import { isJoint } from "../../../../src/raft/membership.ts";
import { NO_ELECTION } from "../../../../src/replica/election-gate.ts";
import { ROLLED_BACK } from "../../../../src/state-machine/generation-errors.ts";
import { checkLinearizability } from "../../../../src/testing/checkers/linearizability.ts";
import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";
import { History } from "../../../../src/testing/history.ts";
import { SimulatedWorld } from "../../../../src/testing/world.ts";
import { backupsOf } from "../../../support/backup-scenario.ts";
import { services } from "../../../support/queue-services.ts";
import type { RunRecord } from "../../framework/checkers/run-record.ts";
import { checkSerializable } from "../../framework/checkers/serializable.ts";
import { checkStore } from "../../framework/final-checks.ts";
import { errorsAsViolations } from "../../framework/loads.ts";
import { Nemesis } from "../../framework/nemesis.ts";
import type { SimReport } from "../simulate.ts";
import { Applications, CHURN_WORKLOADS } from "./applications.ts";
import { startCopies } from "./copies.ts";
import { Churn, drawFaults, type Severity } from "./faults.ts";
import { type Bootstrap, Fleet, type Pod } from "./fleet.ts";
import { drawRestore, restoreDisks } from "./restored-disks.ts";

/** Whatever is not given is drawn from the seed. */
export interface ChurnOptions {
  readonly seed: number;
  /** The target number of voters: 3 or 5. */
  readonly nodes?: number | undefined;
  /** For how many virtual seconds new faults begin. Default 30. */
  readonly seconds?: number | undefined;
  /** One of `CHURN_WORKLOADS`. */
  readonly workload?: string | undefined;
  readonly standbys?: number | undefined;
  readonly severity?: Severity | undefined;
  readonly bootstrap?: Bootstrap | undefined;
  readonly faults?: readonly string[] | undefined;
  /** Default with `faults`: false. */
  readonly backup?: boolean | undefined;
  /** With a backup target: the run ends with `recover --to`. Default with `faults`: false. */
  readonly goesBack?: boolean | undefined;
  /** With a backup target: the run ends with a restore of all disks, while the target is up or down. Default with `faults`: "no". */
  readonly restores?: "no" | "target up" | "target down" | undefined;
  /** With a backup target: copies of all disks start beside the cluster, before that restore. Default with `faults`: false. */
  readonly copies?: boolean | undefined;
  /** These faults are not drawn. So a seed that has found a bug keeps its run when faults are added. */
  readonly without?: readonly string[];
}

/** How long the cluster may take to recover after the faults, in addition to the autopilot's own delays. */
const RECOVERY_MS = 30_000;
/** How long `quorate recover` may take. */
const COMMAND_MS = 120_000;
/** A process may be added again after each fault that silences it, but not over and over. */
const ADDS_PER_PROCESS = 3;
/** The longest synchronous write of a good, a fair and a bad disk, in milliseconds. */
const SYNC_MS = [0.5, 4, 20] as const;

const unless = (problems: readonly string[]): Verdict => (problems.length === 0 ? OK : violation(problems.join("; ")));

/** The run depends only on its options. Rejects with `BAD_CONFIG` if they are invalid. */
export async function simulateChurn(options: ChurnOptions): Promise<SimReport> {
  const { seed } = options;
  const world = new SimulatedWorld({ seed, syncMs: [0.1, SYNC_MS[seed % SYNC_MS.length]!] });
  const { clock } = world;
  const shape = world.random("shape");
  const draw = <T>(given: T | undefined, ...choices: T[]): T => {
    const drawn = choices[randomInt(shape, 0, choices.length - 1)]!;
    return given ?? drawn;
  };
  const workload = draw(options.workload, ...CHURN_WORKLOADS);
  const severity = draw<Severity>(
    options.severity,
    "graceful",
    "survivable",
    "survivable",
    "survivable",
    "destructive",
  );
  const bootstrap = draw<Bootstrap>(options.bootstrap, "list", "discovery", "discovery");
  const voters = draw(options.nodes, 3, 3, 3, 5);
  if (!CHURN_WORKLOADS.includes(workload)) throw badConfig(`a churn run has no workload "${workload}"`);
  if (voters !== 3 && voters !== 5) throw badConfig("a churn run has 3 or 5 voters");
  const trailingEntries = draw(undefined, 3, 20, 5_000);

  const hasBackup = options.backup ?? (options.faults === undefined && world.random("backup")() < 0.5);

  const history = new History<RunRecord>((line) => world.trace.add(line));
  const note = (what: string, host: string, detail: string): void => history.note(clock.now(), what, host, detail);
  const events: Record<string, number> = {};
  const withoutQuorum: string[] = [];
  const applications = new Applications(world, workload, history, () => {
    const sentAt = clock.now();
    // A voter may exit between the commit and the response. Then only this observation has seen the quorum.
    fleet.observe();
    return () => {
      fleet.observe();
      if (fleet.quorumAt < sentAt) withoutQuorum.push(`a put that was sent at ${sentAt.toFixed(1)} ms`);
    };
  });
  const fleet: Fleet = new Fleet(world, {
    bootstrap,
    hasBackup,
    voters,
    note,
    founders: voters + draw(undefined, 0, 0, 1, 2),
    swapAfterMs: draw(undefined, 2_000, 5_000, 30_000),
    stabilizationMs: draw(undefined, 0, 1_000, 10_000),
    // The default outlasts the grace period, so the platform kills a voter that is still waiting.
    closeTimeoutMs: seed % 2 === 0 ? 3_000 : undefined,
    server: { trailingEntries, trailingBytes: trailingEntries * 200, flushIntervalMs: randomInt(shape, 50, 2_000) },
    standbys: draw(options.standbys, 0, 1, 2, 2),
    zones: draw(undefined, 0, 2, 3),
    log: (host) => logInto(events, (message, detail) => note(message, host, detail)),
    launch: (host, replica) => applications.launch(host, replica),
    onClockRate: (host, rate) => applications.onClockRate(host, rate),
  });
  const churn = new Churn(fleet, severity);
  const nemesis = new Nemesis({
    clock,
    random: world.random("nemesis"),
    controls: fleet,
    custom: churn.faults,
    kinds:
      options.faults ??
      drawFaults(fleet, severity, world.random("kinds")).filter((kind) => !options.without?.includes(kind)),
    onFault: (fault) => history.fault(clock.now(), fault),
  });
  note("churn", "", `${severity}, ${bootstrap}, swapAfterMs ${fleet.options.swapAfterMs}`);
  const timers = [clock.every(100, () => fleet.sample()), clock.every(100, () => operate(fleet, events))];

  if (severity !== "graceful" && shape() < 0.3) churn.killFounder();
  for (const name of fleet.founders) fleet.create(name);
  applications.kv.start();
  // Otherwise the faults hit the bootstrap too.
  if (severity === "graceful" || shape() < 0.6) await world.until(() => hasRecovered(fleet), RECOVERY_MS);
  if (nemesis.kinds.length > 0) nemesis.start();
  await world.runFor((options.seconds ?? 30) * 1_000);
  await world.settle(nemesis.stop());
  note("faults end", "", "");
  fleet.refill();

  const { swapAfterMs, stabilizationMs } = fleet.options;
  // The leader waits up to eight times as long after earlier swaps.
  const limitMs = RECOVERY_MS + 2 * (8 * swapAfterMs + stabilizationMs);
  // Look once in a while, because `world.until` would ask after every event.
  const recovers = async (): Promise<boolean> => {
    for (const end = clock.now() + limitMs; clock.now() < end && !hasRecovered(fleet);) await world.runFor(250);
    return hasRecovered(fleet);
  };
  const isRecovered = await recovers();
  // Set if the first founder has died, and the operator has begun again.
  const { recoveryRevision } = fleet.generation;
  const firstRevision = recoveryRevision || 1;
  const verdicts: Record<string, Verdict> = {};
  let isQuiet = false;
  void applications.kv.stop().then(() => {
    isQuiet = true;
  });
  verdicts["every call completes"] = unless((await world.until(() => isQuiet, RECOVERY_MS)) ? [] : ["a call hangs"]);
  if (isRecovered) {
    const { client } = fleet.replicas.get(fleet.pick(fleet.running)!.host);
    Object.assign(verdicts, await world.settle(checkStore(client, clock, history, [])));
    Object.assign(
      verdicts,
      await world.settle(errorsAsViolations(applications.checkProgress(client, recoveryRevision))),
    );
  } else if (severity !== "destructive" || (fleet.hasQuorum && !fleet.generation.isSealed)) {
    verdicts["the cluster recovers by itself"] = violation(`not within ${limitMs} ms: ${statusText(fleet)}`);
  } else {
    events["lost quorum"] = 1;
    // If all disks are gone, and there is no backup, new replicas cannot know that there was a cluster.
    const isForgotten = !hasBackup && [...fleet.pods.values()].every(({ conf }) => conf === undefined);
    const advice = isForgotten ? /quorate (recover|bootstrap)/ : /quorate recover/;
    const saysSo = fleet.running.every((pod) => advice.test(fleet.stateOf(pod)?.reason ?? ""));
    verdicts["a cluster without its quorum says so"] = unless(saysSo ? [] : [statusText(fleet)]);
    Object.assign(verdicts, await recover(fleet, applications, recovers, events));
  }
  events.generations = fleet.generation.number;
  const { allSnapshotUploads } = fleet.replicas;
  if (hasBackup) events["uploaded snapshots"] = allSnapshotUploads;
  const dueSnapshots = snapshotsDueFor(backupsOf(fleet));
  const added = events["autopilot: add"] ?? 0;
  const { processes = 0 } = applications.metrics;
  const { fewestVoters } = fleet;
  let fewest = churn.hasLeft ? Math.max(2, voters - 2) : voters - 1;
  if ((bootstrap === "discovery" && fleet.hasTerminated) || fleet.generation.number > 1) fewest = 1;
  const goesBack = options.goesBack ?? (options.faults === undefined && world.random("going back")() < 0.3);
  // The workloads have been checked by now, so no history spans the jump.
  if (isRecovered && hasBackup && goesBack) {
    verdicts["one command goes back"] = unless(await goBack(fleet, recovers, events));
  }
  const hashes = [...fleet.hashes.values()];
  for (const timer of timers) timer.cancel();
  verdicts["only restored disks stop a cluster"] = unless(events.rollback === undefined ? [] : ["it has stopped"]);

  const clusters = [...fleet.clusters].map(formatId);
  Object.assign(verdicts, applications.checkHolders(), {
    "never two clusters": unless(clusters.length > 1 ? clusters : []),
    "a generation has one founder": unless(
      [...fleet.peerIds].flatMap(([number, ids]) =>
        ids.size > 1 ? `generation ${number}: ${[...ids].map(formatId)}` : [],
      ),
    ),
    "only a seal or `recover` ends a generation": unless(fleet.usurpers.map((each) => `generation ${each} has begun`)),
    "no term falls": unless(fleet.fallenTerms),
    "no progress without a quorum": unless(withoutQuorum),
    "only exits shrink the cluster": unless(fewestVoters < fewest ? [`to ${fewestVoters} voters`] : []),
    "the membership does not flap": unless(
      added > ADDS_PER_PROCESS * processes ? [`${added} learners were added`] : [],
    ),
    "hash agreement": hashes.map((each) => each.verdict()).find(({ verdict }) => verdict !== "ok") ?? OK,
    "no member fails": unless(fleet.failures),
    "errors are named": unless(applications.unexpected.map(String)),
  });
  // These checks must know the write of every revision.
  if (workload !== "lock") {
    // An outage leaves many writes with an unknown outcome. The default does not decide seed 3413413213.
    const search = { firstRevision, maxStates: 2_000_000 };
    verdicts.linearizability = checkLinearizability(history.operations(), search);
    verdicts["serializable reads"] = checkSerializable(history.records, search);
  }
  if (severity === "graceful") {
    verdicts["no call fails"] = unless(applications.failed);
    verdicts["close ends in time"] = unless(fleet.overdue);
    // Here the target never fails, and no leader crashes.
    verdicts["a deploy uploads no snapshot"] = unless(
      allSnapshotUploads > dueSnapshots ? [`${allSnapshotUploads} were uploaded, and ${dueSnapshots} due`] : [],
    );
  }
  const copies = options.copies ?? (options.faults === undefined && world.random("drill")() < 0.4);
  if (isRecovered && hasBackup && copies) {
    events.copies = 1;
    verdicts["a copy never leads, and its original goes on"] = unless(
      await startCopies(fleet).catch((error) => [String(error)]),
    );
  }
  const restores = options.restores ?? (options.faults === undefined ? drawRestore(world.random("restore")) : "no");
  // Last, because this fault breaks the guarantees above.
  if (isRecovered && hasBackup && restores !== "no") {
    const problems = await restoreDisks(fleet, restores === "target down", recovers).catch((error) => [String(error)]);
    events["restored disks"] = 1;
    verdicts["restored disks stop, and one command recovers"] = unless(
      problems.map((problem) => `${problem}: ${statusText(fleet)}`),
    );
  }
  const report: SimReport = {
    seed,
    nodes: voters,
    workload,
    verdicts,
    history,
    trace: undefined,
    ok: Object.values(verdicts).every(({ verdict }) => verdict === "ok"),
    operations: applications.kv.counts,
    errors: Object.fromEntries(applications.kv.errors),
    metrics: applications.metrics,
    faults: Object.fromEntries(nemesis.kinds.map((kind) => [kind, nemesis.counts.get(kind) ?? 0])),
    rareEvents: events,
    hashComparisons: hashes.reduce((sum, { compared }) => sum + compared, 0),
    virtualMs: clock.now(),
    events: clock.events,
    traceHash: world.trace.hash,
  };
  for (const host of fleet.names) fleet.kill(host, "process");
  return report;
}

/** The first one, and one for each full chain. */
function snapshotsDueFor(objects: readonly Backup[]): number {
  return 1 + Math.floor(objects.length / CHAIN_OBJECTS_MAX + logBytesOf(objects) / LOG_BYTES_MIN);
}

/** All replicas are ready, and the cluster has all its voters, each with a process. */
function hasRecovered(fleet: Fleet): boolean {
  const { conf, running } = fleet;
  if (conf === undefined || isJoint(conf) || !fleet.isReady) return false;
  if (running.some((pod) => fleet.stateOf(pod)?.role === "joining")) return false;
  const voters = running.filter((pod) => fleet.stateOf(pod)?.role === "voter");
  const isComplete = conf.voters.length === fleet.options.voters && voters.length === conf.voters.length;
  return isComplete && running.length === fleet.pods.size && voters.every((pod) => fleet.votes(pod));
}

/** The operator's step after a quorum loss. It needs a copy of the data. */
async function recover(
  fleet: Fleet,
  applications: Applications,
  recovers: () => Promise<boolean>,
  events: Record<string, number>,
): Promise<Record<string, Verdict>> {
  const { world, replicas, options, founders } = fleet;
  const hasCopy = [...replicas.running.values()].some(
    ({ autopilot }) => autopilot.member?.bootstrapped === undefined && autopilot.member,
  );
  if (!hasCopy && !options.hasBackup) return {};
  const pod = fleet.pick(
    fleet.running.filter(({ name }) => options.bootstrap === "discovery" || founders.includes(name)),
  )!;
  const usesUrl = options.hasBackup && world.random("operator")() < 0.5;
  const failure = await world
    .settle(fleet.recover(usesUrl ? undefined : pod), COMMAND_MS)
    .then(() => undefined, String);
  if (failure !== undefined || !(await recovers())) {
    return { "one command recovers the cluster": violation(`${failure ?? "it has returned"}: ${statusText(fleet)}`) };
  }
  events["manual recovery"] = 1;
  return world.settle(errorsAsViolations(applications.checkProgress(undefined)));
}

/** Undoes a write. In half of the runs a replica crashes meanwhile, and the operator may have to repeat the command. */
async function goBack(
  fleet: Fleet,
  recovers: () => Promise<boolean>,
  events: Record<string, number>,
): Promise<string[]> {
  const { world, replicas, options, founders } = fleet;
  const random = world.random("mistake");
  const client = (): Client => replicas.get(fleet.pick(fleet.running)!.host).client;
  const put = async (value: string): Promise<number> =>
    (await world.settle(client().put("mistake", value))).header.revision;
  // The backups of a generation begin with its first snapshot.
  await world.runFor(5_000);
  const { id: lease } = await world.settle(client().lease.grant(3_600));
  const [good, bad] = [await put("good"), await put("bad")];
  await world.settle(services(client()).lock("lost", { lease }));
  const command = (pod: Pod | undefined): Promise<string | undefined> =>
    fleet.recover(pod, { to: String(good) }).then(() => undefined, String);
  const crashes = random() < 0.5;
  const listed = fleet.running.filter(({ name }) => options.bootstrap === "discovery" || founders.includes(name));
  // A call at a peer address would die with its replica.
  const first = command(crashes || random() < 0.5 ? undefined : fleet.pick(listed));
  if (crashes) {
    const { leader } = fleet;
    const isSealed = (): boolean => replicas.running.get(leader!)?.autopilot.state.isReady !== true;
    await world.until(isSealed, COMMAND_MS);
    await world.runFor(150 * random());
    const host = random() < 0.7 ? leader! : fleet.pick(fleet.running)!.host;
    fleet.kill(host, "power loss");
    fleet.start(host);
  }
  let failure = await world.settle(first, COMMAND_MS);
  if (crashes && failure !== undefined) failure = await world.settle(command(undefined), COMMAND_MS);
  if (failure !== undefined || !(await recovers())) return [`${failure ?? "it has returned"}: ${statusText(fleet)}`];
  events["going back"] = 1;
  const renewal = await world.settle(client().request({ kind: "leaseKeepAlive", id: lease } as const));
  if (renewal.result.ttl > 0) return ["the holder of a lost lock has renewed its lease"];
  const { kvs, header } = await world.settle(client().get("mistake"));
  return kvs[0]?.text() === "good" && header.revision > bad ? [] : [`${kvs[0]?.text()} at revision ${header.revision}`];
}

/**
 * The only manual step during the faults, once all replicas name its command. Without a target, it begins the cluster.
 * With one, it is needed only if the founder has died before it had any data.
 */
function operate(fleet: Fleet, events: Record<string, number>): void {
  const pods = [...fleet.pods.values()];
  const { hasBackup } = fleet.options;
  const command = hasBackup ? "quorate recover" : "quorate bootstrap";
  const asks = pods.length > 0 && pods.every((pod) => fleet.stateOf(pod)?.reason?.includes(command) === true);
  if (!asks || fleet.clusters.size > 0 || pods.some(({ host }) => fleet.world.host(host).paused)) return;
  events["manual bootstrap"] = (events["manual bootstrap"] ?? 0) + 1;
  // If a fault interrupts it, the replicas ask again.
  const pod = fleet.pick(pods)!;
  const { autopilot } = fleet.replicas.get(pod.host);
  fleet.onCommand?.(pod);
  (hasBackup ? fleet.recover(pod) : autopilot.bootstrap()).catch(() => {});
}

/** Records the log lines in the history, and counts the autopilot's steps and the starts on sealed data. */
function logInto(events: Record<string, number>, note: (message: string, detail: string) => void): Logger {
  const count = (event: string): void => {
    events[event] = (events[event] ?? 0) + 1;
  };
  let founded: unknown;
  const record = (fields: { readonly action?: unknown; readonly generation?: unknown }, message: string): void => {
    note(message, Object.values(fields).join(", "));
    if (message === "the autopilot has changed the membership") count(`autopilot: ${fields.action}`);
    if (message === "started the cluster" || message === "recovered the cluster") founded = fields.generation;
    if (message === "going on with the data on this disk")
      count(fields.generation === founded ? "restart in place" : "join in place");
    if (message.startsWith(ROLLED_BACK) || message === NO_ELECTION) count("rollback");
    if (message.startsWith("the cluster has started again without this member")) count("replaced disk");
  };
  return { debug() {}, info: record, warn: record, error: record };
}

function statusText(fleet: Fleet): string {
  const lines = [...fleet.pods.values()].map((pod) => {
    const state = fleet.stateOf(pod);
    if (state === undefined) return `${pod.host} is down`;
    const { role, reason = "ready", autopilot } = state;
    return `${pod.host} at ${pod.url} is ${role}: ${reason}${pod.host === fleet.leader ? `, leader: ${autopilot?.pending}` : ""}`;
  });
  return lines.join("\n  ");
}
