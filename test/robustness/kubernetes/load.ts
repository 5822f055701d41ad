/** The users of a bank. Each repeats a failed deposit with its idempotency key, until it is acknowledged. */
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { lostDeposits, overlappingHolders } from "../replicas/checks.ts";
import type { LogEvent } from "../replicas/platform.ts";
import { until } from "./shell.ts";

export interface Bank {
  /** Adds 1 under the user's lock, once for each `id`. Returns the new balance. */
  deposit(user: string, id: string): Promise<number>;
  balance(user: string): Promise<number>;
  /** When each holder of a lock has started and stopped. */
  holds(): LogEvent[];
}

export interface Cost {
  readonly acknowledged: number;
  readonly failed: number;
  /** The longest time in which one account got no deposit. */
  readonly pauseMs: number;
}

/** The most that an event may cost. */
export type Limits = Omit<Cost, "acknowledged">;

const USERS = ["ada", "bob"];
/** So that each lock is contended. */
const CALLERS_PER_USER = 2;
const THINK_MS = 400;
/** An event begins and ends with this many deposits for each user. */
const WARM_DEPOSITS = 6;

export class Load {
  readonly #bank: Bank;
  readonly #note: (text: string) => void;
  /** The acknowledged balances of all events, so that a later event cannot lose an earlier deposit unnoticed. */
  readonly #balances = new Map(USERS.map((user) => [user, [] as number[]]));

  constructor(bank: Bank, note: (text: string) => void) {
    this.#bank = bank;
    this.#note = note;
  }

  /** Runs `event` under load. Rejects unless each deposit counts once, no lock had two holders, and the cost is within `limits`. */
  async during(event: () => Promise<void>, limits: Limits): Promise<Cost> {
    const times = new Map(USERS.map((user) => [user, [] as number[]]));
    let failed = 0;
    let isStopping = false;
    let callers = 0;
    const call = async (user: string): Promise<void> => {
      callers += 1;
      for (let id: string | undefined; id !== undefined || !isStopping; await sleep(THINK_MS)) {
        id ??= randomUUID();
        try {
          const balance = await this.#bank.deposit(user, id);
          this.#balances.get(user)!.push(balance);
          times.get(user)!.push(performance.now());
          id = undefined;
        } catch (error) {
          failed += 1;
          this.#note(`a deposit of ${user} failed: ${(error as Error).message}`);
        }
      }
      callers -= 1;
    };
    const served = (): Promise<unknown> => {
      const targets = [...times.values()].map((each) => ({ each, count: each.length + WARM_DEPOSITS }));
      return until("deposits succeed", async () => targets.every(({ each, count }) => each.length >= count));
    };

    for (const user of USERS) for (let i = 0; i < CALLERS_PER_USER; i++) void call(user);
    await served();
    await event();
    await served();
    isStopping = true;
    await until("each deposit is acknowledged", async () => callers === 0);
    await this.#check();
    const pauses = [...times.values()].flatMap((each) => each.slice(1).map((time, i) => time - each[i]!));
    const cost = { acknowledged: [...times.values()].flat().length, failed, pauseMs: Math.round(Math.max(...pauses)) };
    if (cost.failed > limits.failed || cost.pauseMs > limits.pauseMs)
      throw new Error(`the event has cost ${JSON.stringify(cost)}, but its limits are ${JSON.stringify(limits)}`);
    return cost;
  }

  async #check(): Promise<void> {
    const holds = this.#bank.holds();
    const problems = overlappingHolders(holds);
    for (const [user, acknowledged] of this.#balances) {
      const balance = await until(`the balance of ${user} is readable`, () => this.#bank.balance(user));
      problems.push(...lostDeposits(user, { acknowledged, failed: 0 }, balance));
      if (balance !== acknowledged.length)
        problems.push(`${user} has ${balance} after ${acknowledged.length} deposits`);
      if (!holds.some((hold) => hold.user === user)) problems.push(`no log has a holder of the lock of ${user}`);
    }
    if (problems.length > 0) throw new Error(problems.join("\n"));
  }
}
