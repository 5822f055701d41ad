/** What a test declares: its machines, and the steps before and after them. */
import { AUTOPILOT_OPTIONS, type AutopilotOptions, type AutopilotSettings } from "../../autopilot/options.ts";
import { badConfig } from "../../base/errors.ts";
import {
  check,
  flag,
  func,
  isObject,
  listOf,
  object,
  positive,
  recordOf,
  type Schema,
  schema,
  text,
} from "../../base/validate.ts";
import type { Client } from "../../client/client.ts";

/** What a program gets from its machine. */
export interface Machine {
  /** The machine's name, such as "web2". */
  readonly name: string;
  /** A client of the simulated cluster. `connect()` returns such a client too. */
  readonly client: Client;
  /** Aborts at the end of the run, when `process` also emits SIGTERM. The program then has 30 simulated seconds to return. */
  readonly signal: AbortSignal;
}

/**
 * The main function of a machine. It runs again after each crash. If it throws an error that a fault can cause, such
 * as `UNAVAILABLE` or `SESSION_LOST`, that counts as a crash. Any other error fails the test.
 */
export type Program = (machine: Machine) => unknown;

/**
 * The file that you would pass to `node`. Each start runs it with fresh modules. A relative path starts at the test's
 * file, or else at the working directory. It needs the package esbuild.
 */
export type EntryFile = string | URL;

/** Options of a simulated machine. */
export interface MachineOptions {
  /**
   * With false, random faults spare this machine. Use it for code that belongs to the test, such as a source of orders.
   * Its calls to the store wait out the faults of members, unless they have a timeout of their own. Default true.
   */
  readonly faults?: boolean | undefined;
  /** For an entry file: environment variables, besides those of the test. `HOSTNAME` is the name of the machine. */
  readonly env?: Readonly<Record<string, string>> | undefined;
  /** For an entry file: its command-line arguments. */
  readonly args?: readonly string[] | undefined;
  /**
   * With true, the program embeds a member, and its `client` is what `node.client()` returns. The cluster then consists
   * of these machines. Their names may have only lowercase letters and digits. Default false.
   *
   * With `{ autopilot }`, as in `Node.open`, some of the machines vote, and the others are spares that replace a silent
   * voter. All machines with a member must have the same value. The simulation takes care of discovery and bootstrap.
   *
   * A program that calls `Node.open` itself does not need this option.
   */
  readonly member?:
    | boolean
    | { readonly autopilot: true | Pick<AutopilotOptions, "voters" | "standbys" | "swapAfterMs" | "stabilizationMs"> }
    | undefined;
}

/** Declares what a simulation runs. Declare machines and steps before the function that you pass to `simulate` returns. */
export interface Simulation {
  /** The seed of this run. */
  readonly seed: number;
  /** Adds a machine that runs `program`. Its name is also its host name. Throws `BAD_CONFIG` if the name is taken. */
  machine(name: string, program: Program | EntryFile, options?: MachineOptions): void;
  /**
   * Adds `count` machines that each run `program`. With the name "web", they are called web1, web2 and so on, and an
   * HTTP request to "web" goes to any of them that listens.
   */
  machines(name: string, count: number, program: Program | EntryFile, options?: MachineOptions): void;
  /** Runs `step` before the programs start, without faults. */
  setup(step: (client: Client) => unknown): void;
  /** Runs `step` when all faults are over and the programs have stopped. If it throws, the test fails. */
  finally(step: (client: Client) => unknown): void;
  /**
   * Fails the test unless `condition` is true at least once, in any seed. Call it anywhere. A function is called every
   * 100 simulated milliseconds, and at the end of the run.
   */
  sometimes(name: string, condition: boolean | (() => unknown)): void;
  /**
   * Marks a moment at which faults can strike the calling machine. Await it, for example at the start and the end of
   * each call of a fake database. It takes half a simulated millisecond.
   */
  point(name: string): Promise<void>;
}

export interface Declared extends MachineOptions {
  readonly name: string;
  readonly group: string;
  readonly program: Program | EntryFile;
}

const OPTIONS: Schema<MachineOptions> = object({
  faults: flag,
  env: recordOf(text),
  args: listOf(text),
  member: schema(
    "true, false or { autopilot }",
    (member) => typeof member === "boolean" || (isObject(member) && Object.keys(member).join() === "autopilot"),
  ),
});
const NAME: Schema<string> = schema("a name that is not empty", (name) => typeof name === "string" && name !== "");
const PROGRAM: Schema<Program | EntryFile> = schema(
  "a function, or the path of an entry file",
  (program) => typeof program === "function" || typeof program === "string" || (isObject(program) && "href" in program),
);
const CONDITION = schema("true, false or a function", (value) => ["boolean", "function"].includes(typeof value));

export type Membership = Exclude<MachineOptions["member"], false | undefined>;

export class Declarations {
  readonly machines: Declared[] = [];
  readonly setup: ((client: Client) => unknown)[] = [];
  readonly finally: ((client: Client) => unknown)[] = [];
  /** Undefined for fixed members. */
  autopilot: AutopilotSettings | undefined;
  isClosed = false;

  simulation(seed: number, run: Pick<Simulation, "sometimes" | "point">): Simulation {
    const add = <T extends (...args: never) => unknown>(list: T[], step: T): void => {
      this.#requireOpen();
      check(func(), step, "the step", "BAD_CONFIG");
      list.push(step);
    };
    return {
      seed,
      machine: (name, program, options = {}) => this.#add(name, name, program, options),
      machines: (name, count, program, options = {}) => {
        check(positive, count, "count", "BAD_CONFIG");
        for (let i = 1; i <= count; i++) this.#add(`${name}${i}`, name, program, options);
      },
      setup: (step) => add(this.setup, step),
      finally: (step) => add(this.finally, step),
      sometimes(name, condition) {
        check(NAME, name, "name", "BAD_CONFIG");
        check(CONDITION, condition, "condition", "BAD_CONFIG");
        run.sometimes(name, condition);
      },
      point(name) {
        check(NAME, name, "name", "BAD_CONFIG");
        return run.point(name);
      },
    };
  }

  #add(name: string, group: string, program: Program | EntryFile, options: MachineOptions): void {
    this.#requireOpen();
    check(NAME, group, "name", "BAD_CONFIG");
    check(PROGRAM, program, "program", "BAD_CONFIG");
    check(OPTIONS, options, "", "BAD_CONFIG");
    if (typeof program === "function" && (options.env ?? options.args) !== undefined)
      throw badConfig("`env` and `args` need an entry file, because functions share the test's `process`");
    if (this.machines.some((each) => each.name === name)) throw badConfig(`two machines have the name "${name}"`);
    this.machines.push({ ...options, name, group, program });
    if (options.member) this.embed(name, options.member);
  }

  /** Gives a machine a member. */
  embed(name: string, member: Membership): void {
    if (!/^[a-z][a-z0-9]*$/.test(name))
      throw badConfig(`"${name}" embeds a member, so its name may have only lowercase letters and digits`);
    const other = this.machines.find((each) => each.member && JSON.stringify(each.member) !== JSON.stringify(member));
    if (other !== undefined)
      throw badConfig(`${other.name} and ${name} must embed their members with the same options`);
    const at = this.machines.findIndex((each) => each.name === name);
    this.machines[at] = { ...this.machines[at]!, member };
    if (member === true) return;
    const settings = member.autopilot === true ? {} : member.autopilot;
    check(AUTOPILOT_OPTIONS, settings, "autopilot", "BAD_CONFIG");
    const { voters, standbys, swapAfterMs, stabilizationMs } = settings;
    this.autopilot = { voters, standbys, swapAfterMs, stabilizationMs };
  }

  #requireOpen(): void {
    if (this.isClosed) throw badConfig("the run has started: declare machines and steps before the scenario returns");
  }
}
