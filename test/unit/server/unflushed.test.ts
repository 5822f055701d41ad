/**
 * Applied but unflushed changes are held in memory. That memory is bounded, whatever fills it, and every wait for a
 * flush ends.
 *
 * @module-tag slow
 */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { PutRequest, Request } from "../../../src/protocol/requests.ts";
import type { Response } from "../../../src/protocol/responses.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import type { Server } from "../../../src/server/server.ts";
import type { SimulatedWorld } from "../../../src/testing/index.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const put = (key: string, bytes: number): PutRequest => ({
  kind: "put",
  key: encodeUtf8(key),
  value: new Uint8Array(bytes),
});

class Rig {
  readonly world: SimulatedWorld;
  readonly server: Server;

  private constructor(world: SimulatedWorld, server: Server) {
    this.world = world;
    this.server = server;
  }

  static async open(options: Partial<ServerOptions>): Promise<Rig> {
    const { cluster, world } = await new ScriptedCluster(1, { nodes: 1, server: options }, { syncMs: [2, 5] }).ready();
    return new Rig(world, cluster.server("n1")!);
  }

  handle(request: Request): Promise<Response> {
    return this.server.handle(request, { timeoutMs: 600_000 });
  }

  ask(request: Request): Promise<Response> {
    return this.world.settle(this.handle(request));
  }

  /** Puts the same keys repeatedly. Returns the last revision. */
  async rounds(keys: number, rounds: number): Promise<number> {
    const success = Array.from({ length: keys }, (_, i) => put(`k${i}`, 1));
    for (let i = 0; i < rounds; i++) await this.ask({ kind: "txn", compare: [], success, failure: [] });
    return (await this.ask(put("last", 1))).header.revision;
  }

  /** Runs all requests. Returns the peak of unflushed bytes meanwhile. */
  async mostUnflushed(requests: readonly Request[]): Promise<number> {
    let responded = 0;
    for (const request of requests) void this.handle(request).then(() => responded++);
    let most = 0;
    const look = (): boolean => {
      most = Math.max(most, this.server.metricSources().counts.stateUnflushedBytes);
      return responded === requests.length;
    };
    expect(await this.world.until(look, 600_000)).toBe(true);
    return most;
  }
}

describe("a compaction", () => {
  test("of many revisions waits for the flush of what it dropped", async () => {
    const flushBytes = 64 << 10;
    const rig = await Rig.open({ flushBytes });
    // 40,000 records, 3 MB of deletions.
    const revision = await rig.rounds(100, 400);
    const most = await rig.mostUnflushed([{ kind: "compact", revision, physical: true }]);
    // One flush is in flight, one is being buffered, and a compaction step runs to its end.
    expect(most).toBeGreaterThan(flushBytes);
    expect(most).toBeLessThan(4 * flushBytes);
  });

  test("that is physical responds once all dropped records are gone from the disk", async () => {
    const rig = await Rig.open({ flushIntervalMs: 60_000 });
    let revision = 0;
    for (let i = 0; i < 50; i++) revision = (await rig.ask(put("k", 1_000))).header.revision;
    // The records must be on disk, or dropping them would need no write.
    await rig.world.runFor(61_000);
    const before = rig.server.metricSources().counts.dbSizeInUseBytes;
    await rig.ask({ kind: "compact", revision, physical: true });
    expect(rig.server.metricSources().counts.dbSizeInUseBytes).toBeLessThan(before - 49 * 1_000);
  });

  test("that is physical fails if a close interrupts it", async () => {
    const rig = await Rig.open({ flushBytes: 64 << 10 });
    const revision = await rig.rounds(100, 200);
    const compaction = rig.handle({ kind: "compact", revision, physical: true }).catch((error: unknown) => error);
    expect(
      await rig.world.until(() => rig.server.metricSources().raftHost.machine.compactRevision === revision, 60_000),
    ).toBe(true);
    const closed = rig.server.close();
    expect(await rig.world.settle(compaction)).toMatchObject({ code: "STOPPED", outcome: "applied" });
    await rig.world.settle(closed);
  });
});

describe("writes that come faster than they are flushed", () => {
  test("wait for the flush", async () => {
    const flushBytes = 4 << 10;
    const valueBytes = 2 << 10;
    const rig = await Rig.open({ flushBytes });
    // All in one batch of the log. It is applied in a few event loop iterations, but a flush takes milliseconds.
    const most = await rig.mostUnflushed(Array.from({ length: 1_000 }, (_, i) => put(`k${i}`, valueBytes)));
    expect(most).toBeGreaterThan(4 * flushBytes);
    expect(most).toBeLessThan(8 * flushBytes + 2 * valueBytes);
  });

  test("continue once a single entry above the whole limit is flushed", async () => {
    const rig = await Rig.open({ flushBytes: 1_000, flushIntervalMs: 3_600_000 });
    expect(await rig.mostUnflushed([100_000, 10, 10].map((bytes, i) => put(`k${i}`, bytes)))).toBeGreaterThan(100_000);
  });

  test.each<[string, (revision: number) => Request]>([
    ["a compaction", (revision) => ({ kind: "compact", revision, physical: true })],
    ["a snapshot", () => ({ kind: "snapshot" })],
  ])("do not starve %s", async (_what, request) => {
    const rig = await Rig.open({ flushBytes: 16 << 10 });
    const { world, server } = rig;
    let [going, done, responded] = [true, 0, false];
    const load = async (key: string): Promise<void> => {
      for (; going; done++) await rig.handle(put(key, 1_000));
    };
    const loads = Array.from({ length: 200 }, (_, i) => load(`k${i}`));
    expect(await world.until(() => done > 2_000, 60_000)).toBe(true);
    const before = done;
    void rig.handle(request(server.metricSources().raftHost.machine.revision)).then(() => {
      responded = true;
    });
    expect(await world.until(() => responded || done - before > 20_000, 60_000)).toBe(true);
    expect(responded).toBe(true);
    going = false;
    await world.settle(Promise.all(loads));
  });
});
