/**
 * The counts of live keys in the B+ tree: ranges count and skip whole subtrees, and must still be exact.
 *
 * @module-tag slow
 */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { EMPTY } from "../../../src/base/bytes.ts";
import { KeyIndex, NO_KEY } from "../../../src/kv/key-index.ts";
import type { RangeRequest } from "../../../src/protocol/requests.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, del, finishRead, Member, put, show, txn } from "../../support/state.ts";

const seed = testSeed();
const nameOf = (i: number): string => `k${String(i).padStart(6, "0")}`;

/** Enough for about a dozen leaves. */
const KEYS = 3_000;
const position = fc.nat(KEYS);
/** Keys `from`, `from + every`, ... below `from + length`. */
const run = fc.record({ from: position, length: fc.nat(KEYS), every: fc.constantFrom(1, 1, 2, 7, 300) });
const step = fc.oneof(
  { weight: 3, arbitrary: fc.record({ kind: fc.constant("put" as const), run, isDescending: fc.boolean() }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant("delete" as const), run }) },
  fc.record({ kind: fc.constant("compact" as const) }),
  fc.record({ kind: fc.constant("restart" as const), checkpointAge: fc.nat(12) }),
);
const query = fc.record({ low: position, high: fc.option(position, { nil: undefined }), age: fc.nat(6) });

/** The index after a start, with a checkpoint of the revisions up to `upTo`. */
function restarted(old: KeyIndex, upTo: number): KeyIndex {
  const keys = new KeyIndex(old.seed);
  for (const slab of old.save(upTo, () => {})) if (slab !== undefined) keys.load(slab.slice());
  keys.finishLoading({ left: Infinity }).next();
  const later = old
    .page(EMPTY, undefined, Infinity)
    .flatMap((key) => Array.from({ length: old.countOf(key) }, (_, at) => ({ key, at })))
    .map(({ key, at }) => ({ key, at, main: old.mainOf(key, at), sub: old.subOf(key, at) }))
    .filter(({ main }) => main > upTo)
    .sort((a, b) => a.main - b.main || a.sub - b.sub);
  for (const { key, at, main, sub } of later) {
    keys.restore(old.nameOf(key), main, sub, old.createOf(key, at), old.versionOf(key, at), 20, false);
  }
  keys.finishRestoring({ left: Infinity }).next();
  const namesOf = (index: KeyIndex): string =>
    index
      .page(EMPTY, undefined, Infinity)
      .map((key) => index.nameOf(key))
      .join(" ");
  expect([keys.live, namesOf(keys)]).toEqual([old.live, namesOf(old)]);
  return keys;
}

test(`counts and pages agree with a scan of all keys, at every revision (seed ${seed})`, async () => {
  const property = fc.property(fc.array(fc.tuple(step, query), { minLength: 4, maxLength: 12 }), (steps) => {
    let keys = new KeyIndex(new Uint8Array(8));
    let [main, compacted] = [1, 1];
    for (const [change, { low, high, age }] of steps) {
      main += 1;
      if (change.kind === "restart") keys = restarted(keys, main - change.checkpointAge);
      else if (change.kind === "compact") {
        compacted = Math.max(compacted, main - 2);
        for (const key of keys.page(EMPTY, undefined, Infinity)) {
          const first = keys.firstKept(key, compacted);
          if (first === keys.countOf(key)) keys.remove(key);
          else keys.dropBefore(key, first);
        }
      } else {
        const { from, length, every } = change.run;
        const names = Array.from({ length: Math.ceil(length / every) }, (_, i) => nameOf((from + i * every) % KEYS));
        if (change.kind === "put" && change.isDescending) names.reverse();
        for (const [sub, name] of names.entries()) {
          const key = keys.find(bytes(name));
          if (change.kind === "put") keys.append(key || keys.add(bytes(name)), main, sub, main, 1, 20);
          else if (key !== NO_KEY && keys.isLive(key)) keys.append(key, main, sub, 0, 0, 20);
        }
      }
      const at = Math.max(compacted, main - age);
      const range = [bytes(nameOf(low)), high === undefined ? undefined : bytes(nameOf(high))] as const;
      const isLive = (key: number): boolean => keys.findLive(key, at) >= 0;
      const live = keys.page(...range, Infinity).filter(isLive);
      expect(keys.countLive(...range, at, { left: Infinity }).next().value).toBe(live.length);
      expect(
        keys
          .page(...range, Infinity, at)
          .filter(isLive)
          .join(),
      ).toBe(live.join());
      expect(
        keys
          .page(...range, Infinity, at, true)
          .filter(isLive)
          .join(),
      ).toBe(live.toReversed().join());
    }
  });
  await fc.assert(property, { seed, numRuns: 60 });
});

test("pages of any size find the few live keys among many deleted ones, in order", () => {
  const keys = new KeyIndex(new Uint8Array(8));
  const all = Array.from({ length: KEYS }, (_, i) => (i * 1_237) % KEYS);
  for (const [sub, i] of all.entries()) keys.append(keys.add(bytes(nameOf(i))), 1, sub, 1, 1, 20);
  for (const i of all) if (i % 70 !== 0) keys.append(keys.find(bytes(nameOf(i))), 2, i, 0, 0, 20);
  for (const max of [1, 2, 5, Infinity]) {
    for (let low = 0; low < KEYS; low += 350) {
      const high = low + (max === Infinity ? 2_100 : 140);
      for (const sign of [1, -1]) {
        const page = keys.page(bytes(nameOf(low)), bytes(nameOf(high)), max, 2, sign < 0);
        const wanted = all.filter((i) => i % 70 === 0 && i >= low && i < high).sort((a, b) => sign * (a - b));
        expect(page.filter((key) => keys.isLive(key)).map((key) => keys.nameOf(key))).toEqual(
          wanted.slice(0, max).map((i) => bytes(nameOf(i))),
        );
      }
    }
  }
});

/** More than 256 full leaves, so that an inner node has split too. */
const MANY = 70_000;
const ALL = { kind: "range", key: bytes("k"), rangeEnd: bytes("l") } as const;

function filled(): Member {
  const member = new Member();
  for (let from = 0; from < MANY; from += 100) {
    member.ask(txn(Array.from({ length: 100 }, (_, i) => put(nameOf(from + i)))));
  }
  return member;
}

/** The result, if one slice of 2,000 steps is enough for it. Each key that is visited costs a step. */
function inOneSlice(member: Member, more: Partial<RangeRequest>): object | undefined {
  const read = member.machine.startRange({ ...ALL, ...more });
  const result = read.step(2_000);
  read.close();
  return result && { first: result.kvs[0]?.key, count: result.count, more: result.more };
}

test("the first key and the count of a large range cost a few leaves, also behind deleted keys", () => {
  const member = filled();
  expect(inOneSlice(member, { limit: 1 })).toEqual({ first: bytes(nameOf(0)), count: MANY, more: true });
  expect(inOneSlice(member, { countOnly: true })).toEqual({ first: undefined, count: MANY, more: false });

  const before = member.machine.revision;
  member.ask(put(nameOf(40_000), "an update"));
  member.ask(del(nameOf(50_000)));
  expect(inOneSlice(member, { countOnly: true, revision: before })).toMatchObject({ count: MANY });

  member.ask(del(nameOf(0), nameOf(MANY - 1_000)));
  const rest = { first: bytes(nameOf(MANY - 1_000)), count: 1_000, more: true };
  expect(inOneSlice(member, { limit: 1 })).toEqual(rest);
  member.reload();
  expect(inOneSlice(member, { limit: 1 })).toEqual(rest);
});

test("the last key of a large range costs a few leaves, also before deleted keys", () => {
  const member = filled();
  const last = { limit: 1, sortOrder: "descend" } as const;
  expect(inOneSlice(member, last)).toEqual({ first: bytes(nameOf(MANY - 1)), count: MANY, more: true });
  member.ask(del(nameOf(1_000), nameOf(MANY)));
  expect(inOneSlice(member, last)).toEqual({ first: bytes(nameOf(999)), count: 1_000, more: true });
});

test("a count is that of its revision, although keys are deleted and created between its slices", () => {
  const member = filled();
  const revision = member.machine.revision;
  member.ask(del(nameOf(10_000), nameOf(20_000)));
  let slices = 0;
  const result = finishRead(member.machine.startRange({ ...ALL, countOnly: true, revision }), () => {
    slices += 1;
    member.ask(txn([del(nameOf(MANY - 300 * slices)), put(`${nameOf(300 * slices)}+`)]));
    return 100;
  });
  expect(slices).toBeGreaterThan(10);
  expect(show(result)).toMatchObject({ count: MANY });
});
