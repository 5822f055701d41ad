/**
 * What a client does while the quorum is lost for longer than a TTL, and afterwards
 * (docs/internals/design/locks.md#after-an-outage).
 */
import { once } from "node:events";
import { describe, expect, test, vi } from "vitest";
import { withLock } from "../../../src/index.ts";
import { Stage } from "../../support/lock-member.ts";

const nothing = (): void => {};

async function open() {
  const stage = await Stage.open(141);
  const { client } = await stage.client();
  const down = stage.cluster.names.slice(1);
  return {
    stage,
    client,
    warn: vi.spyOn(client.host, "warn").mockImplementation(nothing),
    loseQuorum(): void {
      for (const name of down) stage.cluster.kill(name, "process");
    },
    restoreQuorum(): void {
      for (const name of down) stage.cluster.start(name);
    },
  };
}

test("keep-alives wait in their member for a leader, and do not poll", async () => {
  const { stage, client, loseQuorum, restoreQuorum } = await open();
  const { id } = await stage.settle(client.lease.grant(600));
  loseQuorum();
  await stage.world.runFor(5_000);
  const server = stage.cluster.server(stage.cluster.names[0]!)!;
  const channel = server.channel();
  const eventsOfOneSecond = async (): Promise<number> => {
    const before = stage.world.clock.events;
    await stage.world.runFor(1_000);
    return stage.world.clock.events - before;
  };
  const idle = await eventsOfOneSecond();
  const keepAlive = () => channel.call({ kind: "leaseKeepAlive", id }, { timeoutMs: 7_000 });
  const renewals = Promise.all(Array.from({ length: 200 }, keepAlive));
  await stage.world.runFor(100);
  expect(await eventsOfOneSecond()).toBeLessThan(idle + 200);
  restoreQuorum();
  while (server.leader().member === undefined) await stage.world.runFor(10);
  const electedAt = stage.now;
  for (const { result } of await stage.settle(renewals)) expect(result.ttl).toBe(600);
  expect(stage.now - electedAt).toBeLessThan(200);
});

describe("the leases of locks", () => {
  /** Each lock has a holder and a waiter, and both lose their sessions. */
  async function loseLocks(locks: number) {
    const scene = await open();
    const { stage, client } = scene;
    const job = ({ signal }: { readonly signal: AbortSignal }): Promise<unknown> => once(signal, "abort");
    for (let i = 0; i < 2 * locks; i++) withLock(client, `jobs/${i >> 1}`, job, { timeoutMs: 12_000 }).catch(nothing);
    await stage.world.runFor(1_000);
    const keys = async (): Promise<number> => (await stage.settle(client.get("jobs/", { prefix: true }))).count;
    expect(await keys()).toBe(2 * locks);
    scene.loseQuorum();
    await stage.world.runFor(40_000);
    return { ...scene, keys, revokes: vi.spyOn(client.lease, "revoke") };
  }

  test("are revoked when the quorum is back, although the new leader has renewed them", async () => {
    const { stage, warn, keys, restoreQuorum } = await loseLocks(5);
    expect(warn).toHaveBeenCalledWith(expect.stringContaining("was not revoked"), "not revoked", undefined);
    restoreQuorum();
    await stage.world.runFor(4_000);
    expect(await keys()).toBe(0);
  });

  test("are revoked by an idle client after all members were down", async () => {
    const { stage, keys, revokes } = await loseLocks(5);
    stage.cluster.kill(stage.cluster.names[0]!, "process");
    await stage.world.runFor(5_000);
    revokes.mockClear();
    await stage.world.runFor(20_000);
    expect(revokes).not.toHaveBeenCalled();
    for (const name of stage.cluster.names) stage.cluster.start(name);
    await stage.world.runFor(5_000);
    expect(await keys()).toBe(0);
  });

  test("get one revoke at a time, and none after ten minutes", async () => {
    const { stage, revokes } = await loseLocks(5);
    await stage.world.runFor(9 * 60_000);
    expect(new Set(revokes.mock.calls.map(([lease]) => lease)).size).toBe(1);
    await stage.world.runFor(60_000);
    revokes.mockClear();
    await stage.world.runFor(10_000);
    expect(revokes).not.toHaveBeenCalled();
  });

  test("do not delay close(), which ends the retries", async () => {
    const { stage, client, revokes } = await loseLocks(1);
    const startedAt = stage.now;
    await stage.settle(client.close());
    expect(stage.now).toBe(startedAt);
    await stage.world.runFor(1_000);
    revokes.mockClear();
    await stage.world.runFor(10_000);
    expect(revokes).not.toHaveBeenCalled();
  });
});
