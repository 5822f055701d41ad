import { expect, test } from "vitest";
import { toHex } from "../../../src/base/bytes.ts";
import { logIndex, term } from "../../../src/base/ids.ts";
import { asCheckpoint, downtimeSince } from "../../../src/lease/timestamp.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import { decodeTimestamp, encodeTimestamp, TIMESTAMP_KEY } from "../../../src/state-machine/timestamp.ts";
import { envelopeOf, Member, put } from "../../support/state.ts";

const TIME = 1_800_000_000_000;
const stamp = (clock: number, time = TIME): Command => ({
  kind: "leaseCheckpoint",
  term: term(1),
  clock,
  checkpoints: [asCheckpoint(time, 1)],
});

function stamped() {
  const member = new Member();
  member.apply(put("key", "", { ttl: 60 }));
  member.apply(stamp(1));
  return member;
}

/** Applies a leader's first entry, which is empty if the leader is of an earlier release. Returns the time that it inherits. */
function elect({ machine }: Member, number: number, release: "this" | "earlier" = "this") {
  const index = logIndex(machine.applied.index + 1);
  const command = { kind: "leaseCheckpoint", term: term(number), clock: 0, checkpoints: [] } as const;
  const data = release === "this" ? encodeEnvelope(envelopeOf(command, index)) : new Uint8Array();
  machine.begin({ index, term: term(number), data, isAwaited: () => false });
  machine.step(1_000);
  return machine.timestamps.inherited?.time;
}

test("a timestamp survives a restart, and leaders that have written none", () => {
  const member = stamped();
  member.reload();
  expect([elect(member, 2), elect(member, 5)]).toEqual([TIME, TIME]);
});

test("a timestamp from before a leader of an earlier release proves nothing", () => {
  const member = stamped();
  elect(member, 2, "earlier");
  expect([elect(member, 3), elect(member, 4)]).toEqual([undefined, undefined]);
});

test("a timestamp proves nothing if a member of an earlier release has skipped a later one", () => {
  const member = stamped();
  const skipped = member.flushed().read(TIMESTAMP_KEY)!;
  member.apply(stamp(100, TIME + 99_000));
  const state = member.flushed();
  state.write(TIMESTAMP_KEY, skipped);
  expect(elect(new Member(state, member.machine.applied.index), 2)).toBeUndefined();
});

test("a timestamp leaves the state hash as it is on a member that skips it", () => {
  const [member, other] = [stamped(), stamped()];
  member.apply(stamp(2));
  other.apply({ kind: "leaseCheckpoint", term: term(1), clock: 2, checkpoints: [] });
  expect(member.machine.stateHash).toBe(other.machine.stateHash);
});

test("after a timestamp from before 1970, no stop counts", () => {
  const member = stamped();
  member.apply(stamp(2, -5));
  member.reload();
  expect(downtimeSince(member.machine.timestamps.last!, TIME, 1)).toBeUndefined();
});

test("a timestamp covers the older leases, also if the serial numbers wrap", () => {
  const { covers } = downtimeSince({ time: 1, serial: 0xffff_fffe, leaseClock: 0, term: term(1) }, TIME, 2)!;
  const serials = [0xffff_fffd, 0xffff_fffe, 0xffff_ffff, 1, 2];
  expect(serials.map((serial) => covers({ serial }))).toEqual([true, true, false, false, false]);
});

test("golden bytes of a timestamp", () => {
  const timestamp = { time: TIME, serial: 2, leaseClock: 3, term: term(4) };
  const bytes = encodeTimestamp(timestamp);
  expect(toHex(bytes)).toBe("01000001a3185c500000000002" + "0000000000000003" + "0000000000000004");
  expect(decodeTimestamp(bytes)).toEqual(timestamp);
});
