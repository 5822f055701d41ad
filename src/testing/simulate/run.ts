/** One run of a scenario: one seed, and one fault schedule. */

import { stopTimesOf } from "../../autopilot/options.ts";
import { fromByteString } from "../../base/bytes.ts";
import { badConfig, isError, messageOf } from "../../base/errors.ts";
import { revision as toRevision } from "../../base/ids.ts";
import type { Client } from "../../client/client.ts";
import type { ConnectionOptions } from "../../client/connection.ts";
import { simulation } from "../../client/simulated.ts";
import { SYSTEM_USER } from "../../protocol/identity.ts";
import {
  type FixedReplica,
  type SimulatedNode,
  type SimulatedNodeOptions,
  simulatedNodes,
} from "../../replica/simulated.ts";
import type { Server } from "../../server/server.ts";
import { clientIn, SimulatedCluster } from "../cluster.ts";
import { withOwnFiles } from "../sandbox/call-site.ts";
import { type EntryFiles, type Start, sharedLoad } from "../sandbox/entry-file.ts";
import type { HttpHost } from "../sandbox/http.ts";
import { currentHost, outsideSandbox, watchGlobals } from "../sandbox/sandbox.ts";
import { type ProcessWorld, randomOf, SimulatedWorld } from "../world.ts";
import { ArmedFaults } from "./arming.ts";
import { NOT_SIMULATED } from "./checks.ts";
import { timersOf } from "./coverage.ts";
import { isBug, isCausedByFault } from "./errors.ts";
import { checkTargets, type Fault, type Trigger } from "./faults.ts";
import { HttpNetwork, type HttpOwner } from "./http.ts";
import { Injector } from "./injector.ts";
import { Journal, keyText, type LongTimer, nameOf, type Problem, seconds, type Tenure } from "./journal.ts";
import {
  autopilotMembers,
  type Embedded,
  embeddedClient,
  embeddedNode,
  fixedMembers,
  type Members,
} from "./members.ts";
import { Process, type ProcessOwner } from "./process.ts";
import { Declarations, type Declared, type Membership, type Simulation } from "./scenario.ts";

/** What only a run can find out about a scenario, but must know from its start. A run that adds to this is repeated. */
interface Learned {
  /** The machines whose programs call `Node.open`. */
  readonly members: Map<string, Membership>;
  /** Whether `sim.finally` sends HTTP requests, so that the servers must still run. */
  keepsServers: boolean;
}

export interface RunOptions {
  readonly learned: Learned;
  readonly entryFiles: EntryFiles;
  /** The Unix time at which the programs start, in milliseconds. */
  readonly startTime: number | undefined;
  readonly scenario: (simulation: Simulation) => unknown;
  readonly seed: number;
  readonly durationMs: number;
  readonly members: number | undefined;
  /** Without a schedule, the run chooses its faults from `kinds`. */
  readonly faults: readonly Fault[] | undefined;
  readonly kinds: readonly Fault["kind"][];
  /** Whether code that resumes after real I/O fails the run. */
  readonly forbidsRealIo: boolean;
  /** Whether `console.log` prints. */
  readonly prints: boolean;
}

/** The machine on which the scenario, `setup` and `finally` run. No fault strikes it. */
const TEST = "the test";
const LATENCY_MS = [0.5, 5] as const;
/** The programs start within this time. */
const STAGGER_MS = 20;
const RESTART_MS = 1_000;
const DEFAULT_TTL_MS = 10_000;
/** Faults outlast TTLs up to these, in seconds. A longer lease hardly detects failures, and would make runs slow. */
const LEASE_TTL_MAX = 60;
const LOCK_TTL_MAX = 600;
/** After the last fault, the programs get one TTL and this much more to recover. */
const RECOVERY_MARGIN_MS = 5_000;
/** The time from the abort of the programs' signal until they are stopped. */
const SHUTDOWN_MS = 30_000;
/** The time for messages in flight to arrive. */
const DRAIN_MS = 500;
const STEP_LIMIT_MS = 600_000;
const POLL_MS = 100;
/** With `startTime`, the cluster and `setup` get this long before it. */
const BOOT_MS = 4_000;
const FIRST_PID = 5_000_000;

export class Run implements ProcessOwner, HttpOwner {
  readonly world: SimulatedWorld;
  readonly journal: Journal = new Journal(() => this.world.clock.now() - this.#startedAt);
  readonly queues: Set<string> = new Set();
  readonly leased: ProcessOwner["leased"] = new Map();
  readonly declared: Declarations = new Declarations();
  /** The names of the members. */
  members: readonly string[] = [];
  /** When the programs were stopped. */
  endMs = 0;
  /** Whether all programs returned before the end of the run. */
  hasFinishedEarly = false;
  /** When the programs were asked to stop. */
  stopMs = 0;
  /** For each kind of long timer: true if one has fired, or else one that was waiting at the end. */
  timers: Map<string, LongTimer | true> = new Map();
  /** Whether the run has added to `Learned`, and has ended early. */
  hasLearned = false;
  /** Whether code of the test has needed history that was compacted. */
  needsHistory = false;
  readonly http: HttpNetwork;
  readonly longTimerMs: number;
  readonly #options: RunOptions;
  readonly #starts = new Map<string, Start>();
  readonly #conditions: (() => void)[] = [];
  /** The machines that were asked to stop. */
  readonly #stopping = new Set<string>();
  readonly #processes = new Map<string, Process>();
  readonly #stops = new Map<Process, AbortController>();
  readonly #embedded = new Map<string, Embedded>();
  /** The tenures whose keys exist, each with the revision up to which that is known. */
  readonly #live = new Map<Tenure, number>();
  readonly #raftHosts = new WeakMap<Server, ReturnType<Server["metricSources"]>["raftHost"]>();
  #cluster!: Members;
  #injector!: Injector;
  /** Undefined until the programs start. */
  #armed: ArmedFaults | undefined;
  #restoreGlobals: (() => string[]) | undefined;
  #startedAt = 0;
  #phase: "setup" | "running" | "stopping" | "over" = "setup";
  #ttlMs = DEFAULT_TTL_MS;
  #pid = FIRST_PID;

  private constructor(options: RunOptions) {
    this.#options = options;
    this.world = new SimulatedWorld({ seed: options.seed, latencyMs: LATENCY_MS });
    if (options.startTime !== undefined) this.world.clock.wallOrigin = options.startTime - BOOT_MS;
    this.http = new HttpNetwork(this, this.world.random("load balancer"));
    this.longTimerMs = Math.max(options.durationMs / 2, DEFAULT_TTL_MS);
  }

  /** Rejects only if the scenario itself throws or is invalid. Failures are in `journal.problems`. */
  static async of(options: RunOptions): Promise<Run> {
    simulation.connector ??= () => {
      const host = currentHost();
      if (host instanceof Process) return host.connect;
      const never = forSharedModule();
      return never && (() => never);
    };
    simulatedNodes.open ??= (given, fixed) => {
      const host = currentHost();
      return host instanceof Process ? (host.owner as Run).#openNode(host, given, fixed) : forSharedModule();
    };
    const run = new Run(options);
    try {
      await run.#run();
    } finally {
      for (const process of run.#processes.values()) process.stop();
      for (const name of run.#restoreGlobals?.() ?? []) run.journal.notSimulated.add(`all machines share ${name}`);
    }
    return run;
  }

  get seed(): number {
    return this.#options.seed;
  }

  get allowsRealIo(): boolean {
    return !this.#options.forbidsRealIo;
  }

  get startTime(): number | undefined {
    return this.#options.startTime;
  }

  /** The faults that have struck. As a schedule, they reproduce this run. */
  get faults(): Fault[] {
    return this.journal.strikes.map(({ fault }) => fault);
  }

  async #run(): Promise<void> {
    const { world, declared, journal } = this;
    const test = this.#newProcess(TEST, world.host(TEST).boot());
    const sim = declared.simulation(this.seed, {
      sometimes: (name, condition) => this.#sometimes(name, condition),
      async point(name) {
        const host = currentHost();
        if (host instanceof Process && host !== test) await host.point(name);
      },
    });
    await this.#step(test, "the scenario", () => this.#options.scenario(sim));
    declared.isClosed = true;
    for (const { name, group, program, member, faults } of [...declared.machines]) {
      const learned = this.#options.learned.members.get(name);
      if (learned !== undefined && !member) declared.embed(name, learned);
      if (typeof program !== "function") this.#starts.set(name, await this.#options.entryFiles.load(program));
      else if (name === `${group}2` && faults !== false)
        journal.notSimulated.add(`the machines of ${group} run a function, so they share its modules`);
    }
    if (this.#starts.size > 0) this.#restoreGlobals = watchGlobals();
    await this.#startCluster();
    const client = await this.#clientOf(test);
    const steps = async (check: "setup" | "finally"): Promise<void> => {
      for (const step of declared[check]) {
        if (this.#hasFailed) return;
        await this.#step(test, `sim.${check}()`, () => step(client)).catch((cause: unknown) => {
          journal.problems.push({ check, summary: `sim.${check}() throws: ${messageOf(cause)}`, cause });
        });
      }
    };
    await steps("setup");
    if (this.#hasFailed) return;
    if (this.#options.startTime !== undefined) await world.runUntil(BOOT_MS);
    await this.#runPrograms();
    await steps("finally");
    for (const evaluate of this.#conditions) evaluate();
    // An asynchronous condition settles after this event.
    if (this.#conditions.length > 0) await world.runFor(0);
    for (const failure of this.#cluster.failures)
      journal.problems.push({ check: "member", summary: `a member has failed, which is a bug in quorate: ${failure}` });
  }

  get #hasFailed(): boolean {
    return this.journal.problems.length > 0 || this.hasLearned;
  }

  #sometimes(name: string, condition: boolean | (() => unknown)): void {
    const { sometimes } = this.journal;
    sometimes.set(name, sometimes.get(name) === true || condition === true);
    if (typeof condition !== "function") return;
    const test = this.#processes.get(TEST)!;
    const evaluate = async (): Promise<unknown> => (await condition()) && sometimes.set(name, true);
    this.#conditions.push(() => sometimes.get(name) || test.continuation()(evaluate));
  }

  async #step(test: Process, what: string, step: () => unknown): Promise<void> {
    let isSettled = false;
    const done = new Promise((resolve) => test.run(() => resolve((async () => step())())));
    const mark = (): void => {
      isSettled = true;
    };
    done.then(mark, mark);
    if (await this.world.until(() => isSettled || this.#hasFailed, STEP_LIMIT_MS)) {
      if (isSettled) await done;
      return;
    }
    const why = "It may wait for real I/O, or for a machine: machines run only between setup and finally";
    throw new Error(`${what} has not finished after ${seconds(STEP_LIMIT_MS)} of simulated time. ${why}`);
  }

  async #startCluster(): Promise<void> {
    const { world, journal } = this;
    const { machines } = this.declared;
    if (machines.length === 0) throw badConfig("the scenario has no machine: call sim.machine() or sim.machines()");
    const embedding = machines.filter(({ member }) => member !== undefined && member !== false).map(({ name }) => name);
    const count = this.#options.members ?? (embedding.length > 0 ? 0 : 3);
    const standalone = Array.from({ length: count }, (_, i) => `n${i + 1}`);
    const taken = machines.find(({ name }) => name === TEST || standalone.includes(name));
    if (taken !== undefined) throw badConfig(`the name "${taken.name}" is taken: the members are n1, n2 and so on`);
    this.members = [...standalone, ...embedding];
    if (this.members.length === 0) throw badConfig("the cluster has no member");
    const programs = machines.map(({ name }) => name);
    checkTargets(this.#options.faults ?? [], programs, this.members);
    const onOpen = (name: string, embedded: Embedded): void => {
      if (!embedding.includes(name)) return;
      this.#embedded.set(name, embedded);
      if (this.#phase === "running" || this.#phase === "stopping") this.#startProgram(name);
    };
    const { autopilot } = this.declared;
    this.#cluster =
      autopilot === undefined
        ? fixedMembers(world, this.members, onOpen)
        : autopilotMembers(world, this.members, onOpen, autopilot);
    this.#injector = new Injector(world, journal, {
      names: [...programs, ...standalone],
      isRunning: (name) =>
        world.host(name).up && (this.members.includes(name) || !this.#processes.get(name)?.hasExited),
      kill: (name) => this.#kill(name),
      start: (name) => this.#start(name),
      prepareCompaction: () => this.#prepareCompaction(),
    });
    for (const name of this.members) this.#cluster.start(name);
    if (!(await this.#cluster.ready()))
      throw new Error(`the cluster does not start: ${this.#cluster.failures.join("; ")}`);
  }

  async #runPrograms(): Promise<void> {
    const { world, journal } = this;
    const { machines } = this.declared;
    const { seed, durationMs, kinds } = this.#options;
    this.#startedAt = world.clock.now();
    // The story is about the programs.
    journal.entries.length = 0;
    journal.operations = 0;
    this.#phase = "running";
    for (const { name } of machines) this.#startProgram(name);
    this.#armed = new ArmedFaults({
      world,
      journal,
      injector: this.#injector,
      machines,
      members: this.members,
      seed,
      durationMs,
      schedule: this.#options.faults,
      kinds,
      ttlMs: () => this.#ttlMs,
    });
    const all = (names: readonly string[], is: (process: Process) => boolean): boolean =>
      names
        .map((name) => this.#processes.get(name)!)
        .every((process) => process.hasQuit || (is(process) && !process.isStopped));
    const names = machines.map(({ name }) => name);
    const areFaultsOver = (): boolean => journal.now() > this.#injector.endsAtMs;
    const recoveryMs = (): number => this.#ttlMs + RECOVERY_MARGIN_MS;
    const lastAtMs = Math.max(0, ...(this.#options.faults ?? []).map(({ atMs }) => atMs));
    await this.#until(() => {
      this.hasFinishedEarly = all(names, ({ hasExited }) => hasExited);
      if (this.hasFinishedEarly) return areFaultsOver();
      return journal.now() > Math.max(durationMs, lastAtMs, this.#injector.endsAtMs + recoveryMs());
    });
    this.#phase = "stopping";
    this.#armed.disarm();
    this.stopMs = journal.now();
    this.timers = timersOf(journal.timers, this.stopMs, durationMs);
    // Callers stop before their servers. The test's own servers, such as a fake API, come last.
    const turnOf = ({ name, faults }: Declared): number =>
      this.http.hasListened(name) ? (faults === false ? 2 : 1) : 0;
    const turns = [0, 1, 2].map((turn) => machines.filter((each) => turnOf(each) === turn).map(({ name }) => name));
    for (const turn of turns.slice(0, this.#options.learned.keepsServers ? 1 : 3).filter(({ length }) => length > 0)) {
      const deadline = journal.now() + SHUTDOWN_MS;
      for (const name of turn) this.#terminate(this.#processes.get(name)!);
      const isDone = (process: Process): boolean =>
        process.identity.hasEntryFile ? process.hasExited : process.hasReturned;
      await this.#until(() => journal.now() > deadline || all(turn, isDone));
    }
    if (!this.#hasFailed) await world.runFor(DRAIN_MS);
    this.#phase = "over";
    this.endMs = journal.now();
    for (const name of this.#stopping) this.#processes.get(name)!.stop();
    if (!this.#hasFailed) await world.runFor(DRAIN_MS);
  }

  #terminate(process: Process): void {
    this.#stopping.add(process.name);
    process.run(() => {
      this.#stops.get(process)!.abort();
      // Without a listener, SIGTERM ends a real process at once.
      if (!process.signal("SIGTERM") && process.identity.hasEntryFile) this.onExit(process, 0);
    });
  }

  async #until(holds: () => boolean): Promise<void> {
    let isOver = false;
    const poll = this.world.clock.every(POLL_MS, () => {
      this.onResponse();
      this.#noteExpiredKeys();
      for (const evaluate of this.#conditions) evaluate();
      for (const process of this.#processes.values())
        if (process.exitCode && !process.isStopped && process.hasExited) this.onExit(process, process.exitCode);
      isOver = this.hasLearned || holds();
    });
    // The other machines get the time to call `Node.open` too, so that one repetition is enough.
    await this.world.until(() => isOver || this.journal.problems.length > 0, Infinity);
    poll.cancel();
  }

  reach(process: Process, moment: Trigger, key: string, timeoutMs?: number): Fault | undefined {
    return process.name === TEST ? undefined : this.#armed?.reach(process, moment, key, timeoutMs);
  }

  #prepareCompaction(): () => void {
    const revision = toRevision(this.#newestState()?.revision ?? 1);
    return () => {
      this.onResponse();
      // A stale leader may run beside the real one. Without a quorum, nothing is compacted.
      for (const server of this.#cluster.servers.values()) {
        if (server.status().role !== "leader") continue;
        server.handle({ kind: "compact", revision }, { timeoutMs: RESTART_MS }, SYSTEM_USER).catch(() => {});
      }
    };
  }

  onCompacted({ identity }: Process): void {
    this.needsHistory ||= identity.isSpared && this.faults.some(({ kind }) => kind === "compaction");
  }

  httpOf(process: Process): HttpHost {
    return this.http.hostOf(process);
  }

  onRequest({ name }: Process, targets: readonly string[]): void {
    if (name !== TEST) return;
    if (this.#phase === "setup")
      throw badConfig("no machine runs yet: send this request from a machine with { faults: false }");
    const { learned } = this.#options;
    if (learned.keepsServers || !targets.some((target) => this.http.hasListened(target))) return;
    learned.keepsServers = true;
    this.hasLearned = true;
  }

  async #openNode(process: Process, options: SimulatedNodeOptions, fixed: FixedReplica): Promise<SimulatedNode> {
    const { name } = process;
    if (name === TEST) throw badConfig("Node.open() must run on a machine. Use the `client` that the step gets");
    const { notSimulated } = this.journal;
    if (options.dir === undefined)
      notSimulated.add("Node.open() has no `dir`, but the simulated members keep their data");
    if (options.backup !== undefined) notSimulated.add("the option `backup` writes and restores nothing");
    if (!(options.autopilot || options.peers || options.join) && this.#options.learned.members.size > 1)
      notSimulated.add("without `autopilot`, `peers` or `join`, each Node.open() would be a cluster of its own");
    const settings = typeof options.autopilot === "object" ? options.autopilot : {};
    const embedded = this.#embedded.get(name);
    if (embedded !== undefined) {
      if (options.hasAutopilot === (this.declared.autopilot !== undefined))
        return embeddedNode(process, embedded, fixed, options.hasAutopilot ? stopTimesOf(settings) : undefined);
      throw badConfig(`the option \`member\` of ${name} and its call of Node.open() must agree about the autopilot`);
    }
    const { voters, standbys, swapAfterMs, stabilizationMs } = settings;
    const autopilot = { voters, standbys, swapAfterMs, stabilizationMs };
    this.#options.learned.members.set(name, options.hasAutopilot ? { autopilot } : true);
    this.hasLearned = true;
    return new Promise(() => {});
  }

  #declaredAs(name: string): Declared {
    return this.declared.machines.find((each) => each.name === name)!;
  }

  #newProcess(name: string, booted: ProcessWorld): Process {
    const random = randomOf(this.world.random(`program ${name} ${this.world.host(name).boots}`));
    const { group, faults } = name === TEST ? { group: name, faults: false } : this.#declaredAs(name);
    const identity = {
      name,
      group,
      pid: ++this.#pid,
      hasEntryFile: this.#starts.has(name),
      isSpared: faults === false,
    };
    const process = new Process(this, identity, booted, random);
    this.#processes.set(name, process);
    return process;
  }

  /** The client that a program gets. */
  async #clientOf(process: Process): Promise<Client> {
    const embedded = this.#embedded.get(process.name);
    return embedded === undefined ? this.connect(process, {}) : embeddedClient(process, embedded);
  }

  async connect(process: Process, options: ConnectionOptions): Promise<Client> {
    if (this.members.length === 0)
      throw badConfig("the cluster has not started yet: call connect() in a program or a step");
    // The test's own code must not fail, and start again from the top, only because members are down.
    const patience = process.identity.isSpared && process.name !== TEST ? STEP_LIMIT_MS : undefined;
    const { timeoutMs = patience, dialTimeoutMs, exactlyOnce, preferLeader } = options;
    const endpoints = this.members.map(SimulatedCluster.clientUrl);
    const own = { timeoutMs, dialTimeoutMs, exactlyOnce, preferLeader };
    return process.attach(await clientIn(process.booted, process.name, endpoints, () => own), own);
  }

  #startProgram(name: string): void {
    if (this.#processes.get(name)?.hasQuit) return;
    const booted = this.#embedded.get(name)?.booted ?? this.world.host(name).boot();
    const process = this.#newProcess(name, booted);
    const stop = new AbortController();
    this.#stops.set(process, stop);
    const main = async (): Promise<void> => {
      const { program, env, args } = this.#declaredAs(name);
      if (this.#stopping.has(name)) stop.abort();
      if (typeof program === "function") {
        const client = await this.#clientOf(process);
        this.journal.add(name, "process", "starts");
        await program({ name, client, signal: stop.signal });
      } else if (!stop.signal.aborted) {
        this.journal.add(name, "process", "starts");
        const onShared = (module: string): unknown =>
          this.journal.notSimulated.add(`all machines share the module ${module}`);
        await this.#starts.get(name)!(process, { env, args, onShared });
      }
      process.hasReturned = true;
      if (!process.isStopped) this.journal.add(name, "process", "returns");
    };
    process.run(() => void main().catch((error) => process.onUncaught(error)), STAGGER_MS * process.random.next());
  }

  #start(name: string): void {
    if (this.world.host(name).up) return;
    if (this.members.includes(name)) this.#cluster.start(name);
    else if (this.#phase !== "over") this.#startProgram(name);
    this.#injector.refresh();
  }

  #kill(name: string): void {
    this.#processes.get(name)?.stop();
    if (this.members.includes(name)) this.#cluster.kill(name, "power loss");
    else this.world.host(name).kill("process");
  }

  onUncaught(process: Process, error: unknown): void {
    const { name } = process;
    const isFatal = name === TEST || !isCausedByFault(error);
    const then = isFatal || this.#phase !== "running" ? "" : ", and starts again from the top";
    const entry = this.journal.add(name, "process", `throws: ${messageOf(error).split("\n", 1)[0]}${then}`);
    if (isFatal) {
      const advice =
        "If the program throws this on purpose, so that its process restarts, give the error the `StoreError` or the network error as its `cause`.";
      const isOwn = isError(error) && error.name === "Error";
      const summary = `${name} throws: ${messageOf(error)}`;
      this.#fail({ check: "program", summary, cause: error, entries: [entry], advice: isOwn ? advice : undefined });
    } else if (this.#phase === "running") {
      // As in Node.js, the process exits.
      this.journal.exits.push(entry);
      this.#restart(name);
    } else if (process.identity.hasEntryFile) this.onExit(process, 1);
    else process.hasReturned = true;
  }

  onTaskError({ name }: Process, task: string, error: unknown): void {
    if (!isBug(error)) return;
    const what = `throws in ${task}`;
    const entry = this.journal.add(name, "process", `${what}: ${messageOf(error).split("\n", 1)[0]}`);
    this.#fail({ check: "program", summary: `${name} ${what}: ${messageOf(error)}`, cause: error, entries: [entry] });
  }

  onExit(process: Process, code: number): void {
    const { name } = process;
    if (name === TEST) return;
    const entry = this.journal.add(name, "process", `exits with code ${code}`);
    process.hasQuit = code === 0 || this.#phase !== "running";
    if (!process.hasQuit) this.journal.exits.push(entry);
    // An embedded member restarts even if its program has quit, because `sim.finally` needs the cluster.
    if (this.#phase === "running") this.#restart(name);
    else process.stop();
  }

  #restart(name: string): void {
    outsideSandbox(() => this.#kill(name));
    this.world.clock.after(RESTART_MS, () => this.#start(name));
  }

  onForeignClient({ name }: Process): void {
    this.#fail({
      check: "determinism",
      summary: `${name} uses a client from an earlier run`,
      advice:
        "A variable outside the program, in a module or in `globalThis`, keeps the client. All machines and runs share that variable.\n" +
        "Give the machine an entry file, which gets fresh modules and its own `globalThis` at each start. Or pass the program's `client` to your code.",
    });
  }

  onRealEvent({ name }: Process): void {
    if (this.allowsRealIo) return;
    const io = this.journal.realIo === undefined ? "" : ` (${this.journal.realIo})`;
    const summary = `the run is not deterministic: ${name} has waited for something outside the simulation${io}`;
    this.#fail({ check: "determinism", summary, advice: NOT_SIMULATED });
  }

  allows({ name }: Process, what: string): boolean {
    if (this.allowsRealIo) return true;
    this.#fail({ check: "determinism", summary: `this is not simulated: ${name} ${what}`, advice: NOT_SIMULATED });
    return false;
  }

  #fail(problem: Problem): void {
    if (!this.#hasFailed) this.journal.problems.push(problem);
  }

  onLog({ name }: Process, text: string): boolean {
    if (name === TEST) return this.#options.prints;
    const line = withOwnFiles(text);
    const { atMs } = this.journal.add(name, "log", `logs: ${line}`);
    if (this.#options.prints) outsideSandbox(() => console.log(`${(atMs / 1_000).toFixed(3)} s ${name}: ${line}`));
    return false;
  }

  onLease(ttl: number, isForLock: boolean): void {
    if (ttl <= (isForLock ? LOCK_TTL_MAX : LEASE_TTL_MAX)) this.#ttlMs = Math.max(this.#ttlMs, ttl * 1_000);
  }

  onAcquired(tenure: Tenure): void {
    this.journal.tenures.push(tenure);
    this.#live.set(tenure, (this.#newestState()?.revision ?? 1) - 1);
  }

  /** Finds out from the members' state in which revision the key of a holder was deleted. */
  onResponse(): void {
    const state = this.#live.size === 0 ? undefined : this.#newestState();
    if (state === undefined) return;
    for (const [tenure, known] of this.#live) {
      let revision = Math.max(known + 1, state.compactRevision);
      while (revision <= state.revision && state.store.exists(tenure.key, revision)) revision += 1;
      this.#live.set(tenure, revision - 1);
      if (revision > state.revision) continue;
      this.#live.delete(tenure);
      tenure.deleted = { atMs: this.journal.now(), revision };
      // The holder's own transaction leaves the lease.
      const isReleased = tenure.isCommitting === true && state.lessor.lookup(tenure.lease) !== undefined;
      if (tenure.endedAtMs === undefined && !isReleased)
        tenure.lost = this.journal.add(tenure.machine, "lock", `loses ${nameOf(tenure)}`);
    }
  }

  #noteExpiredKeys(): void {
    const state = this.leased.size === 0 ? undefined : this.#newestState();
    if (state === undefined) return;
    for (const [key, { machine, revision }] of this.leased) {
      if (state.revision < revision || state.store.exists(fromByteString(key), state.revision)) continue;
      this.leased.delete(key);
      this.journal.add(machine, "lease", `loses the key ${keyText(key)}, because its lease has ended`);
    }
  }

  #newestState(): ReturnType<Server["metricSources"]>["raftHost"]["machine"] | undefined {
    let newest: ReturnType<Server["metricSources"]>["raftHost"]["machine"] | undefined;
    for (const server of this.#cluster.servers.values()) {
      if (!this.#raftHosts.has(server)) this.#raftHosts.set(server, server.metricSources().raftHost);
      const { machine } = this.#raftHosts.get(server)!;
      if (machine.revision > (newest?.revision ?? -1)) newest = machine;
    }
    return newest;
  }
}

/** While a shared module loads, `connect` and `Node.open` return this promise, which never settles. The load then fails. */
function forSharedModule(): Promise<never> | undefined {
  if (sharedLoad.current === undefined) return undefined;
  sharedLoad.current.opensStore = true;
  return new Promise(() => {});
}
