import { describe, expect, test } from "vitest";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import { Expiry } from "../../../src/lease/expiry.ts";
import { Lessor, LessorLoader } from "../../../src/lease/lessor.ts";
import { retainedBy } from "../../support/memory.ts";

const NO_RECORDS = { write() {}, delete() {} };
const KEYS = 50_000;
const TTL = 86_400;
const idOf = (number: number): LeaseId => leaseId((1n << 62n) + BigInt(number));

/** The lessor of a leader, which has a timer for each lease. */
function filled(keysPerLease: number): Lessor {
  const lessor = new Lessor(NO_RECORDS);
  const expiry = new Expiry();
  expiry.promote([], 0);
  lessor.observer = { granted: (lease) => expiry.granted(lease, 0.5), revoked: (lease) => expiry.revoked(lease) };
  for (let key = 0; key < KEYS; key++) {
    const id = idOf(Math.floor(key / keysPerLease));
    if (key % keysPerLease === 0) lessor.grant(id, TTL);
    lessor.attach(key, id);
  }
  return lessor;
}

describe("Lessor.leaseBytes", () => {
  test.each([1, 2, 10, KEYS])("is near the heap of leases with %i keys each", (keysPerLease) => {
    const { value: lessor, bytes } = retainedBy(() => filled(keysPerLease));
    expect(bytes / lessor.leaseBytes).toBeGreaterThan(0.5);
    expect(bytes / lessor.leaseBytes).toBeLessThan(keysPerLease === 1 ? 1 : 1.3);
  });

  test("falls when leases go", () => {
    const lessor = filled(2);
    const full = lessor.leaseBytes;
    for (const id of lessor.list().filter((id) => id % 2n === 0n)) lessor.revoke(id);
    expect(lessor.leaseBytes).toBe(full / 2);
  });
});

describe("LessorLoader", () => {
  test("keeps nothing for the leases that only the history has", () => {
    const { bytes } = retainedBy(() => {
      const loader = new LessorLoader();
      for (let put = 0; put < 10 * KEYS; put++) loader.key(put % 100, idOf(put));
      return loader;
    });
    expect(bytes).toBeLessThan(10 * KEYS);
  });

  test("needs little more memory than the lessor that it builds", () => {
    const { value, bytes } = retainedBy(() => {
      const loader = new LessorLoader();
      for (let key = 0; key < KEYS; key++) {
        loader.key(key, idOf(key));
        loader.lease({ id: idOf(key), grantedTtl: TTL, remainingTtl: TTL, owner: 0, isRenewable: true });
      }
      return { loader, lessor: loader.finish(NO_RECORDS) };
    });
    expect(value.lessor.attached).toBe(KEYS);
    expect(bytes).toBeLessThan(value.lessor.leaseBytes);
  });
});
