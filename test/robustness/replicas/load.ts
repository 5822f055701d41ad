/** The users of the web service. They call any replica in the load balancer, and never retry. */
import { randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Role } from "../../../src/index.ts";
import { type Account, lostDeposits } from "./checks.ts";
import type { Platform, Replica } from "./platform.ts";

const CALLERS = 8;
const THINK_MS = 20;
/** Fewer users than callers, so that the locks are contended. */
const USERS = ["ada", "bob", "cy", "di"];

export class Load {
  /** The successful calls, by the role of the replica. */
  readonly served: Record<Role, number> = { waiting: 0, spare: 0, joining: 0, standby: 0, voter: 0 };
  readonly flags: string[] = [];
  /** Calls may fail from now on. */
  mayFail = false;
  /** Acknowledged deposits may be undone from now on. */
  mayGoBack = false;
  slowestMs = 0;
  readonly #platform: Platform;
  readonly #suffix: string;
  readonly #accounts: ReadonlyMap<string, Account>;
  readonly #callers: Promise<void>[];
  #lastFlag = 0;
  #isStopped = false;

  /** With a `suffix`, it has its own users and flags. */
  constructor(platform: Platform, suffix = "") {
    this.#platform = platform;
    this.#suffix = suffix;
    this.#accounts = new Map(USERS.map((user) => [user + suffix, { acknowledged: [], failed: 0 }]));
    this.#callers = Array.from({ length: CALLERS }, async () => {
      while (!this.#isStopped) {
        const { balanced } = platform;
        if (balanced.length > 0) await this.#act(balanced[randomInt(balanced.length)]!);
        await sleep(THINK_MS);
      }
    });
  }

  get calls(): number {
    return Object.values(this.served).reduce((a, b) => a + b);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#callers);
  }

  /** The highest acknowledged balance of each user. */
  get balances(): readonly (readonly [string, number])[] {
    return [...this.#accounts].map(([user, { acknowledged }]) => [user, Math.max(0, ...acknowledged)]);
  }

  /** Call this after `stop`. Compares the balances with the acknowledged deposits. */
  async lostDeposits(replica: Replica): Promise<string[]> {
    const lost: string[] = [];
    for (const [user, account] of this.#accounts) {
      const { status, body } = await replica.call<{ balance: number }>("GET", `/balances/${user}`);
      lost.push(...(status === 200 ? lostDeposits(user, account, body.balance) : [`cannot read ${user}: ${status}`]));
    }
    return lost;
  }

  async #act(replica: Replica): Promise<void> {
    const user = USERS[randomInt(USERS.length)]! + this.#suffix;
    const account = this.#accounts.get(user)!;
    const choice = randomInt(10);
    if (choice < 7) {
      const result = await this.#call(replica, "POST", `/balances/${user}`);
      if (result === undefined) account.failed += 1;
      else account.acknowledged.push(result.balance);
    } else if (choice < 9) {
      const least = account.acknowledged.at(-1) ?? 0;
      const { balance = least } = (await this.#call(replica, "GET", `/balances/${user}`)) ?? {};
      if (balance < least && !this.mayGoBack)
        this.#platform.problems.push(`${replica.label} read ${balance} for ${user} after ${least}`);
    } else {
      const flag = `flag-${++this.#lastFlag}${this.#suffix}`;
      if ((await this.#call(replica, "PUT", `/flags/${flag}`, "true")) !== undefined) this.flags.push(flag);
    }
  }

  /** Undefined if the call has failed. */
  async #call(replica: Replica, method: string, path: string, text?: string): Promise<{ balance: number } | undefined> {
    const role = replica.probe?.role ?? "waiting";
    const startedAt = performance.now();
    replica.inFlight += 1;
    const { status, body } = await replica
      .call<{ balance: number }>(method, path, text)
      .catch((error: Error) => ({ status: 0, body: `${error.message} (${error.cause})` }));
    replica.inFlight -= 1;
    const ms = Math.round(performance.now() - startedAt);
    if (!this.mayFail) this.slowestMs = Math.max(this.slowestMs, ms);
    if (status === 200 && typeof body === "object") {
      this.served[role] += 1;
      return body;
    }
    const failure = `${method} ${path} on ${replica.label} (${role}) failed after ${ms} ms: ${JSON.stringify(body)}`;
    this.#platform.note(failure);
    if (!this.mayFail) this.#platform.problems.push(failure);
    return undefined;
  }
}
