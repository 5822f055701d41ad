/** A client revokes a lease and grants its id again, while the leader proposes an entry for the earlier lease. */
import { expect, test } from "vitest";
import { EMPTY, encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import { NO_CHECKPOINT } from "../../../src/lease/lease.ts";
import type { Lessor } from "../../../src/lease/lessor.ts";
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

  get lessor(): Lessor {
    return this.cluster.server(this.cluster.leader!)!.raftHost.machine.lessor;
  }

  /** Undefined if there is no such lease. */
  checkpointOf(id: LeaseId): number | undefined {
    return this.lessor.lookup(id)?.expiresAt;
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

test("a lease with the id of a deleted key's lease does not expire with that one", async () => {
  const story = await Story.open();
  const key = encodeUtf8("session");
  for (const offsetMs of OFFSETS_MS) {
    await story.settle(story.send({ kind: "put", key, value: EMPTY, ttl: 3 }));
    const id = story.lessor.list()[0]!;
    await story.world.runFor(3_000 + offsetMs);
    const again = [story.send({ kind: "deleteRange", key }), story.send({ kind: "leaseGrant", id, ttl: 3_600 })];
    await story.settle(Promise.all(again));
    await story.world.runFor(1_000);
    expect(story.checkpointOf(id), `granted again ${offsetMs} ms after the deadline`).toBeDefined();
    await story.settle(story.send({ kind: "leaseRevoke", id }));
  }
});

test("a stream of revokes does not delay the checkpoints of other leases", async () => {
  const story = await Story.open();
  const [other, ...ids] = Array.from({ length: 100 }, (_, i) => leaseId(1 + i));
  await story.settle(Promise.all([other!, ...ids].map((id) => story.send({ kind: "leaseGrant", id, ttl: 60 }))));
  await story.world.runFor(CHECKPOINT_MS - 500);
  const revokes: Promise<unknown>[] = [];
  // More often than a round trip, so that one is always in flight.
  for (const id of ids.slice(0, 50)) {
    revokes.push(story.send({ kind: "leaseRevoke", id }));
    await story.world.runFor(DELAY_MS / 2);
  }
  expect(story.checkpointOf(other!)).toBeGreaterThan(NO_CHECKPOINT);
  await story.settle(Promise.all(revokes));
});
