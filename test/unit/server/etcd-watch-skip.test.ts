/**
 * A watch of an etcd client skips automatic compactions that dropped none of its events
 * (docs/internals/design/memory.md#etcds-watches). Complete members, in the simulator.
 * @module-tag slow
 */
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import { budget } from "../../support/budget.ts";
import { EtcdWatch } from "../../support/etcd-watch.ts";
import { failure } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { put } from "../../support/state.ts";

/** A few large values fill the quota, and a follower that misses them needs a snapshot. */
const SMALL = { quotaBackendBytes: 60_000, trailingEntries: 3, trailingBytes: 100, flushIntervalMs: 50 };
const LARGE_VALUE = "v".repeat(10_000);

class Cluster extends ScriptedCluster {
  static open(server: Partial<ServerOptions> = {}, seed = testSeed()): Promise<Cluster> {
    return new Cluster(seed, { server: { ...SMALL, ...server } }).ready();
  }

  machine(name = this.cluster.leader!) {
    return this.cluster.server(name)!.raftHost.machine;
  }

  /** Sends a request as the embedding application. Returns the revision after it. */
  async send(request: Request): Promise<number> {
    const leader = this.cluster.server(this.cluster.leader!)!;
    const { header } = await this.settle(leader.handle(request, { timeoutMs: 5_000 }));
    await this.world.runFor(100);
    return header.revision;
  }

  /** Overwrites a key that nobody watches, until an automatic compaction has passed all earlier revisions. */
  async churn(): Promise<void> {
    const last = this.machine().revision + 1;
    for (let i = 0; i < 100 && this.machine().compactRevision <= last; i++) await this.send(put("other", LARGE_VALUE));
    expect(this.machine().compactRevision).toBeGreaterThan(last);
  }

  /** Partitions a follower, until the leader no longer retains the log for it. */
  async leaveBehind(name: string): Promise<void> {
    this.isolate(name);
    await this.world.runFor(3_000);
  }

  async restart(name: string): Promise<void> {
    this.cluster.kill(name, "power loss");
    this.cluster.start(name);
    await this.converge();
  }

  async converge(): Promise<void> {
    this.cluster.heal();
    await this.ready();
    expect(await this.world.until(() => this.cluster.converged, 60_000)).toBe(true);
  }

  /** A watch of `services/` that has lost its connection. */
  async brokenWatch(): Promise<EtcdWatch> {
    const revision = await this.send(put("services/a"));
    return new EtcdWatch(this, { startRevision: revision + 1 });
  }
}

describe("after an early compaction, a watch of an etcd client", () => {
  test("goes on, on the leader and on a follower, if its keys did not change", async () => {
    const c = await Cluster.open();
    const onLeader = await c.brokenWatch();
    const onFollower = new EtcdWatch(c, { startRevision: onLeader.resumeAt });
    await c.churn();
    const missed = await c.send(put("services/b"));
    await onLeader.connect(c.cluster.leader!);
    await onFollower.connect(c.followers[0]!);
    const next = await c.send(put("services/a"));
    for (const watch of [onLeader, onFollower]) expect(watch.eventRevisions).toEqual([missed, next]);
  });

  test.each<[string, Request[]]>([
    ["was put", [put("services/a")]],
    ["was deleted", [{ kind: "deleteRange", key: encodeUtf8("services/a") }]],
    ["came and went", [put("services/b"), { kind: "deleteRange", key: encodeUtf8("services/b") }]],
  ])("fails if one of its keys %s", async (_, requests) => {
    const c = await Cluster.open();
    const watch = await c.brokenWatch();
    for (const request of requests) await c.send(request);
    await c.churn();
    await watch.connect(c.followers[0]!);
    expect(watch.received).toMatchObject([{ canceled: true, compactRevision: c.machine().compactRevision }]);
  });

  test("fails on each member if a client has compacted its revision, and skips from there on", async () => {
    const c = await Cluster.open();
    const { resumeAt } = await c.brokenWatch();
    await c.send(put("other"));
    const revision = await c.send(put("other"));
    await c.send({ kind: "compact", revision });
    await c.churn();
    for (const name of c.cluster.names) {
      expect((await new EtcdWatch(c, { startRevision: resumeAt }).connect(name)).isCompacted).toBe(true);
      expect((await new EtcdWatch(c, { startRevision: revision }).connect(name)).isCompacted).toBe(false);
    }
  });

  test("fails after a client's compaction, also if an automatic compaction came first", async () => {
    const c = await Cluster.open();
    const watch = await c.brokenWatch();
    await c.churn();
    const compactAt = async (revision: number) => (await failure(c.send({ kind: "compact", revision }))).code;
    expect(await compactAt(1_000_000)).toBe("FUTURE_REVISION");
    const sameStart = new EtcdWatch(c, { startRevision: watch.resumeAt });
    expect((await sameStart.connect(c.cluster.leader!)).isCompacted).toBe(false);
    expect(await compactAt(watch.resumeAt + 1)).toBe("COMPACTED");
    expect((await watch.connect(c.cluster.leader!)).isCompacted).toBe(true);
  });

  test("fails on a member that has a retention", async () => {
    const c = await Cluster.open({
      quotaBackendBytes: 0,
      autoCompactionMode: "revision",
      autoCompactionRetention: 2,
      autoCompactionIntervalMs: 100,
    });
    const watch = await c.brokenWatch();
    await c.churn();
    expect((await watch.connect(c.cluster.leader!)).isCompacted).toBe(true);
  });

  test.each(["has restarted", "has installed a snapshot"])("fails on a member that %s since", async (what) => {
    const c = await Cluster.open();
    const name = c.followers[0]!;
    const startRevision = (await c.send(put("quiet"))) + 1;
    const { store } = c.machine(name);
    if (what === "has installed a snapshot") await c.leaveBehind(name);
    await c.churn();
    await c.world.runFor(1_000);
    await (what === "has restarted" ? c.restart(name) : c.converge());
    expect(c.machine(name).store).not.toBe(store);
    // The record of a single key would prove that it has not changed.
    const watch = new EtcdWatch(c, { key: encodeUtf8("quiet"), rangeEnd: undefined, startRevision });
    expect((await watch.connect(name)).isCompacted).toBe(true);
  });
});

describe("a watch of an etcd client from its key's own revision, which is compacted,", () => {
  const quiet = (c: Cluster, startRevision: number, prevKv = false): EtcdWatch =>
    new EtcdWatch(c, { key: encodeUtf8("quiet"), rangeEnd: undefined, startRevision, prevKv });

  test("gets that put and the later ones, also on a member that has restarted", async () => {
    const c = await Cluster.open();
    await c.send(put("quiet"));
    const own = await c.send(put("quiet"));
    await c.churn();
    await c.world.runFor(1_000);
    await c.restart(c.followers[0]!);
    const missed = await c.send(put("quiet"));
    const watches: EtcdWatch[] = [];
    for (const name of c.cluster.names) watches.push(await quiet(c, own).connect(name));
    const next = await c.send(put("quiet"));
    for (const watch of watches) expect(watch.eventRevisions).toEqual([own, missed, next]);
  });

  test.each<[string, Request]>([
    ["put", put("quiet")],
    ["deleted", { kind: "deleteRange", key: encodeUtf8("quiet") }],
  ])("fails if the key was %s in a later compacted revision", async (_, request) => {
    const c = await Cluster.open();
    const own = await c.send(put("quiet"));
    await c.send(request);
    await c.churn();
    expect((await quiet(c, own).connect(c.cluster.leader!)).received).toMatchObject([{ canceled: true }]);
  });

  test.each([1, 2])("with prev_kv, fails only if the key had an earlier value (%i puts)", async (puts) => {
    const c = await Cluster.open();
    let own = 0;
    for (let i = 0; i < puts; i++) own = await c.send(put("quiet"));
    await c.churn();
    const watch = await quiet(c, own, true).connect(c.cluster.leader!);
    expect([watch.isCompacted, watch.eventRevisions]).toEqual(puts === 1 ? [false, [own]] : [true, []]);
  });

  test("fails if a client has asked for the compaction", async () => {
    const c = await Cluster.open();
    const own = await c.send(put("quiet"));
    await c.send({ kind: "compact", revision: await c.send(put("other")) });
    expect((await quiet(c, own).connect(c.cluster.leader!)).isCompacted).toBe(true);
  });
});

describe("compared with a model that never compacts", () => {
  const KEYS = ["a/1", "a/2", "b/1", "b/2", "c"];
  /** A prefix ends with a slash. */
  const SPANS = [...KEYS, "a/", "b/", "d/"];
  const WATCHES = 6;
  const rangeOf = (span: string) => ({
    key: encodeUtf8(span),
    rangeEnd: span.endsWith("/") ? encodeUtf8(`${span.slice(0, -1)}0`) : undefined,
  });

  const span = fc.constantFrom(...SPANS);
  const member = fc.nat(2);
  const slot = fc.nat(WATCHES - 1);
  const weighted = <T>(weight: number, arbitrary: fc.Arbitrary<T>) => ({ weight, arbitrary });
  const kind = <const K extends string>(name: K) => fc.constant(name);
  const step = fc.oneof(
    weighted(3, fc.record({ kind: kind("put"), keys: fc.subarray(KEYS, { minLength: 1, maxLength: 2 }) })),
    weighted(3, fc.record({ kind: kind("delete"), span })),
    weighted(3, fc.record({ kind: kind("churn") })),
    weighted(4, fc.record({ kind: kind("watch"), slot, span, member, revisionsBack: fc.nat(12) })),
    weighted(4, fc.record({ kind: kind("disconnect"), slot })),
    weighted(4, fc.record({ kind: kind("connect"), slot, member })),
    weighted(2, fc.record({ kind: kind("toggle reading"), slot })),
    weighted(1, fc.record({ kind: kind("isolate") })),
    weighted(1, fc.record({ kind: kind("heal") })),
    weighted(1, fc.record({ kind: kind("restart"), member })),
  );
  type Step = typeof step extends fc.Arbitrary<infer T> ? T : never;

  interface Change {
    readonly revision: number;
    readonly type: "put" | "delete";
    readonly key: string;
  }

  /** All changes, for ever. */
  class Model {
    readonly #changes: Change[] = [];

    put(keys: readonly string[], revision: number): void {
      for (const key of keys) this.#changes.push({ revision, type: "put", key });
    }

    delete(span: string, revision: number): void {
      const exists = (key: string): boolean => this.#changes.findLast((change) => change.key === key)?.type === "put";
      for (const key of KEYS) {
        if (key.startsWith(span) && exists(key)) this.#changes.push({ revision, type: "delete", key });
      }
    }

    changes(span: string, from: number, before: number): Change[] {
      return this.#changes.filter(({ key, revision }) => key.startsWith(span) && revision >= from && revision < before);
    }
  }

  /** Returns what has happened in the run, to show that the runs reach all of it. */
  async function run(seed: number, steps: readonly Step[]): Promise<string[]> {
    const c = await Cluster.open({}, seed);
    const model = new Model();
    const all: { readonly watch: EtcdWatch; readonly span: string; readonly startRevision: number }[] = [];
    const slots = new Map<number, EtcdWatch>();
    const behind = new Set<EtcdWatch>();
    const connect = async (watch: EtcdWatch | undefined, index: number): Promise<void> => {
      if (watch === undefined || watch.isCompacted) return;
      const name = c.cluster.names[index]!;
      if (watch.resumeAt < c.machine(name).compactRevision) behind.add(watch);
      await watch.connect(name);
    };

    for (const step of steps) {
      const watch = "slot" in step ? slots.get(step.slot) : undefined;
      switch (step.kind) {
        case "put": {
          const success = step.keys.map((key) => put(key));
          model.put(step.keys, await c.send({ kind: "txn", compare: [], success, failure: [] }));
          break;
        }
        case "delete":
          model.delete(step.span, await c.send({ kind: "deleteRange", ...rangeOf(step.span) }));
          break;
        case "churn":
          await c.churn();
          break;
        case "watch": {
          const startRevision = Math.max(1, c.machine().revision + 1 - step.revisionsBack);
          const created = new EtcdWatch(c, { ...rangeOf(step.span), startRevision });
          all.push({ watch: created, span: step.span, startRevision });
          slots.set(step.slot, created);
          await connect(created, step.member);
          break;
        }
        case "disconnect":
          watch?.disconnect();
          break;
        case "connect":
          await connect(watch, step.member);
          break;
        case "toggle reading":
          if (watch?.isReading === true) watch.isReading = false;
          else watch?.resumeReading();
          break;
        case "isolate":
          await c.converge();
          await c.leaveBehind(c.followers[0]!);
          break;
        case "heal":
          await c.converge();
          break;
        case "restart":
          await c.restart(c.cluster.names[step.member]!);
      }
    }

    await c.converge();
    for (const [i, { watch, span, startRevision }] of all.entries()) {
      watch.resumeReading();
      await c.world.runFor(10);
      await connect(watch, i % 3);
      const received = watch.received.flatMap(({ events }) =>
        events.map(({ type, kv }) => ({ revision: kv.modRevision, type, key: decodeUtf8(kv.key) })),
      );
      // A watch that has failed must still have had no gap up to there.
      expect(received).toEqual(model.changes(span, startRevision, watch.isCompacted ? watch.resumeAt : Infinity));
    }
    const reached: string[] = [...behind].map(({ isCompacted }) => (isCompacted ? "error" : "skip"));
    for (const name of c.cluster.names) {
      if (c.cluster.server(name)!.metricSources().status.snapshotsInstalled > 0) reached.push("snapshot");
      c.cluster.kill(name, "process");
    }
    return reached;
  }

  test("each watch gets the same events across breaks and early compactions, or the error", async () => {
    const numRuns = budget(20, 100);
    const reached = new Set<string>();
    const steps = fc.array(step, { maxLength: 60, size: "max" });
    await fc.assert(
      fc.property(fc.nat(), steps, async (seed, steps) => {
        for (const what of await run(seed, steps)) reached.add(what);
      }),
      { seed: testSeed(), numRuns },
    );
    expect([...reached].sort()).toEqual(["error", "skip", "snapshot"]);
  });
});
