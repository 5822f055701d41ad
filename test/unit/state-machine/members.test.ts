/** Which members may be added, updated and removed, decided from replicated state alone (etcd-semantics 7.1). */
import { describe, expect, test } from "vitest";
import { type MemberId, memberId } from "../../../src/base/ids.ts";
import type { Member as Listed } from "../../../src/protocol/key-value.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { memberRecords } from "../../../src/state-machine/state-machine.ts";
import { Member, MemoryState } from "../../support/state.ts";

const [A, B, C, BIG] = [memberId(0xan), memberId(0xbn), memberId(0xcn), memberId(0xffff_ffff_ffff_fff0n)] as const;
const url = (id: MemberId): string => `ws://peer-${id}`;
const listed = (id: MemberId, more: Partial<Listed> = {}): Listed => ({
  id,
  name: `n${id}`,
  peerUrls: [url(id)],
  clientUrls: [],
  isLearner: false,
  ...more,
});
const add = (id: MemberId, more: object = {}): Command => ({
  kind: "memberAdd",
  id,
  name: "",
  peerUrls: [url(id)],
  clientUrls: [],
  isLearner: false,
  ...more,
});
const remove = (id: MemberId): Command => ({ kind: "memberRemove", id });
const promote = (id: MemberId): Command => ({ kind: "memberPromote", id });
const update = (id: MemberId, ...peerUrls: string[]): Command => ({ kind: "memberUpdate", id, peerUrls });

/** A static cluster of A and B. */
function cluster(): Member {
  const state = new MemoryState();
  for (const [key, value] of memberRecords([listed(A), listed(B)])) state.write(key, value);
  return new Member(state);
}

function run(member: Member, ...commands: Command[]): unknown {
  let last: unknown;
  for (const command of commands) {
    const { outcome } = member.apply(command);
    last = outcome.ok ? outcome.result : outcome.error.code;
  }
  return last;
}
const ids = (member: Member): readonly MemberId[] => member.machine.members().map(({ id }) => id);

describe("membership", () => {
  test("a new member is listed, with an empty name until it starts", () => {
    const member = cluster();
    expect(run(member, add(C))).toEqual({
      kind: "members",
      member: listed(C, { name: "" }),
      members: [listed(A), listed(B), listed(C, { name: "" })],
    });
  });

  test("members are sorted by unsigned id", () => {
    const member = cluster();
    run(member, add(BIG), add(memberId(1n)));
    expect(ids(member)).toEqual([1n, A, B, BIG]);
  });

  test("publishing sets name and URLs, and is ignored for a non-member", () => {
    const member = cluster();
    run(member, add(C), { kind: "memberPublish", id: C, name: "third", clientUrls: ["ws://c"] });
    expect(member.machine.members()[2]).toEqual(listed(C, { name: "third", clientUrls: ["ws://c"] }));
    const before = member.machine.members();
    expect(run(member, { kind: "memberPublish", id: BIG, name: "x", clientUrls: [] })).toMatchObject({
      kind: "members",
    });
    expect(member.machine.members()).toEqual(before);
  });

  test("a learner is promoted once", () => {
    const member = cluster();
    run(member, add(C, { isLearner: true }));
    expect(member.machine.members()[2]!.isLearner).toBe(true);
    expect(run(member, promote(C))).toMatchObject({ kind: "members" });
    expect(member.machine.members()[2]!.isLearner).toBe(false);
    expect(run(member, promote(C))).toBe("MEMBER_NOT_LEARNER");
  });

  test("peer URLs can be updated, also to the member's current ones", () => {
    const member = cluster();
    expect(run(member, update(A, "ws://new", url(A)))).toMatchObject({ kind: "members" });
    expect(member.machine.members()[0]!.peerUrls).toEqual(["ws://new", url(A)]);
    // The old URL is free again.
    expect(run(member, update(A, "ws://new"), add(C, { peerUrls: [url(A)] }))).toMatchObject({ kind: "members" });
  });

  test("a removed member can never be added again", () => {
    const member = cluster();
    run(member, remove(B));
    expect(ids(member)).toEqual([A]);
    expect([...member.machine.removedMembers]).toEqual([B]);
    expect(run(member, add(B))).toBe("MEMBER_NOT_FOUND");
    member.reload();
    expect([ids(member), [...member.machine.removedMembers]]).toEqual([[A], [B]]);
    expect(run(member, add(B))).toBe("MEMBER_NOT_FOUND");
    // Another member may reuse its URL.
    expect(run(member, add(C, { peerUrls: [url(B)] }))).toMatchObject({ kind: "members" });
  });

  test("survives a restart", () => {
    const member = cluster();
    run(member, add(C, { isLearner: true }), update(A, "ws://new"));
    const before = member.machine.members();
    member.reload();
    expect(member.machine.members()).toEqual(before);
  });
});

describe("a veto gives its reason and changes nothing", () => {
  const learner = (id: MemberId): Command => add(id, { isLearner: true });
  const LEARNERS = Array.from({ length: 16 }, (_, i) => learner(memberId(0x1000 + i)));
  const cases: readonly (readonly [string, readonly Command[], Command, string, string])[] = [
    ["adding who was removed", [remove(B)], add(B), "MEMBER_NOT_FOUND", "etcdserver: member not found"],
    ["adding who is there", [], add(B), "MEMBER_EXISTS", "etcdserver: member ID already exist"],
    [
      "adding who is there, with a used address",
      [],
      add(B, { peerUrls: [url(A)] }),
      "MEMBER_EXISTS",
      "etcdserver: member ID already exist",
    ],
    [
      "adding with a used address",
      [],
      add(C, { peerUrls: ["ws://x", url(A)] }),
      "PEER_URL_EXISTS",
      "etcdserver: Peer URLs already exists",
    ],
    [
      "a used address before one learner too many",
      LEARNERS,
      add(BIG, { peerUrls: [url(A)], isLearner: true }),
      "PEER_URL_EXISTS",
      "etcdserver: Peer URLs already exists",
    ],
    ["a 17th learner", LEARNERS, learner(BIG), "TOO_MANY_LEARNERS", "etcdserver: too many learner members in cluster"],
    ["removing an unknown member", [], remove(C), "MEMBER_NOT_FOUND", "etcdserver: member not found"],
    ["removing twice", [remove(B)], remove(B), "MEMBER_NOT_FOUND", "etcdserver: member not found"],
    ["changing an unknown member", [], update(C, url(A)), "MEMBER_NOT_FOUND", "etcdserver: member not found"],
    ["changing to a used address", [], update(B, url(A)), "PEER_URL_EXISTS", "etcdserver: Peer URLs already exists"],
    ["promoting an unknown member", [], promote(C), "MEMBER_NOT_FOUND", "etcdserver: member not found"],
    ["promoting a voter", [], promote(B), "MEMBER_NOT_LEARNER", "etcdserver: can only promote a learner member"],
  ];
  test.each(cases)("%s", (_name, before, command, code, message) => {
    const member = cluster();
    run(member, ...before);
    const { revision } = member.machine;
    const members = member.machine.members();
    const records = [...member.state.copy().records].filter(([name]) => name.charCodeAt(0) === 3);
    const { outcome } = member.apply(command);
    expect(outcome).toMatchObject({ ok: false, error: { code, message, outcome: "rejected" } });
    expect(member.machine.members()).toEqual(members);
    expect([...member.state.records].filter(([name]) => name.charCodeAt(0) === 3)).toEqual(records);
    expect(member.machine.revision).toBe(revision);
  });

  test("a voter beside a learner is fine, and so is a learner after a promotion", () => {
    const member = cluster();
    expect(run(member, learner(C), add(BIG), promote(C), learner(memberId(1n)))).toMatchObject({ kind: "members" });
  });

  test("both vetoes and changes update the state hash, but not the revision", () => {
    const member = cluster();
    const hashes = new Set([member.machine.stateHash]);
    for (const command of [add(B), add(C), remove(C), remove(C)]) {
      member.apply(command);
      hashes.add(member.machine.stateHash);
    }
    expect(hashes.size).toBe(5);
    expect(member.machine.revision).toBe(1);
  });
});

test("a swap promotes and removes at once, and changes nothing if a part of it is rejected", () => {
  const member = cluster();
  const swap = (voters: MemberId[], promote: MemberId | MemberId[], remove: MemberId | MemberId[]): unknown =>
    run(member, { kind: "memberReconfigure", voters, promote: [promote].flat(), remove: [remove].flat() });
  run(member, add(C, { isLearner: true }));
  expect(swap([A], C, B)).toBe("MEMBER_NOT_FOUND");
  expect(swap([A, B], C, BIG)).toBe("MEMBER_NOT_FOUND");
  expect(swap([A, B], C, [B, BIG])).toBe("MEMBER_NOT_FOUND");
  expect(swap([A, B], [C, A], B)).toBe("MEMBER_NOT_LEARNER");
  expect(swap([A, B], C, B)).toMatchObject({ members: [listed(A), listed(C, { name: "" })] });
});
