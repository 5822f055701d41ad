/** What a test declares: its machines, and the steps before and after them. */
import { AUTOPILOT_OPTIONS, type AutopilotOptions, type AutopilotSettings } from "../../autopilot/options.ts";
import { badConfig } from "../../base/errors.ts";
import { check, flag, func, isObject, object, positive, type Schema, schema } from "../../base/validate.ts";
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

/** Options of a simulated machine. */
export interface MachineOptions {
  /**
   * With false, random faults spare this machine. Use it for code that belongs to the test, such as a source of orders.
   * Default true.
   */
  readonly faults?: boolean | undefined;
  /**
   * With true, the program embeds a member, and its `client` is what `node.client()` returns. The cluster then consists
   * of these machines. Their names may have only lowercase letters and digits. Default false.
   *
   * With `{ autopilot }`, as in `Node.open`, some of the machines vote, and the others are spares that replace a silent
   * voter. All machines with a member must have the same value. The simulation takes care of discovery and bootstrap.
   */
  readonly member?:
    | boolean
    | { readonly autopilot: true | Pick<AutopilotOptions, "voters" | "swapAfterMs" | "stabilizationMs"> }
    | undefined;
}

/** Declares what a simulation runs. Call its methods only in the function that you pass to `simulate`. */
export interface Simulation {
  /** The seed of this run. */
  readonly seed: number;
  /** Adds a machine that runs `program`. Throws `BAD_CONFIG` if the name is taken. */
  machine(name: string, program: Program, options?: MachineOptions): void;
  /** Adds `count` machines that each run `program`. With the name "web", they are called web1, web2 and so on. */
  machines(name: string, count: number, program: Program, options?: MachineOptions): void;
  /** Runs `step` before the programs start, without faults. */
  setup(step: (client: Client) => unknown): void;
  /** Runs `step` when all faults are over and the programs have stopped. If it throws, the test fails. */
  finally(step: (client: Client) => unknown): void;
}

export interface Declared extends MachineOptions {
  readonly name: string;
  readonly group: string;
  readonly program: Program;
}

const OPTIONS: Schema<MachineOptions> = object({
  faults: flag,
  member: schema(
    "true, false or { autopilot }",
    (member) => typeof member === "boolean" || (isObject(member) && Object.keys(member).join() === "autopilot"),
  ),
});
const NAME: Schema<string> = schema("a name that is not empty", (name) => typeof name === "string" && name !== "");

export class Declarations {
  readonly machines: Declared[] = [];
  readonly setup: ((client: Client) => unknown)[] = [];
  readonly finally: ((client: Client) => unknown)[] = [];
  /** Undefined for fixed members. */
  autopilot: AutopilotSettings | undefined;
  isClosed = false;

  simulation(seed: number): Simulation {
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
    };
  }

  #add(name: string, group: string, program: Program, options: MachineOptions): void {
    this.#requireOpen();
    check(NAME, group, "name", "BAD_CONFIG");
    check(func(), program, "program", "BAD_CONFIG");
    check(OPTIONS, options, "", "BAD_CONFIG");
    if (this.machines.some((each) => each.name === name)) throw badConfig(`two machines have the name "${name}"`);
    if (options.member) this.#addMember(name, options.member);
    this.machines.push({ ...options, name, group, program });
  }

  #addMember(name: string, member: Exclude<MachineOptions["member"], false | undefined>): void {
    if (!/^[a-z][a-z0-9]*$/.test(name))
      throw badConfig(`"${name}" embeds a member, so its name may have only lowercase letters and digits`);
    const other = this.machines.find((each) => each.member && JSON.stringify(each.member) !== JSON.stringify(member));
    if (other !== undefined) throw badConfig(`${other.name} and ${name} must have the same option \`member\``);
    if (member === true) return;
    const settings = member.autopilot === true ? {} : member.autopilot;
    check(AUTOPILOT_OPTIONS, settings, "autopilot", "BAD_CONFIG");
    const { voters, swapAfterMs, stabilizationMs } = settings;
    this.autopilot = { voters, swapAfterMs, stabilizationMs };
  }

  #requireOpen(): void {
    if (this.isClosed) throw badConfig("the run has started: declare machines and steps before the scenario returns");
  }
}
