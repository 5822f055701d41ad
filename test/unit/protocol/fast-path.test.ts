/**
 * The fast path encodes and decodes like the tables (src/protocol/request-table.ts), and never overwrites an encoded
 * request.
 */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { leaseId, NO_LEASE, revision } from "../../../src/base/ids.ts";
import { encodeRequest, encodeWatchResponse, SharedEvents } from "../../../src/protocol/codec.ts";
import { writeRequest, writeResponse, writeResult } from "../../../src/protocol/fast-path.ts";
import { Messages } from "../../../src/protocol/fields.ts";
import type { KeyValue } from "../../../src/protocol/key-value.ts";
import { MsgpackReader, pack } from "../../../src/protocol/msgpack.ts";
import { REQUESTS, RESULTS } from "../../../src/protocol/request-table.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { RangeResult, Result } from "../../../src/protocol/responses.ts";
import { anyRequest } from "../../support/arbitraries.ts";
import { responseOf, STAMP } from "../../support/client-rig.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();

const small = (keyBytes: number, valueBytes: number): KeyValue => ({
  key: new Uint8Array(keyBytes),
  createRevision: revision(1),
  modRevision: revision(2),
  version: 3,
  value: new Uint8Array(valueBytes),
  lease: NO_LEASE,
});

/** Lengths and counters on both sides of each boundary of their encoding. */
const length = fc.constantFrom(0, 1, 2, 64, 65, 255, 256);
const bytes = fc.tuple(length, fc.nat(255)).map(([size, fill]) => new Uint8Array(size).fill(fill));
const counter = fc.oneof(
  fc.constantFrom(0, 1, 127, 128, 255, 256, 65_535, 65_536, 0xffff_ffff, 0x1_0000_0000, Number.MAX_SAFE_INTEGER),
  fc.maxSafeNat(),
);
const lease = fc.oneof(fc.constant(NO_LEASE), fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n }).map(leaseId));
const keyValue: fc.Arbitrary<KeyValue> = fc
  .tuple(bytes, counter, counter, counter, bytes, lease)
  .map(([key, create, mod, version, value, id]) => ({
    key,
    createRevision: revision(create),
    modRevision: revision(mod),
    version,
    value,
    lease: id,
  }));
const few = fc.array(keyValue, { maxLength: 4 });
const many = fc.constantFrom(15, 16, 17).map((count) => Array<KeyValue>(count).fill(small(0, 1)));
const range: fc.Arbitrary<RangeResult> = fc
  .tuple(counter, fc.oneof({ weight: 5, arbitrary: few }, many), fc.boolean(), counter)
  .map(([at, kvs, more, count]) => ({ kind: "range", revision: revision(at), kvs, more, count }));
const deleted: fc.Arbitrary<Result> = fc
  .tuple(counter, fc.oneof(few, many), counter)
  .map(([at, prevKvs, count]) => ({ kind: "deleteRange", revision: revision(at), deleted: count, prevKvs }));
const snapshotPart: fc.Arbitrary<Result> = fc.record({
  kind: fc.constant("snapshot" as const),
  revision: counter.map(revision),
  session: counter,
  bytes,
  isLast: fc.boolean(),
  estimatedBytes: counter,
  version: fc.constantFrom(0, 31, 32, 255, 256).map((size) => "1".repeat(size)),
});
const short: fc.Arbitrary<Result> = fc
  .tuple(fc.boolean(), counter.map(revision), fc.option(counter, { nil: undefined, freq: 2 }))
  .map(([isPut, at, n]) =>
    isPut ? { kind: "put", revision: at, ttl: n } : { kind: "leaseRevoke", revision: at, matched: n },
  );

function expectAnswer(written: Uint8Array, at: number, raftTerm: number, result: Result): void {
  expect(Buffer.compare(written, pack([null, null, at, raftTerm, RESULTS.write(result)]))).toBe(0);
}

/** The same tables without the fast path. */
const TABLE_RESULTS = new Messages<Result>("kind of result", undefined, RESULTS.table);
const TABLE_REQUESTS = new Messages<Request>("kind of request", undefined, REQUESTS.table);

function expectSame<M extends { readonly kind: string }>(direct: Messages<M>, table: Messages<M>, message: M): void {
  const bytes = pack(table.write(message));
  const [read, wanted] = [direct, table].map((messages) => {
    const from = new MsgpackReader(bytes, 0);
    const value = messages.read(from);
    from.end();
    return value;
  });
  expect(read).toEqual(wanted);
}

test(`responses encode to the same bytes as with the tables (seed ${seed})`, async () => {
  const responses = fc.array(fc.tuple(counter, counter, fc.oneof(range, deleted, snapshotPart, short)), {
    minLength: 1,
    maxLength: 10,
  });
  await fc.assert(
    fc.property(responses, (given) => {
      for (const [at, raftTerm, result] of given) {
        expectAnswer(writeResponse(at, raftTerm, result)!, at, raftTerm, result);
        expectSame(RESULTS, TABLE_RESULTS, result);
      }
    }),
    { seed, numRuns: 100 },
  );
  const lengths = [65_535, 65_536, 200_000];
  const kvs = [...lengths.map((size) => small(1, size)), ...Array<KeyValue>(70_000).fill(small(0, 0))];
  const long: RangeResult = { kind: "range", revision: revision(1), kvs, more: true, count: 1 };
  expectAnswer(writeResponse(1, 1, long)!, 1, 1, long);
});

test(`cached results encode to the same bytes as with the tables (seed ${seed})`, async () => {
  const isSame = (result: Result): boolean => Buffer.compare(writeResult(result)!, pack(RESULTS.write(result))) === 0;
  await fc.assert(fc.property(short, isSame), { seed, numRuns: 200 });
});

test("an encoded request is not overwritten by later ones", () => {
  const puts = [1, 2, 3].map((fill): Request => ({ kind: "put", key: Uint8Array.of(fill), value: new Uint8Array(9) }));
  const written = puts.map((put) => writeRequest(put)!);
  for (const [i, put] of puts.entries()) expect(Buffer.compare(written[i]!, pack(REQUESTS.write(put)))).toBe(0);
});

test(`requests encode to the same bytes as with the tables, or fall back to them (seed ${seed})`, async () => {
  const plain = fc.oneof(
    fc.tuple(bytes, bytes).map(([key, value]): Request => ({ kind: "put", key, value })),
    fc.tuple(bytes, bytes, counter).map(([key, value, ttl]): Request => ({ kind: "put", key, value, ttl: ttl || 1 })),
    bytes.map((key): Request => ({ kind: "range", key })),
    fc.tuple(bytes, bytes).map(([key, rangeEnd]): Request => ({ kind: "range", key, rangeEnd })),
    bytes.map((key): Request => ({ kind: "range", key, serializable: true })),
  );
  await fc.assert(
    fc.property(plain, anyRequest, (one, any) => {
      expect(Buffer.compare(writeRequest(one)!, pack(REQUESTS.write(one)))).toBe(0);
      for (const request of [one, any]) expectSame(REQUESTS, TABLE_REQUESTS, request);
      expect(Buffer.compare(writeRequest(any) ?? pack(REQUESTS.write(any)), pack(REQUESTS.write(any)))).toBe(0);
    }),
    { seed, numRuns: 500 },
  );
});

test("keys and values that are not bytes fall back to the tables, which reject them", () => {
  const key = Uint8Array.of(97);
  for (const wrong of ["abc", 5, null, undefined, [1, 2], {}, new Uint16Array(2), new DataView(new ArrayBuffer(2))]) {
    const requests = [
      { kind: "put", key: wrong, value: key },
      { kind: "put", key, value: wrong },
      { kind: "range", key: wrong },
    ] as unknown as Request[];
    for (const request of requests) {
      expect(writeRequest(request)).toBeUndefined();
      expect(() => encodeRequest(request)).toThrow(expect.objectContaining({ code: "INVALID_REQUEST" }));
    }
  }
});

test.each([0, 200, 2 ** 40, -1])("a batch of puts for watcher %d has the bytes of the usual encoder", (watchId) => {
  const kvs = [small(1, 0), small(300, 70_000), { ...small(5, 5), lease: leaseId(-7n) }];
  const { header } = responseOf({ kind: "put", revision: revision(5) });
  const flags = { created: false, canceled: false, fragment: false, compactRevision: 0, cancelReason: "" };
  const response = { header, watchId, ...flags, events: kvs.map((kv) => ({ type: "put", kv }) as const) };
  const fast = Buffer.from(encodeWatchResponse(response, STAMP));
  // From the second response on, a fan-out uses msgpackr.
  const shared = new SharedEvents();
  shared.encode(response, STAMP);
  expect(fast.equals(Buffer.concat(shared.encode(response, STAMP)))).toBe(true);
});
