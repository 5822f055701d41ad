/**
 * Each maintenance call runs concurrently with each background task. A call succeeds or gets an accurate error, and the
 * member keeps running.
 */
import { promiseHooks } from "node:v8";
import { expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { revision } from "../../../src/base/ids.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { silent } from "../../../src/platform/log.ts";
import { SYSTEM_USER } from "../../../src/protocol/identity.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { Server } from "../../../src/server/server.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const ask = (server: Server, request: Request) => server.handle(request, { timeoutMs: 30_000 });
const ALL = { kind: "range", key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0), serializable: true } as const;

/** Reads a whole backup, and pauses between its parts. */
async function backup(server: Server, pauseMs: number, story: ScriptedCluster): Promise<void> {
  let { result } = await ask(server, { kind: "snapshot" });
  for (let part = 1; result.kind === "snapshot" && !result.isLast; part++) {
    await sleep(story.world.clock, pauseMs);
    ({ result } = await ask(server, { kind: "snapshot", session: result.session, part }));
  }
}

const CALLS: Readonly<Record<string, (server: Server, story: ScriptedCluster) => Promise<unknown>>> = {
  defrag: (server) => server.reclaim(SYSTEM_USER),
  backup: (server, story) => backup(server, 0, story),
  "slow backup": (server, story) => backup(server, 200, story),
  hashKv: (server) => ask(server, { kind: "hashKv" }),
  range: (server) => ask(server, ALL),
  compaction: (server) =>
    ask(server, { kind: "compact", revision: revision(server.status().revision), physical: true }),
  status: (server) => ask(server, { kind: "status" }),
  alarms: (server) => ask(server, { kind: "alarm", action: "get" }),
};

/** More promises than this in one event are a loop that never yields to the event loop. */
const PROMISES_MAX = 100_000;

class Maintenance extends ScriptedCluster {
  readonly warnings: string[];
  /** The error codes of the calls. */
  readonly errors = new Set<string>();

  constructor(seed: number) {
    const warnings: string[] = [];
    const log = { ...silent, warn: (_: object, text: string) => void warnings.push(text) };
    super(seed, { log, server: { trailingEntries: 10, trailingBytes: 2_000 } }, { syncMs: [2, 6] });
    this.warnings = warnings;
  }

  /** Writes large values. After a compaction, most are dead, and the others have to move out of their segments. */
  async fill(): Promise<void> {
    const leader = this.cluster.server(this.cluster.leader!)!;
    const put = (key: string) => ask(leader, { kind: "put", key: encodeUtf8(key), value: new Uint8Array(2_000) });
    for (let i = 0; i < 40; i++) await this.settle(Promise.all([put(`kept/${i}`), put("a"), put("a"), put("a")]));
  }

  compact(): Promise<unknown> {
    return CALLS.compaction!(this.cluster.server(this.cluster.leader!)!, this);
  }

  /** Makes a follower miss this many entries that it needs a snapshot. It is down afterwards. */
  async leaveBehind(): Promise<string> {
    const name = this.followers[0]!;
    await this.fill();
    await this.settle(this.compact());
    await this.world.runFor(100);
    this.cluster.kill(name, "process");
    await this.fill();
    await this.world.runFor(3_000);
    return name;
  }

  /** Sends each call to the member again and again until the job is done. Then waits for the calls in flight. */
  async cross(name: string, isDone: () => boolean): Promise<void> {
    const { world, cluster } = this;
    const server = cluster.server(name)!;
    let promises = 0;
    const stopHook = promiseHooks.onInit(() => {
      if (++promises !== PROMISES_MAX) return;
      // No timeout could end such a loop, but the end of its member does.
      this.errors.add("a loop that never yields");
      server.kill();
    });
    onTestFinished(() => void stopHook());
    let running = 0;
    for (const call of Object.values(CALLS)) {
      running += 1;
      void (async () => {
        do {
          await call(server, this).catch((error) => this.errors.add(StoreError.is(error) ? error.code : String(error)));
          await sleep(world.clock, 2);
        } while (!isDone() && server.isRunning);
        running -= 1;
      })();
    }
    const hasEnded = await world.until(() => {
      promises = 0;
      return running === 0;
    }, 60_000);
    // A compaction may be at the revision of an earlier one.
    this.errors.delete("COMPACTED");
    expect(hasEnded && isDone(), [...this.errors].join()).toBe(true);
    expect(this.warnings).toEqual([]);
  }

  async started(name: string): Promise<Server> {
    this.cluster.start(name);
    expect(await this.world.until(() => this.cluster.server(name) !== undefined, 10_000)).toBe(true);
    return this.cluster.server(name)!;
  }
}

test.each([1, 2])("while the member installs a snapshot (seed %i)", async (seed) => {
  const story = await new Maintenance(seed).ready();
  const name = await story.leaveBehind();
  const server = await story.started(name);
  await story.cross(name, () => server.metricSources().status.snapshotsInstalled > 0);
  // The first calls came before the member knew its leader.
  story.errors.delete("LEADER_CHANGED");
  expect([...story.errors]).toEqual(["UNAVAILABLE"]);
  await story.settle(Promise.all([CALLS.defrag!(server, story), CALLS.backup!(server, story)]));
});

test("while the member sends a snapshot", async () => {
  const story = await new Maintenance(3).ready();
  const follower = await story.started(await story.leaveBehind());
  await story.cross(story.cluster.leader!, () => follower.metricSources().status.snapshotsInstalled > 0);
  expect([...story.errors]).toEqual([]);
});

test("while the member flushes, compacts, moves values and removes segments", async () => {
  const story = await new Maintenance(4).ready();
  await story.fill();
  const end = story.now + 1_500;
  await story.cross(story.followers[0]!, () => story.now > end);
  expect([...story.errors]).toEqual([]);
});

test.each([0, 30, 300])("while the member closes, %i ms after the first calls", async (afterMs) => {
  const story = await new Maintenance(5).ready();
  await story.fill();
  const name = story.followers[0]!;
  const server = story.cluster.server(name)!;
  let closed: Promise<void> | undefined;
  story.world.clock.after(afterMs, () => {
    closed = server.close();
  });
  await story.cross(name, () => !server.isRunning);
  await story.settle(closed!);
  expect([...story.errors]).toEqual(["STOPPED"]);
});
