import { onceAborted } from "../../../../src/base/abort.ts";
import { decodeUtf8, encodeUtf8 } from "../../../../src/base/bytes.ts";
import { StoreError } from "../../../../src/base/errors.ts";
import { type RandomSource, randomInt } from "../../../../src/base/prng.ts";
import type { Client } from "../../../../src/client/client.ts";
import { compare, op } from "../../../../src/client/txn.ts";
import { Election, observeElection } from "../../../../src/concurrency/locks/election.ts";
import { Mutex } from "../../../../src/concurrency/locks/mutex.ts";
import { Session } from "../../../../src/concurrency/session.ts";
import { type Clock, sleep } from "../../../../src/platform/clock.ts";
import type { Compare, LeaderKey } from "../../../../src/protocol/requests.ts";
import type { CommittedWrite, FencedWrite, Pause, Tenure } from "../../../../src/testing/checkers/fencing.ts";
import type { Observation } from "../checkers/observations.ts";
import { Workload } from "./workload.ts";

/** Options of `ContenderWorkload`. */
export interface ContenderOptions {
  readonly kind: "lock" | "election";
  /**
   * Every second contender uses a member's lock or election service, and the others use `Mutex` or `Election`. All
   * share one queue.
   */
  readonly service?: boolean | undefined;
  /** The global clock, which keeps running while a contender is paused. */
  readonly clock: Clock;
  readonly random: RandomSource;
  readonly clients: readonly Client[];
  readonly observers?: readonly Client[] | undefined;
  /** Pauses a contender's process, or resumes it. Default: none is paused. */
  readonly pause?: ((contender: number, isPaused: boolean) => void) | undefined;
  readonly note: (note: string, detail: string) => void;
  /** The number of the first contender, if several workloads share the lock. Not with `pause`. Default 0. */
  readonly first?: number | undefined;
}

/** The last leader's value, on which every observer must end. */
const END = "end";
const CALL_MS = 3_000;
/** About 23 days, near the limit of a timer. */
const WAIT_MS = 2_000_000_000;
/** In seconds. */
const TTL = { min: 2, max: 4 } as const;
/** The longest time between two effects of a holder. */
const WORK_MS = 200;
/** The longest pause of a contender. */
const STOP_MS = 8_000;

/** Each fenced write of a holder (`FencedWrite`) overwrites this key. So the key's history shows their order. */
export function effectKey(kind: string): string {
  return `effect/${kind}`;
}

/** Reads the committed fenced writes, in the order of their revisions. */
export async function committedWrites(client: Client, kind: string): Promise<readonly CommittedWrite[]> {
  const landed: CommittedWrite[] = [];
  let revision: number | undefined;
  for (;;) {
    const { kvs } = await client.get(effectKey(kind), { revision });
    const kv = kvs[0];
    if (kv === undefined) break;
    const [token = "", id = ""] = kv.text().split(" ");
    landed.push({ revision: kv.modRevision, fencingToken: Number(token), id });
    if (kv.version === 1) break;
    revision = kv.modRevision - 1;
  }
  return landed.reverse();
}

interface Turn {
  enter(options: { readonly signal: AbortSignal }): Promise<void>;
  readonly token: number | undefined;
  guard(): Compare;
  /** Makes another call that only a holder may make, such as `proclaim`. */
  busy(): Promise<void>;
  leave(): Promise<void>;
}

/** Clients that contend for one lock or one election. Some crash, and some are paused for longer than their TTL. */
export class ContenderWorkload extends Workload {
  readonly tenures: Tenure[] = [];
  readonly effects: FencedWrite[] = [];
  readonly pauses: Pause[] = [];
  readonly observed: Record<string, Observation[]> = {};
  readonly proclaimed: Set<string> = new Set([END]);
  /** How often each contender has held the lock or led. */
  readonly turns: number[];
  readonly kind: ContenderOptions["kind"];
  readonly #options: ContenderOptions;
  readonly #name: string;
  readonly #effectKey: string;
  readonly #stop = new AbortController();
  readonly #done = new AbortController();
  readonly #observing: Promise<void>[] = [];
  #freezing = true;

  constructor(options: ContenderOptions) {
    super();
    this.#options = options;
    this.kind = options.kind;
    this.#name = `sim/${options.kind}`;
    this.#effectKey = effectKey(options.kind);
    this.turns = options.clients.map(() => 0);
  }

  start(): void {
    const { clients, observers = [], pause } = this.#options;
    clients.forEach((client, i) => {
      this.finished.push(this.#contend(client, i));
    });
    observers.forEach((client, i) => {
      this.#observing.push(this.#observe(client, `observer ${i}`));
    });
    if (pause !== undefined) this.#freeze();
  }

  /** From now on, no contender is paused. */
  thaw(): void {
    this.#freezing = false;
    for (const pause of this.pauses) if (pause.until === Infinity) this.#resume(pause);
  }

  /** Ends all turns. An election then gets one last leader, so that all observers end on the same value. */
  override async stop(): Promise<void> {
    this.thaw();
    this.#stop.abort();
    await super.stop();
    if (this.#options.kind === "lock") return;
    for (;;) {
      const client = this.#options.clients[0]!;
      const last = await this.call(async () => {
        await using session = await Session.open(client, { ttl: 5, timeoutMs: CALL_MS });
        const election = new Election(session, this.#name);
        await election.campaign(END);
        while (!this.caughtUp && !session.signal.aborted) await sleep(client.host.clock, 50);
        session.assertHeld();
      });
      if ("value" in last) break;
    }
    this.#done.abort();
    await Promise.all(this.#observing);
  }

  get caughtUp(): boolean {
    return Object.values(this.observed).every((observations) => observations.at(-1)?.value === END);
  }

  async #contend(client: Client, contender: number): Promise<void> {
    const { random } = this.#options;
    const { clock } = client.host;
    const { signal } = this.#stop;
    while (!signal.aborted) {
      await sleep(clock, random() * 300);
      const opened = await this.call(() =>
        Session.open(client, { ttl: randomInt(random, TTL.min, TTL.max), timeoutMs: CALL_MS }),
      );
      if ("error" in opened) continue;
      const session = opened.value;
      const turn = this.#turn(client, session, contender);
      for (let turns = randomInt(random, 1, 3); turns > 0 && !signal.aborted; turns--) {
        const entered = await this.call(() => turn.enter({ signal }));
        if ("error" in entered) break;
        const tenure = await this.#hold(client, contender, session, turn);
        // An unlock without a response may still arrive late, and delete the key with which this session waits for its
        // next turn. So open a new session.
        if (session.signal.aborted || tenure.kept === true) break;
      }
      // Some contenders crash without closing their session. The lock is free when their lease expires.
      if (random() < 0.15) session.orphan();
      else await session.close().catch(() => {});
    }
  }

  async #hold(client: Client, contender: number, session: Session, turn: Turn): Promise<Tenure> {
    const { clock: world, random, note } = this.#options;
    const { clock } = client.host;
    const token = turn.token!;
    const holder = this.#holder(contender);
    const tenure: Tenure = {
      holder,
      fencingToken: token,
      from: world.now(),
      until: Infinity,
      deadline: Infinity,
      lost: false,
    };
    this.tenures.push(tenure);
    this.turns[contender]! += 1;
    note("turn begins", `${holder} token ${token}`);
    const over = (lost: boolean): void => {
      if (tenure.until !== Infinity) return;
      // The holder's clock may have drifted from true time.
      const deadline = session.deadline + (world.now() - clock.now());
      Object.assign(tenure, { until: world.now(), deadline, lost });
      note(lost ? "turn lost" : "turn ends", `${holder} token ${token}`);
    };
    const forget = onceAborted(session.signal, () => over(true));
    const guard = turn.guard();
    // A careless holder still writes after it has lost the lock. Only fencing protects the data then.
    const careless = random() < 0.3;
    for (let n = randomInt(random, 1, 5); n > 0 && (careless || tenure.until === Infinity); n--) {
      const effect: FencedWrite = {
        id: `${this.#numberOf(contender)}.${this.effects.length}`,
        holder,
        fencingToken: token,
        outcome: "unknown",
      };
      this.effects.push(effect);
      const done = await this.call(() =>
        client
          .txn({ timeoutMs: CALL_MS })
          .if(guard)
          .then(op.put(this.#effectKey, `${token} ${effect.id}`))
          .commit(),
      );
      if ("value" in done) effect.outcome = done.value.succeeded ? "committed" : "fenced";
      else if (done.error?.outcome === "rejected") effect.outcome = "rejected";
      await sleep(clock, random() * WORK_MS);
      if (random() < 0.3) await this.call(() => turn.busy());
    }
    over(false);
    forget();
    if (random() < 0.85 && !tenure.lost) tenure.kept = "error" in (await this.call(() => turn.leave()));
    else if (!tenure.lost) session.orphan();
    return tenure;
  }

  #turn(client: Client, session: Session, contender: number): Turn {
    let n = 0;
    const value = (): string => {
      const text = `${contender}/${session.lease}/${n++}`;
      this.proclaimed.add(text);
      return text;
    };
    const { kind, service } = this.#options;
    if (service === true && contender % 2 === 0) return serviceTurn(client, session, kind, this.#name, value);
    if (kind === "lock") return lockTurn(session, this.#name);
    const election = new Election(session, this.#name);
    return {
      enter: (options) => election.campaign(value(), options),
      get token() {
        return election.fencingToken;
      },
      guard: () => election.isLeader(),
      busy: () => election.proclaim(value(), { timeoutMs: CALL_MS }),
      leave: async () => {
        await election.resign();
      },
    };
  }

  async #observe(client: Client, name: string): Promise<void> {
    const observations: Observation[] = [];
    this.observed[name] = observations;
    const { signal } = this.#done;
    try {
      for await (const { kv } of observeElection(client, this.#name, { signal })) {
        const { createRevision: create, modRevision: mod } = kv;
        observations.push({ key: decodeUtf8(kv.key), create, mod, value: kv.text() });
      }
    } catch (error) {
      if (!signal.aborted) this.unexpected.push(error);
    }
  }

  /** Pauses a client again and again, often for longer than its TTL. */
  #freeze(): void {
    const { clock, random, clients } = this.#options;
    clock.after(300 + random() * 2_000, () => {
      if (!this.#freezing) return;
      // Mostly pause the holder, because a paused holder can do harm when it resumes.
      const current = random() < 0.7 ? this.tenures.find(({ until }) => until === Infinity) : undefined;
      const holder = current?.holder ?? this.#holder(randomInt(random, 0, clients.length - 1));
      const contender = Number(holder.split(" ")[1]);
      const pause: Pause = { holder, from: clock.now(), until: Infinity };
      this.pauses.push(pause);
      this.#options.pause?.(contender, true);
      this.#options.note("contender stopped", holder);
      clock.after(100 + random() * STOP_MS, () => {
        if (pause.until === Infinity) this.#resume(pause);
        if (this.#freezing) this.#freeze();
      });
    });
  }

  #resume(pause: Pause): void {
    pause.until = this.#options.clock.now();
    this.#options.note("contender goes on", pause.holder);
    this.#options.pause?.(Number(pause.holder.split(" ")[1]), false);
  }

  #holder(contender: number): string {
    return `contender ${this.#numberOf(contender)}`;
  }

  #numberOf(contender: number): number {
    return (this.#options.first ?? 0) + contender;
  }
}

/** Takes the lock or the leadership through a member's service, with the lease of the session. */
function serviceTurn(
  client: Client,
  session: Session,
  kind: ContenderOptions["kind"],
  name: string,
  value: () => string,
): Turn {
  const { lease } = session;
  const place = { name: encodeUtf8(name), lease };
  const briefly = { timeoutMs: CALL_MS };
  let leader: LeaderKey | undefined;
  return {
    enter: async ({ signal }) => {
      const options = { signal, timeoutMs: WAIT_MS };
      if (kind === "lock") {
        const { result } = await client.request({ kind: "lock", ...place } as const, options);
        const { key, token } = result;
        // etcd's response has no fencing token, so its clients read the key's create revision.
        const [kv] = token === 0 ? (await client.get(key, options)).kvs : [{ createRevision: token }];
        if (kv === undefined) throw new StoreError("LOCK_RELEASED");
        leader = { ...place, key, revision: kv.createRevision };
      } else {
        const request = { kind: "campaign", ...place, value: encodeUtf8(value()) } as const;
        leader = (await client.request(request, options)).result.leader;
      }
      session.assertHeld();
    },
    get token() {
      return leader?.revision;
    },
    guard: () => compare.createRevision(leader!.key, "=", leader!.revision),
    busy: async () => {
      if (kind === "election") await client.request({ kind: "proclaim", leader, value: encodeUtf8(value()) }, briefly);
    },
    leave: async () => {
      await client.request(
        kind === "lock" ? { kind: "unlock", key: leader!.key } : { kind: "resign", leader },
        briefly,
      );
    },
  };
}

function lockTurn(session: Session, name: string): Turn {
  const mutex = new Mutex(session, name);
  return {
    enter: (options) => mutex.lock(options),
    get token() {
      return mutex.fencingToken;
    },
    guard: () => mutex.isOwner(),
    busy: async () => {},
    leave: async () => {
      await mutex.unlock();
    },
  };
}
