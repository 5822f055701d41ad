/** A request that needs only the lease of a key does not read the key's value. */
import { describe, expect, test, vi } from "vitest";
import { type LeaseId, leaseId, NO_LEASE } from "../../../src/base/ids.ts";
import type { RangeRequest } from "../../../src/protocol/requests.ts";
import type { RangeResult } from "../../../src/protocol/responses.ts";
import { bytes, finishRead, Member, text } from "../../support/state.ts";

const [FIRST, SECOND] = [leaseId(1n), leaseId(2n)];
const LIST: RangeRequest = { kind: "range", key: bytes("a"), rangeEnd: bytes("z"), keysOnly: true };

const leasesIn = ({ kvs }: RangeResult): [string, LeaseId][] => kvs.map((kv) => [text(kv.key), kv.lease]);

const LEASES = [
  ["a", FIRST],
  ["b", SECOND],
  ["c", NO_LEASE],
] as const;

function open(isRestarted: boolean) {
  let member = new Member();
  const put = (key: string, lease: LeaseId) => member.apply({ kind: "put", key: bytes(key), value: bytes("v"), lease });
  for (const id of [FIRST, SECOND]) member.apply({ kind: "leaseGrant", id, ttl: 60 });
  for (const [key, lease] of LEASES) put(key, lease);
  if (isRestarted) {
    member.machine.save();
    member = new Member(member.state.copy(), member.machine.applied.index);
  }
  return {
    member,
    range: (more: Partial<RangeRequest> = {}) => leasesIn(member.ask({ ...LIST, ...more }) as RangeResult),
    changeLeases(): void {
      put("a", SECOND);
      put("c", FIRST);
      member.apply({ kind: "leaseRevoke", id: SECOND });
    },
    valueReads: vi.spyOn(member.state, "readRevision"),
    headReads: vi.spyOn(member.state, "readRevisionHead"),
  };
}

describe.each([false, true])("restarted: %s", (isRestarted) => {
  test("a keys-only range returns the leases, and reads no record", () => {
    const { range, valueReads, headReads } = open(isRestarted);
    expect(range()).toEqual(LEASES);
    expect(range({ sortTarget: "mod", sortOrder: "descend" })).toEqual([...LEASES].reverse());
    expect(range({ rangeEnd: undefined })).toEqual([["a", FIRST]]);
    expect(valueReads).not.toHaveBeenCalled();
    expect(headReads).not.toHaveBeenCalled();
  });

  test("a keys-only range at an old revision returns the leases of that revision, and reads no value", () => {
    const { member, range, changeLeases, valueReads } = open(isRestarted);
    const { revision } = member.machine;
    const inFlight = member.machine.startRange(LIST);
    expect(inFlight.step(1)).toBeUndefined();
    changeLeases();
    expect(leasesIn(finishRead(inFlight))).toEqual(LEASES);
    expect(range({ revision })).toEqual(LEASES);
    expect(range({ revision, rangeEnd: undefined })).toEqual([["a", FIRST]]);
    expect(range()).toEqual([["c", FIRST]]);
    expect(valueReads).not.toHaveBeenCalled();
  });

  test("a comparison of leases reads no value", () => {
    const { member, valueReads } = open(isRestarted);
    for (const [key, actual] of LEASES) {
      for (const lease of [FIRST, SECOND, NO_LEASE]) {
        const compare = [{ key: bytes(key), target: "lease", result: "equal", lease }] as const;
        const result = member.ask({ kind: "txn", compare, success: [], failure: [] });
        expect(result).toMatchObject({ succeeded: lease === actual });
      }
    }
    expect(valueReads).not.toHaveBeenCalled();
  });

  test("a put that keeps the lease does not read the old value", () => {
    const { member, range, valueReads } = open(isRestarted);
    for (const [key] of LEASES) member.apply({ kind: "put", key: bytes(key), value: bytes("w"), ignoreLease: true });
    expect(valueReads).not.toHaveBeenCalled();
    expect(range({ keysOnly: false })).toEqual(LEASES);
  });
});
