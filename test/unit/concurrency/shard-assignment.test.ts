import * as fc from "fast-check";
import { expect, test } from "vitest";
import { encodeUtf8, toHex } from "../../../src/base/bytes.ts";
import {
  assign,
  decodeRegistration,
  encodeRegistration,
  type RegisteredReplica,
  settlingWith,
} from "../../../src/concurrency/shards/assignment.ts";
import { budget } from "../../support/budget.ts";
import { expectGoldenLines } from "../../support/golden.ts";
import { testSeed } from "../../support/seed.ts";
import { expectEven, named, resultOf } from "../../support/shards.ts";

const [A, B, C] = ["a001020304050607", "b0ff00ff00ff00ff", "c000000000000000"];
const SHARDS = named(40);
const IDS = fc.uniqueArray(fc.uint8Array({ minLength: 8, maxLength: 8 }).map(toHex), { minLength: 1, maxLength: 8 });

function replica(id: string, settled: readonly string[] = [], shards = SHARDS): RegisteredReplica {
  return decodeRegistration(id, encodeRegistration({ shards: new Set(shards), settled, hasRunForTtl: false }))!;
}

/** The first letter of each owner's id. */
function owners(shards: readonly string[], ...replicas: readonly RegisteredReplica[]): string {
  const found = resultOf(assign(replicas));
  return shards.map((shard) => found.get(shard)?.[0] ?? "_").join("");
}

test("the registration, the hash and the owners never change", () => {
  const registration = { shards: new Set(["zoë/1", "ada"]), settled: [A, B], hasRunForTtl: true };
  const triples = Array.from({ length: 13 }, (_, i) => SHARDS.slice(3 * i, 3 * i + 3));
  const tiedShards = ["t201553", "t14508"];
  const tiedReplicas = ["b000000000007620", "a0000000000188f7"].map((id) => replica(id, [], ["ada"]));
  expect(new Set(tiedShards.map((shard) => replica(A).hash.of(encodeUtf8(shard)))).size).toBe(1);
  expect(new Set(tiedReplicas.map(({ hash }) => hash.of(encodeUtf8("ada")))).size).toBe(1);
  expectGoldenLines("shards", {
    registration: encodeUtf8(encodeRegistration(registration)),
    hash: String(replica(A).hash.of(encodeUtf8("zoë/1"))),
    "nobody is settled": owners(SHARDS, replica(C), replica(A), replica(B)),
    "a has settled with b": owners(SHARDS, replica(A, [A, B]), replica(B), replica(C)),
    "the lists differ": owners(SHARDS, replica(A, [A], SHARDS.slice(0, 10)), replica(B, [], SHARDS.slice(0, 30))),
    "three on three": triples.map((list) => owners(list, ...[A, B, C].map((id) => replica(id, [], list)))).join("_"),
    "b lacks the first of three": triples
      .map((list) => owners(list, replica(A, [], list), replica(B, [], list.slice(1))))
      .join("_"),
    "two shards tie": owners(tiedShards, replica(B, [], tiedShards), replica(A, [], tiedShards)),
    "two replicas tie": owners(["ada"], ...tiedReplicas),
  });
});

/**
 * The rules of docs/internals/spec/locks.md#shards, with one sort of all pairs. A share counts in 840ths, which is exact
 * for up to eight replicas.
 */
function modelOf(replicas: readonly RegisteredReplica[]): Map<string, string> {
  const pairs = [...new Set(replicas.flatMap(({ shards }) => [...shards]))].flatMap((shard) => {
    const listing = replicas.filter(({ shards }) => shards.has(shard));
    const settled = listing.filter(({ id }) => replicas.some((other) => other.settled.includes(id)));
    const candidates = settled.length > 0 ? settled : listing;
    const part = 840 / candidates.length;
    return candidates.map(({ id, hash }) => ({ shard, id, part, hash: hash.of(encodeUtf8(shard)) }));
  });
  pairs.sort((a, b) => b.hash - a.hash || (a.id + a.shard < b.id + b.shard ? -1 : 1));
  const found = new Map<string, string>();
  for (const pass of [0, 1, 2]) {
    for (const { shard, id } of pairs) {
      const share = pairs.reduce((sum, pair) => sum + (pair.id === id ? pair.part : 0), 0);
      const limits = [Number(share >= 840), Math.max(Math.ceil(share / 840), Math.floor(share / 700)), Infinity];
      const load = [...found.values()].filter((owner) => owner === id).length;
      if (!found.has(shard) && load < limits[pass]!) found.set(shard, id);
    }
  }
  return found;
}

test("the owners are those of the model, for any lists", async () => {
  const STATE = fc.record({ shards: fc.subarray(SHARDS), isSettled: fc.boolean() });
  const property = fc.property(IDS, fc.array(STATE, { minLength: 8, maxLength: 8 }), (ids, states) => {
    const replicas = ids.map((id, i) => replica(id, states[i]!.isSettled ? [id] : [], states[i]!.shards));
    expect(resultOf(assign(replicas))).toEqual(modelOf(replicas));
  });
  await fc.assert(property, { numRuns: budget(100, 5_000), seed: testSeed() });
});

test("with equal lists, no replica exceeds the bound, or idles", async () => {
  const property = fc.property(IDS, fc.nat(70), (ids, count) => {
    const found = [...resultOf(assign(ids.map((id) => replica(id, [], named(count))))).values()];
    expect(found).toHaveLength(count);
    expectEven(
      ids.map((id) => found.filter((owner) => owner === id).length),
      count,
    );
  });
  await fc.assert(property, { numRuns: budget(200, 10_000), seed: testSeed() });
});

test("a registration may have unknown fields, but no other version or shape", () => {
  const valid = { version: 2, shards: ["a"], settled: [], hasRunForTtl: false, weight: 2 };
  expect(decodeRegistration(A, JSON.stringify(valid))?.shards).toEqual(new Set(["a"]));
  expect(decodeRegistration("web1", JSON.stringify(valid))).toBeUndefined();
  const versions = [{ version: 1 }, { version: 3 }];
  const changed = [...versions, { shards: "a" }, { shards: [1] }, { settled: true }, { hasRunForTtl: 1 }];
  for (const json of ["", "null", "[]", ...changed.map((change) => JSON.stringify({ ...valid, ...change }))]) {
    expect(decodeRegistration(A, json), json).toBeUndefined();
  }
});

test("a replica settles only those with which it shares work", () => {
  const settling = (c: RegisteredReplica) => settlingWith([replica(A), replica(B), c], A, new Set(SHARDS));
  expect(settling(replica(C))).toEqual([A, B, C]);
  expect(settling(replica(C, [C]))).toEqual([A]);
  expect(settling(replica(C, [C], ["other"]))).toEqual([A, B]);
});
