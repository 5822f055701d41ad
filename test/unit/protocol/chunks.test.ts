import * as fc from "fast-check";
import { expect, test } from "vitest";
import { concatBytes } from "../../../src/base/bytes.ts";
import { leaseId, NO_LEASE, revision } from "../../../src/base/ids.ts";
import { ChunkedList, chunksIn, countIn, listsOf, writtenChunks } from "../../../src/protocol/chunked-results.ts";
import { jsonAroundLists, jsonChunks, protobufChunks } from "../../../src/protocol/etcd/chunks.ts";
import type { Codec } from "../../../src/protocol/etcd/message.ts";
import { CALLS } from "../../../src/protocol/etcd/messages.ts";
import { writeResponse } from "../../../src/protocol/fast-path.ts";
import type { KeyValue } from "../../../src/protocol/key-value.ts";
import { pack } from "../../../src/protocol/msgpack.ts";
import { RESULTS } from "../../../src/protocol/request-table.ts";
import type { OpResult, RangeResult, Response } from "../../../src/protocol/responses.ts";
import { responseOf } from "../../support/client-rig.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();
const at = revision(9);
const counter = fc.oneof(fc.nat(300), fc.nat(), fc.maxSafeNat());
/** Few letters, so that values have long common prefixes. */
const value = fc
  .tuple(fc.constantFrom(0, 0, 0, 5, 300, 30_000, 70_000), fc.array(fc.constantFrom(0, 1, 0xff), { maxLength: 7 }))
  .map(([padding, end]) => concatBytes([new Uint8Array(padding).fill(1), Uint8Array.from(end)]));
const anyKvs: fc.Arbitrary<KeyValue[]> = fc.array(
  fc.record({
    key: fc.uint8Array({ minLength: 1, maxLength: 300, size: "medium" }),
    createRevision: counter.map(revision),
    modRevision: counter.map(revision),
    version: counter,
    value,
    lease: fc.oneof(fc.constant(NO_LEASE), fc.bigInt({ min: -(1n << 63n), max: (1n << 63n) - 1n }).map(leaseId)),
  }),
  { maxLength: 20 },
);

const rangeOf = (kvs: readonly KeyValue[]): RangeResult => ({ kind: "range", revision: at, kvs, more: true, count: 7 });
const HEAD = { kind: "range", revision: at, more: true, count: 7 } as const;
const chunked = (kvs: readonly KeyValue[]) =>
  Object.assign(new ChunkedList(writtenChunks([...chunksIn(rangeOf(kvs))])), HEAD);
/** `toEqual` is slow for long bytes. */
const encoded = (range: RangeResult): Buffer => Buffer.from(pack([null, null, 7, 3, RESULTS.write(range)]));

test(`chunks have the bytes of the table's encoder, and waste little memory (seed ${seed})`, async () => {
  const holds = (kvs: KeyValue[]): void => {
    const wanted = encoded(rangeOf(kvs));
    expect([wanted.equals(writeResponse(7, 3, chunked(kvs))!), wanted.equals(encoded(chunked(kvs)))]).toEqual([
      true,
      true,
    ]);
    for (const { bytes, end } of chunksIn(rangeOf(kvs))) expect(bytes.length).toBeLessThanOrEqual(1.25 * end + 1_024);
  };
  await fc.assert(fc.property(anyKvs, holds), { seed });
});

test(`protobuf and JSON from chunks say the same as the usual encoders (seed ${seed})`, async () => {
  const codec = CALLS.txn.response as unknown as Codec<Response>;
  const txnOf = (...results: OpResult[]): OpResult => ({ kind: "txn", revision: at, succeeded: true, results });
  const holds = (a: KeyValue[], b: KeyValue[]): void => {
    const deleted: OpResult = { kind: "deleteRange", revision: at, deleted: 3, prevKvs: b };
    const response = responseOf(
      txnOf(chunked(a), txnOf(rangeOf([]), deleted), { kind: "put", revision: at, prevKv: a[0] }),
    );
    const wanted = responseOf(
      txnOf(rangeOf(a), ...(response.result as { results: readonly OpResult[] }).results.slice(1)),
    );
    const lists = listsOf(response.result).filter((list) => countIn(list) > 0);
    const json = [...jsonChunks(jsonAroundLists(codec, response), lists.map(chunksIn))].join("");
    expect(json === JSON.stringify(codec.toJson(wanted))).toBe(true);
    const encoding = protobufChunks(codec, response);
    let step = encoding.next();
    while (step.done !== true) step = encoding.next();
    expect(Buffer.compare(codec.encode(codec.decode(concatBytes(step.value))), codec.encode(wanted))).toBe(0);
  };
  await fc.assert(fc.property(anyKvs, anyKvs, holds), { seed, numRuns: 30 });
});

test("a freed chunk fails loudly, and decoded key-values keep their chunks", () => {
  const kv = {
    key: Uint8Array.of(1),
    createRevision: at,
    modRevision: at,
    version: 1,
    value: Uint8Array.of(2),
    lease: NO_LEASE,
  };
  const [sent, decoded] = [chunked([kv]), chunked([kv])];
  const { kvs } = decoded;
  for (const chunk of [...chunksIn(sent), ...chunksIn(decoded)]) chunk.free();
  expect(() => sent.kvs).toThrow(TypeError);
  expect(kvs).toEqual([kv]);
});
