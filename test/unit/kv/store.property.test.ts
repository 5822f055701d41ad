/** Checks the store against the reference model on random programs, and checks properties that need no model. */

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { prng, randomInt } from "../../../src/base/prng.ts";
import type { Request, RequestOp } from "../../../src/protocol/requests.ts";
import { budget } from "../../support/budget.ts";
import { program, put, range, request } from "../../support/requests.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, finishRead, Member, resultOrCode, show } from "../../support/state.ts";
import { Model } from "./model.ts";

const seed = testSeed();

describe("Store", () => {
  test(`matches the model on every program, across compactions and restarts (seed ${seed})`, async () => {
    const seen = new Set<string>();
    await fc.assert(
      fc.property(program, fc.integer(), (requests, chance) => {
        const random = prng(chance);
        const member = new Member();
        const model = new Model();
        for (const request of requests) {
          const ours = resultOrCode(() => member.ask(request, () => randomInt(random, 1, 6)));
          const expected = model.run(request);
          expect(ours).toEqual(expected);
          seen.add("error" in expected ? expected.error : expected.kind);
          expect(member.machine.revision).toBe(model.revision);
          expect(member.machine.compactRevision).toBe(model.compactRevision);
          expect(member.machine.metrics.keys).toBe(model.liveAt(model.revision).length);
          if (random() < 0.4) member.machine.compactStep(randomInt(random, 1, 4));
          if (random() < 0.1) member.reload();
        }
        // Read all keys at every revision that is not compacted.
        for (let at = Math.max(1, model.compactRevision); at <= model.revision; at++) {
          const all = { kind: "range", key: bytes("\0"), rangeEnd: bytes("\0"), revision: at } as const;
          expect(resultOrCode(() => member.ask(all, 3))).toEqual(model.run(all));
        }
      }),
      { seed, numRuns: budget(100, 400) },
    );
    // The programs must have covered every case.
    expect([...seen].sort()).toEqual(
      [
        ...["COMPACTED", "DUPLICATE_KEY", "EMPTY_KEY", "FUTURE_REVISION", "KEY_NOT_FOUND", "LEASE_NOT_FOUND"],
        ...["LEASE_PROVIDED", "VALUE_PROVIDED"],
        ...["compact", "deleteRange", "hashKv", "put", "range", "txn"],
      ].sort(),
    );
  });

  test(`a descending range matches the model, also in a transaction that reads or writes (seed ${seed})`, async () => {
    const descending = fc.tuple(range, fc.nat(4), fc.constantFrom("\0", "c")).map(
      ([one, limit, end]): RequestOp => ({
        ...one,
        limit,
        rangeEnd: bytes(end),
        sortTarget: "key",
        sortOrder: "descend",
      }),
    );
    let limited = 0;
    const ranges = fc.array(descending, { minLength: 4 });
    const property = fc.property(
      program,
      ranges,
      put,
      fc.integer({ min: 1, max: 6 }),
      (requests, reads, write, steps) => {
        const [member, model] = [new Member(), new Model()];
        const txnOf = (...success: RequestOp[]): Request => ({ kind: "txn", compare: [], success, failure: [] });
        for (const one of [...requests, ...reads.flatMap((read) => [read, txnOf(read), txnOf(write, read)])]) {
          const expected = model.run(one);
          expect(resultOrCode(() => member.ask(one, steps))).toEqual(expected);
          if (reads.includes(one as RequestOp) && "more" in expected && expected.more) limited += 1;
        }
      },
    );
    await fc.assert(property, { seed, numRuns: budget(50, 400) });
    expect(limited).toBeGreaterThan(0);
  });

  test("applies or rejects every transaction of three writes to two keys as the model does", () => {
    const keys = [bytes("a"), bytes("b")];
    const value = bytes("");
    const options = [{}, { ignoreValue: true }, { ignoreLease: true }];
    const ends = [undefined, bytes("b"), bytes("\0")];
    const writes = keys.flatMap((key): RequestOp[] => [
      ...options.map((more) => ({ kind: "put" as const, key, value, ...more })),
      ...ends.map((rangeEnd) => ({ kind: "deleteRange" as const, key, rangeEnd })),
    ]);
    for (const success of writes.flatMap((a) => writes.flatMap((b) => writes.map((c) => [a, b, c])))) {
      const [member, model] = [new Member(), new Model()];
      const compare = (one: Request): void => expect(resultOrCode(() => member.ask(one))).toEqual(model.run(one));
      for (const key of keys) compare({ kind: "put", key, value: bytes("v") });
      compare({ kind: "txn", compare: [], success, failure: [] });
      compare({ kind: "range", key: bytes("a"), rangeEnd: bytes("c") });
    }
  });

  test(`a read at an old revision never changes (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.array(request, { maxLength: 25, size: "max" }), (requests) => {
        const member = new Member();
        const seen = new Map<number, object>();
        const all = (revision: number) =>
          ({ kind: "range", key: bytes("\0"), rangeEnd: bytes("\0"), revision }) as const;
        for (const request of requests) {
          resultOrCode(() => member.ask(request));
          const { revision, compactRevision } = member.machine;
          if (!seen.has(revision)) seen.set(revision, kvsOf(member, all(revision)));
          for (const [at, kvs] of seen) if (at >= compactRevision) expect(kvsOf(member, all(at))).toEqual(kvs);
          member.machine.compactStep(2);
        }
      }),
      { seed, numRuns: 100 },
    );
  });

  test(`a read that started before a compaction is unaffected by it (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(
        fc.array(put, { minLength: 8, maxLength: 30, size: "max" }),
        fc.integer({ min: 1, max: 6 }),
        fc.constantFrom("key", "mod", "value"),
        fc.constantFrom("ascend", "descend"),
        (puts, steps, sortTarget, sortOrder) => {
          const member = new Member();
          for (const one of puts) resultOrCode(() => member.ask(one));
          const { revision } = member.machine;
          const at = Math.max(1, revision - 3);
          const request = {
            kind: "range",
            key: bytes("a"),
            rangeEnd: bytes("\0"),
            revision: at,
            sortTarget,
            sortOrder,
          } as const;
          const expected = kvsOf(member, request);
          const read = member.machine.startRange(request);
          const early = read.step(steps);
          for (const name of ["a", "b", "c", "d", "\xff"]) {
            member.ask({ kind: "deleteRange", key: bytes(name) });
            member.ask({ kind: "put", key: bytes(name), value: bytes("new") });
          }
          member.ask({ kind: "compact", revision: member.machine.revision });
          for (let i = 0; i < 20; i++) member.machine.compactStep(100);
          expect(show(early ?? finishRead(read, steps))).toMatchObject({ kvs: expected });
          member.dropAll();
          expect(member.machine.compactionPending).toBe(false);
        },
      ),
      { seed, numRuns: 100 },
    );
  });
});

function kvsOf(member: Member, request: Parameters<Member["ask"]>[0]): object {
  return (show(member.ask(request)) as { kvs: object }).kvs;
}
