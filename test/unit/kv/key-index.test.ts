import { describe, expect, test } from "vitest";
import { InvariantError } from "../../../src/base/assert.ts";
import { EMPTY } from "../../../src/base/bytes.ts";
import { HalfSipHash } from "../../../src/base/half-sip-hash.ts";
import { prng, randomInt } from "../../../src/base/prng.ts";
import { KeyIndex, NO_KEY } from "../../../src/kv/key-index.ts";
import { following } from "../../../src/protocol/range.ts";
import { bytes, text } from "../../support/state.ts";

/** With this seed, the names of each pair have the same hash, all 32 bits of it. */
const ZEROS = new Uint8Array(8);
const COLLIDING = [
  ["k55273", "k101924"],
  ["k109093", "k185622"],
];

/** One key: put@5 put@6 del@7 put@9, the example that the source works through. */
function example(): { readonly keys: KeyIndex; readonly key: number } {
  const keys = new KeyIndex(new Uint8Array(8));
  const key = keys.add(bytes("k"));
  keys.append(key, 5, 0, 5, 1, 20);
  keys.append(key, 6, 0, 5, 2, 20);
  keys.append(key, 7, 0, 0, 0, 20);
  keys.append(key, 9, 2, 9, 1, 20);
  return { keys, key };
}

const mains = (keys: KeyIndex, key: number): number[] =>
  Array.from({ length: keys.countOf(key) }, (_, i) => keys.mainOf(key, i));

function allNames(keys: KeyIndex, page = 7): string[] {
  const names: string[] = [];
  for (let low: Uint8Array = EMPTY; ; low = following(bytes(names.at(-1)!))) {
    const got = keys.page(low, undefined, page);
    for (const key of got) names.push(text(keys.nameOf(key)));
    if (got.length < page) return names;
  }
}

test.each([
  ["no record", 2, 0],
  ["too many records", 2, 1_000],
  ["too long a name", 1, 1_000],
])("a saved entry with %s is rejected", (_, word, value) => {
  const slab = [...example().keys.save(9, () => {})].find((each) => each !== undefined)!.slice();
  slab[word] = value;
  expect(() => new KeyIndex(ZEROS).load(slab)).toThrow(InvariantError);
});

test.each([0, 1, 224, 225, 224 * 224 + 1])("a saved index of %i keys is loaded, and takes further changes", (count) => {
  const nameOf = (i: number): Uint8Array => bytes(`${"p".repeat(i % 3)}${Math.imul(i, 0x9e37_79b1) >>> 0}`);
  const add = (keys: KeyIndex, i: number): void => keys.append(keys.add(nameOf(i)), i + 1, 0, i + 1, 1, 20);
  const [saved, loaded] = [new KeyIndex(ZEROS), new KeyIndex(ZEROS)];
  for (let i = 0; i < count; i++) add(saved, i);
  for (const slab of saved.save(count, () => {})) if (slab !== undefined) loaded.load(slab.slice());
  loaded.finishLoading({ left: Infinity }).next();
  for (const keys of [saved, loaded]) {
    for (let i = count; i < count + 600; i++) add(keys, i);
    for (let i = 0; i < count; i++) if (i % 4 > 0) keys.remove(keys.find(nameOf(i)));
  }
  expect(allNames(loaded, 500).join()).toBe(allNames(saved, 500).join());
  expect([loaded.size, loaded.live]).toEqual([saved.size, saved.live]);
  expect(loaded.bytes).toBeLessThan(2 * saved.bytes + 200_000);
});

describe("the records of a key", () => {
  test("are indexed by age", () => {
    const { keys, key } = example();
    const records = [0, 1, 2, 3].map((i) => [
      ...[keys.mainOf(key, i), keys.subOf(key, i), keys.createOf(key, i), keys.versionOf(key, i)],
    ]);
    expect(records).toEqual([
      [5, 0, 5, 1],
      [6, 0, 5, 2],
      [7, 0, 0, 0],
      [9, 2, 9, 1],
    ]);
    expect([keys.countOf(key), keys.isLive(key)]).toEqual([4, true]);
  });

  test.each([
    [4, -1, -1],
    [5, 0, 0],
    [6, 1, 1],
    [7, 2, -1],
    [8, 2, -1],
    [9, 3, 3],
    [1_000, 3, 3],
  ])("at revision %i the newest record is number %i, and a read sees %i", (at, newest, seen) => {
    const { keys, key } = example();
    expect([keys.findRecord(key, at), keys.findLive(key, at)]).toEqual([newest, seen]);
  });

  test.each([
    [4, [5, 6, 7, 9]],
    [5, [5, 6, 7, 9]],
    [6, [6, 7, 9]],
    [7, [7, 9]],
    [8, [9]],
    [9, [9]],
    [1_000, [9]],
  ])("a compaction at %i keeps %j", (at, kept) => {
    const { keys, key } = example();
    const before = example();
    keys.dropBefore(key, keys.firstKept(key, at));
    expect(mains(keys, key)).toEqual(kept);
    // Revisions that are still readable return the same as before.
    const seen = (one: typeof before, later: number): number | undefined => {
      const record = one.keys.findLive(one.key, later);
      return record < 0 ? undefined : one.keys.mainOf(one.key, record);
    };
    for (let later = at; later <= 10; later++) expect(seen({ keys, key }, later)).toBe(seen(before, later));
  });

  test("a compaction above a final tombstone keeps nothing", () => {
    const keys = new KeyIndex(new Uint8Array(8));
    const key = keys.add(bytes("k"));
    keys.append(key, 5, 0, 5, 1, 20);
    keys.append(key, 7, 0, 0, 0, 20);
    expect([6, 7, 8].map((at) => keys.firstKept(key, at))).toEqual([0, 1, keys.countOf(key)]);
  });

  test("the last of several records in one revision is the visible one", () => {
    const keys = new KeyIndex(new Uint8Array(8));
    const key = keys.add(bytes("k"));
    keys.append(key, 5, 0, 5, 1, 20);
    keys.append(key, 6, 0, 0, 0, 20);
    keys.append(key, 6, 1, 6, 1, 20);
    expect([5, 6].map((at) => keys.findLive(key, at))).toEqual([0, 2]);
    expect([5, 6].map((at) => keys.firstKept(key, at))).toEqual([0, 2]);
  });

  test("can number thousands, with counters above 2^32", () => {
    const keys = new KeyIndex(new Uint8Array(8));
    const key = keys.add(bytes("k"));
    const base = 2 ** 52;
    for (let i = 0; i < 5_000; i++) keys.append(key, base + 2 * i, i, base + 1, base + i, 2 ** 31 + i);
    for (let i = 0; i < 5_000; i += 37) {
      expect([keys.findRecord(key, base + 2 * i), keys.findRecord(key, base + 2 * i + 1)]).toEqual([i, i]);
      expect([keys.subOf(key, i), keys.createOf(key, i)]).toEqual([i, base + 1]);
      expect([keys.versionOf(key, i), keys.bytesOf(key, i)]).toEqual([base + i, 2 ** 31 + i]);
    }
    keys.dropBefore(key, 4_990);
    expect([keys.countOf(key), keys.mainOf(key, 0), keys.bytesOf(key, 9)]).toEqual([
      ...[10, base + 2 * 4_990, 2 ** 31 + 4_999],
    ]);
    expect(keys.findRecord(key, base)).toBe(-1);
  });

  test("appending one out of order violates an invariant", () => {
    const { keys, key } = example();
    expect(() => keys.append(key, 9, 2, 9, 2, 20)).toThrow(InvariantError);
    expect(() => keys.append(key, 8, 3, 9, 2, 20)).toThrow(InvariantError);
    keys.append(key, 9, 3, 9, 2, 20);
    expect(keys.countOf(key)).toBe(5);
  });
});

describe("KeyIndex", () => {
  test("compares long names a few at a time, so that no new key blocks the event loop", () => {
    let compared = 0;
    class Counting extends KeyIndex {
      override compareTo(key: number, name: Uint8Array): number {
        compared += 1;
        return super.compareTo(key, name);
      }
      override compare(a: number, b: number): number {
        compared += 1;
        return super.compare(a, b);
      }
    }
    const keys = new Counting(ZEROS);
    let most = 0;
    for (let i = 0; i < 300; i++) {
      compared = 0;
      const name = "long ".repeat(210) + String((i * 7_919) % 1_000).padStart(3, "0");
      keys.append(keys.add(bytes(name)), i + 1, 0, i + 1, 1, 20);
      most = Math.max(most, compared);
    }
    expect(most).toBeLessThan(20);
    const names = allNames(keys, 100);
    expect(names).toEqual([...names].sort());
    expect(names.length).toBe(300);
  });

  test("names with the same hash are different keys", () => {
    const hash = new HalfSipHash(ZEROS);
    const keys = new KeyIndex(ZEROS);
    for (const [one, other] of COLLIDING) {
      expect(hash.of(bytes(one!))).toBe(hash.of(bytes(other!)));
      const key = keys.add(bytes(one!));
      keys.append(key, 5, 0, 5, 1, 20);
      expect(keys.find(bytes(other!))).toBe(NO_KEY);
      keys.append(keys.add(bytes(other!)), 6, 0, 6, 1, 20);
      keys.remove(key);
      expect([keys.find(bytes(one!)), keys.mainOf(keys.find(bytes(other!)), 0)]).toEqual([NO_KEY, 6]);
    }
  });

  test("an empty index finds nothing", () => {
    const keys = new KeyIndex(new Uint8Array(8));
    expect([keys.size, keys.find(bytes("a")), keys.page(EMPTY, undefined, 10)]).toEqual([0, NO_KEY, []]);
  });

  test.each([
    ["ascending", (i: number) => i],
    ["descending", (i: number) => 5_000 - i],
    ["scattered", (i: number) => (i * 2_654_435_761) % 4_294_967_296],
  ])("holds thousands of keys, %s, and removes them", (_name, keyOf) => {
    const keys = new KeyIndex(Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8));
    const names = Array.from({ length: 5_000 }, (_, i) => String(keyOf(i)).padStart(10, "0"));
    for (const [i, name] of names.entries()) keys.append(keys.add(bytes(name)), i + 1, 0, i + 1, 1, 20);
    expect(keys.size).toBe(5_000);
    expect(allNames(keys, 100)).toEqual([...names].sort());
    expect(names.filter((name) => keys.find(bytes(name)) === NO_KEY)).toEqual([]);
    expect(keys.mainOf(keys.find(bytes(names[1234]!)), 0)).toBe(1235);
    // Empty the blocks in the middle, then add their names again.
    const run = [...names].sort().slice(1_000, 4_000);
    for (const name of run) keys.remove(keys.find(bytes(name)));
    for (const name of run) keys.append(keys.add(bytes(name)), 5_001, 0, 5_001, 1, 20);
    expect(allNames(keys, 100)).toEqual([...names].sort());
    const page = keys.page(bytes(run[0]!), bytes(run[2_000]!), 5_000);
    expect(page.map((key) => text(keys.nameOf(key)))).toEqual(run.slice(0, 2_000));
    const full = keys.bytes;
    for (const name of names.slice(0, 4_990)) keys.remove(keys.find(bytes(name)));
    expect(allNames(keys)).toEqual(names.slice(4_990).sort());
    expect(keys.bytes).toBeLessThan(full / 2);
    for (const name of names.slice(4_990)) keys.remove(keys.find(bytes(name)));
    expect([keys.size, allNames(keys)]).toEqual([0, []]);
    keys.append(keys.add(bytes("x")), 9, 0, 9, 1, 20);
    expect(allNames(keys)).toEqual(["x"]);
  });

  test.each([
    ["of two bytes, 0 among them", [0, 1], 11],
    ["of which most begin others", [0x61], 300],
    ["in groups", [...bytes("/registry/web-")], 5],
    ["of all bytes", Array.from({ length: 256 }, (_, i) => i), 3],
  ])("short and long names %s stay sorted across queries and removals", (_name, alphabet, longest) => {
    const random = prng(longest);
    const keys = new KeyIndex(ZEROS);
    const known = new Set<string>();
    const sorted = (): string[] => [...known].sort();
    for (let i = 0; i < 3_000; i++) {
      const length = randomInt(random, 0, longest);
      const groups = ["", "/registry/pods/team-", "/registry/pods/team-7-web/", "\0\0\0\0\0\0"];
      const group = groups[randomInt(random, 0, 3)]!;
      const name =
        group +
        String.fromCharCode(...Array.from({ length }, () => alphabet[randomInt(random, 0, alphabet.length - 1)]!));
      if (known.delete(name)) keys.remove(keys.find(bytes(name)));
      else {
        known.add(name);
        keys.append(keys.add(bytes(name)), i + 1, 0, i + 1, 1, 20);
      }
      if (i % 100 > 0) continue;
      const at = sorted().indexOf(name);
      const page = keys.page(bytes(name), undefined, 5);
      if (at >= 0) expect(page.map((key) => text(keys.nameOf(key)))).toEqual(sorted().slice(at, at + 5));
    }
    expect(allNames(keys, 1_000)).toEqual(sorted());
  });

  test("memory is proportional to live data, whatever the number of writes and the key length", () => {
    const keys = new KeyIndex(new Uint8Array(8));
    const names = ["short", "l".repeat(3_000), "x".repeat(100_000)].map(bytes);
    let most = 0;
    for (let main = 1; main <= 5_000; main++) {
      const name = names[main % 100 === 0 ? 2 : main % 2]!;
      const key = keys.find(name) || keys.add(name);
      keys.append(key, main, 0, 1, main, 20);
      if (main % 3 === 0) keys.dropBefore(key, keys.countOf(key) - 1);
      if (main % 1_000 === 0) keys.remove(key);
      most = Math.max(most, keys.bytes);
    }
    // One slab is 64 KiB. All that was written is more than 5 MB.
    expect(most).toBeLessThan(8 * 65_536);
  });

  test("frequently rewritten keys keep their records while others are relocated", () => {
    const random = prng(7);
    const keys = new KeyIndex(new Uint8Array(8));
    const numbers = Array.from({ length: 400 }, (_, i) => keys.add(bytes(`key ${i}`)));
    const expected = numbers.map((): number[] => []);
    for (let main = 1; main <= 60_000; main++) {
      const i = randomInt(random, 0, random() < 0.5 ? 399 : 9);
      keys.append(numbers[i]!, main, 0, 1, main, 20);
      expected[i]!.push(main);
      if (random() > 0.3) continue;
      const first = randomInt(random, 0, expected[i]!.length - 1);
      keys.dropBefore(numbers[i]!, first);
      expected[i]!.splice(0, first);
    }
    expect(numbers.map((key) => mains(keys, key))).toEqual(expected);
  });
});
