import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { equalBytes, LARGE_VALUE } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { clusterId, leaseId, memberId, term } from "../../../src/base/ids.ts";
import { Slab } from "../../../src/base/slab.ts";
import { decodeRequest, encodeMessage, encodeRequest } from "../../../src/protocol/codec.ts";
import { TXN_DEPTH_MAX } from "../../../src/protocol/msgpack.ts";
import type { PutRequest, Request, RequestOp, TxnRequest } from "../../../src/protocol/requests.ts";
import { COMMANDS, type Command, type Envelope, type FoundRecovery } from "../../../src/state-machine/command.ts";
import {
  canBatch,
  decodeEntry,
  decodeEnvelope,
  encodeEntry,
  encodeEnvelope,
  GROUP_REQUESTS_MAX,
  prepareEnvelope,
  requestsIn,
} from "../../../src/state-machine/entry-codec.ts";
import { expectGoldenLines } from "../../support/golden.ts";
import { deleteRange, put, txn } from "../../support/requests.ts";
import { scribble } from "../../support/scribble.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, envelopeOf } from "../../support/state.ts";

const seed = testSeed();

const found = (recovery: FoundRecovery): Command => ({
  kind: "clusterFound",
  id: clusterId(5n),
  generation: 2,
  member: { id: memberId(0xb2n), name: "n2", peerUrls: [], clientUrls: [], isLearner: false },
  recovery,
});

const counter = fc.oneof(fc.nat(), fc.maxSafeNat());
const member = fc.bigInt({ min: 1n, max: 0xffff_ffff_ffff_ffffn }).map(memberId);
const lease = fc.bigInt({ min: -(1n << 63n), max: (1n << 63n) - 1n }).map(leaseId);
const name = fc.string({ unit: "grapheme", maxLength: 8 });
const urls = fc.array(name, { maxLength: 3 });

const command: fc.Arbitrary<Command> = fc.oneof(
  { weight: 2, arbitrary: put },
  { weight: 2, arbitrary: deleteRange },
  { weight: 5, arbitrary: txn },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("compact" as const),
      revision: fc.maxSafeInteger(),
      physical: fc.boolean(),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("memberAdd" as const),
      id: member,
      name,
      peerUrls: urls,
      clientUrls: urls,
      isLearner: fc.boolean(),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constant("leaseGrant" as const), id: lease, ttl: fc.maxSafeInteger() }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("leaseRevoke" as const),
      id: lease,
      createRevision: fc.option(counter, { nil: undefined }),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("leaseExpire" as const),
      term: counter.map(term),
      id: lease,
      serial: counter,
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("leaseCheckpoint" as const),
      term: counter.map(term),
      clock: counter,
      checkpoints: fc.array(fc.record({ id: lease, serial: counter, remainingTtl: fc.maxSafeInteger() }), {
        maxLength: 3,
      }),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("alarm" as const),
      action: fc.constantFrom("activate" as const, "deactivate" as const),
      member,
      alarm: fc.constantFrom("nospace" as const, "corrupt" as const),
    }),
  },
  { weight: 1, arbitrary: fc.constant({ kind: "clientRegister" as const }) },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("clientExpire" as const),
      term: counter.map(term),
      clients: fc.array(fc.record({ id: counter, lastSequence: counter }), { maxLength: 3 }),
    }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("memberRemove" as const), id: member }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("memberUpdate" as const), id: member, peerUrls: urls }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("memberPromote" as const), id: member }) },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constant("memberPublish" as const), id: member, name, clientUrls: urls }),
  },
);

const numbered = fc.record({
  clientId: counter.filter((id) => id > 0),
  sequence: counter,
  lowestUnacknowledged: counter,
});
const envelope: fc.Arbitrary<Envelope> = fc
  .tuple(
    fc.record({
      proposer: member,
      incarnation: counter,
      ref: counter,
      command,
      user: fc.oneof(fc.constantFrom(0, 1), counter),
    }),
    fc.oneof(fc.constant({ clientId: 0, sequence: 0, lowestUnacknowledged: 0 }), numbered),
  )
  .map(([one, client]) => ({ ...one, ...client }));

/** The value as decoding returns it: false and undefined fields are omitted. */
function plain<T>(value: T): T {
  if (Array.isArray(value)) return value.map(plain) as T;
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return value;
  const said = Object.entries(value).filter(
    ([name, part]) => part !== undefined && (part !== false || name === "isLearner"),
  );
  return Object.fromEntries(said.map(([name, part]) => [name, plain(part)])) as T;
}

/** Untrusted bytes may cause only a `StoreError` or the codec's own error. */
function decodeOr(data: Uint8Array): Envelope | "refused" {
  try {
    return decodeEnvelope(data);
  } catch (error) {
    if (error instanceof RangeError || StoreError.is(error, "FORMAT_TOO_NEW")) return "refused";
    throw error;
  }
}

describe("the proposer", () => {
  test("applies the entry's bytes, whatever happens to the object that it was given", async () => {
    await fc.assert(
      fc.property(envelope, (one) => {
        const given = structuredClone(one);
        const prepared = prepareEnvelope(given);
        scribble(given.command);
        expect(prepared.envelope).toEqual(decodeEnvelope(prepared.data));
      }),
      { seed },
    );
  });

  test("applies a transaction from a socket as the others decode it, whatever bytes the client has sent", async () => {
    const edits = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 });
    await fc.assert(
      fc.property(txn, edits, (request, changes) => {
        const sent = Uint8Array.from(encodeRequest(request));
        for (const [at, byte] of changes) sent[at % sent.length] = byte;
        let decoded: Request | undefined;
        try {
          decoded = decodeRequest(sent);
        } catch {}
        fc.pre(decoded?.kind === "txn");
        const prepared = prepareEnvelope(envelopeOf(decoded), new Slab(), sent);
        // The socket reuses its buffer.
        sent.fill(0);
        expect(prepared.envelope).toEqual(decodeEnvelope(prepared.data));
      }),
      { seed },
    );
  });

  test("keeps no second copy of a large value, in any branch of a transaction", () => {
    const large: RequestOp = { kind: "put", key: bytes("k"), value: new Uint8Array(LARGE_VALUE) };
    const inner: TxnRequest = { kind: "txn", compare: [], success: [], failure: [large] };
    const sent = Uint8Array.from(encodeRequest({ kind: "txn", compare: [], success: [inner], failure: [] }));
    const { data, envelope } = prepareEnvelope(envelopeOf(decodeRequest(sent) as TxnRequest), new Slab(), sent);
    const [nested] = (envelope.command as TxnRequest).success as TxnRequest[];
    expect((nested!.failure[0] as PutRequest).value.buffer).toBe(data.buffer);
  });

  test("does not take a client's bytes with a field that only commands have", () => {
    const command: Command = { kind: "txn", compare: [], success: [], failure: [], maxKeys: 1 };
    expect(() => decodeRequest(encodeMessage(COMMANDS, command))).toThrow(
      expect.objectContaining({ code: "INVALID_REQUEST" }),
    );
  });

  test.each<[string, object]>([
    ["no number", { kind: "compact", revision: Number.NaN }],
    ["a number beyond 2^53 - 1", { kind: "leaseGrant", id: leaseId(1), ttl: 2 ** 53 }],
    ["an unknown kind", { kind: "another" }],
    ["a member that no id names", { kind: "memberRemove", id: 0n }],
  ])("proposes no entry that would stop the members that apply it: %s", (_, command) => {
    const numbers = { clientId: 0, sequence: 0, lowestUnacknowledged: 0 };
    const given = { proposer: memberId(1n), incarnation: 1, ref: 1, ...numbers, user: 0 };
    expect(() => prepareEnvelope({ ...given, command: command as Command })).toThrow(
      expect.objectContaining({ code: "INVALID_REQUEST", outcome: "rejected" }),
    );
  });
});

test("golden bytes of the commands", () => {
  const commands: Readonly<Record<string, Command>> = {
    put: { kind: "put", key: bytes("k"), value: bytes("v") },
    leaseGrant: { kind: "leaseGrant", id: leaseId(-2), ttl: 60 },
    leaseRevoke: { kind: "leaseRevoke", id: leaseId(5) },
    "leaseRevoke that counts keys": { kind: "leaseRevoke", id: leaseId(5), createRevision: 7 },
    leaseExpire: { kind: "leaseExpire", term: term(9), id: leaseId(5), serial: 6 },
    leaseCheckpoint: {
      kind: "leaseCheckpoint",
      term: term(9),
      clock: 0,
      checkpoints: [{ id: leaseId(5), serial: 6, remainingTtl: 7 }],
    },
    "leaseCheckpoint of the lease clock": { kind: "leaseCheckpoint", term: term(9), checkpoints: [], clock: 300 },
    clientRegister: { kind: "clientRegister" },
    clientExpire: { kind: "clientExpire", term: term(9), clients: [{ id: 17, lastSequence: 5 }] },
    alarm: { kind: "alarm", action: "deactivate", member: memberId(0xb2n), alarm: "corrupt" },
    memberAdd: {
      kind: "memberAdd",
      id: memberId(0xb2n),
      name: "n2",
      peerUrls: ["p", "ö"],
      clientUrls: [],
      isLearner: true,
    },
    "txn with a limit of keys": { kind: "txn", compare: [], success: [], failure: [], maxKeys: 100_000 },
    memberRemove: { kind: "memberRemove", id: memberId(0xb2n) },
    memberUpdate: { kind: "memberUpdate", id: memberId(0xb2n), peerUrls: ["p"] },
    memberPromote: { kind: "memberPromote", id: memberId(0xb2n) },
    memberReconfigure: {
      kind: "memberReconfigure",
      voters: [memberId(0xa1n)],
      promote: [memberId(0xb2n)],
      remove: [memberId(0xa1n)],
    },
    memberPublish: { kind: "memberPublish", id: memberId(0xb2n), name: "n2", clientUrls: ["c"] },
    clusterRolledBack: { kind: "clusterRolledBack", revision: 6 },
    "clusterFound, with a fixed lock delay": found({ revision: 7, lockDelay: 15 }),
    "clusterFound, going back": found({
      revision: 7,
      lockDelay: 15,
      delaysByTtl: true,
      liveLeases: [{ id: leaseId(9n), ttl: 30, owner: 2, isRenewable: true }],
    }),
  };
  const lines = Object.entries(commands).map(([name, one]) => [name, encodeEnvelope(envelopeOf(one, 7))]);
  const client = { clientId: 0x11, sequence: 0x12, lowestUnacknowledged: 0x13 };
  const bytesOfNumbered = encodeEnvelope({ ...envelopeOf({ kind: "compact", revision: 3 }, 7), ...client });
  expectGoldenLines("commands", { ...Object.fromEntries(lines), "compact, numbered": bytesOfNumbered });
});

test("a client's request bytes go into the log unchanged", async () => {
  await fc.assert(
    fc.property(put, (request) => {
      const sent = Uint8Array.from(encodeRequest(request));
      const { data, envelope } = prepareEnvelope(envelopeOf(request), new Slab(), sent);
      expect(equalBytes(data.subarray(-sent.length), sent)).toBe(true);
      expect(envelope.command).toEqual(plain(request));
    }),
    { seed },
  );
});

describe("round trip", () => {
  test(`decode after encode is the identity, except for empty fields (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(envelope, (one) => {
        const data = encodeEnvelope(one);
        const decoded = decodeEnvelope(data);
        expect(decoded).toEqual({ ...one, command: plain(one.command) });
        expect(encodeEnvelope(decoded)).toEqual(data);
      }),
      { seed, numRuns: 500 },
    );
  });

  test("keys and values are views of the entry's bytes", () => {
    const data = encodeEnvelope(envelopeOf({ kind: "put", key: bytes("key"), value: bytes("value") }));
    const { command: decoded } = decodeEnvelope(data);
    expect(decoded).toMatchObject({ kind: "put" });
    if (decoded.kind === "put") expect([decoded.key.buffer, decoded.value.buffer]).toEqual([data.buffer, data.buffer]);
  });

  test("transactions nest as deep as a request may", () => {
    const nested = (depth: number): TxnRequest => ({
      kind: "txn",
      compare: [],
      success: depth === 1 ? [] : [nested(depth - 1)],
      failure: [],
    });
    const deepest = envelopeOf(nested(TXN_DEPTH_MAX));
    expect(decodeEnvelope(encodeEnvelope(deepest))).toEqual(deepest);
    expect(() => prepareEnvelope(envelopeOf(nested(TXN_DEPTH_MAX + 2)))).toThrow("nested too deeply");
  });
});

describe("untrusted bytes", () => {
  test(`a truncated envelope, or one with trailing bytes, is rejected (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(envelope, fc.uint8Array({ minLength: 1, maxLength: 9 }), (one, more) => {
        const data = encodeEnvelope(one);
        for (let length = 0; length < data.length; length++) expect(decodeOr(data.subarray(0, length))).toBe("refused");
        expect(decodeOr(Buffer.concat([data, more]))).toBe("refused");
      }),
      { seed, numRuns: 30 },
    );
  });

  test(`modified bytes are rejected, or decode to something that round-trips (seed ${seed})`, async () => {
    let meant = 0;
    await fc.assert(
      fc.property(
        envelope,
        fc.array(fc.tuple(fc.nat(), fc.nat({ max: 255 })), { minLength: 1, maxLength: 4 }),
        (one, changes) => {
          const data = encodeEnvelope(one);
          for (const [at, byte] of changes) data[at % data.length] = byte;
          const decoded = decodeOr(data);
          if (decoded === "refused") return;
          meant += 1;
          expect(decodeEnvelope(encodeEnvelope(decoded))).toEqual(decoded);
        },
      ),
      { seed, numRuns: 1_500 },
    );
    expect(meant).toBeGreaterThan(100);
  });

  test(`random bytes are rejected (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(
        fc.uint8Array({ maxLength: 200 }),
        fc.boolean(),
        fc.integer({ min: 1, max: 10 }),
        (noise, plausible, kind) => {
          if (plausible && noise.length > 3) noise.set([1, kind, 0]);
          decodeOr(noise);
        },
      ),
      { seed, numRuns: 1_500 },
    );
  });

  test.each([
    ["version", 0],
    ["command", 27],
  ])("a newer %s is FORMAT_TOO_NEW", (_name, at) => {
    const data = encodeEnvelope(envelopeOf({ kind: "compact", revision: 1 }));
    data[at] = 99;
    expect(() => decodeEnvelope(data)).toThrow(expect.objectContaining({ code: "FORMAT_TOO_NEW" }));
  });

  test("a newer transaction operation is FORMAT_TOO_NEW", () => {
    const inner: RequestOp = { kind: "deleteRange", key: bytes("k") };
    const data = encodeEnvelope(envelopeOf({ kind: "txn", compare: [], success: [inner], failure: [] }));
    data[data.length - 5] = 77;
    expect(() => decodeEnvelope(data)).toThrow(expect.objectContaining({ code: "FORMAT_TOO_NEW" }));
  });
});

describe("encodeEnvelope", () => {
  test("rejects numbers that the format cannot hold", () => {
    const wrong =
      (more: Partial<Envelope>): (() => void) =>
      () =>
        encodeEnvelope({ ...envelopeOf({ kind: "compact", revision: 1 }), ...more });
    expect(wrong({ ref: -1 })).toThrow(RangeError);
    expect(wrong({ incarnation: 0.5 })).toThrow(RangeError);
    expect(wrong({ clientId: 2 ** 53 })).toThrow(RangeError);
    expect(wrong({ command: { kind: "compact", revision: Number.NaN } })).toThrow(RangeError);
  });
});

// --- entries ---

const putOf = (key: string, size = 1): Command & RequestOp => ({
  kind: "put",
  key: bytes(key),
  value: new Uint8Array(size),
});

describe("an entry", () => {
  test(`round-trips its envelopes, and is rejected if truncated or extended (seed ${seed})`, async () => {
    const slab = new Slab();
    await fc.assert(
      fc.property(fc.array(fc.nat(500), { minLength: 1, maxLength: 20 }), fc.nat(), (sizes, cut) => {
        const envelopes = sizes.map((size, i) => envelopeOf(putOf(`k${i}`, size), i + 1));
        const entry = encodeEntry(
          envelopes.map((one) => encodeEnvelope(one, slab)),
          slab,
        );
        const again = decodeEntry(entry).map((one) => encodeEnvelope(one));
        expect(again.length).toBe(sizes.length);
        // Not `toEqual`: it takes seconds for so many bytes.
        expect(equalBytes(encodeEntry(again, slab), entry)).toBe(true);
        expect(requestsIn({ kind: "normal", data: entry })).toBe(sizes.length);
        expect(() => decodeEntry(entry.subarray(0, cut % entry.length))).toThrow(RangeError);
        expect(() => decodeEntry(new Uint8Array([...entry, 1]))).toThrow(RangeError);
      }),
      { seed, numRuns: 50 },
    );
  });

  test("with one request is its envelope, and keeps no other bytes alive", () => {
    const slab = new Slab();
    const envelope = encodeEnvelope(envelopeOf(putOf("k")), slab);
    const entry = encodeEntry([envelope], new Slab());
    expect(entry).toEqual(envelope);
    expect(entry.buffer).not.toBe(envelope.buffer);
  });

  test.each([0, 1, GROUP_REQUESTS_MAX + 1, 0xffff_ffff])("cannot be a batch of %i", (count) => {
    const head = new Uint8Array(5);
    head[0] = 2;
    new DataView(head.buffer).setUint32(1, count);
    expect(() => decodeEntry(new Uint8Array([...head, ...encodeEnvelope(envelopeOf(putOf("k")))]))).toThrow(RangeError);
  });
});

test("only small commands share an entry", () => {
  const key = bytes("k");
  const txn = (...success: RequestOp[]): Command & RequestOp => ({ kind: "txn", compare: [], success, failure: [] });
  const shared: Command[] = [
    putOf("k"),
    { kind: "deleteRange", key },
    txn(putOf("k"), { kind: "range", key }, txn({ kind: "deleteRange", key })),
  ];
  const alone: Command[] = [
    { kind: "clientRegister" },
    { kind: "compact", revision: 1 },
    { kind: "put", key, value: bytes(""), ignoreValue: true },
    txn({ kind: "put", key, value: bytes(""), ignoreValue: true }),
    { kind: "deleteRange", key, rangeEnd: bytes("l") },
    txn(txn({ kind: "deleteRange", key, rangeEnd: bytes("l") })),
    txn({ kind: "range", key, rangeEnd: bytes("l") }),
    {
      kind: "txn",
      compare: [{ key, rangeEnd: bytes("l"), result: "equal", target: "version", version: 1 }],
      success: [],
      failure: [],
    },
  ];
  expect(shared.map((command) => canBatch(command, 16_383))).toEqual([true, true, true]);
  expect(alone.map((command) => canBatch(command, 40))).toEqual(alone.map(() => false));
  // Copying a large command into the batch would cost more than an extra entry.
  expect(shared.map((command) => canBatch(command, 16_384))).toEqual([false, false, false]);
});
