import { describe, expect, test } from "vitest";
import { clusterId, logIndex, memberId, NO_CLUSTER, term } from "../../../src/base/ids.ts";
import {
  decodeHello,
  decodeSnapshotHeader,
  encodeHello,
  encodeSnapshotHeader,
} from "../../../src/raft-host/bootstrap/hello.ts";
import { expectGoldenLines } from "../../support/golden.ts";
import { conf } from "../../support/storage.ts";

const HELLOS = {
  "without data": { holdsData: false, seenMembers: [], clusterId: NO_CLUSTER },
  "with data": {
    holdsData: true,
    seenMembers: [memberId(7n), memberId(0xffff_ffff_ffff_ffffn)],
    clusterId: clusterId(5n),
  },
};
const header = {
  kind: "installSnapshot" as const,
  term: term(3),
  session: 9,
  index: logIndex(8),
  snapshotTerm: term(2),
  conf,
};

describe("the hello between members", () => {
  test("golden bytes", () => {
    expectGoldenLines("hello", {
      ...Object.fromEntries(
        Object.entries(HELLOS).map(([title, hello]) => [`${title}, version 6`, encodeHello(hello)]),
      ),
      "head of a snapshot": encodeSnapshotHeader(header),
    });
  });

  test("round-trips, even if a newer member adds fields", () => {
    for (const hello of Object.values(HELLOS)) {
      const bytes = encodeHello(hello);
      expect(decodeHello(bytes)).toEqual(hello);
      expect(() => decodeHello(bytes.with(0, 5))).toThrow(expect.objectContaining({ code: "PROTOCOL_VERSION" }));
      const newer = Uint8Array.from([...bytes, 1, 2, 3]);
      newer[0]! += 1;
      expect(decodeHello(newer)).toEqual(hello);
      for (let length = 0; length < bytes.length; length++) {
        expect(() => decodeHello(bytes.subarray(0, length))).toThrow("malformed hello");
      }
    }
    expect(decodeSnapshotHeader(encodeSnapshotHeader(header))).toEqual(header);
  });
});
