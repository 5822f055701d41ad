/** What a member proposes by itself takes nothing from the limits for clients, and these limits do not hold it up. */
import { describe, expect, test } from "vitest";
import { EMPTY, encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { NO_CHECKPOINT } from "../../../src/lease/lease.ts";
import { silent } from "../../../src/platform/log.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { ClusterOptions } from "../../../src/testing/index.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const PUT: Request = { kind: "put", key: encodeUtf8("a"), value: EMPTY };

class Story extends ScriptedCluster {
  static open(options: Partial<ClusterOptions>): Promise<Story> {
    return new Story(1, options).ready();
  }

  raftHost(name: string = this.cluster.leader!) {
    return this.cluster.server(name)!.raftHost;
  }

  send(request: Request, name: string = this.cluster.leader!): Promise<unknown> {
    return this.cluster.server(name)!.handle(request, { timeoutMs: 60_000 });
  }

  /** As the leader's own proposals, so that all leases get one deadline whatever the limits are. */
  async grant(count: number, ttl: number): Promise<void> {
    const grant = (i: number) => this.raftHost().propose({ kind: "leaseGrant", id: leaseId(1 + i), ttl }, Infinity);
    await this.settle(Promise.all(Array.from({ length: count }, (_, i) => grant(i))));
  }

  /** Writes through the member, one put at a time, until it has no lease left. */
  async writeDuringExpiry(name: string): Promise<void> {
    while (this.raftHost(name).machine.lessor.size > 0)
      await expect(this.settle(this.send(PUT, name))).resolves.toBeDefined();
  }
}

describe("the expiry of many leases", () => {
  test.each([{ maxPendingProposals: 2 }, { maxPendingBytes: 1_000 }])(
    "gets no write rejected with %o",
    async (server) => {
      const story = await Story.open({ server });
      await story.grant(5_000, 2);
      story.cluster.setLinkFaults({ delayMs: 20 });
      await story.writeDuringExpiry(story.cluster.leader!);
    },
  );

  test("gets no write rejected by a follower that applies slowly", async () => {
    let slow: string | undefined;
    const story = await Story.open({ applyMs: (name) => (name === slow ? 1 : 0) });
    await story.grant(8_000, 2);
    await story.ready();
    slow = story.followers[0]!;
    const { lessor } = story.raftHost().machine;
    await story.world.until(() => lessor.size === 0, 5_000);
    await story.world.runFor(20);
    // More than the backlog at which a member rejects writes.
    expect(story.raftHost(slow).machine.lessor.size).toBeGreaterThan(7_000);
    await story.writeDuringExpiry(slow);
  });

  test("revokes 2,048 leases in each round trip", async () => {
    const story = await Story.open({});
    await story.grant(3 * 2_048, 2);
    story.cluster.setLinkFaults({ delayMs: 50 });
    const { lessor } = story.raftHost().machine;
    await story.world.until(() => lessor.size < 3 * 2_048, 5_000);
    await story.world.runFor(2.5 * 100);
    expect(lessor.size).toBe(0);
  });
});

test("a low maxRequestBytes rejects a client's write, and no checkpoint", async () => {
  const story = await Story.open({ server: { maxRequestBytes: 200, leaseCheckpointIntervalMs: 2_000 } });
  await story.grant(100, 60);
  await story.world.runFor(2_500);
  expect(story.raftHost().machine.lessor.lookup(leaseId(100))!.expiresAt).toBeGreaterThan(NO_CHECKPOINT);
  const large = story.send({ ...PUT, value: new Uint8Array(200) });
  await expect(story.settle(large)).rejects.toMatchObject({ code: "REQUEST_TOO_LARGE" });
});

test("a member warns once a minute while its own proposals keep failing", async () => {
  const warnings: object[] = [];
  const warn = (fields: object, message: string) => void (message.includes("keeps failing") && warnings.push(fields));
  const story = await Story.open({ log: { ...silent, warn } });
  const leader = story.raftHost();
  async function proposeFor(seconds: number, isStalled: boolean): Promise<void> {
    for (const name of story.followers) story.cluster.stallDisk(name, isStalled);
    for (let i = 0; i < seconds; i++) {
      leader.propose({ kind: "compact", revision: 1 }, story.now + 500).catch(() => {});
      await story.world.runFor(1_000);
    }
  }
  await proposeFor(8, true);
  await proposeFor(2, false);
  await proposeFor(8, true);
  expect(warnings).toEqual([]);
  await proposeFor(30, true);
  expect(warnings).toMatchObject([{ command: "compact", error: expect.stringContaining("timed out") }]);
});

test("a member limits its own proposals in flight", async () => {
  const story = await Story.open({});
  const propose = () => story.raftHost().propose({ kind: "compact", revision: 1 }, Infinity);
  await story.world.runFor(1_000);
  for (let i = 0; i < 50_000; i++) propose().catch(() => {});
  await expect(propose()).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS" });
});
