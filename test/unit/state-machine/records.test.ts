import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { toHex } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { clusterId, leaseId, memberId, NO_LEASE, revision } from "../../../src/base/ids.ts";
import type { KeyValue } from "../../../src/protocol/key-value.ts";
import {
  alarmKey,
  type ClientRecord,
  clientKey,
  decodeAlarm,
  decodeClient,
  decodeCluster,
  decodeCompacted,
  decodeHead,
  decodeLease,
  decodeMember,
  decodeMeta,
  decodeRevision,
  EMPTY_META,
  encodeAlarm,
  encodeClient,
  encodeCluster,
  encodeCompacted,
  encodeGeneration,
  encodeLease,
  encodeMember,
  encodeMeta,
  encodePut,
  encodeTombstone,
  leaseKey,
  type MemberRecord,
  memberKey,
  RESULT_FORM,
} from "../../../src/state-machine/records.ts";
import { revisionKey } from "../../../src/storage/revision-list.ts";
import { FROZEN } from "../../support/frozen.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes } from "../../support/state.ts";

const seed = testSeed();
const hex = (of: string): Uint8Array => new Uint8Array(Buffer.from(of, "hex"));

const kv: KeyValue = {
  key: bytes("k"),
  createRevision: revision(2),
  modRevision: revision(5),
  version: 3,
  value: bytes("v"),
  lease: NO_LEASE,
};
const cluster = clusterId(0xc1n);
const lease = { serial: 9, grantedTtl: 60, expiresAt: 0, owner: 0, isRenewable: true };
const client: ClientRecord = {
  id: 17,
  user: 3,
  lastIndex: 32,
  lastPosition: 0,
  lastSequence: 9,
  lowest: 4,
  operations: [
    { sequence: 4, index: 31, position: 0, form: RESULT_FORM.put, revision: 7, bytes: undefined },
    { sequence: 9, index: 32, position: 0, form: RESULT_FORM.result, revision: 8, bytes: hex("aabb") },
    { sequence: 5, index: 30, position: 0, form: RESULT_FORM.evicted, revision: 6, bytes: undefined },
  ],
};
const member = { id: memberId(0xb2n), name: "n2", peerUrls: ["p", "ö"], clientUrls: ["c"], isLearner: true };

describe("golden bytes", () => {
  test("revisions", () => {
    expect(toHex(revisionKey(0x1_0000_0005, 7)), FROZEN).toBe("01" + "0000000100000005" + "00000007");
    expect(toHex(encodePut(kv)), FROZEN).toBe(
      "10" + "00000001" + "6b" + "0000000000000002" + "0000000000000003" + "76",
    );
    expect(toHex(encodePut({ ...kv, lease: leaseId(-2) })), FROZEN).toBe(
      "12" + "00000001" + "6b" + "0000000000000002" + "0000000000000003" + "fffffffffffffffe" + "76",
    );
    expect(toHex(encodeTombstone(bytes("k"))), FROZEN).toBe("11" + "00000001" + "6b");
    expect(toHex(encodeTombstone(bytes("k"), true)), FROZEN).toBe("15" + "00000001" + "6b");
  });
  test("generations", () => {
    const generation = { number: 2, recoveryRevision: 3, isSealed: false, markerTime: 4, targetId: 5, rolledBackTo: 0 };
    const hex = "02" + "0000000000000002" + "0000000000000003" + "00" + "0000000000000004" + "0000000000000005";
    expect(toHex(encodeGeneration(generation)), FROZEN).toBe(`${hex}0000000000000000`);
    expect(toHex(encodeGeneration({ ...generation, rolledBackTo: 6 })), FROZEN).toBe(`${hex}0000000000000006`);
  });
  test("leases", () => {
    expect(toHex(leaseKey(leaseId(-2))), FROZEN).toBe("02" + "fffffffffffffffe");
    expect(toHex(encodeLease(lease)), FROZEN).toBe(
      "03" + "000000000000003c" + "0000000000000000" + "0000000000000000" + "00000009" + "01",
    );
    expect(toHex(encodeLease({ ...lease, expiresAt: 7, owner: 5, isRenewable: false })), FROZEN).toBe(
      "03" + "000000000000003c" + "0000000000000007" + "0000000000000005" + "00000009" + "00",
    );
  });
  test("alarms", () => {
    expect(toHex(alarmKey({ member: member.id, alarm: "nospace" })), FROZEN).toBe("04" + "00000000000000b2" + "01");
    expect(toHex(alarmKey({ member: member.id, alarm: "corrupt" })), FROZEN).toBe("04" + "00000000000000b2" + "02");
    expect(toHex(encodeAlarm()), FROZEN).toBe("01");
  });
  test("client sessions", () => {
    expect(toHex(clientKey(17)), FROZEN).toBe("05" + "0000000000000011");
    expect(toHex(encodeClient(client)), FROZEN).toBe(
      "01" +
        "0000000000000003" +
        "0000000000000020" +
        "0000" +
        "0000000000000009" +
        "0000000000000004" +
        "00000003" +
        "0000000000000004" +
        "000000000000001f" +
        "0000" +
        "01" +
        "0000000000000007" +
        "0000000000000009" +
        "0000000000000020" +
        "0000" +
        "02" +
        "0000000000000008" +
        "00000002" +
        "aabb" +
        "0000000000000005" +
        "000000000000001e" +
        "0000" +
        "04" +
        "0000000000000006",
    );
    expect(toHex(encodeClient({ ...client, operations: [] })), FROZEN).toBe(
      "01" + "0000000000000003" + "0000000000000020" + "0000" + "0000000000000009" + "0000000000000004" + "00000000",
    );
  });
  test("state machine metadata", () => {
    expect(toHex(encodeMeta({ ...EMPTY_META, revision: 2 ** 40, hashA: 0xfedcba98, hashB: 1 })), FROZEN).toBe(
      "03" + "0000010000000000" + "0000000000000000" + "fedcba98" + "00000001" + "0000000000000000" + "00000000",
    );
    const meta = { ...EMPTY_META, revision: 9, compactRevision: 2 ** 33, leaseClock: 300, lastSerial: 7 };
    expect(toHex(encodeMeta(meta)), FROZEN).toBe(
      "03" + "0000000000000009" + "0000000200000001" + "00000000" + "00000000" + "000000000000012c" + "00000007",
    );
    expect(toHex(encodeCompacted(-1)), FROZEN).toBe("01" + "0000000000000000");
    expect(toHex(encodeCompacted(2 ** 33)), FROZEN).toBe("01" + "0000000200000001");
    expect(toHex(encodeCluster(cluster)), FROZEN).toBe("01" + "00000000000000c1");
  });
  test("members", () => {
    expect(toHex(memberKey(member.id)), FROZEN).toBe("03" + "00000000000000b2");
    expect(toHex(encodeMember({ kind: "member", member })), FROZEN).toBe(
      "01" + "01" + "000000026e32" + "00000002" + "0000000170" + "00000002c3b6" + "00000001" + "0000000163",
    );
    expect(toHex(encodeMember({ kind: "removed", id: member.id })), FROZEN).toBe("01" + "02");
  });
});

describe("round trip", () => {
  const counter = fc.oneof(fc.nat(), fc.maxSafeNat());
  const value = fc.uint8Array({ maxLength: 20 });
  const anyKv = fc.record({
    key: fc.uint8Array({ minLength: 1, maxLength: 20 }),
    createRevision: counter.map(revision),
    modRevision: counter.map(revision),
    version: fc.oneof(fc.integer({ min: 1 }), fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER })),
    value,
    lease: fc.oneof(fc.constant(NO_LEASE), fc.bigInt({ min: -(1n << 63n), max: (1n << 63n) - 1n }).map(leaseId)),
  });

  test(`of puts (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(anyKv, fc.nat(), (one, sub) => {
        const record = encodePut(one);
        expect(decodeRevision(one.modRevision, record)).toEqual(one);
        const key = revisionKey(one.modRevision, sub);
        const head = {
          key: one.key,
          main: one.modRevision,
          sub,
          create: one.createRevision,
          version: one.version,
          lease: one.lease,
        };
        expect(decodeHead(key, record)).toEqual(head);
      }),
      { seed },
    );
  });

  test("of a tombstone: key and revision alone", () => {
    const record = encodeTombstone(bytes("gone"));
    expect(decodeRevision(9, record)).toEqual({
      key: bytes("gone"),
      createRevision: 0,
      modRevision: 9,
      version: 0,
      value: new Uint8Array(),
      lease: 0n,
    });
    const head = { key: bytes("gone"), main: 9, sub: 2, create: 0, version: 0, lease: 0n };
    expect(decodeHead(revisionKey(9, 2), record)).toEqual(head);
    const expired = encodeTombstone(bytes("gone"), true);
    expect(decodeRevision(9, expired)).toEqual({ ...decodeRevision(9, record), expired: true });
    expect(decodeHead(revisionKey(9, 2), expired)).toEqual(head);
  });

  test(`of clients; truncated, extended and unknown forms are rejected (seed ${seed})`, async () => {
    const position = fc.integer({ min: 0, max: 0xffff });
    const operation = fc.oneof(
      fc.record({
        sequence: counter,
        index: counter,
        position,
        form: fc.constantFrom(RESULT_FORM.put, RESULT_FORM.evicted),
        revision: counter,
        bytes: fc.constant(undefined),
      }),
      fc.record({
        sequence: counter,
        index: counter,
        position,
        form: fc.constantFrom(RESULT_FORM.result, RESULT_FORM.rejected),
        revision: counter,
        bytes: value,
      }),
    );
    const any = fc.record({
      id: counter,
      user: counter,
      lastIndex: counter,
      lastPosition: position,
      lastSequence: counter,
      lowest: counter,
      operations: fc.array(operation, { maxLength: 4 }),
    });
    await fc.assert(
      fc.property(any, fc.nat(), (one, at) => {
        const record = encodeClient(one);
        expect(decodeClient(clientKey(one.id), record)).toEqual(one);
        const refuses = (bytes: Uint8Array, code: string): void => {
          let caught: unknown;
          try {
            decodeClient(clientKey(one.id), bytes);
          } catch (error) {
            caught = error;
          }
          expect(caught).toMatchObject({ code });
        };
        refuses(record.subarray(0, at % record.length), "STATE_CORRUPT");
        refuses(new Uint8Array([...record, 0]), "STATE_CORRUPT");
        refuses(new Uint8Array([2, ...record.subarray(1)]), "FORMAT_TOO_NEW");
        if (one.operations.length === 0) return;
        const other = record.slice();
        other[39 + 18] = 9;
        refuses(other, "STATE_CORRUPT");
      }),
      { seed },
    );
  });

  test(`of leases (seed ${seed})`, async () => {
    const id = fc.bigInt({ min: -(1n << 63n), max: (1n << 63n) - 1n }).map(leaseId);
    const any = fc.record({
      id,
      serial: fc.nat(2 ** 31 - 1).map((half) => 2 * half + 1),
      grantedTtl: counter.filter((ttl) => ttl > 0),
      expiresAt: counter,
      owner: counter,
      isRenewable: fc.boolean(),
    });
    await fc.assert(
      fc.property(any, (one) => {
        expect(decodeLease(leaseKey(one.id), encodeLease(one))).toEqual(one);
      }),
      { seed },
    );
  });

  test.each(["nospace", "corrupt"] as const)("of alarms: %s", (alarm) => {
    const one = { member: member.id, alarm };
    expect(decodeAlarm(alarmKey(one), encodeAlarm())).toEqual(one);
  });

  test(`of keys: they sort as their revisions do (seed ${seed})`, async () => {
    const place = fc.tuple(fc.oneof(fc.nat(), fc.maxSafeNat()), fc.nat());
    await fc.assert(
      fc.property(place, place, ([mainA, subA], [mainB, subB]) => {
        const sign = Math.sign(Buffer.compare(revisionKey(mainA, subA), revisionKey(mainB, subB)));
        expect(sign).toBe(Math.sign(mainA - mainB || subA - subB));
      }),
      { seed },
    );
  });

  test(`of the state machine's metadata (seed ${seed})`, async () => {
    const word = fc.integer({ min: 0, max: 0xffff_ffff });
    const compactRevision = fc.integer({ min: -1, max: 2 ** 50 });
    await fc.assert(
      fc.property(
        fc.record({
          revision: counter,
          compactRevision,
          hashA: word,
          hashB: word,
          leaseClock: counter,
          lastSerial: word,
        }),
        (meta) => {
          expect(decodeMeta(encodeMeta(meta))).toEqual(meta);
          expect(decodeCompacted(encodeCompacted(meta.compactRevision))).toBe(meta.compactRevision);
          expect(decodeCluster(encodeCluster(cluster))).toBe(cluster);
        },
      ),
      { seed },
    );
  });

  test(`of members (seed ${seed})`, async () => {
    const urls = fc.array(fc.string({ unit: "grapheme" }), { maxLength: 4 });
    const id = fc.bigInt({ min: 1n, max: 0xffff_ffff_ffff_ffffn }).map(memberId);
    const any: fc.Arbitrary<MemberRecord> = fc.oneof(
      fc.record({
        kind: fc.constant("member" as const),
        member: fc.record({
          id,
          name: fc.string({ unit: "grapheme" }),
          peerUrls: urls,
          clientUrls: urls,
          isLearner: fc.boolean(),
        }),
      }),
      fc.record({ kind: fc.constant("removed" as const), id }),
    );
    await fc.assert(
      fc.property(any, (record) => {
        const key = memberKey(record.kind === "member" ? record.member.id : record.id);
        expect(decodeMember(key, encodeMember(record))).toEqual(record);
      }),
      { seed },
    );
  });
});

describe("an invalid record is reported, never served", () => {
  const key = revisionKey(5, 0);
  const memberAt = memberKey(member.id);
  const alarmAt = alarmKey({ member: member.id, alarm: "nospace" });
  const corrupt: readonly (readonly [string, () => unknown])[] = [
    ["a lease at a short key", () => decodeLease(leaseKey(leaseId(1)).subarray(1), encodeLease(lease))],
    ["a lease that ends early", () => decodeLease(leaseKey(leaseId(1)), encodeLease(lease).subarray(0, 16))],
    ["a lease with an unknown flag", () => decodeLease(leaseKey(leaseId(1)), encodeLease(lease).with(29, 2))],
    ["a lease with more behind it", () => decodeLease(leaseKey(leaseId(1)), Uint8Array.of(...encodeLease(lease), 1))],
    ["a lease of an earlier version", () => decodeLease(leaseKey(leaseId(1)), encodeLease(lease).with(0, 2))],
    ["an empty lease", () => decodeLease(leaseKey(leaseId(1)), hex(""))],
    ["an alarm at a short key", () => decodeAlarm(alarmAt.subarray(1), encodeAlarm())],
    ["an empty alarm", () => decodeAlarm(alarmAt, hex(""))],
    ["an alarm with more behind it", () => decodeAlarm(alarmAt, hex("0100"))],
    ["an empty revision", () => decodeRevision(5, hex(""))],
    ["a key that ends early", () => decodeRevision(5, hex("1000000002" + "6b"))],
    ["a put that ends early", () => decodeRevision(5, encodePut(kv).subarray(0, 15))],
    ["a put whose lease ends early", () => decodeRevision(5, encodePut({ ...kv, lease: leaseId(1) }).subarray(0, 25))],
    ["a tombstone with more behind it", () => decodeRevision(5, hex("11000000016b" + "00"))],
    ["a version beyond 2^53", () => decodeRevision(5, hex("10000000016b" + "0000000000000001" + "ffffffffffffffff"))],
    [
      "a create revision beyond 2^53",
      () => decodeRevision(5, hex("10000000016b" + "0020000000000000" + "0000000000000001")),
    ],
    ["a head whose place is short", () => decodeHead(key.subarray(1), encodePut(kv))],
    ["a head that ends early", () => decodeHead(key, encodePut(kv).subarray(0, 15))],
    ["a head whose lease ends early", () => decodeHead(key, encodePut({ ...kv, lease: leaseId(1) }).subarray(0, 25))],
    ["a head of a tombstone with more behind it", () => decodeHead(key, hex("11000000016b" + "00"))],
    ["a head with version 0", () => decodeHead(key, encodePut({ ...kv, version: 0 }))],
    ["a head at a revision beyond 2^53", () => decodeHead(hex("01" + "ffffffffffffffff" + "00000000"), encodePut(kv))],
    ["an empty machine record", () => decodeMeta(hex(""))],
    ["a machine record that ends early", () => decodeMeta(hex("0300"))],
    ["a machine record with more behind it", () => decodeMeta(hex("03" + "00".repeat(37)))],
    ["an empty compaction record", () => decodeCompacted(hex(""))],
    ["a compaction record that ends early", () => decodeCompacted(hex("0100"))],
    ["a cluster record that ends early", () => decodeCluster(hex("0100"))],
    ["a cluster 0", () => decodeCluster(hex("01" + "00".repeat(8)))],
    ["an empty member", () => decodeMember(memberAt, hex(""))],
    ["a member at a short key", () => decodeMember(memberAt.subarray(1), encodeMember({ kind: "member", member }))],
    ["a member 0", () => decodeMember(hex("030000000000000000"), encodeMember({ kind: "member", member }))],
    ["a member of no kind", () => decodeMember(memberAt, hex("0103"))],
    ["a member that ends early", () => decodeMember(memberAt, hex("01000001"))],
    [
      "a member whose text ends early",
      () => decodeMember(memberAt, encodeMember({ kind: "member", member }).subarray(0, 20)),
    ],
    [
      "a member with more behind it",
      () => decodeMember(memberAt, Buffer.concat([encodeMember({ kind: "member", member }), hex("00")])),
    ],
  ];
  test.each(corrupt)("%s is STATE_CORRUPT", (_name, decode) => {
    expect(decode).toThrow(expect.objectContaining({ name: "StoreError", code: "STATE_CORRUPT" }));
  });

  const newer: readonly (readonly [string, () => unknown, number])[] = [
    ["revision", () => decodeRevision(5, hex("20000000016b")), 2],
    ["revision, at opening", () => decodeHead(key, hex("30000000016b")), 3],
    [
      "revision with a flag that is not known",
      () => decodeHead(key, Buffer.concat([hex("14"), encodePut(kv).subarray(1)])),
      1,
    ],
    ["machine", () => decodeMeta(hex("04")), 4],
    ["lease", () => decodeLease(leaseKey(leaseId(1)), hex("04")), 4],
    ["compaction", () => decodeCompacted(hex("09")), 9],
    ["cluster", () => decodeCluster(hex("02")), 2],
    ["member", () => decodeMember(memberAt, hex("0500")), 5],
    ["alarm", () => decodeAlarm(alarmAt, hex("02")), 2],
    ["alarm of a kind that is not known", () => decodeAlarm(hex("0400000000000000b209"), encodeAlarm()), 9],
  ];
  test.each(newer)("a newer %s record is FORMAT_TOO_NEW", (_name, decode, format) => {
    expect(decode).toThrow(
      expect.objectContaining({ name: "StoreError", code: "FORMAT_TOO_NEW", details: { format } }),
    );
  });

  test(`any bytes either decode or fail with a specific error (seed ${seed})`, async () => {
    const noise = fc.oneof(
      fc.uint8Array({ maxLength: 60 }),
      fc
        .uint8Array({ minLength: 4, maxLength: 60 })
        .map((one) => Uint8Array.from([0x10 | (one[0]! & 3), 0, 0, 0, ...one])),
      fc.uint8Array({ maxLength: 60 }).map((one) => Uint8Array.from([1, ...one])),
    );
    const decoders = [
      (one: Uint8Array) => decodeRevision(5, one),
      (one: Uint8Array) => decodeHead(key, one),
      (one: Uint8Array) => decodeHead(one, encodePut(kv)),
      (one: Uint8Array) => decodeMeta(one),
      (one: Uint8Array) => decodeCompacted(one),
      (one: Uint8Array) => decodeCluster(one),
      (one: Uint8Array) => decodeMember(memberAt, one),
      (one: Uint8Array) => decodeAlarm(alarmAt, one),
      (one: Uint8Array) => decodeAlarm(one, encodeAlarm()),
    ];
    await fc.assert(
      fc.property(noise, (one) => {
        for (const decode of decoders) {
          try {
            decode(one);
          } catch (error) {
            expect(StoreError.is(error, "STATE_CORRUPT") || StoreError.is(error, "FORMAT_TOO_NEW")).toBe(true);
          }
        }
      }),
      { seed, numRuns: 2_000 },
    );
  });
});
