import { onceAborted } from "../../../../src/base/abort.ts";
import { type RandomSource, randomInt } from "../../../../src/base/prng.ts";
import type { Client } from "../../../../src/client/client.ts";
import { op } from "../../../../src/client/txn.ts";
import { acquireLock, tryAcquireLock } from "../../../../src/concurrency/locks/lock.ts";
import {
  acquireReadLock,
  acquireSemaphore,
  tryAcquireReadLock,
  tryAcquireSemaphore,
} from "../../../../src/concurrency/locks/shared-lock.ts";
import { type Clock, sleep } from "../../../../src/platform/clock.ts";
import type { FencedWrite } from "../../../../src/testing/checkers/fencing.ts";
import type { Claim, Hold } from "../checkers/shared-locks.ts";
import { effectKey } from "./contenders.ts";
import { Workload } from "./workload.ts";

const NAMES = ["sim/a", "sim/b", "sim/c", "sim/d"];

/** Draws what a contender asks for, in each of the workloads. */
const CLAIMS = {
  // An exclusive lock on the same name waits for all permits.
  semaphore: (random) => ({ names: ["sim/semaphore"], permits: random() < 0.1 ? undefined : 3 }),
  "read-write-lock": (random) => ({ names: ["sim/read-write"], permits: random() < 0.3 ? undefined : Infinity }),
  // The names come in any order, so acquiring them one after another would deadlock.
  "multi-lock": (random) => ({
    names: Array.from({ length: randomInt(random, 1, 3) }, () => NAMES[randomInt(random, 0, NAMES.length - 1)]!),
    permits: random() < 0.75 ? undefined : Infinity,
  }),
} satisfies Record<string, (random: RandomSource) => Claim>;

export type SharedKind = keyof typeof CLAIMS;

export interface SharedLockOptions {
  readonly kind: SharedKind;
  /** The global clock, which keeps running while a contender is paused. */
  readonly clock: Clock;
  readonly random: RandomSource;
  readonly clients: readonly Client[];
  readonly note: (note: string, detail: string) => void;
}

/** Some of them share a client. */
const CONTENDERS = 7;
const CALL_MS = 3_000;
/** The longest time between two writes of a holder. */
const WORK_MS = 200;

/** Contenders that wait for a lock, try it, or give up. Some crash, and some write after they have lost the lock. */
export class SharedLockWorkload extends Workload {
  readonly holds: Hold[] = [];
  readonly writes: FencedWrite[] = [];
  /** How often each contender has held a lock. */
  readonly turns: number[] = Array.from({ length: CONTENDERS }, () => 0);
  readonly #options: SharedLockOptions;
  readonly #stop = new AbortController();

  constructor(options: SharedLockOptions) {
    super();
    this.#options = options;
  }

  start(): void {
    const { clients } = this.#options;
    for (let i = 0; i < CONTENDERS; i++) this.finished.push(this.#contend(clients[i % clients.length]!, i));
  }

  override async stop(): Promise<void> {
    this.#stop.abort();
    await super.stop();
  }

  async #contend(client: Client, contender: number): Promise<void> {
    const { kind, clock, random, note } = this.#options;
    const holder = `contender ${contender}`;
    while (!this.#stop.signal.aborted) {
      await sleep(client.host.clock, random() * 300);
      const claim = CLAIMS[kind](random);
      const acquired = await this.call(() => this.#acquire(client, claim));
      if ("error" in acquired || acquired.value === undefined) continue;
      const lock = acquired.value;
      const { token } = lock;
      const hold: Hold = { ...claim, token, from: clock.now(), until: Infinity };
      this.holds.push(hold);
      this.turns[contender]! += 1;
      note("turn begins", `${holder} token ${token}: ${claim.names.join(", ")}, permits ${claim.permits}`);
      onceAborted(lock.signal, () => {
        hold.until = Math.min(clock.now(), lock.session.deadline);
        note("turn ends", `${holder} token ${token}`);
      });
      // A careless holder still writes after it has lost the lock. Only `isOwner()` protects the data then.
      const isCareless = random() < 0.3;
      for (let n = randomInt(random, 1, 5); n > 0 && (isCareless || !lock.signal.aborted); n--) {
        const id = `${contender}.${this.writes.length}`;
        const write: FencedWrite = { id, holder, fencingToken: token, outcome: "unknown" };
        this.writes.push(write);
        const put = op.put(effectKey(kind), `${token} ${id}`);
        const done = await this.call(() => client.txn({ timeoutMs: CALL_MS }).if(lock.isOwner()).then(put).commit());
        if ("value" in done) write.outcome = done.value.succeeded ? "committed" : "fenced";
        else if (done.error?.outcome === "rejected") write.outcome = "rejected";
        await sleep(client.host.clock, random() * WORK_MS);
      }
      // Some holders crash. Their keys stay until the lease expires.
      if (random() < 0.1) lock.session.orphan();
      else await this.call(() => lock.release());
    }
  }

  async #acquire(client: Client, { names, permits }: Claim) {
    const { random } = this.#options;
    const timeoutMs = random() < 0.15 ? randomInt(random, 1, 1_000) : undefined;
    const options = { ttl: randomInt(random, 2, 4), signal: this.#stop.signal, timeoutMs };
    const tries = random() < 0.15;
    if (permits === undefined) return (tries ? tryAcquireLock : acquireLock)(client, names, options);
    if (permits === Infinity) return (tries ? tryAcquireReadLock : acquireReadLock)(client, names, options);
    return (tries ? tryAcquireSemaphore : acquireSemaphore)(client, names, permits, options);
  }
}
