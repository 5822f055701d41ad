/** A client revokes a lease and grants its id again, while the leader proposes an entry for the earlier lease. */
import { describe, expect, test } from "vitest";
import { EMPTY, encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import { NO_CHECKPOINT } from "../../../src/lease/lease.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const CHECKPOINT_MS = 4_000;
const DELAY_MS = 40;
/** From before the leader's timer fires until after its entry is applied. */
const OFFSETS_MS = Array.from({ length: 30 }, (_, i) => 10 * i - 100);

class Story extends ScriptedCluster {
  static async open(): Promise<Story> {
    const story = await new Story(1, { server: { leaseCheckpointIntervalMs: CHECKPOINT_MS } }).ready();
    story.cluster.setLinkFaults({ delayMs: DELAY_MS });
    return story;
  }

  send(request: Request, name: string = this.cluster.leader!): Promise<unknown> {
    return this.cluster.server(name)!.handle(request, { timeoutMs: 5_000 });
  }

  /** Sends both requests at once, so that the revoke is not applied when the grant is appended. */
  grantAgain(id: LeaseId, name: string): Promise<unknown> {
    const revoked = this.send({ kind: "leaseRevoke", id }, name).catch((error: unknown) => {
      if (!StoreError.is(error, "LEASE_NOT_FOUND")) throw error;
    });
    return Promise.all([revoked, this.send({ kind: "leaseGrant", id, ttl: 3_600 }, name)]);
  }

  /** Undefined if there is no such lease. */
  checkpointOf(id: LeaseId): number | undefined {
    return this.cluster.server(this.cluster.leader!)!.raftHost.machine.lessor.lookup(id)?.expiresAt;
  }
}

const MEMBERS = [
  { via: "leader", nameOf: (story: Story) => story.cluster.leader! },
  { via: "follower", nameOf: (story: Story) => story.followers[0]! },
];

test.each(MEMBERS)("the new lease does not expire with the earlier one (via the $via)", async ({ nameOf }) => {
  const story = await Story.open();
  for (const [i, offsetMs] of OFFSETS_MS.entries()) {
    const id = leaseId(1 + i);
    await story.settle(story.send({ kind: "leaseGrant", id, ttl: 3 }));
    await story.world.runFor(3_000 + offsetMs);
    await story.settle(story.grantAgain(id, nameOf(story)));
    await story.world.runFor(1_000);
    expect(story.checkpointOf(id), `granted again ${offsetMs} ms after the deadline`).toBeDefined();
    await story.settle(story.send({ kind: "leaseRevoke", id }));
  }
});

test.each(MEMBERS)("the new lease never has the earlier one's checkpoint (via the $via)", async ({ nameOf }) => {
  const story = await Story.open();
  for (const [i, offsetMs] of OFFSETS_MS.entries()) {
    const [id, other] = [leaseId(1 + i), leaseId(101 + i)];
    await story.settle(Promise.all([id, other].map((each) => story.send({ kind: "leaseGrant", id: each, ttl: 60 }))));
    await story.world.runFor(CHECKPOINT_MS + offsetMs);
    await story.settle(story.grantAgain(id, nameOf(story)));
    // A leader that is elected at any of these times would count from the checkpoint.
    for (let ms = 0; ms < 1_000; ms += 10) {
      expect(story.checkpointOf(id), `granted again ${offsetMs} ms after it was due`).toBe(NO_CHECKPOINT);
      await story.world.runFor(10);
    }
    expect(story.checkpointOf(other), "the other lease of the entry").toBeGreaterThan(NO_CHECKPOINT);
    await story.settle(Promise.all([id, other].map((each) => story.send({ kind: "leaseRevoke", id: each }))));
  }
});

describe("a client that always has revokes without effect in flight", () => {
  const other = leaseId(1_000);

  /** Grants `count` leases with a key each, and then the other lease. Sends the revokes until `ms` after that. */
  async function obstruct(story: Story, count: number, ttl: number, ms: number): Promise<void> {
    const ids = Array.from({ length: count }, (_, i) => leaseId(1 + i));
    const forEach = (request: (id: LeaseId) => Request) => Promise.all(ids.map((id) => story.send(request(id))));
    await story.settle(forEach((id) => ({ kind: "leaseGrant", id, ttl })));
    await story.settle(story.send({ kind: "leaseGrant", id: other, ttl }));
    await story.settle(forEach((lease) => ({ kind: "put", key: encodeUtf8(`${lease}`), value: EMPTY, lease })));
    // More often than a round trip, so that they overlap.
    for (const end = story.now + ms; story.now < end; await story.world.runFor(DELAY_MS)) {
      forEach((id) => ({ kind: "leaseRevoke", id, ifEmpty: true })).catch(() => {});
    }
  }

  test("does not keep other leases from expiring", async () => {
    const story = await Story.open();
    // As many as the leader revokes at a time.
    await obstruct(story, 256, 2, 3_000);
    expect(story.checkpointOf(leaseId(1))).toBeDefined();
    expect(story.checkpointOf(other)).toBeUndefined();
  });

  test("does not keep other leases from their checkpoints", async () => {
    const story = await Story.open();
    await obstruct(story, 1, 60, CHECKPOINT_MS + 1_000);
    expect(story.checkpointOf(leaseId(1))).toBe(NO_CHECKPOINT);
    expect(story.checkpointOf(other)).toBeGreaterThan(NO_CHECKPOINT);
  });
});
