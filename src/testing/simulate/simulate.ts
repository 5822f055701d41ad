/** Jepsen-style tests for an unmodified application (docs/guide/testing.md, docs/internals/decisions/0050). */
import { badConfig, messageOf } from "../../base/errors.ts";
import { check, count, flag, func, listOf, object, type Schema, schema, text } from "../../base/validate.ts";
import { withSandboxes } from "../../platform/node/sandbox.ts";
import { replayCommand, seedToReplay, writeTimeline } from "../../platform/node/test-runner.ts";
import { divergence, idle, twoLeaders, unfencedWrite } from "./checks.ts";
import { ALL_KINDS, FAULTS, type Fault, KIND, milliseconds } from "./faults.ts";
import type { Problem } from "./journal.ts";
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
  /** A program waits for real I/O, or two runs of the first seed differ. */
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
   * How long the programs run, in simulated milliseconds. Default 60,000. Random faults begin in the first two thirds.
   * If a fault ends late, the run is extended, so that the programs can recover.
   */
  readonly durationMs?: number | undefined;
  /** A fault schedule to use instead of random faults. It is not shrunk. `[]` runs without faults. */
  readonly faults?: readonly Fault[] | undefined;
  /** The kinds of random faults. Default: all. */
  readonly kinds?: readonly Fault["kind"][] | undefined;
  /** The number of members on machines of their own: n1, n2 and so on. Default 3, or 0 if a machine embeds a member. */
  readonly members?: number | undefined;
  /** Turns built-in checks off. */
  readonly checks?: Checks | undefined;
  /** The directory for the HTML timeline of a failure. Default: the system's temporary directory. */
  readonly timelineDir?: string | undefined;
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
}

/** The error of `simulate`. Its message tells the story. Its `cause` is the error of your code, if there was one. */
export class SimulationFailure extends Error {
  override readonly name = "SimulationFailure";
  /** The seed that has failed. */
  declare readonly seed: number;
  /** The shrunk schedule. With `{ seeds: [seed], faults }`, `simulate` reproduces the failure. */
  declare readonly faults: readonly Fault[];
  /** What has failed: a built-in check, or the place of your code that has thrown. "member" is a bug in quorate. */
  declare readonly check: keyof Checks | "program" | "setup" | "finally" | "member";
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
  checks: object<Checks>({ unfencedWrite: flag, twoLeaders: flag, idle: flag, determinism: flag }),
  timelineDir: text,
});

/**
 * Runs your programs on simulated machines, next to a simulated cluster, and injects faults: pauses, network
 * partitions, crashes, and writes with an unknown outcome. On a machine, timers, `Date`, `performance.now`,
 * `Math.random` and `crypto.randomUUID` are simulated, so a seed always gives the same run.
 *
 * `scenario` declares the machines. It is called anew for each run, so create all state inside it. Resolves with a
 * summary of each seed. At the first seed that fails, it shrinks the faults and rejects with a `SimulationFailure`.
 * Throws `BAD_CONFIG` for an invalid option, and for the name of a machine that does not exist.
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
  const { durationMs = 60_000, faults, kinds = ALL_KINDS, members, checks = {} } = options;
  if (faults !== undefined && options.kinds !== undefined) throw badConfig("set either `faults` or `kinds`");
  const caller = { stack: "" };
  Error.captureStackTrace(caller, simulate);
  const replayed = seedToReplay();
  const given = replayed === undefined ? (options.seeds ?? 20) : [replayed];
  const seeds = typeof given === "number" ? Array.from({ length: given }, (_, i) => i + 1) : given;
  const forbidsRealIo = checks.determinism !== false;

  const attempt = async (seed: number, more: Partial<RunOptions> = {}): Promise<Run> => {
    const run = await Run.of({
      scenario,
      seed,
      durationMs,
      faults,
      kinds,
      members,
      forbidsRealIo,
      prints: false,
      ...more,
    });
    const { journal } = run;
    // A built-in check says what to change, so it comes before the failed assertion that it explains.
    const found = [
      checks.twoLeaders !== false && twoLeaders(journal),
      checks.unfencedWrite !== false && unfencedWrite(journal),
    ];
    if (journal.problems[0]?.check !== "determinism") journal.problems.unshift(...found.filter((each) => !!each));
    return run;
  };
  const fail = (run: Run, problem: Problem, before: number): never => {
    const failure = failureOf(run, problem, before, options);
    // Test runners show the code of the first frame. That should be the test, not quorate.
    failure.stack = `${failure.name}: ${failure.message}${caller.stack.replace(/^.*/, "")}`;
    throw failure;
  };

  return withSandboxes(async () => {
    const summaries: RunSummary[] = [];
    for (const seed of seeds) {
      let run = await attempt(seed);
      const [problem] = run.journal.problems;
      const struck = run.faults.length;
      if (problem?.check === "determinism") fail(run, problem, struck);
      const isFirst = summaries.length === 0;
      if (forbidsRealIo && (isFirst || problem !== undefined)) {
        const again = await attempt(seed);
        // The second run may know why it differs.
        const known = again.journal.problems.find(({ check }) => check === "determinism");
        const differs = known ?? divergence(run.journal, again.journal);
        if (differs !== undefined) fail(run, differs, struck);
      }
      if (problem !== undefined && faults === undefined) {
        const { machines } = run.declared;
        const groupOf = (name: string): string | undefined => machines.find((each) => each.name === name)?.group;
        const peers = (name: string): string[] =>
          machines.filter(({ group }) => group === groupOf(name)).map((each) => each.name);
        const failsAlike = async (fewer: readonly Fault[]): Promise<Run | undefined> => {
          const next = await attempt(seed, { faults: fewer });
          return next.journal.problems[0]?.check === problem.check ? next : undefined;
        };
        // The latest faults on the machine that has gone wrong.
        const last = problem.entries?.at(-1);
        const suspects = run.journal.strikes.filter(
          (each) => last && each.machines.includes(last.machine) && each.began.atMs <= last.atMs,
        );
        run = await shrink(run, failsAlike, peers, suspects.map(({ fault }) => fault).reverse());
      }
      if (replayed !== undefined) await attempt(seed, { faults: faults ?? run.faults, prints: true });
      if (problem !== undefined) fail(run, run.journal.problems[0]!, struck);
      // Faults may starve a run, so a run without faults decides.
      if (isFirst && checks.idle !== false && idleIn(run) !== undefined) {
        const calm = struck === 0 ? run : await attempt(seed, { faults: [] });
        const found = idleIn(calm);
        if (found !== undefined) fail(calm, found, 0);
      }
      summaries.push({ seed, faults: run.faults, operations: run.journal.operations, trace: run.world.trace.hash });
    }
    return summaries;
  });
}

function idleIn({ journal, declared, hasFinishedEarly }: Run): Problem | undefined {
  return idle({
    journal,
    hasFinishedEarly,
    machines: declared.machines.length,
    hasFinally: declared.finally.length > 0,
  });
}

/** `struck` is the number of faults before shrinking. */
function failureOf(run: Run, problem: Problem, struck: number, options: SimulateOptions): SimulationFailure {
  const { seed, faults, journal } = run;
  const title = `seed ${seed}: ${problem.summary.trimEnd()}`;
  const isAboutFaults = !["determinism", "idle", "setup"].includes(problem.check);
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
  if (own !== undefined && own !== problem && isAboutFaults) lines.push(`Then ${own.summary.trimEnd()}`, "");
  if (problem.advice !== undefined) lines.push(`Fix:      ${problem.advice.replaceAll("\n", "\n          ")}`);
  lines.push(`Replay:   ${replayCommand(seed)}`);
  if (isAboutFaults && faults.length > 0) lines.push(`Options:  ${JSON.stringify({ seeds: [seed], faults })}`);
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
