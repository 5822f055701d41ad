import * as fc from "fast-check";
import { expect, test } from "vitest";
import { leaseId, term } from "../../../src/base/ids.ts";
import { LessorLoader } from "../../../src/lease/lessor.ts";
import { Starts } from "../../../src/lease/starts.ts";
import { type Mark, TtlClock } from "../../../src/lease/ttl-clock.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();

function setUp(lastSerial = 0) {
  const unsaved = { write() {}, delete() {}, clockAdvanced() {} };
  const lessor = new LessorLoader(new Uint8Array(8)).finish(unsaved, { leaseClock: 0, lastSerial });
  const saved = new Map<number, Mark>();
  const records = {
    writeMark: (second: number, mark: Mark | undefined) => void (mark ? saved.set(second, mark) : saved.delete(second)),
    writeStart() {},
  };
  const reading = { term: term(1), offsetMs: 0, ttlClock: 0, termStart: 0, serial: 0, grant: 0 };
  const clock = new TtlClock(records, lessor, { reading, marks: [], starts: new Starts() });
  let ids = 0n;
  return {
    lessor,
    clock,
    saved,
    grant: () => lessor.grant(leaseId(++ids), 60),
    stamp: (offsetMs: number) => clock.advance(term(1), { time: 1, serial: lessor.counters.lastSerial, offsetMs }),
  };
}

test(`a lease starts within a second after its first timestamp, also if the serial numbers wrap (seed ${seed})`, async () => {
  const step = fc.record({ grants: fc.nat(3), revoke: fc.nat(), ms: fc.integer({ min: 1, max: 2_500 }) });
  const property = fc.property(
    fc.constantFrom(0, 0xffff_fff0),
    fc.array(step, { maxLength: 60, size: "max" }),
    (first, steps) => {
      const { lessor, clock, grant, stamp } = setUp(first);
      const live: { lease: ReturnType<typeof grant>; at: number }[] = [];
      let now = 0;
      for (const { grants, revoke, ms } of steps) {
        now += ms;
        for (let i = 0; i < grants; i++) live.push({ lease: grant(), at: now });
        if (grants > 0) expect(clock.startOf(live.at(-1)!.lease)).toBeUndefined();
        for (const { lease } of live.splice(revoke % (live.length + 1), 1)) lessor.revoke(lease.id);
        stamp(now);
        const wrong = live.filter(({ lease, at }) => Math.floor((clock.startOf(lease)!.ttlClock - at) / 1_000) !== 0);
        expect(wrong).toEqual([]);
      }
    },
  );
  await fc.assert(property, { seed });
});

test.for([0, 5_000])("a key that is written each second leaves few marks beside %i other leases", (others) => {
  const { lessor, clock, saved, grant, stamp } = setUp();
  const old = Array.from({ length: others }, grant);
  let most = 0;
  for (let second = 1; second <= 200; second++) {
    const lease = grant();
    stamp(1_000 * second);
    lessor.revoke(lease.id);
    most = Math.max(most, saved.size);
  }
  expect(most).toBeLessThanOrEqual(3 + 2 * Math.ceil(others / 500) + 2);
  expect(old.filter((lease) => clock.startOf(lease)!.ttlClock !== 1_000)).toEqual([]);
});

test("the mark of a copy whose time is ahead delays no lease beyond the next timestamp", () => {
  const { lessor, clock, saved, grant, stamp } = setUp();
  const copied = grant();
  clock.mark(lessor.counters.lastSerial, 3_600_000);
  const later = grant();
  stamp(5_000);
  expect([copied, later].map((lease) => clock.startOf(lease)!.ttlClock)).toEqual([5_000, 5_000]);
  expect([...saved.keys()]).toEqual([5]);
});
