/** Redialing one address in front of several members: when the client redials, and how often. */
import { describe, expect, test } from "vitest";
import type { ClientOptions } from "../../../src/client/client.ts";
import { Member, Script } from "./scripted.ts";

/** A script whose only endpoint leads to `choose(n)` with the nth connection, from 0. */
async function front(choose: (connection: number) => Member): Promise<Script & { readonly dials: () => number }> {
  let dials = 0;
  const dial: ClientOptions["dial"] = () => choose(dials++).connect();
  return Object.assign(await Script.open(1, { dial }), { dials: () => dials });
}

function learner(id: number): Member {
  const member = new Member(id);
  member.rejects("NOT_SUPPORTED_FOR_LEARNER");
  return member;
}

describe("a member that cannot serve the request", () => {
  test("is replaced by another behind the same address, and its connection is closed", async () => {
    const [rejecting, serves] = [learner(1), new Member(2)];
    const script = await front((n) => (n < 4 ? rejecting : serves));
    await script.settle(script.client.put("a", "1"));
    await script.settle(script.client.put("a", "2"));
    expect([rejecting.calls.length, serves.calls.length]).toEqual([1, 2]);
    expect(script.dials()).toBe(5);
  });

  test("is trusted once seven dials reach only it, and then redialed less and less often", async () => {
    const rejecting = learner(1);
    const script = await front(() => rejecting);
    const { error, afterMs } = await script.failure(script.client.put("a", "1"));
    expect(error.code).toBe("NOT_SUPPORTED_FOR_LEARNER");
    expect(afterMs).toBeLessThan(100);
    expect(script.dials()).toBe(8);
    for (let i = 0; i < 600; i++) {
      await script.failure(script.client.put("a", "1"));
      await script.world.runFor(100);
    }
    expect(script.dials()).toBeLessThan(40);
    expect(rejecting.open.size).toBe(1);
  });
});

describe("a member without a leader", () => {
  test("is left after a second or two, even without calls", async () => {
    const [partitioned, serves] = [new Member(1), new Member(2)];
    partitioned.follows(1, 5);
    serves.follows(2, 6);
    const script = await front((n) => (n === 0 ? partitioned : serves));
    await script.settle(script.client.put("a", "1"));
    await script.world.runFor(10_000);
    expect(script.dials()).toBe(1);
    partitioned.follows(undefined, 5);
    await script.world.runFor(2_100);
    await script.settle(script.client.put("a", "2"));
    expect([partitioned.calls.length, serves.calls.length]).toEqual([1, 1]);
  });

  test("is kept through an election", async () => {
    const member = new Member(1);
    member.follows(1, 5);
    const script = await front(() => member);
    await script.settle(script.client.put("a", "1"));
    member.follows(undefined, 6);
    await script.world.runFor(900);
    member.follows(2, 6);
    await script.world.runFor(10_000);
    expect(script.dials()).toBe(1);
  });

  test("is kept if it is alone behind the address, and redialed less and less often", async () => {
    const member = new Member(1);
    member.follows(undefined, 5);
    const script = await front(() => member);
    await script.settle(script.client.put("a", "1"));
    await script.world.runFor(60_000);
    expect(script.dials()).toBeLessThan(40);
    expect(member.open.size).toBe(1);
  });
});
