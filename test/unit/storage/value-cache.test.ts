import { describe, expect, test } from "vitest";
import { RevisionList } from "../../../src/storage/revision-list.ts";
import { ABSENT, ValueCache } from "../../../src/storage/value-cache.ts";

/** With its overhead, one value of 20 bytes counts 120. */
const value = (n: number): Uint8Array => new Uint8Array(20).fill(n);
const name = (n: number): string => `name${n}`;

describe("ValueCache", () => {
  test("stores and replaces values", () => {
    const cache = new ValueCache(100_000);
    cache.set("a", value(1));
    cache.set("b", value(2));
    cache.set("a", value(3));
    expect(cache.get("a")).toEqual(value(3));
    expect(cache.get("b")).toEqual(value(2));
    expect(cache.get("c")).toBeUndefined();
  });

  test("evicts unused values, keeps used ones, and stays within its budget", () => {
    const cache = new ValueCache(2_000);
    for (let n = 0; n < 8; n++) cache.set(name(n), value(n));
    for (let n = 8; n < 200; n++) {
      cache.set(name(n), value(n));
      expect(cache.get(name(0)), `after ${n}`).toEqual(value(0));
    }
    const left = Array.from({ length: 200 }, (_, n) => n).filter((n) => cache.get(name(n)) !== undefined);
    expect(left).toContain(0);
    expect(left.length).toBeLessThanOrEqual(16);
    expect(left).toContain(199);
    expect(left).not.toContain(1);
  });

  test("does not cache a value larger than the budget, and evicts the older one with that key", () => {
    const cache = new ValueCache(2_000);
    cache.set("a", value(1));
    cache.set("a", new Uint8Array(3_000));
    expect(cache.get("a")).toBeUndefined();
    cache.set("b", value(2));
    expect(cache.get("b")).toEqual(value(2));
  });

  test.each([3, 100])("flushed values (%d) replace cached reads, and record deletions", (count) => {
    const cache = new ValueCache(20_000);
    cache.set(name(0), value(1));
    cache.set(name(1), value(1));
    cache.set("other", value(1));
    const flushed = new Map([
      [name(0), value(2)],
      [name(1), ABSENT],
    ]);
    for (let n = 2; n < count; n++) flushed.set(name(n), value(2));
    cache.addFlushed(flushed, new RevisionList());
    expect(cache.get(name(0))).toEqual(value(2));
    expect(cache.get(name(1))).toBe(ABSENT);
    expect(cache.get(name(count - 1))).toEqual(value(2));
    expect(cache.get("other")).toEqual(value(1));
    // Overwrite a value that came from the flush.
    cache.set(name(0), value(3));
    expect(cache.get(name(0))).toEqual(value(3));
  });

  test("stays within its budget across many flushes, and keeps the newest", () => {
    const cache = new ValueCache(20_000);
    for (let flush = 0; flush < 100; flush++) {
      const flushed = Array.from({ length: 1 + (flush % 30) }, (_, n) => [`${flush}.${n}`, value(n)] as const);
      cache.addFlushed(new Map(flushed), new RevisionList());
    }
    expect(cache.get("99.0")).toEqual(value(0));
    let bytes = 0;
    for (let flush = 0; flush < 100; flush++) {
      for (let n = 0; n < 30; n++) if (cache.get(`${flush}.${n}`) !== undefined) bytes += 120;
    }
    expect(cache.get("0.0")).toBeUndefined();
    expect(bytes).toBeLessThanOrEqual(20_000);
  });
});

test("a flush whose records exceed the budget is not cached", () => {
  const [cache, block] = [new ValueCache(120_000), new RevisionList()];
  for (let sub = 0; sub < 10; sub++) block.push(2, sub, new Uint8Array(20_000));
  cache.addFlushed(new Map(), block);
  expect(cache.getRevision(2, 0)).toBeUndefined();
});

test("flushed values take little memory, until readers miss values", () => {
  const cache = new ValueCache(120_000);
  const all = Array.from({ length: 900 }, (_, n) => n);
  let main = 0;
  const keptOfNextFlushes = (count: number): number => {
    for (let i = 0; i < count; i++) {
      const block = new RevisionList();
      block.push(++main, 0, value(0));
      cache.addFlushed(new Map(), block);
    }
    return all.filter((n) => cache.getRevision(main - n, 0) !== undefined).length;
  };
  expect(keptOfNextFlushes(1_000)).toBeLessThan(200);
  for (const n of all) cache.set(name(n), value(n));
  expect(cache.get(name(0))).toEqual(value(0));
  expect(keptOfNextFlushes(20_000)).toBeLessThan(200);
});

test.each([true, false])(
  "a revision that is read again outlives its segment only if it is promoted: %s",
  (promotes) => {
    const cache = new ValueCache(4_000);
    const all = Array.from({ length: 200 }, (_, n) => n);
    for (const n of all) {
      cache.setRevision(7, n, value(n));
      cache.getRevision(7, 0, promotes);
    }
    const left = all.filter((n) => cache.getRevision(7, n, false) !== undefined);
    for (const n of left) expect(cache.getRevision(7, n, false)).toEqual(value(n));
    expect(left.includes(0)).toBe(promotes);
    expect(left).toContain(199);
    expect(left.length).toBeLessThanOrEqual(4_000 / 120);
  },
);

describe("admission", () => {
  const record = new Uint8Array(300);
  const admitted = (cache: ValueCache, first: number, count: number): number => {
    let sum = 0;
    for (let n = first; n < first + count; n++) if (cache.admits(Math.floor(n / 100), n % 100, record)) sum += 1;
    return sum;
  };

  test("a scan that is longer than the cache gets few records in, also if it is repeated", () => {
    const cache = new ValueCache(16 << 20);
    for (let i = 0; i < 3; i++) expect(admitted(cache, 0, 100_000)).toBeLessThan(10_000);
  });

  test.each([0, 30_000])("all records that fit get in, at their second or third miss (after %d others)", (others) => {
    const cache = new ValueCache(16 << 20);
    admitted(cache, 1_000_000, others);
    admitted(cache, 0, 20_000);
    const [second, third] = [admitted(cache, 0, 20_000), admitted(cache, 0, 20_000)];
    expect(others === 0 ? second : third).toBe(20_000);
  });
});
