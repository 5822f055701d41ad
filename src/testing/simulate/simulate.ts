/** Jepsen-style tests for an application (docs/reference/simulation.md, docs/internals/design/code.md#simulator). */
import { badConfig, isError, messageOf } from "../../base/errors.ts";
import { check, count, flag, func, listOf, object, type Schema, schema, text } from "../../base/validate.ts";
import { withOwnFiles } from "../sandbox/call-site.ts";
import { EntryFiles } from "../sandbox/entry-file.ts";
import { watchVariables } from "../sandbox/globals.ts";
import { withSandboxes } from "../sandbox/sandbox.ts";
import { replayCommand, seedToReplay, unixTimeOf, writeTimeline } from "../sandbox/test-runner.ts";
import { crashLoop, divergence, idle, twoLeaders, unfencedWrite } from "./checks.ts";
import { type Coverage, coverageOf, coverageText, merged } from "./coverage.ts";
import { ALL_KINDS, FAULTS, type Fault, KIND, milliseconds } from "./faults.ts";
import type { LongTimer, Problem } from "./journal.ts";
import { Run, type RunOptions } from "./run.ts";
import type { Simulation } from "./scenario.ts";
import { shrink } from "./shrink.ts";
import { storyOf, storyText } from "./story.ts";
import { timelineOf } from "./timeline.ts";

/** The built-in checks of `simulate`. Each is on unless you set it to false. */
export interface Checks {
  /** A write without a condition is applied after the lock that guards its key was lost. */
  readonly unfencedWrite?: boolean | undefined;
  /** A former leader keeps working after its `signal` has aborted, while another machine leads. */
  readonly twoLeaders?: boolean | undefined;
  /** The programs do next to nothing, so the test proves nothing. */
  readonly idle?: boolean | undefined;
  /** A program exits with an error at each start, even without faults. */
  readonly crashLoop?: boolean | undefined;
  /** A program does real I/O, or two runs of the first seed differ. */
  readonly determinism?: boolean | undefined;
}

/** Options of `simulate`. */
export interface SimulateOptions {
  /**
   * How many seeds to run, starting at 1, or a list of seeds. Default 20. The environment variable `QUORATE_SEED`
   * overrides this with one seed.
   */
  readonly seeds?: number | readonly number[] | undefined;
  /**
   * How long the programs run, in simulated milliseconds. Default 60,000. Random faults begin in the first two thirds,
   * except for a pause of a lock's holder. If a fault ends late, the run is extended, so that the programs can recover.
   */
  readonly durationMs?: number | undefined;
  /**
   * The time at which the programs start: a text such as "2030-01-01T02:59:50Z", or a Unix time in milliseconds.
   * Default: 14 November 2028, or with random faults shortly before a timer that waits for a time of day.
   */
  readonly startTime?: string | number | undefined;
  /**
   * A fault schedule to use instead of random faults. It is not shrunk. `[]` runs without faults. If none of its faults
   * strikes, the test fails. If only some do, `process` emits a warning.
   */
  readonly faults?: readonly Fault[] | undefined;
  /** The kinds of random faults. Default: all. */
  readonly kinds?: readonly Fault["kind"][] | undefined;
  /** The number of members on machines of their own: n1, n2 and so on. Default 3, or 0 if a machine embeds a member. */
  readonly members?: number | undefined;
  /** Turns built-in checks off. */
  readonly checks?: Checks | undefined;
  /** The directory for the HTML timeline of a failure. Default: the system's temporary directory. */
  readonly timelineDir?: string | undefined;
  /** With true, a pass does not print what it has covered. Default false. */
  readonly quiet?: boolean | undefined;
}

/** A run that has passed. */
export interface RunSummary {
  /** The seed of the run. */
  readonly seed: number;
  /** The faults that have struck. */
  readonly faults: readonly Fault[];
  /** How many requests, watch events and lock acquisitions the programs have completed. */
  readonly operations: number;
  /** A hash of all events and messages. It is the same for the same seed, programs and release of quorate. */
  readonly trace: string;
  /** What the run has tested, and what it has not. */
  readonly coverage: Coverage;
}

/** The error of `simulate`. Its message tells the story. Its `cause` is the error of your code, if there was one. */
export class SimulationFailure extends Error {
  override readonly name = "SimulationFailure";
  /** The seed that has failed. */
  declare readonly seed: number;
  /** The shrunk schedule. With `{ seeds: [seed], faults }`, `simulate` reproduces the failure. */
  declare readonly faults: readonly Fault[];
  /**
   * What has failed: a built-in check, a "schedule" that never strikes, a condition of `sim.sometimes` that is never true,
   * or the place of your code that has thrown. "member" is a bug in quorate.
   */
  declare readonly check: keyof Checks | "schedule" | "sometimes" | "program" | "setup" | "finally" | "member";
  /** The path of the HTML timeline. Undefined if it could not be written. */
  declare readonly timeline: string | undefined;

  /** @internal */
  constructor(
    message: string,
    cause: unknown,
    fields: Pick<SimulationFailure, "seed" | "faults" | "check" | "timeline">,
  ) {
    super(message, cause === undefined ? {} : { cause });
    // Not enumerable, because test runners would print them again below the story.
    for (const [name, value] of Object.entries(fields)) Object.defineProperty(this, name, { value });
  }
}

const isSeed = (seed: unknown): boolean => Number.isSafeInteger(seed) && Number(seed) >= 0;
const OPTIONS: Schema<SimulateOptions> = object({
  seeds: schema("a positive integer, or a list of non-negative integers", (seeds) =>
    Array.isArray(seeds) ? seeds.length > 0 && seeds.every(isSeed) : isSeed(seeds) && seeds !== 0,
  ),
  durationMs: milliseconds,
  faults: FAULTS,
  kinds: listOf(KIND),
  members: count,
  checks: object<Checks>({ unfencedWrite: flag, twoLeaders: flag, idle: flag, crashLoop: flag, determinism: flag }),
  timelineDir: text,
  startTime: schema("a text with a date, or a Unix time", (time) => Number.isFinite(unixTimeOf(time))),
  quiet: flag,
});

/**
 * Runs your programs on simulated machines, next to a simulated cluster, and injects faults such as pauses, network
 * partitions, crashes, delays and clock jumps. On a machine, timers, `Date`, `performance.now`, `Math.random`,
 * `crypto.randomUUID` and HTTP are simulated, so a seed always gives the same run.
 *
 * `scenario` declares the machines. It is called anew for each run, so create all state inside it. Resolves with a
 * summary of each seed, and prints what they have covered. At the first seed that fails, it shrinks the faults and
 * rejects with a `SimulationFailure`. Throws `BAD_CONFIG` for an invalid option, for the name of a machine that does
 * not exist, and for an entry file that cannot be bundled.
 *
 * @example
 * await simulate((sim) => {
 *   sim.machines("web", 3, async ({ client, signal }) => {
 *     while (!signal.aborted) await credit(client, "ada");
 *   });
 * });
 */
export async function simulate(
  scenario: (simulation: Simulation) => unknown,
  options: SimulateOptions = {},
): Promise<RunSummary[]> {
  check(func(), scenario, "scenario", "BAD_CONFIG");
  check(OPTIONS, options, "", "BAD_CONFIG");
  if (options.faults !== undefined && options.kinds !== undefined) throw badConfig("set either `faults` or `kinds`");
  const caller = { stack: "" };
  Error.captureStackTrace(caller, simulate);
  using entryFiles = new EntryFiles(caller.stack);
  try {
    return await withSandboxes(() => new Search(scenario, options, entryFiles).run());
  } catch (error) {
    // Test runners show the code of the first frame. That should be the test, not quorate.
    if (error instanceof SimulationFailure)
      error.stack = `${error.name}: ${error.message}${caller.stack.replace(/^.*/, "")}`;
    throw error;
  }
}

/** A run that is moved to a timer's time of day starts this long before it. */
const LEAD_MS = 10_000;
const MOVES_MAX = 3;

/** Runs the seeds of one call of `simulate`. */
class Search {
  readonly #options: SimulateOptions;
  readonly #checks: Checks;
  readonly #base: Omit<RunOptions, "seed">;
  readonly #replayed = seedToReplay();
  readonly #newVariables = watchVariables();

  constructor(scenario: RunOptions["scenario"], options: SimulateOptions, entryFiles: EntryFiles) {
    const { durationMs = 60_000, faults, kinds = ALL_KINDS, members, checks = {} } = options;
    this.#options = options;
    this.#checks = checks;
    this.#base = {
      scenario,
      entryFiles,
      durationMs,
      faults,
      kinds,
      members,
      prints: false,
      startTime: options.startTime === undefined ? undefined : unixTimeOf(options.startTime),
      forbidsRealIo: checks.determinism !== false,
      learned: { members: new Map(), keepsServers: false },
    };
  }

  async run(): Promise<RunSummary[]> {
    const given = this.#replayed === undefined ? (this.#options.seeds ?? 20) : [this.#replayed];
    const [seed, ...others] = typeof given === "number" ? Array.from({ length: given }, (_, i) => i + 1) : given;
    const first = await this.#pass(seed!, {}, true);
    const moved = await this.#moveToTimers(first);
    await this.#requireWork(moved[0] ?? first);
    const summaries = [this.#summaryOf(first)];
    for (const [i, seed] of others.entries()) {
      const { startTime } = moved[i % moved.length] ?? first;
      const run = await this.#pass(seed, { startTime }, false);
      // After a job has run, its timer waits for the next day.
      if (moved.length > 0) run.timers.clear();
      summaries.push(this.#summaryOf(run));
    }
    const coverage = merged([...summaries, ...moved.map((run) => this.#summaryOf(run))].map((each) => each.coverage));
    // One replayed seed need not reach everything.
    if (this.#replayed === undefined) this.#requireCoverage(first, summaries, coverage);
    const sum = (count: (summary: RunSummary) => number, noun: string): string => {
      const total = summaries.reduce((total, each) => total + count(each), 0);
      return `${total} ${noun}${total === 1 ? "" : "s"}`;
    };
    const totals = `${sum(({ faults }) => faults.length, "fault")} and ${sum(({ operations }) => operations, "operation")}`;
    if (!this.#options.quiet)
      console.log(coverageText(`simulate: ${sum(() => 1, "seed")} passed, with ${totals}`, coverage));
    return summaries;
  }

  async #attempt(seed: number, more: Partial<RunOptions>): Promise<Run> {
    const options = { ...this.#base, seed, ...more };
    const run = await Run.of(options);
    if (run.hasLearned) return this.#attempt(seed, more);
    if (run.needsHistory && options.faults === undefined) {
      const again = await this.#attempt(seed, {
        ...more,
        kinds: options.kinds.filter((kind) => kind !== "compaction"),
      });
      again.journal.notSimulated.add("compactions that would remove history which the test's own code reads");
      return again;
    }
    const { journal } = run;
    // A built-in check says what to change, so it comes before the failed assertion that it explains.
    const found = [
      this.#checks.twoLeaders !== false && twoLeaders(journal),
      this.#checks.unfencedWrite !== false && unfencedWrite(journal),
    ];
    if (journal.problems[0]?.check !== "determinism") journal.problems.unshift(...found.filter((each) => !!each));
    return run;
  }

  /** Returns the run of a seed if it passes. Otherwise shrinks it, and throws. */
  async #pass(seed: number, more: Partial<RunOptions>, isFirst: boolean): Promise<Run> {
    const { faults, forbidsRealIo } = this.#base;
    let run = await this.#attempt(seed, more);
    const [problem] = run.journal.problems;
    const struck = run.faults.length;
    if (problem?.check === "determinism") this.#fail(run, problem, struck);
    if (forbidsRealIo && (isFirst || problem !== undefined)) {
      const again = await this.#attempt(seed, more);
      // The second run may know why it differs.
      const known = again.journal.problems.find(({ check }) => check === "determinism");
      const differs = known ?? divergence(run.journal, again.journal);
      if (differs !== undefined) this.#fail(run, differs, struck);
      if (run.world.trace.hash !== again.world.trace.hash)
        run.journal.notSimulated.add("a source of keys or values: two runs of one seed send different bytes");
    }
    if (problem !== undefined && faults === undefined) run = await this.#shrink(run, problem);
    if (this.#replayed !== undefined)
      await this.#attempt(seed, { ...more, faults: faults ?? run.faults, prints: true });
    if (problem !== undefined) this.#fail(run, run.journal.problems[0]!, struck);
    return run;
  }

  #shrink(run: Run, problem: Problem): Promise<Run> {
    const { seed, startTime, declared, journal } = run;
    const peers = (name: string): string[] =>
      declared.machines.filter(({ group }) => group === groupOf(run, name)).map((each) => each.name);
    const attempt = (faults: readonly Fault[]): Promise<Run> => this.#attempt(seed, { startTime, faults });
    const failsAlike = (next: Run): boolean => next.journal.problems[0]?.check === problem.check && !next.needsHistory;
    // The latest faults on the machine that has gone wrong.
    const last = problem.entries?.at(-1);
    const suspects = journal.strikes.filter(
      (each) => last && each.machines.includes(last.machine) && each.began.atMs <= last.atMs,
    );
    return shrink(run, attempt, failsAlike, peers, suspects.map(({ fault }) => fault).reverse());
  }

  /** Fails if the programs do not get to their work. Faults may cause that too, so a run without faults decides. */
  async #requireWork(run: Run): Promise<void> {
    const find = ({ journal, declared, hasFinishedEarly, stopMs, http }: Run): Problem | undefined => {
      const [machines, hasFinally] = [declared.machines.length, declared.finally.length > 0];
      const activity = { journal, hasFinishedEarly, machines, hasFinally, unreached: http.unreached };
      const looping = this.#checks.crashLoop === false || hasFinishedEarly ? undefined : crashLoop(journal, stopMs);
      return looping ?? (this.#checks.idle === false ? undefined : idle(activity));
    };
    if (find(run) === undefined) return;
    const calm =
      run.faults.length === 0 ? run : await this.#attempt(run.seed, { startTime: run.startTime, faults: [] });
    const found = find(calm);
    if (found !== undefined) this.#fail(calm, found, 0);
  }

  /**
   * Repeats the run so that it starts shortly before each timer that has never fired. That reaches a timer that waits
   * for a time of day, and costs no simulated time. Returns the runs that have reached their timers.
   */
  async #moveToTimers(first: Run): Promise<Run[]> {
    const { faults, startTime, durationMs } = this.#base;
    if (faults !== undefined || startTime !== undefined) return [];
    const waiting = ({ timers }: Run): LongTimer[] => [...timers.values()].filter((timer) => timer !== true);
    const startFor = ({ dueAtWall }: LongTimer): number =>
      1_000 * Math.round((dueAtWall - Math.min(LEAD_MS, durationMs / 4)) / 1_000);
    const timers = waiting(first).filter(({ ms }) => ms >= durationMs);
    const moved: Run[] = [];
    for (const startTime of [...new Set(timers.map(startFor))].slice(0, MOVES_MAX)) {
      const run = await this.#pass(first.seed, { startTime }, false);
      // A timer with a fixed delay waits as long as before.
      const isFixed = ({ site, ms }: LongTimer): boolean =>
        run.journal.timers.some((each) => each.site === site && Math.abs(each.ms - ms) < 1_000);
      const reached = timers.filter((timer) => startFor(timer) === startTime && !isFixed(timer));
      for (const [name, timer] of first.timers)
        if (reached.some((each) => each === timer)) first.timers.set(name, true);
      run.timers.clear();
      if (reached.length > 0) moved.push(run);
    }
    return moved;
  }

  #requireCoverage(run: Run, summaries: readonly RunSummary[], { sometimes }: Coverage): void {
    const struck = new Set(summaries.flatMap(({ faults }) => faults));
    const missed = (this.#base.faults ?? []).filter((fault) => !fault.optional && !struck.has(fault));
    if (missed.length > 0) {
      const summary = `${struck.size === 0 ? "no fault of the schedule strikes" : "some faults of the schedule never strike"}: ${JSON.stringify(missed)}`;
      const advice = "Check `key`, `on` and `atMs`: the program may have changed. Or give the fault `optional: true`.";
      if (struck.size === 0) this.#fail(run, { check: "schedule", summary, advice }, 0);
      process.emitWarning(`quorate: ${summary}. ${advice}`);
    }
    const never = Object.keys(sometimes).filter((name) => !sometimes[name]);
    if (never.length === 0) return;
    const summary = `no seed reaches ${never.map((name) => `"${name}"`).join(", ")}`;
    const advice = "Run more seeds, raise `durationMs`, or write a schedule that leads there.";
    this.#fail(run, { check: "sometimes", summary, advice }, 0);
  }

  #summaryOf(run: Run): RunSummary {
    const { seed, faults, journal, timers, world } = run;
    const coverage = coverageOf({
      journal,
      timers,
      checks: this.#checks,
      groupOf: (name) => groupOf(run, name) ?? name,
    });
    return { seed, faults, operations: journal.operations, trace: world.trace.hash, coverage };
  }

  #fail(run: Run, problem: Problem, struck: number): never {
    throw failureOf(run, problem, struck, this.#newVariables(), this.#options);
  }
}

const groupOf = ({ declared }: Run, machine: string): string | undefined =>
  declared.machines.find(({ name }) => name === machine)?.group;

/** `struck` is the number of faults before shrinking. `shared` names the new properties of the real `globalThis`. */
function failureOf(
  run: Run,
  problem: Problem,
  struck: number,
  shared: readonly string[],
  options: SimulateOptions,
): SimulationFailure {
  const { seed, faults, journal } = run;
  const isAboutSeed = problem.check !== "schedule" && problem.check !== "sometimes";
  const title = `${isAboutSeed ? `seed ${seed}: ` : ""}${problem.summary.trimEnd()}`;
  const isAboutFaults = isAboutSeed && !["determinism", "idle", "crashLoop", "setup"].includes(problem.check);
  const story = isAboutFaults ? storyOf(journal, problem) : [];
  const machines = [...new Set([...run.declared.machines.map(({ name }) => name), ...run.members])];
  const endMs = Math.max(1, run.endMs);
  const lines = [title, ""];
  if (isAboutFaults) {
    if (faults.length === 0) lines.push("It fails without any fault:");
    else if (faults.length === struck) lines.push("What happens:");
    else lines.push(`${faults.length} of the ${struck} faults ${faults.length === 1 ? "is" : "are"} enough:`);
    lines.push(...storyText(story), "");
  }
  const own = journal.problems.find(({ cause }) => cause !== undefined);
  for (let [error, depth] = [own?.cause, 0]; isError(error) && depth < 8; [error, depth] = [error.cause, depth + 1])
    Reflect.set(error, "stack", withOwnFiles(error.stack ?? ""));
  if (own !== undefined && own !== problem && isAboutFaults) lines.push(`Then ${own.summary.trimEnd()}`, "");
  if (problem.advice !== undefined) lines.push(`Fix:      ${problem.advice.replaceAll("\n", "\n          ")}`);
  if (shared.length > 0) lines.push(`Shared:   all machines and runs share ${shared.join(", ")}`);
  if (isAboutSeed) lines.push(`Replay:   ${replayCommand(seed)}`);
  if (isAboutFaults && faults.length > 0)
    lines.push(`Options:  ${JSON.stringify({ seeds: [seed], startTime: run.startTime, faults })}`);
  let timeline: string | undefined;
  try {
    const html = timelineOf({ title, advice: problem.advice, machines, journal, story, endMs });
    timeline = writeTimeline(html, seed, options.timelineDir);
    lines.push(`Timeline: ${timeline}`);
  } catch (error) {
    lines.push(`Timeline: not written: ${messageOf(error)}`);
  }
  return new SimulationFailure(lines.join("\n"), own?.cause, { seed, faults, check: problem.check, timeline });
}
