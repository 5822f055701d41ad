import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import {
  Assignment,
  decodeRegistration,
  encodeRegistration,
  SHARDS_MAX,
  shardsOf,
} from "../../../src/concurrency/shard-assignment.ts";
import { expectGoldenLines } from "../../support/golden.ts";

const [A, B, C] = ["a001020304050607", "b0ff00ff00ff00ff", "c000000000000000"];
const SHARDS = Array.from({ length: 40 }, (_, i) => `tenant${i}`);

function replica(id: string, settled: readonly string[] = [], shards = SHARDS) {
  return decodeRegistration(id, encodeRegistration({ shards: new Set(shards), settled }))!;
}

function owners(...replicas: readonly ReturnType<typeof replica>[]): string {
  const assignment = new Assignment(replicas);
  return SHARDS.map((shard) => assignment.ownerOf(shard)?.[0] ?? "_").join("");
}

test("the registration, the hash and the owners never change", () => {
  expectGoldenLines("shards", {
    registration: encodeUtf8(encodeRegistration({ shards: new Set(["zoë/1", "ada"]), settled: [A, B] })),
    hash: String(replica(A).hash.of(encodeUtf8("zoë/1"))),
    "nobody is settled": owners(replica(C), replica(A), replica(B)),
    "a has settled with b": owners(replica(A, [A, B]), replica(B), replica(C)),
    "the lists differ": owners(replica(A, [A], SHARDS.slice(0, 10)), replica(B, [], SHARDS.slice(0, 30))),
  });
});

test("a registration may have unknown fields, but no other version or shape", () => {
  const valid = { version: 1, shards: ["a"], settled: [], weight: 2 };
  expect(decodeRegistration(A, JSON.stringify(valid))?.shards).toEqual(new Set(["a"]));
  expect(decodeRegistration("web1", JSON.stringify(valid))).toBeUndefined();
  const changed = [{ version: 2 }, { shards: "a" }, { shards: [1] }, { settled: true }];
  for (const json of ["", "null", "[]", ...changed.map((change) => JSON.stringify({ ...valid, ...change }))]) {
    expect(decodeRegistration(A, json), json).toBeUndefined();
  }
});

test("a replica settles only those with which it shares work", () => {
  const settling = (c: ReturnType<typeof replica>) =>
    new Assignment([replica(A), replica(B), c]).settlingWith(A, new Set(SHARDS));
  expect(settling(replica(C))).toEqual([A, B, C]);
  expect(settling(replica(C, [C]))).toEqual([A]);
  expect(settling(replica(C, [C], ["other"]))).toEqual([A, B]);
});

test("duplicates do not count for the limit of a list", () => {
  const full = Array.from({ length: SHARDS_MAX }, (_, i) => `${i}`);
  expect(shardsOf([...full, ...full]).size).toBe(SHARDS_MAX);
  expect(() => shardsOf([...full, "more"])).toThrow("a list can have");
});
