/** Leader routing: which calls go directly to the leader, and how the client tracks who leads. */
import { describe, expect, test } from "vitest";
import { leaseId, revision } from "../../../src/base/ids.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { Response } from "../../../src/protocol/responses.ts";
import { defaultResponse, type Member, responseOf, Script } from "./scripted.ts";

const LEASE = leaseId(7n);

/** The kinds of the calls that each member has received since the last check. */
function takeCallKinds({ members }: Script): string[] {
  return members.map(({ calls }) =>
    calls
      .splice(0)
      .map(({ request }) => request.kind)
      .join(" "),
  );
}

async function following(leader: number | undefined, term = 5): Promise<Script> {
  const script = await Script.open(3);
  for (const member of script.members) member.follows(leader, term);
  return script;
}

/** Makes one call to any member, and a second that finds the leader connected. */
async function warm(script: Script): Promise<void> {
  await script.settle(script.client.put("a", "1"));
  await script.settle(script.client.put("a", "2"));
  takeCallKinds(script);
}

describe("preferLeader", () => {
  test("the first call goes to any member, and dials no other", async () => {
    const script = await following(3);
    await script.settle(script.client.put("a", "1"));
    expect(script.dialed).toEqual([1]);
    expect(takeCallKinds(script)).toEqual(["put", "", ""]);
  });

  test("later calls all go to the leader, so the client reads its own writes", async () => {
    const script = await following(3);
    await warm(script);
    const { client } = script;
    await script.settle(client.put("a", "3"));
    await script.settle(client.get("a"));
    await script.settle(client.get("a", { serializable: true }));
    expect(takeCallKinds(script)).toEqual(["", "", "put range range"]);
  });

  test("keep-alives and grants switch to the leader; lists and serializable reads do not", async () => {
    const script = await following(2);
    for (const member of script.members) member.respond = (request) => Promise.resolve(anyAnswer(request, member));
    const { client } = script;
    for (let i = 0; i < 2; i++) {
      await script.settle(client.get("a", { serializable: true }));
      await script.settle(client.lease.list());
      await script.settle(client.members.list({ linearizable: false }));
    }
    expect(script.dialed).toEqual([1]);
    await script.settle(client.lease.grant(10));
    await script.settle(client.lease.keepAliveOnce(LEASE));
    await script.settle(client.lease.keepAliveOnce(LEASE));
    const quiet = "range leaseList memberList range leaseList memberList";
    expect(takeCallKinds(script)).toEqual([`${quiet} leaseGrant`, "leaseKeepAlive leaseKeepAlive", ""]);
  });

  test("false: every call stays with the member first reached", async () => {
    const script = await Script.open(3, { preferLeader: false });
    for (const member of script.members) member.follows(3, 5);
    await warm(script);
    await script.settle(script.client.put("a", "3"));
    expect(takeCallKinds(script)).toEqual(["put", "", ""]);
    expect(script.dialed).toEqual([1]);
  });

  test("relies on forwarding if the leader is not among the endpoints", async () => {
    const script = await following(9);
    await warm(script);
    await script.settle(script.client.put("a", "3"));
    expect(takeCallKinds(script)).toEqual(["put", "", ""]);
    // Each member was dialed once to learn its id.
    expect([...script.dialed].sort()).toEqual([1, 2, 3]);
  });

  test("switches to a new leader as soon as one member reports it", async () => {
    const script = await following(3);
    await warm(script);
    script.member(1).follows(2, 6);
    await script.settle(script.client.put("a", "3"));
    await script.settle(script.client.put("a", "4"));
    expect(takeCallKinds(script)).toEqual(["", "put put", ""]);
    // The old leader may hang with calls pending.
    expect(script.members.map(({ suspected }) => suspected)).toEqual([0, 0, 1]);
  });

  test("ignores reports from an older term, and from a member that lost its leader", async () => {
    const script = await following(3);
    await warm(script);
    script.member(1).follows(1, 4);
    script.member(2).follows(undefined, 5);
    await script.settle(script.client.put("a", "3"));
    expect(takeCallKinds(script)).toEqual(["", "", "put"]);
  });

  test("does not flap between two members that name each other in different terms", async () => {
    const script = await Script.open(3);
    script.member(1).follows(2, 5);
    script.member(2).follows(1, 6);
    script.member(3).follows(1, 6);
    await warm(script);
    for (let i = 0; i < 5; i++) await script.settle(script.client.put("a", `${i}`));
    expect(takeCallKinds(script)).toEqual(["put put put put put", "", ""]);
  });

  test("does not return to a leader that reported stepping down", async () => {
    const script = await following(3);
    await warm(script);
    script.member(3).rejects("NO_LEADER");
    await script.settle(script.client.get("a"));
    script.member(3).follows(undefined, 5);
    await script.world.runFor(10_001);
    await script.settle(script.client.put("a", "3"));
    expect(takeCallKinds(script)).toEqual(["range put", "", "range"]);
  });

  test("when the leader dies, calls go to a connected member at once, then to the new leader", async () => {
    const script = await following(3);
    await warm(script);
    script.member(3).dies();
    await script.settle(script.client.put("a", "3"));
    expect(takeCallKinds(script)).toEqual(["put", "", ""]);
    script.member(1).follows(2, 6);
    await script.settle(script.client.put("a", "4"));
    expect(takeCallKinds(script)).toEqual(["", "put", ""]);
  });

  test("avoids a failing leader for a while, then tries it again", async () => {
    const script = await following(3);
    await warm(script);
    script.member(3).rejects("NO_LEADER");
    await script.settle(script.client.get("a"));
    script.member(3).respond = (request) => Promise.resolve(defaultResponse(request, 3));
    await script.settle(script.client.put("a", "4"));
    // A duplicate report changes nothing.
    script.member(1).follows(3, 5);
    await script.settle(script.client.put("a", "4"));
    expect(takeCallKinds(script)).toEqual(["range put put", "", "range"]);
    await script.world.runFor(10_001);
    await script.settle(script.client.put("a", "5"));
    expect(takeCallKinds(script)).toEqual(["", "", "put"]);
  });

  test("returns to a leader that is still connected, without dialing another member", async () => {
    const script = await following(1);
    await warm(script);
    script.member(1).rejects("NO_LEADER");
    await script.settle(script.client.get("a"));
    script.member(1).respond = (request) => Promise.resolve(defaultResponse(request, 1));
    await script.world.runFor(10_001);
    await script.settle(script.client.put("a", "4"));
    expect(takeCallKinds(script)).toEqual(["range put", "range", ""]);
    expect(script.dialed).toEqual([1, 2]);
  });

  test("an unreachable leader delays no call, and is redialed later", async () => {
    const script = await following(3);
    script.member(3).refusesConnections();
    await warm(script);
    for (let i = 0; i < 3; i++) await script.settle(script.client.put("a", `${i}`));
    expect(takeCallKinds(script)).toEqual(["put put put", "", ""]);
    expect(script.dialed.filter((id) => id === 3)).toHaveLength(1);
    script.member(3).dialed = async () => {};
    await script.world.runFor(10_001);
    await script.settle(script.client.put("a", "5"));
    await script.settle(script.client.put("a", "6"));
    expect(takeCallKinds(script)).toEqual(["put", "", "put"]);
  });

  test("a closed client stops looking for the leader, even with dials pending", async () => {
    const script = await following(3);
    let open!: () => void;
    script.member(3).dialed = () =>
      new Promise((resolve) => {
        open = resolve;
      });
    await script.settle(script.client.put("a", "1"));
    await script.settle(script.client.put("a", "2"));
    await script.client.close();
    open();
    await script.world.runFor(10);
    expect(script.members.map((member) => member.open.size)).toEqual([0, 0, 0]);
  });
});

function anyAnswer(request: Request, { id }: Member): Response {
  switch (request.kind) {
    case "leaseGrant":
      return responseOf({ kind: "leaseGrant", revision: revision(5), id: LEASE, ttl: 10 }, id);
    case "leaseKeepAlive":
      return responseOf({ kind: "leaseKeepAlive", id: LEASE, ttl: 10 }, id);
    case "leaseList":
      return responseOf({ kind: "leaseList", leases: [] }, id);
    case "memberList":
      return responseOf({ kind: "members", members: [] }, id);
    default:
      return defaultResponse(request, id);
  }
}
