import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Client } from "../../../src/client/client.ts";
import { op } from "../../../src/client/txn.ts";
import { Election, observeElection } from "../../../src/concurrency/locks/election.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { prefixEnd } from "../../../src/protocol/range.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";

const prefix = encodeUtf8("boss/");

async function candidate(client: Client, ttl = 30): Promise<{ session: Session; election: Election }> {
  const session = await Session.open(client, { ttl });
  return { session, election: new Election(session, "boss") };
}

/** Returns once there are `count` candidates. */
async function waitForCandidates(client: Client, count: number): Promise<void> {
  while ((await client.get("boss/", { prefix: true })).count < count);
}

/** The next `count` observed values. */
async function values(observed: AsyncIterator<{ readonly kv: { text(): string } }>, count: number): Promise<string[]> {
  const all: string[] = [];
  while (all.length < count) {
    const next = await observed.next();
    if (next.done === true) break;
    all.push(next.value.kv.text());
  }
  return all;
}

describe("the election's keys and transactions are etcd's", () => {
  test("for campaign, proclaim, resign and leader, except that a waiter counts the queue and gets a notice", async () => {
    const { client, asked } = await member();
    const a = await candidate(client);
    const b = await candidate(client);
    const others = () => asked().filter((request) => request.kind !== "range" || request.key[0] !== 0x78);
    const before = others().length;
    const queue = { kind: "range", key: prefix, rangeEnd: prefixEnd(prefix) };
    const oldest = { ...queue, limit: 1, sortOrder: "ascend", sortTarget: "create" };
    const stand = ({ election, session }: typeof a, value: string) => ({
      kind: "txn",
      compare: [{ key: election.key, result: "equal", target: "create", createRevision: 0 }],
      success: [
        { kind: "put", key: election.key, value: encodeUtf8(value), lease: session.lease },
        { ...queue, countOnly: true },
      ],
      failure: [{ kind: "range", key: election.key }, oldest],
    });
    const guarded = (op: object) => ({
      kind: "txn",
      compare: [{ key: a.election.key, result: "equal", target: "create", createRevision: 2 }],
      success: [op],
      failure: [],
    });
    await a.election.campaign("a");
    await a.election.proclaim("a2");
    const waiting = b.election.campaign("b");
    while (others().length < before + 4) await client.get("x");
    expect((await a.election.leader()).kv.text()).toBe("a2");
    await a.election.resign();
    await waiting;
    expect(others().slice(before)).toEqual([
      stand(a, "a"),
      guarded({ kind: "put", key: a.election.key, value: encodeUtf8("a2"), lease: a.session.lease }),
      stand(b, "b"),
      expect.objectContaining({ kind: "awaitTurn", name: encodeUtf8("boss"), lease: b.session.lease, token: 4 }),
      oldest,
      guarded({ kind: "deleteRange", key: a.election.key }),
    ]);
    const { kvs } = await client.get("boss/", { prefix: true });
    expect(kvs.map((kv) => [kv.keyText(), kv.text(), kv.createRevision])).toEqual([
      [`boss/${b.session.lease.toString(16)}`, "b", b.election.fencingToken],
    ]);
    expect(b.election.isLeader()).toEqual({
      key: b.election.key,
      result: "equal",
      target: "create",
      createRevision: b.election.fencingToken,
    });
  });

  test("an existing candidate keeps its position and updates its value", async () => {
    const { client } = await member();
    const { session, election } = await candidate(client);
    await client.put(election.key, "from before", { lease: session.lease });
    await election.campaign("now");
    expect(election.fencingToken).toBe(2);
    expect((await election.leader()).kv).toMatchObject({ createRevision: 2, modRevision: 3, version: 2 });
    expect((await election.leader()).kv.text()).toBe("now");
    await election.campaign("again");
    expect((await election.leader()).kv).toMatchObject({ createRevision: 2, version: 3 });
    // An unchanged value causes no write.
    await election.campaign("again");
    expect((await election.leader()).kv).toMatchObject({ createRevision: 2, version: 3 });
  });
});

describe("an election", () => {
  test("has one leader at a time, in campaign order, with increasing fencing tokens", async () => {
    const { client } = await member();
    const observed: string[] = [];
    const controller = new AbortController();
    const observing = (async () => {
      for await (const { kv } of observeElection(client, "boss", { signal: controller.signal }))
        observed.push(kv.text());
    })();
    const tokens: number[] = [];
    for (const name of ["a", "b", "c"]) {
      const { session, election } = await candidate(client);
      await election.campaign(name);
      tokens.push(election.fencingToken!);
      while (observed.at(-1) !== name) await client.get("x");
      expect(await election.resign()).toBe(true);
      expect(await election.resign()).toBe(false);
      await session.close();
    }
    expect(observed).toEqual(["a", "b", "c"]);
    expect(tokens).toEqual([...tokens].sort((x, y) => x - y));
    controller.abort();
    expect(await failure(observing)).toMatchObject({ code: "CANCELLED" });
  });

  test("notifies observers of the first leader and of its proclamations", async () => {
    const { client } = await member();
    const { election } = await candidate(client);
    expect(await failure(election.leader())).toMatchObject({
      code: "ELECTION_NO_LEADER",
      message: "election: no leader",
    });
    const observed = election.observe();
    const first = values(observed, 1);
    await election.campaign("a");
    expect(await first).toEqual(["a"]);
    await election.proclaim("a2");
    await election.proclaim("a3");
    expect(await values(observed, 2)).toEqual(["a2", "a3"]);
    await observed.return();
  });

  test("an observer that missed compacted revisions resumes with the newest value", async () => {
    const stage = await Stage.open(421);
    const { client } = await stage.client();
    const observer = await stage.client();
    const { election } = await stage.settle(candidate(client));
    await stage.settle(election.campaign("0"));
    const observed = observeElection(observer.client, "boss");
    expect(await stage.settle(values(observed, 1))).toEqual(["0"]);
    observer.host.pause();
    stage.world.network.crash("client1");
    for (let i = 1; i <= 5; i++) await stage.settle(election.proclaim(String(i)));
    await stage.settle(client.compact((await stage.settle(client.get("x"))).header.revision));
    observer.host.resume();
    const next = await stage.settle(values(observed, 1));
    expect(next).toEqual(["5"]);
    await stage.settle(observed.return());
  });

  test("a campaign that is cancelled is withdrawn", async () => {
    const { client } = await member();
    const a = await candidate(client);
    const b = await candidate(client);
    await a.election.campaign("a");
    const controller = new AbortController();
    const waiting = failure(b.election.campaign("b", { signal: controller.signal }));
    await waitForCandidates(client, 2);
    controller.abort("enough");
    expect(await waiting).toMatchObject({ code: "CANCELLED", cause: "enough" });
    expect((await client.get("boss/", { prefix: true })).count).toBe(1);
    expect(await failure(b.election.proclaim("b"))).toMatchObject({ code: "ELECTION_NOT_LEADER" });
    expect(await failure(b.election.campaign("b", { timeoutMs: 30 }))).toMatchObject({ code: "DEADLINE_EXCEEDED" });
    expect((await client.get("boss/", { prefix: true })).count).toBe(1);
  });

  test("a leader whose key is deleted loses leadership and is notified", async () => {
    const { client } = await member();
    const { election } = await candidate(client);
    await election.campaign("a");
    await client.delete(election.key);
    expect(await failure(election.proclaim("b"))).toMatchObject({
      code: "ELECTION_NOT_LEADER",
      message: "election: not leader",
      outcome: "rejected",
    });
    expect(election.fencingToken).toBeUndefined();
    expect(() => election.isLeader()).toThrow("election: not leader");
    expect((await client.get("boss/", { prefix: true })).count).toBe(0);
  });

  test("can be resumed by a later process with the same lease", async () => {
    const { client } = await member();
    const { session, election } = await candidate(client);
    await election.campaign("a");
    const resumed = Election.resume(session, "boss", { key: election.key, fencingToken: election.fencingToken! });
    await resumed.proclaim("b");
    expect((await resumed.leader()).kv.text()).toBe("b");
    const stale = Election.resume(session, "boss", { key: election.key, fencingToken: 1 });
    expect(await failure(stale.proclaim("c"))).toMatchObject({ code: "ELECTION_NOT_LEADER" });
    expect(await Election.resume(session, "boss", { key: election.key, fencingToken: 1 }).resign()).toBe(false);
    expect(await resumed.resign()).toBe(true);
  });
});

describe("a candidate whose lease expires", () => {
  test("while it waits does not win, unlike in etcd, where only the next proclaim would fail", async () => {
    const { client } = await member();
    const a = await candidate(client);
    const b = await candidate(client);
    await a.election.campaign("a");
    const waiting = failure(b.election.campaign("b"));
    await waitForCandidates(client, 2);
    await client.lease.revoke(b.session.lease);
    await a.election.resign();
    expect(await waiting).toMatchObject({ code: "SESSION_LOST" });
    expect(b.election.fencingToken).toBeUndefined();
    expect((await client.get("boss/", { prefix: true })).count).toBe(0);
  });

  test("during a pause is replaced as leader, and its late write is fenced off", async () => {
    const stage = await Stage.open(422);
    const one = await stage.client();
    const two = await stage.client();
    const first = await stage.settle(candidate(one.client, 3));
    const second = await stage.settle(candidate(two.client, 3));
    await stage.settle(first.election.campaign("first"));
    const waiting = second.election.campaign("second");
    await stage.world.runFor(100);
    const late = one.client.txn().if(first.election.isLeader()).then(op.put("effect", "first"));
    one.host.pause();
    await stage.settle(waiting);
    expect(second.election.fencingToken).toBeGreaterThan(first.election.fencingToken!);
    one.host.resume();
    expect(await stage.settle(late.commit())).toMatchObject({ succeeded: false });
    expect(await stage.failure(first.election.proclaim("first"))).toMatchObject({ code: "SESSION_LOST" });
  });
});

describe("data is never reported as a leader", () => {
  const refused = (text: string) => ({ code: "INVALID_REQUEST", message: expect.stringContaining(text) });

  test("if it is there first", async () => {
    const { client } = await member();
    const { election, session } = await candidate(client);
    await client.put("boss/last-run", "monday");
    expect(await failure(client.request({ kind: "leader", name: encodeUtf8("boss") }))).toMatchObject(
      refused('"boss/last-run"'),
    );
    await client.put("boss/last-run", "tuesday", { lease: session.lease });
    expect(await failure(election.leader())).toMatchObject(refused('"boss/last-run"'));
    expect(await failure(observeElection(client, "boss").next())).toMatchObject(refused('"boss/last-run"'));
  });

  test.each([true, false])("if it arrives while an observer waits (after a leader: %s)", async (hasLeader) => {
    const { client } = await member();
    const { election } = await candidate(client);
    const observed = observeElection(client, "boss");
    if (hasLeader) {
      await election.campaign("ada");
      expect(await values(observed, 1)).toEqual(["ada"]);
    }
    const next = failure(observed.next());
    await client.get("x");
    await client.put("boss/last-run", "monday");
    await election.resign();
    expect(await next).toMatchObject(refused('"boss/last-run"'));
  });

  test("nor is the leader of an election with a longer name", async () => {
    const { client } = await member();
    const { election, session } = await candidate(client);
    await new Election(session, "boss/eu").campaign("ada");
    expect(await failure(election.leader())).toMatchObject(refused('"boss/eu"'));
  });
});
