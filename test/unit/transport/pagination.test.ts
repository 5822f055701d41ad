/** Pagination of a range against a server that does not support `pageBytes`, such as etcd. */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId, revision, term } from "../../../src/base/ids.ts";
import type { RangeRequest } from "../../../src/protocol/requests.ts";
import type { RangeResult, Response } from "../../../src/protocol/responses.ts";
import { pagesOf } from "../../../src/transport/pagination.ts";
import { STAMP } from "../../support/service.ts";

const RESPONSE_BYTES_MAX = 4 << 20;
const SHORT = 1_000;
const SHARED = { createRevision: revision(2), modRevision: revision(2), version: 1, lease: leaseId(0n) };
const STORE = Array.from({ length: SHORT + 30 }, (_, i) => ({
  ...SHARED,
  key: encodeUtf8(String(10_000 + i)),
  value: new Uint8Array(i < SHORT ? 10 : 1 << 20),
}));

async function read(request: RangeRequest): Promise<Response<RangeResult>> {
  const left = STORE.filter(({ key }) => Buffer.compare(key, request.key) >= 0);
  const kvs = left.slice(0, request.limit);
  const bytes = kvs.reduce((sum, { value }) => sum + value.length, 0);
  if (bytes > RESPONSE_BYTES_MAX) throw new StoreError("RESPONSE_TOO_LARGE");
  const header = { ...STAMP, revision: revision(7), raftTerm: term(1) };
  return { header, result: { kind: "range", revision: revision(7), kvs, more: left.length > kvs.length, count: 0 } };
}

const all: RangeRequest = { kind: "range", key: encodeUtf8("1"), rangeEnd: encodeUtf8("2") };

test("an oversized page is retried with fewer keys, and no key is missing", async () => {
  const requests: RangeRequest[] = [];
  const keys: string[] = [];
  const ask = (page: RangeRequest): Promise<Response<RangeResult>> => {
    requests.push(page);
    return read(page);
  };
  for await (const { result } of pagesOf(all, ask)) keys.push(...result.kvs.map(({ key }) => String(key)));
  expect(keys).toEqual(STORE.map(({ key }) => String(key)));
  // Each rejected page costs etcd gigabytes, so few pages may be rejected.
  expect(requests.slice(0, 9).map(({ limit }) => limit)).toEqual([16, 256, 4_096, 512, 1_024, 128, 256, 32, 64]);
  expect(requests.slice(1).every((page) => page.revision === 7 || page === requests[1])).toBe(true);
});

test("a caller that stops early has not paid for a large page", async () => {
  const sizes: number[] = [];
  for await (const { result } of pagesOf(all, read)) if (sizes.push(result.kvs.length) === 2) break;
  expect(sizes).toEqual([16, 256]);
});

test("a limit applies to all pages together", async () => {
  let count = 0;
  for await (const { result } of pagesOf({ ...all, limit: 25 }, read)) count += result.kvs.length;
  expect(count).toBe(25);
});

test("a single key that is too large is an error", async () => {
  const rejected = pagesOf(all, () => Promise.reject(new StoreError("RESPONSE_TOO_LARGE")));
  await expect(rejected.next()).rejects.toMatchObject({ code: "RESPONSE_TOO_LARGE" });
});
