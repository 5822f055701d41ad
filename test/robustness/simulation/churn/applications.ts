/** The application in each replica of a churn run. It runs the usual workloads through the replica's own client. */
import { StoreError } from "../../../../src/base/errors.ts";
import { randomInt } from "../../../../src/base/prng.ts";
import type { Client } from "../../../../src/client/client.ts";
import { type CommittedWrite, checkFencing, type Pause } from "../../../../src/testing/checkers/fencing.ts";
import { OK, violation } from "../../../../src/testing/checkers/verdict.ts";
import type { History } from "../../../../src/testing/history.ts";
import type { SimulatedWorld } from "../../../../src/testing/world.ts";
import type { SimulatedReplica } from "../../../support/simulated-replicas.ts";
import type { RunRecord } from "../../framework/checkers/run-record.ts";
import { checkWatches } from "../../framework/checkers/watches.ts";
import { Collector } from "../../framework/collector.ts";
import { checkWatchers } from "../../framework/final-checks.ts";
import { eventually, type Verdicts } from "../../framework/loads.ts";
import { ContenderWorkload, committedWrites } from "../../framework/workloads/contenders.ts";
import { type Call, KvWorkload, toKeyValue } from "../../framework/workloads/kv.ts";
import { WatchWorkload } from "../../framework/workloads/watches.ts";
import type { Application } from "./fleet.ts";

/** Each runs "kv" too. */
export const CHURN_WORKLOADS: readonly string[] = ["kv", "watches", "lock"];

const CLIENTS = 4;
/** How long a contender may wait for the lock. It waits a whole TTL for each holder that crashed before it. */
const PROGRESS_MS = 90_000;
const CATCH_UP_MS = 30_000;
/** A contender's lease that a drifting clock has measured is renewed or has expired after this long. */
const AFTER_DRIFT_MS = 6_000;
/** The conversion of a deadline to true time rounds. */
const ROUNDING_MS = 1e-6;

interface Instance {
  readonly host: string;
  readonly client: Client;
  /** One for each call in flight. It rejects when the process exits. */
  readonly calls: Set<PromiseWithResolvers<never>>;
  contender?: ContenderWorkload;
  watches?: WatchWorkload;
  /** A load balancer sends it requests from when it is first ready, until it gets SIGTERM. */
  isServing: boolean;
  pause: Pause | undefined;
}

export class Applications {
  readonly kv: KvWorkload;
  /** Each failed call of "kv", except those that no replica could take. */
  readonly failed: string[] = [];
  readonly #world: SimulatedWorld;
  readonly #workload: string;
  readonly #history: History<RunRecord>;
  readonly #running = new Set<Instance>();
  readonly #contenders: ContenderWorkload[] = [];
  readonly #watches: WatchWorkload[] = [];
  readonly #pauses: Pause[] = [];
  /** When the clock of a host ran fast or slow. */
  readonly #drifts: { readonly host: string; readonly from: number; until: number }[] = [];
  #launches = 0;

  /** `onPut` is called when a put is sent. The function that it returns is called when the put is acknowledged. */
  constructor(world: SimulatedWorld, workload: string, history: History<RunRecord>, onPut: () => () => void) {
    this.#world = world;
    this.#workload = workload;
    this.#history = history;
    const { clock } = world;
    const random = world.random("workload");
    const call: Call = async (request, options) => {
      const serving = [...this.#running].filter(({ isServing, pause }) => isServing && pause === undefined);
      if (serving.length === 0) throw new StoreError("UNAVAILABLE");
      const { host, client, calls } = serving[randomInt(random, 0, serving.length - 1)]!;
      const exit = Promise.withResolvers<never>();
      const sentAt = clock.now();
      const onAcknowledged = request.kind === "put" ? onPut() : undefined;
      calls.add(exit);
      try {
        const response = await Promise.race([client.request(request, options), exit.promise]);
        onAcknowledged?.();
        return response;
      } catch (error) {
        this.failed.push(`${request.kind} on ${host} at ${sentAt.toFixed(0)} ms: ${String(error)}`);
        throw error;
      } finally {
        calls.delete(exit);
      }
    };
    this.kv = new KvWorkload({
      clock,
      random,
      history,
      calls: Array.from({ length: CLIENTS }, () => call),
      valueBytes: 2_048,
      keys: randomInt(random, 1, 6),
      thinkMs: randomInt(random, 40, 300),
    });
  }

  launch(host: string, { client, autopilot }: SimulatedReplica): Application {
    const { clock } = this.#world;
    const number = this.#launches++;
    const instance: Instance = { host, client, calls: new Set(), isServing: false, pause: undefined };
    this.#running.add(instance);
    const forget = autopilot.onChange(() => {
      if (!autopilot.state.isReady) return;
      forget();
      this.#serve(instance, number);
    });
    const resume = (): void => {
      if (instance.pause !== undefined) instance.pause.until = clock.now();
      instance.pause = undefined;
    };
    return {
      drain: async () => {
        forget();
        instance.isServing = false;
        await Promise.all([instance.contender?.stop(), instance.watches?.stop()]);
        await eventually(clock, () => instance.calls.size === 0, Infinity);
      },
      onPause: (isPaused) => {
        if (!isPaused) resume();
        else if (instance.pause === undefined) {
          instance.pause = { holder: `contender ${number}`, from: clock.now(), until: Infinity };
          this.#pauses.push(instance.pause);
        }
      },
      onExit: () => {
        forget();
        this.#running.delete(instance);
        // A holder that is killed during a pause has not acted since the pause began.
        const tenure = instance.contender?.tenures.find(({ until }) => until === Infinity);
        if (tenure !== undefined) tenure.until = instance.pause?.from ?? clock.now();
        resume();
        for (const call of instance.calls) call.reject(new StoreError("STOPPED", { outcome: "unknown" }));
        void instance.watches?.stop();
      },
    };
  }

  #serve(instance: Instance, number: number): void {
    const { clock } = this.#world;
    const { host, client } = instance;
    const random = this.#world.random(`application ${number}`);
    instance.isServing = true;
    if (this.#workload === "lock") {
      const note = (what: string, detail: string): void => this.#history.note(clock.now(), what, host, detail);
      instance.contender = new ContenderWorkload({
        kind: "lock",
        clock,
        random,
        clients: [client],
        first: number,
        note,
      });
      this.#contenders.push(instance.contender);
      instance.contender.start();
    } else if (this.#workload === "watches") {
      instance.watches = new WatchWorkload({ clock, random, clients: [client, client] });
      this.#watches.push(instance.watches);
      instance.watches.start();
    }
  }

  onClockRate(host: string, rate: number): void {
    const now = this.#world.clock.now();
    for (const drift of this.#drifts) if (drift.host === host) drift.until = Math.min(drift.until, now);
    if (rate !== 1) this.#drifts.push({ host, from: now, until: Infinity });
  }

  /**
   * After the cluster has recovered: each replica's workload must make progress. Stops the workloads. Without a client,
   * the history is lost, and is not compared.
   */
  async checkProgress(client: Client | undefined, recoveryRevision = 0): Promise<Verdicts> {
    const { clock } = this.#world;
    const running = [...this.#running];
    if (this.#workload === "lock") {
      const before = running.map(({ contender }) => contender?.turns[0]);
      const left = (): readonly Instance[] => running.filter(({ contender }, i) => contender?.turns[0] === before[i]);
      const hasResumed = await eventually(clock, () => left().length === 0, PROGRESS_MS);
      const hosts = left().map(({ host }) => host);
      await Promise.all(running.map(({ contender }) => contender?.stop()));
      return {
        "progress resumes": hasResumed ? OK : violation(`no lock within ${PROGRESS_MS} ms for ${hosts.join(", ")}`),
        ...(client && this.#checkFencing(await committedWrites(client, "lock"))),
      };
    }
    if (this.#workload !== "watches" || client === undefined) return {};
    const collector = new Collector({
      clock,
      firstRevision: recoveryRevision || 1,
      newest: async () => (await client.get("k")).header.revision,
      read: async (revision) => (await client.get("k", { prefix: true, revision })).kvs.map(toKeyValue),
    });
    const all: Verdicts[] = [];
    for (const { watches } of running) {
      all.push(
        await checkWatchers(clock, watches!, collector, { compactedTo: recoveryRevision, limitMs: CATCH_UP_MS }),
      );
    }
    const records = this.#watches.flatMap((watches) => watches.records());
    all.push(checkWatches(records, collector.happened));
    const verdicts = all.flatMap((each) => Object.entries(each));
    // A later entry replaces an earlier one, so the violations go last.
    return Object.fromEntries([...verdicts, ...verdicts.filter(([, { verdict }]) => verdict !== "ok")]);
  }

  /** What can be checked without reading the store. */
  checkHolders(): Verdicts {
    const { "one holder at a time": alone, "fencing tokens increase": tokens } = this.#checkFencing([]);
    return this.#workload === "lock" ? { "one holder at a time": alone!, "fencing tokens increase": tokens! } : {};
  }

  get #tenures() {
    return this.#contenders.flatMap((each) => each.tenures);
  }

  /** A lease is only as exact as the clocks. While one drifts, only fencing protects the writes of a holder. */
  #checkFencing(committed: readonly CommittedWrite[]): Verdicts {
    const tenures = this.#tenures;
    const writes = this.#contenders.flatMap(({ effects }) => effects);
    const all = { tenures, writes, committed, pauses: this.#pauses, slackMs: ROUNDING_MS };
    const timed = tenures.filter((tenure) =>
      this.#drifts.every(({ from, until }) => tenure.until < from || tenure.from > until + AFTER_DRIFT_MS),
    );
    const inTime = checkFencing({ ...all, tenures: timed });
    const names = ["one holder at a time", "a lost session is detected in time"];
    return { ...checkFencing(all), ...Object.fromEntries(names.map((name) => [name, inTime[name]!])) };
  }

  get unexpected(): readonly unknown[] {
    return [this.kv, ...this.#contenders].flatMap((workload) => workload.unexpected);
  }

  get metrics(): Readonly<Record<string, number>> {
    const tenures = this.#tenures;
    const locks = { acquisitions: tenures.length, lost: tenures.filter(({ lost }) => lost).length };
    return { processes: this.#launches, ...(this.#workload === "lock" ? locks : {}) };
  }
}
