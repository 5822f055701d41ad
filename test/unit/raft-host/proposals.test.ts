import { describe, expect, test } from "vitest";
import { logIndex, memberId, term } from "../../../src/base/ids.ts";
import { type Proposal, Proposals } from "../../../src/raft-host/proposals.ts";
import type { Applied } from "../../../src/state-machine/state-machine.ts";
import { bytes, envelopeOf } from "../../support/state.ts";

test("a proposal is pending until it is applied or abandoned, whether appended locally or forwarded", async () => {
  const proposals = new Proposals(1);
  const add = (deadline: number): { ref: number; settled: Promise<unknown>; proposal: Proposal } => {
    const ref = proposals.nextRef++;
    const envelope = { ...envelopeOf({ kind: "put", key: bytes("k"), value: bytes("") }, 1), ref };
    const caller = Promise.withResolvers<Applied>();
    return {
      ref,
      settled: caller.promise,
      proposal: proposals.add({ data: bytes("data"), envelope }, deadline, caller),
    };
  };
  const placed = add(100);
  const forwarded = add(100);
  const late = add(1);
  proposals.appended(proposals.proposeBatch([placed.proposal], undefined).ref, { index: logIndex(1), term: term(1) });
  expect([placed, forwarded, late].map(({ proposal }) => proposals.isPending(proposal.envelope))).toEqual([
    true,
    true,
    true,
  ]);
  expect(proposals.decoded(logIndex(2), term(1))).toBeUndefined();

  proposals.expire(50);
  await expect(late.settled).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
  const envelope = { ...envelopeOf({ kind: "put", key: bytes("k"), value: bytes("") }, 1), ref: forwarded.ref };
  const outcome = { ok: true, result: { kind: "leaseList", leases: [] } } as const;
  const applied = { index: logIndex(2), term: term(1), position: 0, isLast: true, envelope, outcome };
  // The same ref from another incarnation, or from another member.
  proposals.applied({ ...applied, envelope: { ...envelope, incarnation: 2 } });
  proposals.applied({ ...applied, envelope: { ...envelope, proposer: memberId(9n) } });
  expect(proposals.isPending(forwarded.proposal.envelope)).toBe(true);
  proposals.applied(applied);
  expect(await forwarded.settled).toBe(applied);
  expect([placed, forwarded, late].map(({ proposal }) => proposals.isPending(proposal.envelope))).toEqual([
    true,
    false,
    false,
  ]);
});

class Rig {
  readonly proposals = new Proposals(3);

  /** `onlyInTerm`: the leader's own proposals, which have no deadline. */
  add(deadline: number = Infinity): {
    readonly ref: number;
    readonly end: Promise<unknown>;
    readonly proposal: Proposal;
  } {
    const ref = this.proposals.nextRef++;
    const envelope = { ...envelopeOf({ kind: "put", key: bytes("k"), value: bytes("") }, 1), ref };
    const caller = Promise.withResolvers<Applied>();
    const proposal = this.proposals.add({ data: bytes("data"), envelope }, deadline, caller);
    return { ref, proposal, end: caller.promise.catch((error: unknown) => error) };
  }

  place(index: number, at: number, deadline?: number): ReturnType<Rig["add"]> {
    const added = this.add(deadline);
    const { ref } = this.proposals.proposeBatch([added.proposal], undefined);
    this.proposals.appended(ref, { index: logIndex(index), term: term(at) });
    return added;
  }

  forward(at: number): ReturnType<Rig["add"]> {
    const added = this.add();
    this.proposals.proposeBatch([added.proposal], term(at));
    return added;
  }
}

test("no two incarnations of a member use the same refs", () => {
  const last = new Proposals(1);
  const refs = new Set(Array.from({ length: 1_000 }, () => last.nextRef++));
  const next = new Proposals(2);
  for (let i = 0; i < 1_000; i++) expect(refs.has(next.nextRef++)).toBe(false);
  expect(Number.isSafeInteger(new Proposals(2 ** 40).nextRef + 2 ** 32)).toBe(true);
});

test("a proposal appended in an older term is certainly lost once a newer term's entry is applied, at any index", async () => {
  const rig = new Rig();
  const cut = rig.place(9, 1);
  const written = rig.place(9, 3);
  rig.proposals.newTermApplied(term(3));
  expect(await cut.end).toMatchObject({ code: "LEADER_CHANGED", outcome: "rejected" });
  expect(rig.proposals.isPending(written.proposal.envelope)).toBe(true);
  expect(rig.proposals.decoded(logIndex(9), term(3))).toBeDefined();
});

test("a forwarded proposal has an unknown outcome once a newer term's entry is applied", async () => {
  const rig = new Rig();
  const [old, fresh] = [rig.forward(1), rig.forward(2)];
  rig.proposals.newTermApplied(term(2));
  expect(await old.end).toMatchObject({ code: "LEADER_CHANGED", outcome: "unknown" });
  expect(rig.proposals.isPending(fresh.proposal.envelope)).toBe(true);
});

test("a submitted proposal may still be applied after its deadline", async () => {
  const rig = new Rig();
  const { end } = rig.place(1, 1, 100);
  rig.proposals.expire(100);
  expect(await end).toMatchObject({ code: "TIMEOUT", outcome: "unknown" });
});

test("a snapshot fails the proposals that it may contain, and those that can no longer commit", async () => {
  const rig = new Rig();
  const [inside, beyond, forwarded] = [rig.place(5, 1), rig.place(9, 1), rig.forward(4)];
  const fresh = rig.add();
  rig.proposals.replaced(logIndex(7), term(4));
  expect(await inside.end).toMatchObject({ code: "LEADER_CHANGED", outcome: "unknown" });
  expect(await beyond.end).toMatchObject({ code: "LEADER_CHANGED", outcome: "rejected" });
  expect(await forwarded.end).toMatchObject({ code: "LEADER_CHANGED", outcome: "unknown" });
  expect(rig.proposals.isPending(fresh.proposal.envelope)).toBe(true);
});

test("abandoned proposals do not accumulate while there is no leader", () => {
  const rig = new Rig();
  for (let i = 0; i < 100; i++) {
    const { proposal } = rig.add(i);
    rig.proposals.dropped(rig.proposals.proposeBatch([proposal], undefined).ref, "noLeader");
    rig.proposals.expire(i);
  }
  expect([rig.proposals.count, rig.proposals.parkedCount]).toEqual([0, 0]);
});

describe("a batch", () => {
  test("that the core rejected is retried whole, without abandoned proposals", async () => {
    const rig = new Rig();
    const [a, b, c] = [rig.add(), rig.add(1), rig.add()];
    const group = rig.proposals.proposeBatch([a.proposal, b.proposal, c.proposal], term(1));
    rig.proposals.expire(1);
    expect(await b.end).toMatchObject({ code: "TIMEOUT", outcome: "unknown" });
    rig.proposals.dropped(group.ref, "noLeader");
    expect(rig.proposals.takeParked()).toEqual([a.proposal, c.proposal]);
    // The batch was not executed, so a newer term fails nothing. A duplicate rejection has no effect.
    rig.proposals.newTermApplied(term(2));
    rig.proposals.dropped(group.ref, "notMember");
    expect([a, b, c].map(({ proposal }) => rig.proposals.isPending(proposal.envelope))).toEqual([true, false, true]);
  });

  test("is lost whole when another term's entry is committed at its index", async () => {
    const rig = new Rig();
    const [a, b] = [rig.add(), rig.add()];
    rig.proposals.appended(rig.proposals.proposeBatch([a.proposal, b.proposal], undefined).ref, {
      index: logIndex(9),
      term: term(1),
    });
    expect(rig.proposals.decoded(logIndex(9), term(1))).toEqual([a.proposal.envelope, b.proposal.envelope]);
    expect(rig.proposals.decoded(logIndex(9), term(2))).toBeUndefined();
    const outcome = { ok: true, result: { kind: "leaseList", leases: [] } } as const;
    const other = { index: logIndex(9), term: term(2), position: 0, isLast: true, envelope: undefined, outcome };
    rig.proposals.applied(other);
    expect(rig.proposals.count).toBe(0);
    for (const { end } of [a, b]) expect(await end).toMatchObject({ code: "LEADER_CHANGED", outcome: "rejected" });
  });
});
