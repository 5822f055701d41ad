/**
 * What leases count against the memory quota, and what they take.
 *
 * @module-tag nightly
 */
import { describe, expect, test } from "vitest";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import { Expiry } from "../../../src/lease/expiry.ts";
import { type Lessor, LessorLoader } from "../../../src/lease/lessor.ts";
import { StartsLoader } from "../../../src/lease/starts.ts";
import { retainedBy } from "../../support/memory.ts";
import { emptyLessor, NO_RECORDS, NONE_DEDICATED, SEED } from "./records.ts";

const KEYS = 50_000;
/** The keys with a `ttl` that fill the recommended pod. */
const FULL = 620_000;
const TTL = 86_400;
const idOf = (number: number): LeaseId => leaseId((1n << 62n) + BigInt(number));

/** The lessor of a leader, which has the timers of each lease. */
function leader(): Lessor {
  const lessor = emptyLessor();
  const expiry = new Expiry(lessor, 0, NONE_DEDICATED);
  lessor.observer = { granted: (lease) => expiry.granted(lease, 0.5), revoked: (lease) => expiry.revoked(lease) };
  return lessor;
}

function fill(lessor: Lessor, keys: number, keysPerLease: number): Lessor {
  for (let key = 0; key < keys; key++) {
    const id = idOf(Math.floor(key / keysPerLease));
    if (key % keysPerLease === 0) lessor.grant(id, TTL);
    lessor.attach(key + 1, id);
    lessor.checkpoint(lessor.lookup(id)!, TTL / 2);
  }
  return lessor;
}

describe("Lessor.leaseBytes", () => {
  test.each([1, 2, 10, 4 * KEYS])("is near the memory of leases with %i keys each", (keysPerLease) => {
    const { value: lessor, bytes } = retainedBy(() => fill(leader(), 4 * KEYS, keysPerLease));
    expect(bytes / lessor.leaseBytes).toBeGreaterThan(0.8);
    expect(bytes / lessor.leaseBytes).toBeLessThan(keysPerLease === 1 ? 1 : 1.25);
  });

  test("is at most a quarter too low for a full store that uses the rare fields too", () => {
    const { value: lessor, bytes } = retainedBy(() => {
      const lessor = leader();
      for (let key = 1; key <= FULL; key++) {
        // A few leases with two keys are enough to need the links of all keys.
        const id = idOf(key % 1_000 === 0 ? key - 1 : key);
        if (key % 1_000 !== 0) lessor.grant(id, TTL, 2);
        lessor.attach(key, id);
        lessor.checkpoint(lessor.lookup(id)!, TTL / 2);
        lessor.endRenewals(id);
      }
      return lessor;
    });
    expect(bytes / lessor.leaseBytes).toBeLessThan(1.25);
  });

  test("falls when leases go, and the next leases take their memory", () => {
    const lessor = fill(leader(), KEYS, 2);
    const full = lessor.leaseBytes;
    for (const id of lessor.list().filter((id) => id % 2n === 0n)) lessor.revoke(id);
    expect(lessor.leaseBytes).toBe(full / 2);
    for (const id of lessor.list()) lessor.revoke(id);
    expect(fill(lessor, KEYS, 2).lastSlot).toBe(KEYS / 2);
  });
});

test("the start of a renewed lease takes a few bytes, also while it is loaded", () => {
  const lessor = fill(emptyLessor(), KEYS, 1);
  const { value, bytes } = retainedBy(() => {
    const loader = new StartsLoader();
    for (let serial = 1; serial <= KEYS; serial++)
      loader.add(serial, { ttlClock: 2 ** 33 + serial, leaseClock: serial });
    Array.from(loader.place(lessor.lastSlot, (slot) => lessor.at(slot)));
    return loader;
  });
  expect(value.starts.get(KEYS)).toEqual({ ttlClock: 2 ** 33 + KEYS, leaseClock: KEYS });
  expect(bytes / KEYS).toBeLessThan(32);
});

describe("LessorLoader", () => {
  test("keeps nothing for the leases that only the history has", () => {
    const { bytes } = retainedBy(() => {
      const loader = new LessorLoader(SEED);
      for (let put = 0; put < 10 * KEYS; put++) loader.key(1 + (put % 100), idOf(put));
      return loader;
    });
    expect(bytes).toBeLessThan(10 * KEYS);
  });

  test("needs little more memory than the lessor that it builds", () => {
    const { value, bytes } = retainedBy(() => {
      const loader = new LessorLoader(SEED);
      for (let key = 1; key <= 4 * KEYS; key++) {
        loader.key(key, idOf(key));
        loader.lease({ id: idOf(key), serial: key, grantedTtl: TTL, expiresAt: TTL, owner: 0, isRenewable: true });
      }
      return { loader, lessor: loader.finish(NO_RECORDS) };
    });
    expect(value.lessor.attached).toBe(4 * KEYS);
    expect(bytes).toBeLessThan(value.lessor.leaseBytes);
  });
});
