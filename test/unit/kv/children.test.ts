/** Checks `children` against a naive model: take all keys, truncate their names, sort. */

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { checkChildren } from "../../../src/kv/validate.ts";
import { childrenSpan } from "../../../src/protocol/folders.ts";
import { prefixEnd, type Span, spanOf } from "../../../src/protocol/range.ts";
import type { ChildrenRequest } from "../../../src/protocol/requests.ts";
import type { ChildrenResult } from "../../../src/protocol/responses.ts";
import { budget } from "../../support/budget.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, finishRead, Member, text } from "../../support/state.ts";

const seed = testSeed();

/** A small alphabet, so that folders, keys named like folders and empty names are frequent. */
const name = fc
  .array(fc.constantFrom("a", "b", "/", "//", "\xff", "\0"), { minLength: 1, maxLength: 5 })
  .map((parts) => parts.join(""));

interface Shown {
  readonly key: string;
  readonly isFolder: boolean;
  readonly count: number;
  readonly modRevision: number;
}

const shown = ({ entries }: ChildrenResult): Shown[] => entries.map((entry) => ({ ...entry, key: text(entry.key) }));

function slowLevel(keys: ReadonlyMap<string, number>, prefix: string, separator: string): Shown[] {
  const found = new Map<string, Shown>();
  for (const [key, modRevision] of keys) {
    if (!key.startsWith(prefix)) continue;
    const at = key.indexOf(separator, prefix.length);
    const isFolder = at >= 0;
    const cut = isFolder ? key.slice(0, at + separator.length) : key;
    const count = (found.get(cut)?.count ?? 0) + 1;
    found.set(cut, { key: cut, isFolder, count, modRevision: isFolder ? 0 : modRevision });
  }
  return [...found.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
}

type Asked = Partial<ChildrenRequest> & Pick<ChildrenRequest, "prefix" | "separator">;

function read(member: Member, request: Asked, steps = 1_000): ChildrenResult {
  const level: ChildrenRequest = { kind: "children", startAfter: bytes(""), ...request };
  checkChildren(level);
  return finishRead(member.machine.startChildren(level, 0), steps);
}

describe("children", () => {
  test(`lists the model's folders and keys at each revision, page by page (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.tuple(name, fc.boolean()), { maxLength: 40, size: "max" }),
        fc.oneof(fc.constant(""), name),
        fc.constantFrom("/", "//", "a", "\xff"),
        fc.integer({ min: 1, max: 4 }),
        fc.integer({ min: 1, max: 5 }),
        (changes, prefix, separator, limit, steps) => {
          const member = new Member();
          const live = new Map<string, number>();
          const was: [number, ReadonlyMap<string, number>][] = [];
          for (const [key, isPut] of changes) {
            if (isPut) member.ask({ kind: "put", key: bytes(key), value: bytes("") });
            else member.ask({ kind: "deleteRange", key: bytes(key) });
            if (isPut) live.set(key, member.machine.revision);
            else live.delete(key);
            was.push([member.machine.revision, new Map(live)]);
          }
          for (const [revision, keys] of was) {
            const expected = slowLevel(keys, prefix, separator);
            const request = { prefix: bytes(prefix), separator: bytes(separator), revision };
            expect(shown(read(member, request, steps))).toEqual(expected);
            const paged: Shown[] = [];
            for (let more = true; more;) {
              const last = paged.at(-1);
              const page = read(member, { ...request, limit, startAfter: bytes(last?.key ?? "") }, steps);
              expect(page.entries.length).toBeLessThanOrEqual(limit);
              paged.push(...shown(page));
              more = page.more;
            }
            expect(paged).toEqual(expected);
          }
        },
      ),
      { seed, numRuns: budget(50, 150) },
    );
  });

  test("counts a folder up to 1,000 keys, and takes as many steps for 3,000 as for 30,000", () => {
    const steps = [3_000, 30_000].map((size) => {
      const member = new Member();
      const put = (key: string) => ({ kind: "put", key: bytes(key), value: bytes("") }) as const;
      for (let at = 0; at < size; at += 100) {
        const success = Array.from({ length: 100 }, (_, i) => put(`big/${String(at + i).padStart(6, "0")}`));
        member.ask({ kind: "txn", compare: [], success, failure: [] });
      }
      for (const key of ["a/1", "a/2", "big", "c"]) member.ask(put(key));
      const all = member.machine.startChildren(
        { kind: "children", prefix: bytes(""), separator: bytes("/"), startAfter: bytes("") },
        0,
      );
      for (let slices = 1; ; slices++) {
        const level = all.step(1);
        if (level === undefined) continue;
        expect(shown(level).map(({ key, count }) => [key, count])).toEqual([
          ["a/", 2],
          ["big", 1],
          ["big/", 1_001],
          ["c", 1],
        ]);
        return slices;
      }
    });
    expect(steps[1]).toBe(steps[0]);
  });

  test("rejects an empty separator and a future revision", () => {
    const member = new Member();
    const ask = (separator: string, revision: number) => () =>
      read(member, { prefix: bytes("a"), separator: bytes(separator), revision });
    const rejected = { code: "INVALID_REQUEST", outcome: "rejected" };
    expect(ask("", 0)).toThrow(expect.objectContaining(rejected));
    expect(ask("/", 9)).toThrow(expect.objectContaining({ code: "FUTURE_REVISION" }));
  });

  test("resumes after the last entry of a page", () => {
    const from = (entry: string): Span =>
      childrenSpan({ kind: "children", prefix: bytes("x/"), separator: bytes("/"), startAfter: bytes(entry) });
    expect(from("x/a/")).toEqual({ ...spanOf(bytes("x/"), prefixEnd(bytes("x/"))), low: "x/a0" });
    expect(from("x/a")).toMatchObject({ low: "x/a\0" });
    expect(from("a")).toMatchObject({ low: "x/" });
  });
});
