/** Interoperability of the etcd message codecs with another library, in both directions, in protobuf and in JSON. */
import * as fc from "fast-check";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { clusterId, memberId, revision, term } from "../../../src/base/ids.ts";
import { JsonObjectSplitter } from "../../../src/protocol/etcd/json.ts";
import type { Codec } from "../../../src/protocol/etcd/message.ts";
import { CALLS, KEEP_ALIVE, type Method, WATCH } from "../../../src/protocol/etcd/messages.ts";
import { LENGTH, ProtobufWriter, tagOf } from "../../../src/protocol/etcd/protobuf.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { Response } from "../../../src/protocol/responses.ts";
import { anyRequest, anyResponse, anyWatchRequest, anyWatchResponse } from "../../support/arbitraries.ts";
import { oracle } from "../../support/etcd-proto.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();

/** The message names of each RPC. */
const NAMES: Readonly<Record<string, readonly [request: string, response: string]>> = {
  range: ["RangeRequest", "RangeResponse"],
  put: ["PutRequest", "PutResponse"],
  deleteRange: ["DeleteRangeRequest", "DeleteRangeResponse"],
  txn: ["TxnRequest", "TxnResponse"],
  compact: ["CompactionRequest", "CompactionResponse"],
  leaseGrant: ["LeaseGrantRequest", "LeaseGrantResponse"],
  leaseRevoke: ["LeaseRevokeRequest", "LeaseRevokeResponse"],
  leaseKeepAlive: ["LeaseKeepAliveRequest", "LeaseKeepAliveResponse"],
  leaseTimeToLive: ["LeaseTimeToLiveRequest", "LeaseTimeToLiveResponse"],
  leaseList: ["LeaseLeasesRequest", "LeaseLeasesResponse"],
  memberAdd: ["MemberAddRequest", "MemberAddResponse"],
  memberRemove: ["MemberRemoveRequest", "MembersResponse"],
  memberUpdate: ["MemberUpdateRequest", "MembersResponse"],
  memberPromote: ["MemberPromoteRequest", "MembersResponse"],
  memberList: ["MemberListRequest", "MembersResponse"],
  moveLeader: ["MoveLeaderRequest", "Empty"],
  alarm: ["AlarmRequest", "AlarmResponse"],
  status: ["StatusRequest", "StatusResponse"],
  hashKv: ["HashKVRequest", "HashKVResponse"],
  lock: ["LockRequest", "LockResponse"],
  unlock: ["UnlockRequest", "HeaderResponse"],
  campaign: ["CampaignRequest", "CampaignResponse"],
  proclaim: ["ProclaimRequest", "HeaderResponse"],
  resign: ["ResignRequest", "HeaderResponse"],
  leader: ["LeaderRequest", "LeaderResponse"],
};

type AnyCall = Method<Request, Response>;
const calls = { ...CALLS, leaseKeepAlive: KEEP_ALIVE } as unknown as Readonly<Record<string, AnyCall | undefined>>;

const utf8 = new TextEncoder();

/**
 * Checks that both encodings of `value` match the other library's reading of the protobuf bytes, and decode to the same
 * value.
 */
function agree<T>(codec: Codec<T>, message: string, value: T): void {
  const other = oracle(message);
  const bytes = codec.encode(value);
  const json = codec.toJson(value);
  const read = other.decode(bytes);
  expect(json).toEqual(read);
  const again = codec.decode(bytes);
  expect(codec.decode(other.encode(read))).toEqual(again);
  expect(codec.fromJson(utf8.encode(JSON.stringify(json)))).toEqual(again);
  expect(codec.toJson(again)).toEqual(json);
}

describe(`the codecs agree with another library (seed ${seed})`, () => {
  test("on every etcd request", async () => {
    const seen = new Set<string>();
    await fc.assert(
      fc.property(anyRequest, (request) => {
        const call = calls[request.kind];
        if (call === undefined) return;
        seen.add(request.kind);
        agree(call.request, NAMES[request.kind]![0], request);
      }),
      { seed, numRuns: 600 },
    );
    expect([...seen].sort()).toEqual(Object.keys(NAMES).sort());
  });

  test("on every response", async () => {
    await fc.assert(
      fc.property(anyResponse, (response) => {
        const { kind } = response.result;
        const called = kind === "members" ? (response.result.member === undefined ? "memberList" : "memberAdd") : kind;
        const call = calls[called];
        if (call === undefined) return;
        const { header, result } = response;
        // The fields that a member adds for etcd clients. Checksums have 32 bits.
        const more = {
          status: { storageVersion: "3.7.0", downgradeInfo: { enabled: false, targetVersion: "" } },
          hashKv: { hash: result.kind === "hashKv" ? result.hash >>> 0 : 0 },
        };
        const sent = kind === "status" || kind === "hashKv" ? { ...result, ...more[kind] } : result;
        agree(call.response, NAMES[called]![1], { header, result: sent });
      }),
      { seed, numRuns: 400 },
    );
  });

  test("on watch messages", async () => {
    await fc.assert(
      fc.property(anyWatchRequest, anyWatchResponse, (request, response) => {
        agree(WATCH.request, "WatchRequest", request);
        agree(WATCH.response, "WatchResponse", response);
      }),
      { seed, numRuns: 100 },
    );
  });
});

describe("protobuf encoding", () => {
  test("matches the bytes of etcd's own clients", () => {
    // Captured from `etcdctl put a b --lease=4d2` and its response at revision 7.
    const put = Uint8Array.of(0x0a, 1, 0x61, 0x12, 1, 0x62, 0x18, 0xd2, 0x09);
    const request = CALLS.put.request.decode(put);
    expect(request).toMatchObject({ kind: "put", key: bytesOf("a"), value: bytesOf("b"), lease: 1234n });
    expect(CALLS.put.request.encode(request)).toEqual(put);
    const header = { clusterId: clusterId(1n), memberId: memberId(2n), revision: revision(7), raftTerm: term(3) };
    expect(CALLS.put.response.encode({ header, result: { kind: "put", revision: revision(7) } })).toEqual(
      Uint8Array.of(0x0a, 8, 0x08, 1, 0x10, 2, 0x18, 7, 0x20, 3),
    );
  });

  test("skips unknown fields of every wire type", () => {
    const unknown = [
      0xa0,
      0x06,
      0x96,
      0x01,
      0xa1,
      0x06,
      ...Array(8).fill(1),
      0xa2,
      0x06,
      2,
      9,
      9,
      0xa5,
      0x06,
      1,
      2,
      3,
      4,
    ];
    const read = CALLS.range.request.decode(Uint8Array.of(...unknown, 0x0a, 1, 0x61, ...unknown));
    expect(read).toEqual(CALLS.range.request.decode(Uint8Array.of(0x0a, 1, 0x61)));
  });

  test("rejects arbitrary invalid bytes with an error code", async () => {
    const codecs = [...Object.values(calls), WATCH].flatMap((call) => [
      call!.request,
      call!.response,
    ]) as Codec<unknown>[];
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 40 }), fc.constantFrom(...codecs), (junk, codec) => {
        for (const read of [codec.decode, codec.fromJson]) {
          try {
            read.call(codec, junk);
          } catch (error) {
            expect(error).toBeInstanceOf(StoreError);
          }
        }
      }),
      { seed, numRuns: 1_000 },
    );
  });

  test("limits the nesting of transactions before the stack overflows", () => {
    let txn: Uint8Array = new Uint8Array(0);
    for (let depth = 0; depth < 1_000; depth++) txn = nested(txn);
    expect(() => CALLS.txn.request.decode(txn)).toThrow("nested too deeply");
  });

  test.each([
    ["a length beyond the end", [0x0a, 2, 0x61]],
    ["a length of more than 32 bits", [0x0a, 0x81, 0x80, 0x80, 0x80, 0x10, 0x61]],
    ["a varint of eleven bytes", [0x18, ...Array(10).fill(0x80), 0]],
    ["an unknown varint of eleven bytes", [0xa0, 0x06, ...Array(10).fill(0x80), 0]],
    ["half a varint", [0x18, 0x80]],
    ["half an unknown field", [0xa1, 0x06, 1, 2, 3]],
    ["a tag of more than 32 bits", [0x88, 0x80, 0x80, 0x80, 0x10, 0]],
    ["the field number 0", [0x00, 0]],
    ["a group", [0xa3, 0x06, 0xa4, 0x06]],
    ["the end of a group", [0xa4, 0x06]],
    ["the wrong wire type", [0x08, 1]],
  ])("rejects %s, also in a nested message", (_, bytes) => {
    const invalid = expect.objectContaining({ code: "INVALID_REQUEST" });
    expect(() => CALLS.range.request.decode(Uint8Array.from(bytes))).toThrow(invalid);
    // Valid fields follow, which the nested message must not reach.
    const txn = [0x12, bytes.length + 2, 0x0a, bytes.length, ...bytes, ...Array(4).fill([0x20, 0]).flat()];
    expect(() => CALLS.txn.request.decode(Uint8Array.from(txn))).toThrow(invalid);
  });

  test("keeps 64-bit ids exact, and saturates other integers", () => {
    const [lowest, highest] = [
      [...Array(9).fill(0x80), 1],
      [...Array(8).fill(0xff), 0x7f],
    ];
    const limits = [lowest, highest].map((bytes) => CALLS.range.request.decode(Uint8Array.of(0x18, ...bytes)).limit);
    expect(limits).toEqual([Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER]);
    const ids = [lowest, highest].map((bytes) => CALLS.leaseRevoke.request.decode(Uint8Array.of(0x08, ...bytes)).id);
    expect(ids).toEqual([-(2n ** 63n), 2n ** 63n - 1n]);
  });

  test("does not copy a deeply nested value once per level", () => {
    let txn: Uint8Array = new ProtobufWriter()
      .uint32(tagOf(2, LENGTH))
      .fork()
      .uint32(tagOf(2, LENGTH))
      .bytes(CALLS.put.request.encode({ kind: "put", key: bytesOf("a"), value: new Uint8Array(20_000) }))
      .ldelim()
      .finish();
    for (let depth = 0; depth < 20; depth++) txn = nested(txn);
    const request = CALLS.txn.request.decode(txn);
    const moves = vi.spyOn(ProtobufWriter.prototype, "ldelim");
    onTestFinished(() => moves.mockRestore());
    const encoded = CALLS.txn.request.encode(request);
    expect(moves).toHaveBeenCalledTimes(8);
    expect(CALLS.txn.request.decode(encoded)).toEqual(request);
    expect(oracle("TxnRequest").decode(encoded)).toEqual(oracle("TxnRequest").decode(txn));
  });
});

/** A transaction whose only operation is the given one. */
function nested(txn: Uint8Array): Uint8Array {
  return new ProtobufWriter().uint32(tagOf(2, LENGTH)).fork().uint32(tagOf(4, LENGTH)).bytes(txn).ldelim().finish();
}

describe("JSON", () => {
  const range = (json: string) => CALLS.range.request.fromJson(utf8.encode(json));

  test("parses 64-bit integers exactly, quoted or not", () => {
    const id = 7587848390817726464n + 1n;
    for (const json of [`{"ID":"${id}"}`, `{"ID":${id}}`, `{ "ID" : ${id} , "x" : 1.25 }`]) {
      expect(CALLS.leaseRevoke.request.fromJson(utf8.encode(json)).id).toBe(id);
    }
    expect(CALLS.leaseRevoke.request.fromJson(utf8.encode(`{"ID":-${id}}`)).id).toBe(-id);
    const tricky = String.raw`{"name":"\"7587848390817726465, \\","ID":1}`;
    expect(CALLS.leaseRevoke.request.fromJson(utf8.encode(tricky)).id).toBe(1n);
  });

  test("accepts both names of a field, enums as numbers, and URL-safe base64", () => {
    expect(range(`{"key":"_-8","range_end":"YQ==","sort_order":2,"sortTarget":"VALUE"}`)).toMatchObject({
      key: Uint8Array.of(0xff, 0xef),
      rangeEnd: bytesOf("a"),
      sortOrder: "descend",
      sortTarget: "value",
    });
    expect(range(`{"key":"YQ==","rangeEnd":"Yg==","limit":null}`)).toMatchObject({ rangeEnd: bytesOf("b") });
  });

  test.each([
    [`{"key":"YQ==","sort_order":"UPWARDS"}`, "etcdserver: invalid sort option"],
    [`{"key":"YQ==","sort_order":"1"}`, "etcdserver: invalid sort option"],
    [`{"key":"not base64!"}`, "quorate: the request is malformed: key: not base64"],
    [`{"limit":"9223372036854775808"}`, "quorate: the request is malformed: limit: beyond 64 bits"],
    [`{"limit":1.5}`, "quorate: the request is malformed: limit: not an integer"],
    [`{"serializable":"true"}`, "quorate: the request is malformed: serializable: not true or false"],
    ["[]", "quorate: the request is malformed: not an object"],
  ])("rejects %s", (json, message) => {
    expect(() => range(json)).toThrow(expect.objectContaining({ message }));
  });

  test.each([
    ["a string without an end", `{"key":"${String.raw`\"`.repeat(30_000)}`],
    ["a string that ends in a line break", `{"key":"${String.raw`\"`.repeat(30_000)}\\\n`],
    ["half an escape", `{"key":"${String.raw`\"`.repeat(30_000)}\\`],
  ])("is rejected quickly: %s", (_, json) => {
    const before = process.cpuUsage();
    expect(() => range(json)).toThrow(expect.objectContaining({ code: "INVALID_REQUEST" }));
    const { user, system } = process.cpuUsage(before);
    // Quadratic work would take 8 seconds here, and an hour for the longest request.
    expect((user + system) / 1_000).toBeLessThan(2_000);
  });

  test("is split into objects at any chunk boundary", () => {
    const stream = utf8.encode(String.raw`{"a":"}\"}"} {"b":[{}]}{"c"`);
    for (let cut = 0; cut <= stream.length; cut++) {
      const ends = new JsonObjectSplitter();
      const found: number[] = [];
      for (const [part, offset] of [
        [stream.subarray(0, cut), 0],
        [stream.subarray(cut), cut],
      ] as const) {
        for (let at = 0; (at = ends.next(part, at)) >= 0;) found.push(offset + at);
      }
      expect(found).toEqual([12, 23]);
    }
  });
});

function bytesOf(text: string): Uint8Array {
  return utf8.encode(text);
}
