/** One run of a scenario: one seed, and one fault schedule. */
import { fromByteString } from "../../base/bytes.ts";
import { badConfig, isError, messageOf, StoreError } from "../../base/errors.ts";
import type { Client } from "../../client/client.ts";
import type { ConnectionOptions } from "../../client/connection.ts";
import type { Router } from "../../client/router.ts";
import { simulation } from "../../client/simulated.ts";
import { currentHost, outsideSandbox } from "../../platform/node/sandbox.ts";
import type { Server } from "../../server/server.ts";
import { clientIn, SimulatedCluster } from "../cluster.ts";
import { type ProcessWorld, randomOf, SimulatedWorld } from "../world.ts";
import { Aim } from "./aim.ts";
import { NOT_SIMULATED } from "./checks.ts";
import { checkTargets, type Fault, type Moment, momentOf } from "./faults.ts";
import { Injector } from "./injector.ts";
import { Journal, keyText, nameOf, type Problem, seconds, type Tenure } from "./journal.ts";
import { autopilotMembers, fixedMembers, type Members } from "./members.ts";
import { Process, type ProcessOwner } from "./process.ts";
import { Declarations, type Declared, type Simulation } from "./scenario.ts";

export interface RunOptions {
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
/** Random faults begin only in this first part of the run. */
const FAULTY_SHARE = 2 / 3;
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

export class Run implements ProcessOwner {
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
  readonly #options: RunOptions;
  readonly #processes = new Map<string, Process>();
  readonly #stops = new Map<Process, AbortController>();
  readonly #embedded = new Map<string, { readonly booted: ProcessWorld; readonly router: () => Router }>();
  /** The tenures whose keys exist, each with the revision up to which that is known. */
  readonly #live = new Map<Tenure, number>();
  readonly #replicas = new WeakMap<Server, ReturnType<Server["metricSources"]>["replica"]>();
  /** The last moment of each kind on each machine, in whole milliseconds. */
  readonly #lastReached = new Map<string, number>();
  #cluster!: Members;
  #injector!: Injector;
  #aim: Aim | undefined;
  /** The faults that wait for a moment. */
  #armed: Fault[] = [];
  #startedAt = 0;
  #phase: "setup" | "running" | "stopping" | "over" = "setup";
  #ttlMs = DEFAULT_TTL_MS;

  private constructor(options: RunOptions) {
    this.#options = options;
    this.world = new SimulatedWorld({ seed: options.seed, latencyMs: LATENCY_MS });
  }

  /** Rejects only if the scenario itself throws or is invalid. Failures are in `journal.problems`. */
  static async of(options: RunOptions): Promise<Run> {
    simulation.connector ??= () => {
      const host = currentHost();
      return host instanceof Process ? host.connect : undefined;
    };
    const run = new Run(options);
    try {
      await run.#run();
    } finally {
      for (const process of run.#processes.values()) process.stop();
    }
    return run;
  }

  get seed(): number {
    return this.#options.seed;
  }

  /** The faults that have struck. As a schedule, they reproduce this run. */
  get faults(): Fault[] {
    return this.journal.strikes.map(({ fault }) => fault);
  }

  async #run(): Promise<void> {
    const { world, declared, journal } = this;
    const test = this.#newProcess(TEST, world.host(TEST).boot());
    await this.#step(test, "the scenario", () => this.#options.scenario(declared.simulation(this.seed)));
    declared.isClosed = true;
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
    await this.#runPrograms();
    await steps("finally");
    for (const failure of this.#cluster.failures)
      journal.problems.push({ check: "member", summary: `a member has failed, which is a bug in quorate: ${failure}` });
  }

  get #hasFailed(): boolean {
    return this.journal.problems.length > 0;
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
    const onOpen = (name: string, booted: ProcessWorld, router: () => Router): void => {
      if (!embedding.includes(name)) return;
      this.#embedded.set(name, { booted, router });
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
    });
    for (const name of this.members) this.#cluster.start(name);
    if (!(await this.#cluster.ready()))
      throw new Error(`the cluster does not start: ${this.#cluster.failures.join("; ")}`);
  }

  async #runPrograms(): Promise<void> {
    const { world, journal } = this;
    const { machines } = this.declared;
    const { durationMs } = this.#options;
    this.#startedAt = world.clock.now();
    // The story is about the programs.
    journal.entries.length = 0;
    journal.operations = 0;
    this.#phase = "running";
    for (const { name } of machines) this.#startProgram(name);
    this.#schedule();
    const all = (is: (process: Process) => boolean): boolean =>
      machines
        .map(({ name }) => this.#processes.get(name)!)
        .every((process) => process.hasQuit || (is(process) && !process.isStopped));
    const areFaultsOver = (): boolean => journal.now() > this.#injector.endsAtMs;
    const recoveryMs = (): number => this.#ttlMs + RECOVERY_MARGIN_MS;
    const lastAtMs = Math.max(0, ...(this.#options.faults ?? []).map(({ atMs }) => atMs));
    await this.#until(() => {
      this.hasFinishedEarly = all(({ hasExited }) => hasExited);
      if (this.hasFinishedEarly) return areFaultsOver();
      return journal.now() > Math.max(durationMs, lastAtMs, this.#injector.endsAtMs + recoveryMs());
    });
    this.#phase = "stopping";
    const deadline = journal.now() + SHUTDOWN_MS;
    for (const [process, stop] of this.#stops)
      process.run(() => {
        stop.abort();
        process.terminate();
      });
    await this.#until(() => journal.now() > deadline || all(({ hasReturned }) => hasReturned));
    if (!this.#hasFailed) await world.runFor(DRAIN_MS);
    this.#phase = "over";
    this.endMs = journal.now();
    for (const { name } of machines) this.#processes.get(name)!.stop();
    if (!this.#hasFailed) await world.runFor(DRAIN_MS);
  }

  async #until(holds: () => boolean): Promise<void> {
    let isOver = false;
    const poll = this.world.clock.every(POLL_MS, () => {
      this.onResponse();
      this.#noteExpiredKeys();
      isOver = holds();
    });
    await this.world.until(() => isOver || this.#hasFailed, Infinity);
    poll.cancel();
  }

  #schedule(): void {
    const { world } = this;
    const { kinds, durationMs } = this.#options;
    let { faults } = this.#options;
    if (faults === undefined) {
      const { machines } = this.declared;
      const names = (isExposed: boolean): string[] =>
        machines.filter(({ faults = true }) => faults === isExposed).map(({ name }) => name);
      this.#aim = new Aim({
        seed: this.seed,
        random: world.random("faults"),
        kinds,
        untilMs: durationMs * FAULTY_SHARE,
      });
      faults = this.#aim.timed(
        names(true),
        this.members.filter((name) => !names(false).includes(name)),
        this.#ttlMs,
      );
    }
    this.#armed = faults.filter((fault) => momentOf(fault) !== undefined);
    for (const fault of faults) {
      if (momentOf(fault) !== undefined) continue;
      world.clock.after(fault.atMs, () => {
        if (this.#phase === "running") this.#injector.strike(fault, fault.machines);
      });
    }
  }

  reach({ name, tenures }: Process, moment: Moment, key: string): boolean {
    if (this.#phase !== "running" || name === TEST) return false;
    const host = this.world.host(name);
    if (!host.up || host.paused) return false;
    const atMs = this.journal.now();
    const index = this.#armed.findIndex(
      (fault) =>
        fault.atMs <= atMs &&
        momentOf(fault) === moment &&
        fault.machines.includes(name) &&
        key.startsWith(fault.key ?? ""),
    );
    let fault = index < 0 ? undefined : this.#armed.splice(index, 1)[0];
    if (this.#aim !== undefined) {
      const { group, faults = true } = this.#declaredAs(name);
      // A schedule has whole milliseconds. So it can name only the first such moment in a millisecond.
      const isFirst = this.#lastReached.get(`${name} ${moment}`) !== Math.floor(atMs);
      this.#lastReached.set(`${name} ${moment}`, Math.floor(atMs));
      const holdsLock = tenures.length > 0;
      if (faults && isFirst) fault = this.#aim.at({ machine: name, group, moment, key, holdsLock, atMs }, this.#ttlMs);
    }
    if (fault === undefined) return false;
    const struck = fault;
    outsideSandbox(() => this.#injector.strike(struck, [name], { moment, key }));
    return fault.kind === "unknown";
  }

  #declaredAs(name: string): Declared {
    return this.declared.machines.find((each) => each.name === name)!;
  }

  #newProcess(name: string, booted: ProcessWorld): Process {
    const random = randomOf(this.world.random(`program ${name} ${this.world.host(name).boots}`));
    const process = new Process(this, name, booted, random);
    this.#processes.set(name, process);
    return process;
  }

  /** The client that a program gets. */
  async #clientOf(process: Process): Promise<Client> {
    const router = this.#embedded.get(process.name)?.router();
    return router === undefined ? this.connect(process, {}) : process.attach(router.client());
  }

  async connect(process: Process, options: ConnectionOptions): Promise<Client> {
    if (this.members.length === 0)
      throw badConfig("the cluster has not started yet: call connect() in a program or a step");
    const { timeoutMs, dialTimeoutMs, exactlyOnce, preferLeader } = options;
    const endpoints = this.members.map(SimulatedCluster.clientUrl);
    const own = { timeoutMs, dialTimeoutMs, exactlyOnce, preferLeader };
    return process.attach(await clientIn(process.booted, process.name, endpoints, () => own));
  }

  #startProgram(name: string): void {
    if (this.#processes.get(name)?.hasQuit) return;
    const booted = this.#embedded.get(name)?.booted ?? this.world.host(name).boot();
    const process = this.#newProcess(name, booted);
    const stop = new AbortController();
    this.#stops.set(process, stop);
    const main = async (): Promise<void> => {
      if (this.#phase !== "running") stop.abort();
      const client = await this.#clientOf(process);
      this.journal.add(name, "process", "starts");
      await this.#declaredAs(name).program({ name, client, signal: stop.signal });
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
    const entry = this.journal.add(name, "process", `throws: ${messageOf(error).split("\n", 1)[0]}`);
    if (name === TEST || !isCausedByFault(error)) {
      const advice =
        "If the program throws this on purpose, so that its process restarts, give the error the `StoreError` as its `cause`.";
      const isOwn = isError(error) && error.name === "Error";
      const summary = `${name} throws: ${messageOf(error)}`;
      this.#fail({ check: "program", summary, cause: error, entries: [entry], advice: isOwn ? advice : undefined });
    } else if (this.#phase !== "running") process.hasReturned = true;
    // As in Node.js, the process exits.
    else this.#restart(name);
  }

  onExit(process: Process, code: number): void {
    const { name } = process;
    if (name === TEST) return;
    this.journal.add(name, "process", `exits with code ${code}`);
    process.hasQuit = code === 0 || this.#phase !== "running";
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
        "A variable outside the program, such as in a module, keeps the client. All machines and runs share that variable.\n" +
        "Pass the program's `client` to your code, or call connect() each time that the program starts.",
    });
  }

  onRealEvent({ name }: Process): void {
    if (!this.#options.forbidsRealIo) return;
    const io = this.journal.realIo === undefined ? "" : ` (${this.journal.realIo})`;
    const summary = `the run is not deterministic: ${name} has waited for something outside the simulation${io}`;
    this.#fail({ check: "determinism", summary, advice: NOT_SIMULATED });
  }

  #fail(problem: Problem): void {
    if (!this.#hasFailed) this.journal.problems.push(problem);
  }

  onLog({ name }: Process, line: string): boolean {
    if (name === TEST) return this.#options.prints;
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
      if (tenure.endedAtMs === undefined)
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

  #newestState(): ReturnType<Server["metricSources"]>["replica"]["machine"] | undefined {
    let newest: ReturnType<Server["metricSources"]>["replica"]["machine"] | undefined;
    for (const server of this.#cluster.servers.values()) {
      if (!this.#replicas.has(server)) this.#replicas.set(server, server.metricSources().replica);
      const { machine } = this.#replicas.get(server)!;
      if (machine.revision > (newest?.revision ?? -1)) newest = machine;
    }
    return newest;
  }
}

/** These errors mean that the program's request is wrong, whatever the faults. */
const MISTAKES: readonly string[] = ["INVALID_ARGUMENT", "PERMISSION_DENIED", "UNAUTHENTICATED"];

/** Whether a correct program may get this error under faults, or when it is asked to stop. */
function isCausedByFault(error: unknown, depth = 0): boolean {
  if (StoreError.is(error)) return error.code === "KEY_NOT_FOUND" || !MISTAKES.includes(error.status);
  if (!isError(error) || depth > 8) return false;
  if (error.name === "AbortError" || error.name === "TimeoutError") return true;
  // An `AggregateError`, or the `SuppressedError` of `await using`.
  const { errors, suppressed } = error as { readonly errors?: unknown; readonly suppressed?: unknown };
  const causes = Array.isArray(errors) ? errors : [suppressed ?? error.cause];
  return causes.every((cause) => isCausedByFault(cause, depth + 1));
}
