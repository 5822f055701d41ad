import { expect, test } from "vitest";
import { toHex } from "../../../src/base/bytes.ts";
import { logIndex, term } from "../../../src/base/ids.ts";
import { asCheckpoints } from "../../../src/lease/timestamp.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import {
  decodeTimestamp,
  encodeTimestamp,
  READING_KEY,
  TIMESTAMP_KEY,
} from "../../../src/state-machine/timestamp-records.ts";
import { envelopeOf, Member, put } from "../../support/state.ts";

const TIME = 1_800_000_000_000;
const stamp = (clock: number, time = TIME, offsetMs?: number, serial = 1): Command => ({
  kind: "leaseCheckpoint",
  term: term(1),
  clock,
  checkpoints: asCheckpoints({ time, serial, offsetMs }),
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

test("a copy with a timestamp from before 1970 has no age", () => {
  const member = stamped();
  member.apply(stamp(2, -5));
  member.reload();
  expect(member.machine.timestamps.last!.time).toBeGreaterThan(TIME);
});

/** Two keys that were put 10 seconds apart. The first is renewed after 20 more. */
function withStarts() {
  const member = new Member();
  member.apply(put("first", "", { ttl: 60 }));
  member.apply(stamp(1, TIME, 1_000));
  member.apply(put("second", "", { ttl: 60 }));
  member.apply(stamp(11, TIME + 10_000, 11_000, 2));
  const renewal = { id: member.machine.lessor.at(1)!.id, serial: 1, remainingTtl: 0 };
  const checkpoints = [renewal, ...asCheckpoints({ time: TIME + 30_000, serial: 2, offsetMs: 31_000 })];
  member.apply({ kind: "leaseCheckpoint", term: term(1), clock: 31, checkpoints });
  return member;
}

/** For how long each lease has run at the last timestamp. */
function agesOf({ machine }: Member) {
  const { ttlClock } = machine.timestamps;
  return [...machine.lessor.leases()]
    .sort((a, b) => a.serial - b.serial)
    .map((lease) => ttlClock.reading.ttlClock - ttlClock.startOf(lease)!.ttlClock);
}

test("the starts of leases survive a restart, and an election", () => {
  const member = withStarts();
  member.reload();
  elect(member, 2);
  expect(agesOf(member)).toEqual([-1_000, 20_000]);
});

test("the start of a revoked lease passes to no other lease, and one that has lost its lease is deleted", () => {
  const member = withStarts();
  const startKey = Uint8Array.of(6, 7, 0, 0, 0, 0, 0, 0, 0, 1);
  const start = member.flushed().read(startKey)!;
  member.apply({ kind: "leaseRevoke", id: member.machine.lessor.at(1)!.id });
  member.apply(put("third", "", { ttl: 60 }));
  expect(member.machine.timestamps.ttlClock.startOf(member.machine.lessor.at(1)!)).toBeUndefined();
  // Version 0.2.0 leaves the record behind.
  const state = member.flushed();
  state.write(startKey, start);
  const loaded = new Member(state, member.machine.applied.index);
  expect([loaded.machine.timestamps.ttlClock.ownStarts, loaded.flushed().read(startKey)]).toEqual([0, undefined]);
});

test("a timestamp of version 0.2.0 starts all leases again, because its leader names only some renewals", () => {
  const member = withStarts();
  member.apply(stamp(32, TIME + 31_000, undefined, 2));
  member.reload();
  expect(agesOf(member)).toEqual([-1_000, -1_000]);
});

test("the TTL clock is not used if a member of version 0.2.0 has applied a later timestamp", () => {
  const state = withStarts().flushed();
  state.write(TIMESTAMP_KEY, encodeTimestamp({ time: TIME + 40_000, serial: 2, leaseClock: 31, term: term(1) }));
  const member = new Member(state, 5);
  elect(member, 2);
  expect(agesOf(member)).toEqual([-1_000, -1_000]);
});

test("golden bytes of the TTL clock", () => {
  const state = withStarts().flushed();
  const keys = [READING_KEY, Uint8Array.of(6, 6, 0, 0, 0, 0, 0, 0, 0, 11), Uint8Array.of(6, 7, 0, 0, 0, 0, 0, 0, 0, 1)];
  const hex = (...numbers: number[]) => numbers.map((each) => each.toString(16).padStart(16, "0")).join("");
  expect(keys.map((key) => toHex(state.read(key)!))).toEqual([
    `0100${hex(TIME + 30_000, 1, 31_000, 31_000, 2, 2 ** 32 + 2, 1)}`,
    `01${hex(11_000, 11, 2 ** 32 + 2)}`,
    `01${hex(32_000, 31)}`,
  ]);
});

test("golden bytes of a timestamp", () => {
  const timestamp = { time: TIME, serial: 2, leaseClock: 3, term: term(4) };
  const bytes = encodeTimestamp(timestamp);
  expect(toHex(bytes)).toBe("01000001a3185c500000000002" + "0000000000000003" + "0000000000000004");
  expect(decodeTimestamp(bytes)).toEqual(timestamp);
});
