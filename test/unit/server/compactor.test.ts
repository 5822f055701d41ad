import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { logIndex, memberId, revision, term } from "../../../src/base/ids.ts";
import { silent } from "../../../src/platform/log.ts";
import type { SoftState } from "../../../src/raft/ready.ts";
import { AutoCompactor, parseRetention, type Retention } from "../../../src/server/background/compactor.ts";
import type { Applied } from "../../../src/state-machine/state-machine.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const SELF = memberId(1n);
const MINUTE = 60_000;

/** A store that grows by one revision per second by default. The test controls the leadership. */
class Rig {
  readonly world = new SimulatedWorld({ seed: 1 });
  readonly compacted: { readonly atMs: number; readonly revision: number }[] = [];
  soft: SoftState = { role: "leader", term: term(1), leader: SELF };
  /** The error with which the next proposals fail. */
  error: StoreError | undefined;
  held: PromiseWithResolvers<void> | undefined;
  keys = 1;
  readonly #compactor: AutoCompactor;

  constructor(retention: Retention, grown: (seconds: number) => number = (seconds) => seconds) {
    const { clock } = this.world;
    const rig = this;
    let compactRevision = -1;
    this.#compactor = new AutoCompactor({
      retention,
      autoCompactionIntervalMs: 5 * MINUTE,
      clock,
      log: silent,
      raftHost: {
        get machine() {
          const at = revision(1 + Math.floor(grown(clock.now() / 1_000)));
          return { revision: at, compactRevision, metrics: { keys: rig.keys } };
        },
        get soft() {
          return rig.soft;
        },
        propose: async (command, _deadline, { onlyInTerm } = {}): Promise<Applied> => {
          if (command.kind !== "compact") return expect.fail("a compactor only compacts");
          expect(onlyInTerm).toBe(this.soft.term);
          this.compacted.push({ atMs: clock.now(), revision: command.revision });
          await this.held?.promise;
          if (this.error !== undefined && this.error.code !== "COMPACTED") throw this.error;
          compactRevision = command.revision;
          const place = { index: logIndex(1), term: term(1), position: 0, isLast: true, envelope: undefined };
          return this.error === undefined
            ? { ...place, outcome: { ok: true, result: { kind: "compact", revision: revision(9) } } }
            : { ...place, outcome: { ok: false, error: this.error } };
        },
      },
    });
    this.#compactor.start();
  }

  /** Runs for `minutes`. Returns the time and target revision of each proposed compaction, both in minutes. */
  async run(minutes: number): Promise<string[]> {
    this.compacted.length = 0;
    await this.world.runFor(minutes * MINUTE);
    return this.compacted.map(({ atMs, revision: at }) => `${atMs / MINUTE} ${(at - 1) / 60}`);
  }

  stop(): void {
    this.#compactor.stop();
  }
}

describe("periodic", () => {
  test("retains one period, and compacts once per period", async () => {
    const rig = new Rig({ mode: "periodic", ms: 10 * MINUTE });
    expect(await rig.run(9.99)).toEqual([]);
    // The oldest sample is first that of the start, and later one period and one sample old.
    expect(await rig.run(30.02)).toEqual(["10 0", "20 9", "30 19", "40 29"]);
    rig.stop();
    expect(await rig.run(60)).toEqual([]);
  });

  test("compacts hourly if the period is longer than an hour", async () => {
    const rig = new Rig({ mode: "periodic", ms: 180 * MINUTE });
    expect(await rig.run(301)).toEqual(["180 0", "240 54", "300 114"]);
  });

  test("keeps sampling as a follower, and compacts once it leads", async () => {
    const rig = new Rig({ mode: "periodic", ms: 10 * MINUTE });
    rig.soft = { ...rig.soft, role: "follower" };
    expect(await rig.run(34.5)).toEqual([]);
    rig.soft = { role: "leader", term: term(7), leader: SELF };
    expect(await rig.run(12)).toEqual(["35 24", "45 34"]);
  });

  test("retries at the next sample after a failure, unless another member has already compacted", async () => {
    const rig = new Rig({ mode: "periodic", ms: 10 * MINUTE });
    rig.error = new StoreError("LEADER_CHANGED", { outcome: "unknown" });
    expect(await rig.run(12.5)).toEqual(["10 0", "11 0", "12 1"]);
    rig.error = new StoreError("COMPACTED");
    expect(await rig.run(10)).toEqual(["13 2"]);
    rig.error = undefined;
    expect(await rig.run(1)).toEqual(["23 12"]);
  });

  test("has at most one compaction in flight, and none for an idle store", async () => {
    const rig = new Rig({ mode: "periodic", ms: 10 * MINUTE });
    rig.held = Promise.withResolvers<void>();
    expect(await rig.run(30)).toEqual(["10 0"]);
    rig.held.resolve();
    rig.held = undefined;
    expect(await rig.run(15)).toEqual(["40 29"]);
  });
});

describe("revision", () => {
  test("retains the configured revisions, checking every five minutes", async () => {
    const rig = new Rig({ mode: "revision", revisions: 420 });
    // 300 revisions in five minutes: nothing is old enough at first.
    expect(await rig.run(5)).toEqual([]);
    expect(rig.compacted).toEqual([]);
    await rig.run(10);
    expect(rig.compacted.map(({ revision: at }) => at)).toEqual([181, 481]);
    rig.soft = { ...rig.soft, role: "follower" };
    expect(await rig.run(10)).toEqual([]);
  });
});

describe("many revisions trigger a compaction before the interval", () => {
  const seconds = (rig: Rig): string[] => rig.compacted.map(({ atMs, revision: at }) => `${atMs / 1_000} ${at}`);

  test("in revision mode", async () => {
    const rig = new Rig({ mode: "revision", revisions: 1_000 }, (now) => 40_000 * now);
    await rig.run(9.5 / 60);
    // 100,000 revisions plus the retained ones exist after 2.6 seconds, and 100,000 more every 2.5 seconds.
    expect(seconds(rig)).toEqual(["3 119001", "6 239001", "9 359001"]);
    rig.keys = 1_000_000;
    await rig.run(60 / 60);
    // A compaction visits every key, so it waits for at least as many revisions as there are keys.
    expect(seconds(rig)).toEqual(["34 1359001", "59 2359001"]);
  });

  test("in periodic mode, which still retains its period", async () => {
    const rig = new Rig({ mode: "periodic", ms: 10 * MINUTE }, (now) => 2_000 * now);
    await rig.run(800 / 60);
    // The first compaction is the regular one. Then 100,000 revisions at a time, each ten minutes after it was reached.
    expect(seconds(rig)).toEqual(["600 1", "650 100001", "700 200001", "750 300001", "800 400001"]);
    rig.keys = 1_000_000;
    await rig.run(500 / 60);
    expect(seconds(rig)).toEqual(["1300 1400001"]);
  });

  test("and regular compactions continue in between", async () => {
    const hour = 60 * MINUTE;
    // Many in the first hour, few from then on.
    const rig = new Rig({ mode: "periodic", ms: 10 * hour }, (now) => (now < 3_600 ? 50 * now : 180_000 + now - 3_600));
    rig.soft = { ...rig.soft, role: "follower" };
    await rig.run(10.55 * 60);
    rig.soft = { ...rig.soft, role: "leader" };
    await rig.run(4 * 60);
    const hours = rig.compacted.map(({ atMs }) => (atMs / hour).toFixed(1));
    expect(hours).toEqual(["10.6", "11.6", "12.6", "13.6", "14.5"].slice(0, hours.length));
    expect(hours.length).toBeGreaterThanOrEqual(4);
  });
});

describe("parseRetention", () => {
  test.each<readonly [string, string | number | undefined, Retention | undefined]>([
    ["periodic", undefined, { mode: "periodic", ms: 3_600_000 }],
    ["periodic", 0, undefined],
    ["periodic", "0", undefined],
    ["periodic", "0s", undefined],
    ["periodic", 2, { mode: "periodic", ms: 7_200_000 }],
    ["periodic", "24", { mode: "periodic", ms: 86_400_000 }],
    ["periodic", "10m", { mode: "periodic", ms: 600_000 }],
    ["periodic", "1h30m", { mode: "periodic", ms: 5_400_000 }],
    ["periodic", "1.5s", { mode: "periodic", ms: 1_500 }],
    ["periodic", "250ms", { mode: "periodic", ms: 250 }],
    ["periodic", "5000us", { mode: "periodic", ms: 5 }],
    ["revision", 1_000, { mode: "revision", revisions: 1_000 }],
    ["revision", "1000", { mode: "revision", revisions: 1_000 }],
    ["revision", 0, undefined],
  ])("%s %s", (mode, retention, parsed) => {
    expect(parseRetention(mode, retention)).toEqual(parsed);
  });

  test.each<readonly [string, string | number | undefined]>([
    ["hourly", 1],
    ["constructor", 1],
    ["periodic", -1],
    ["periodic", 1.5],
    ["periodic", Number.NaN],
    ["periodic", ""],
    ["periodic", "-1h"],
    ["periodic", "1 h"],
    ["periodic", "1d"],
    ["periodic", "10" + "0".repeat(20)],
    ["periodic", "1e9h"],
    ["periodic", "9999999h"],
    ["periodic", "1ns"],
    ["revision", undefined],
    ["revision", "10m"],
    ["revision", 0.5],
    ["revision", -5],
    ["revision", "99999999999999999"],
  ])("%s %s is BAD_CONFIG", (mode, retention) => {
    expect(() => parseRetention(mode, retention)).toThrow(expect.objectContaining({ code: "BAD_CONFIG" }));
  });
});

describe("a cluster with auto-compaction", () => {
  test("compacts exactly the history older than its period on every member, whichever leads", async () => {
    const server = { autoCompactionRetention: "10s" };
    const { cluster, world } = await new ScriptedCluster(311, { server }).ready();
    const put = async (): Promise<void> => {
      const request = { kind: "put", key: encodeUtf8("a"), value: encodeUtf8("v") } as const;
      await world.settle(cluster.server(cluster.leader!)!.handle(request, { timeoutMs: 5_000 }));
    };
    const compactRevisions = (): number[] =>
      cluster.names.map((name) => cluster.server(name)!.metricSources().raftHost.machine.compactRevision);
    for (let second = 0; second < 60; second++) {
      if (second === 25) {
        cluster.transferLeadership();
        await world.runFor(200);
      }
      await put();
      await world.runFor(1_000);
    }
    // Every member is at the latest compaction, which is between 10 s and two periods plus one sample old.
    expect(new Set(compactRevisions()).size).toBe(1);
    expect(compactRevisions()[0]).toBeGreaterThan(61 - 23);
    expect(compactRevisions()[0]).toBeLessThanOrEqual(61 - 10);
  });

  test("does not compact with a retention of 0", async () => {
    const server = {
      autoCompactionMode: "revision",
      autoCompactionRetention: 0,
      autoCompactionIntervalMs: 100,
    } as const;
    const { cluster, world } = await new ScriptedCluster(312, { nodes: 1, server }).ready();
    for (let i = 0; i < 20; i++) {
      const request = { kind: "put", key: encodeUtf8("a"), value: encodeUtf8("v") } as const;
      await world.settle(cluster.server("n1")!.handle(request, { timeoutMs: 5_000 }));
    }
    await world.runFor(5_000);
    expect(cluster.server("n1")!.metricSources().raftHost.machine.compactRevision).toBe(-1);
  });
});
