/**
 * Client sessions (thesis 6.3). A duplicate write is applied once. A write from an unknown client, or with an
 * acknowledged sequence number, is never applied. All members agree, whichever of them restarted or waited for a
 * result.
 */
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId, logIndex, memberId, revision, term } from "../../../src/base/ids.ts";
import { Slab } from "../../../src/base/slab.ts";
import type { OperationId } from "../../../src/protocol/channel.ts";
import type { TxnRequest } from "../../../src/protocol/requests.ts";
import type { Result } from "../../../src/protocol/responses.ts";
import {
  type ClientSessionLimits,
  ClientSessions,
  INFLIGHT_WRITES_MAX,
  loadClientSessions,
  RESULT_BYTES_MAX,
  type WriteCompletion,
} from "../../../src/state-machine/client-sessions.ts";
import type { Command, Envelope } from "../../../src/state-machine/command.ts";
import { encodeEntry, encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import { decodeClient, RESULT_FORM } from "../../../src/state-machine/records.ts";
import { StateHash } from "../../../src/state-machine/state-hash.ts";
import type { Applied } from "../../../src/state-machine/state-machine.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, envelopeOf, Member, MemoryState, PLAIN, put, show } from "../../support/state.ts";

const seed = testSeed();

const swap = (key: string, value: string): TxnRequest => ({
  kind: "txn",
  compare: [],
  success: [put(key, value, { prevKv: true })],
  failure: [],
});
const responses = ({ outcome }: Applied): object =>
  outcome.ok
    ? show(outcome.result)
    : { code: outcome.error.code, outcome: outcome.error.outcome, details: outcome.error.details };

/** The metrics that derive from the state. The others count from the start of the process. */
function stateMetrics({ machine }: Member): object {
  const { clients, operations, resultBytes } = machine.metrics.clientSessions;
  return { clients, operations, resultBytes };
}

/** Two members that apply the same log. Only the first has a caller that waits; both must agree at every entry. */
class Pair {
  readonly first = new Member();
  readonly second = new Member();

  apply(command: Command, operation: OperationId = PLAIN): object {
    const result = responses(this.first.apply(command, 1_000, undefined, true, operation));
    this.second.apply(command, 7, undefined, false, operation);
    expect(this.second.machine.stateHash).toBe(this.first.machine.stateHash);
    expect(stateMetrics(this.second)).toEqual(stateMetrics(this.first));
    return result;
  }

  /** Registers a client and returns its id. */
  register(): number {
    const result = this.apply({ kind: "clientRegister" });
    expect(result).toEqual({ kind: "register", clientId: this.first.machine.applied.index });
    return this.first.machine.applied.index;
  }

  /** Restarts the second member, and checks that its sessions are unchanged. */
  restart(): void {
    this.second.reload();
    expect(stateMetrics(this.second)).toEqual(stateMetrics(this.first));
    expect(this.second.machine.stateHash).toBe(this.first.machine.stateHash);
  }

  revision(): number {
    expect(this.second.machine.revision).toBe(this.first.machine.revision);
    return this.first.machine.revision;
  }
}

const of = (clientId: number, sequence: number, lowestUnacknowledged = 1): OperationId => ({
  clientId,
  sequence,
  lowestUnacknowledged,
});

describe("a write of a registered client", () => {
  const results: readonly (readonly [string, Command, object])[] = [
    ["put", put("a", "2"), { kind: "put", revision: 3 }],
    ["put with what it replaced", put("a", "2", { prevKv: true }), { kind: "put", prevKv: { value: "1" } }],
    ["delete", { kind: "deleteRange", key: bytes("a"), prevKv: true }, { kind: "deleteRange", deleted: 1 }],
    ["txn", swap("a", "2"), { kind: "txn", results: [{ kind: "put", prevKv: { value: "1" } }] }],
    ["compaction", { kind: "compact", revision: 2 }, { kind: "compact" }],
    ["lease", { kind: "leaseGrant", id: leaseId(7), ttl: 5 }, { kind: "leaseGrant", id: 7n, ttl: 5 }],
    ["refusal", put("a", "", { lease: leaseId(9) }), { code: "LEASE_NOT_FOUND", outcome: "rejected" }],
    ["rejected revoke", { kind: "leaseRevoke", id: leaseId(9) }, { code: "LEASE_NOT_FOUND", details: { leaseId: 9n } }],
  ];
  test.each(results)("is applied once, and its retry gets the first response: %s", (_, command, expected) => {
    const pair = new Pair();
    const client = pair.register();
    pair.apply(put("a", "1"));
    const first = pair.apply(command, of(client, 1));
    expect(first).toMatchObject(expected);
    const after = pair.revision();
    pair.apply({ kind: "leaseGrant", id: leaseId(9), ttl: 5 });
    pair.restart();
    expect(pair.apply(command, of(client, 1))).toEqual(first);
    // A duplicate is recognized by its sequence number, whatever its content.
    expect(pair.apply(put("b"), of(client, 1))).toEqual(first);
    expect(pair.revision()).toBe(after);
    expect(pair.first.machine.metrics.clientSessions).toMatchObject({ operations: 1, hits: 2, registrations: 1 });
  });

  test("without a sequence number is applied each time, as in etcd", () => {
    const pair = new Pair();
    pair.register();
    expect(pair.apply(put("a"))).toEqual({ kind: "put", revision: 2, prevKv: undefined });
    expect(pair.apply(put("a"))).toEqual({ kind: "put", revision: 3, prevKv: undefined });
  });

  test("with an unregistered client id is never applied", () => {
    const pair = new Pair();
    pair.apply(put("a"));
    // Id 1 is the index of an entry that exists but is not a registration.
    for (const id of [1, 99]) {
      expect(pair.apply(put("b"), of(id, 1))).toEqual({
        code: "CLIENT_SESSION_EXPIRED",
        outcome: "rejected",
        details: { clientId: id },
      });
    }
    expect(pair.revision()).toBe(2);
  });

  test("below the lowest unacknowledged sequence ever seen is never applied", () => {
    const pair = new Pair();
    const client = pair.register();
    pair.apply(put("a"), of(client, 1));
    pair.apply(put("a"), of(client, 5, 5));
    const after = pair.revision();
    pair.restart();
    for (const sequence of [1, 4]) {
      expect(pair.apply(put("b"), of(client, sequence, 1))).toMatchObject({ code: "DUPLICATE_SEQUENCE" });
    }
    // The write acknowledges its own sequence number, so it cannot be valid.
    expect(pair.apply(put("b"), of(client, 6, 7))).toMatchObject({ code: "DUPLICATE_SEQUENCE" });
    expect(pair.revision()).toBe(after);
    expect(pair.first.machine.metrics.clientSessions.operations).toBe(0);
  });

  test("may come after one that has a higher sequence", () => {
    const pair = new Pair();
    const client = pair.register();
    expect(pair.apply(put("a"), of(client, 3))).toMatchObject({ revision: 2 });
    expect(pair.apply(put("a"), of(client, 1))).toMatchObject({ revision: 3 });
    expect(pair.apply(put("a"), of(client, 3))).toMatchObject({ revision: 2 });
  });

  test(`is rejected ${INFLIGHT_WRITES_MAX} sequences above the lowest open one, and accepted once that advances`, () => {
    const pair = new Pair();
    const client = pair.register();
    for (let sequence = 1; sequence <= INFLIGHT_WRITES_MAX; sequence++) pair.apply(put("a"), of(client, sequence));
    expect(pair.apply(put("b"), of(client, INFLIGHT_WRITES_MAX + 1))).toEqual({
      code: "TOO_MANY_INFLIGHT_WRITES",
      outcome: "rejected",
      details: { clientId: client, sequence: INFLIGHT_WRITES_MAX + 1, lowest: 1 },
    });
    expect(pair.revision()).toBe(1 + INFLIGHT_WRITES_MAX);
    pair.restart();
    expect(pair.apply(put("b"), of(client, INFLIGHT_WRITES_MAX + 1, 2))).toMatchObject({
      revision: 2 + INFLIGHT_WRITES_MAX,
    });
    expect(pair.first.machine.metrics.clientSessions.operations).toBe(INFLIGHT_WRITES_MAX);
  });

  test("that is abandoned half-way leaves no trace", () => {
    const member = new Member();
    member.apply({ kind: "clientRegister" });
    for (let i = 0; i < 20; i++) member.apply(put(`k${i}`));
    const { state } = member;
    member.machine.save();
    const before = state.copy();
    const { stateHash, applied } = member.machine;
    const command: Command = { kind: "deleteRange", key: bytes("k"), rangeEnd: bytes("l") };
    expect(() =>
      member.apply(
        command,
        3,
        () => {
          throw new Error("a snapshot takes its place");
        },
        true,
        of(1, 1),
      ),
    ).toThrow("a snapshot");
    expect(() => member.machine.save()).toThrow("machine-order");
    const other = new Member(before, applied.index);
    expect(other.machine.stateHash).toBe(stateHash);
    expect(responses(other.apply(command, 1_000, undefined, true, of(1, 1)))).toMatchObject({ deleted: 20 });
  });

  test("returns a response that its caller may modify without affecting retries", () => {
    const member = new Member();
    member.apply({ kind: "clientRegister" });
    member.apply(put("a", "1"));
    const applied = member.apply(swap("a", "2"), 1_000, undefined, true, of(1, 1));
    const first = responses(applied);
    if (applied.outcome.ok && applied.outcome.result.kind === "txn") {
      const [result] = applied.outcome.result.results;
      if (result?.kind === "put") result.prevKv?.value.fill(0);
    }
    expect(responses(applied)).not.toEqual(first);
    expect(responses(member.apply(swap("a", "2"), 1_000, undefined, true, of(1, 1)))).toEqual(first);
  });
});

describe("a result that is too large to cache", () => {
  const notKept = (at: number): object => ({ code: "RESULT_EVICTED", outcome: "applied", details: { revision: at } });

  test(`is one above ${RESULT_BYTES_MAX} bytes`, () => {
    const lengthOf = (pair: Pair): number => pair.first.machine.metrics.clientSessions.resultBytes;
    const pair = new Pair();
    const client = pair.register();
    pair.apply(put("a", "x".repeat(1_000)));
    pair.apply(put("a", "", { prevKv: true }), of(client, 1));
    // The overhead besides the value. A large value needs at most two more bytes for its length.
    const overhead = lengthOf(pair) - 1_000;
    const longest = RESULT_BYTES_MAX - overhead;
    const responses: unknown[] = [];
    for (const length of [longest, longest + 1]) {
      pair.apply(put("a", "x".repeat(length)));
      const operation = of(client, 2 + responses.length, 2 + responses.length);
      expect(pair.apply(put("a", "", { prevKv: true }), operation)).toMatchObject({
        prevKv: { value: "x".repeat(length) },
      });
      responses.push(pair.apply(put("b"), operation));
      if (responses.length === 1) expect(lengthOf(pair)).toBe(RESULT_BYTES_MAX);
    }
    expect(responses).toEqual([expect.objectContaining({ kind: "put" }), notKept(pair.revision())]);
  });

  test("with many small parts, a few large ones, or more than a member builds without a waiting caller", () => {
    const parts: readonly (readonly [number, number])[] = [
      [1_500, 1],
      [2_100, 1],
      [40, 500],
      [3, 1_000_000],
    ];
    for (const [keys, length] of parts) {
      const pair = new Pair();
      const client = pair.register();
      for (let i = 0; i < keys; i++) pair.apply(put(`k${i}`, "v".repeat(length)));
      const all: Command = { kind: "deleteRange", key: bytes("k"), rangeEnd: bytes("l"), prevKv: true };
      expect(pair.apply(all, of(client, 1))).toMatchObject({ deleted: keys });
      pair.restart();
      expect(pair.apply(all, of(client, 1))).toEqual(notKept(pair.revision()));
    }
  });

  test("of a put over a value larger than a member builds without a waiting caller", () => {
    const pair = new Pair();
    const client = pair.register();
    pair.apply(put("a", "v".repeat(1_100_000)));
    const over = put("a", "", { prevKv: true });
    expect(pair.apply(over, of(client, 1))).toMatchObject({ kind: "put", revision: 3 });
    pair.restart();
    expect(pair.apply(over, of(client, 1))).toEqual(notKept(3));
    expect(pair.second.machine.clientSessions.record(client)).toEqual(pair.first.machine.clientSessions.record(client));
  });

  test("of a transaction that was too large to respond to at all", () => {
    const pair = new Pair();
    const client = pair.register();
    for (let i = 0; i < 70; i++) pair.apply(put(`k${i}`, "v".repeat(500_000)));
    const txn: TxnRequest = {
      kind: "txn",
      compare: [],
      success: [{ kind: "deleteRange", key: bytes("k"), rangeEnd: bytes("l"), prevKv: true }],
      failure: [],
    };
    expect(pair.apply(txn, of(client, 1))).toMatchObject({ code: "RESULT_TOO_LARGE", outcome: "applied" });
    expect(pair.apply(txn, of(client, 1))).toEqual(notKept(pair.revision()));
  });
});

describe("expiry", () => {
  test("removes an idle client, and rejects its later writes", () => {
    const pair = new Pair();
    const client = pair.register();
    pair.apply(put("a"), of(client, 4));
    pair.restart();
    pair.apply({ kind: "clientExpire", term: term(1), clients: [{ id: client, lastSequence: 4 }] });
    pair.restart();
    expect(pair.first.machine.metrics.clientSessions).toMatchObject({ clients: 0, operations: 0 });
    expect(pair.apply(put("a"), of(client, 4))).toMatchObject({ code: "CLIENT_SESSION_EXPIRED" });
    expect(pair.revision()).toBe(2);
    expect([...pair.second.state.records.keys()].filter((key) => key[0] === "\x05")).toEqual([]);
  });

  test("has no effect outside the term of the leader that proposed it", () => {
    const pair = new Pair();
    const client = pair.register();
    const clients = [{ id: client, lastSequence: 0 }];
    expect(pair.apply({ kind: "clientExpire", term: term(2), clients })).toMatchObject({ code: "LEADER_CHANGED" });
    expect(pair.apply(put("a"), of(client, 1))).toMatchObject({ kind: "put" });
  });

  test("skips a client that wrote meanwhile, and one that is already gone", () => {
    const pair = new Pair();
    const [silent, busy] = [pair.register(), pair.register()];
    pair.apply(put("a"), of(busy, 1));
    const clients = [silent, busy, 99].map((id) => ({ id, lastSequence: 0 }));
    pair.apply({ kind: "clientExpire", term: term(1), clients });
    expect(pair.apply(put("a"), of(silent, 1))).toMatchObject({ code: "CLIENT_SESSION_EXPIRED" });
    expect(pair.apply(put("a"), of(busy, 1))).toMatchObject({ kind: "put", revision: 2 });
  });

  test("finds idle clients longest idle first, and rejected writes do not count as activity", () => {
    const pair = new Pair();
    const [a, b, c] = [pair.register(), pair.register(), pair.register()] as [number, number, number];
    pair.apply(put("a"), of(a, 1));
    pair.apply(put("a"), of(b, INFLIGHT_WRITES_MAX + 1));
    pair.restart();
    const { clientSessions, applied } = pair.second.machine;
    expect(clientSessions.idleSince(applied.index, 9).map(({ id }) => id)).toEqual([c, a, b]);
    expect(clientSessions.idleSince(applied.index, 2)).toEqual([
      { id: c, lastSequence: 0 },
      { id: a, lastSequence: 1 },
    ]);
    expect(clientSessions.idleSince(c, 9).map(({ id }) => id)).toEqual([c]);
    expect(clientSessions.idleSince(c - 1, 9)).toEqual([]);
  });
});

// --- against a model that keeps everything in plain lists ---

const SMALL: ClientSessionLimits = { resultBytes: 400, clients: 3, operations: 9 };

type ModelResult =
  { readonly kind: "put" } | { readonly kind: "refused" } | { readonly kind: "result"; readonly size: number };
type Move =
  | { readonly kind: "register" }
  | {
      readonly kind: "write";
      readonly client: number;
      /** `ahead` is relative to the client's highest sequence, and `acknowledges` to its lowest unacknowledged one. */
      readonly ahead: number;
      readonly acknowledges: number;
      readonly response: ModelResult;
      /** The request shares the entry of the previous request. */
      readonly joins: boolean;
    }
  | { readonly kind: "expire"; readonly client: number; readonly stale: boolean }
  | { readonly kind: "flush" }
  | { readonly kind: "restart" };

const move: fc.Arbitrary<Move> = fc.oneof(
  { weight: 2, arbitrary: fc.constant({ kind: "register" as const }) },
  {
    weight: 12,
    arbitrary: fc.record({
      kind: fc.constant("write" as const),
      client: fc.nat(4),
      ahead: fc.oneof({ weight: 4, arbitrary: fc.integer({ min: -3, max: 2 }) }, fc.constantFrom(1_030, 5_000)),
      acknowledges: fc.oneof({ weight: 5, arbitrary: fc.integer({ min: -5, max: 3 }) }, fc.constant(0)),
      response: fc.oneof(
        fc.constant({ kind: "put" as const }),
        fc.constant({ kind: "refused" as const }),
        fc.record({
          kind: fc.constant("result" as const),
          size: fc.constantFrom(0, 60, 150, RESULT_BYTES_MAX, 2 * RESULT_BYTES_MAX),
        }),
      ),
      joins: fc.boolean(),
    }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant("expire" as const), client: fc.nat(4), stale: fc.boolean() }) },
  { weight: 2, arbitrary: fc.constant({ kind: "flush" as const }) },
  { weight: 2, arbitrary: fc.constant({ kind: "restart" as const }) },
);

interface ModelOperation {
  readonly sequence: number;
  readonly index: number;
  response: string;
  bytes: number;
}
interface ModelClient {
  readonly id: number;
  /** The logical time of its last request. This time counts requests, not entries. */
  lastIndex: number;
  lastSequence: number;
  lowest: number;
  operations: ModelOperation[];
}

class Model {
  clients: ModelClient[] = [];

  register(index: number, id: number): void {
    this.clients.push({ id, lastIndex: index, lastSequence: 0, lowest: 1, operations: [] });
    this.#bound();
  }

  write(
    index: number,
    { clientId, sequence, lowestUnacknowledged }: OperationId,
    response: string,
    size: number,
  ): string {
    const client = this.clients.find(({ id }) => id === clientId);
    if (client === undefined) return "CLIENT_SESSION_EXPIRED";
    client.lastIndex = index;
    client.lastSequence = Math.max(client.lastSequence, sequence);
    client.lowest = Math.max(client.lowest, lowestUnacknowledged);
    client.operations = client.operations.filter((each) => each.sequence >= client.lowest);
    if (sequence < client.lowest) return "DUPLICATE_SEQUENCE";
    const known = client.operations.find((each) => each.sequence === sequence);
    if (known !== undefined) return known.response;
    if (sequence >= client.lowest + INFLIGHT_WRITES_MAX) return "TOO_MANY_INFLIGHT_WRITES";
    const kept = size <= RESULT_BYTES_MAX;
    client.operations.push({
      sequence,
      index,
      response: kept ? response : `RESULT_EVICTED ${index}`,
      bytes: kept ? size : 0,
    });
    this.#bound();
    return `fresh ${response}`;
  }

  expire(clientId: number, lastSequence: number): void {
    this.clients = this.clients.filter((each) => each.id !== clientId || each.lastSequence !== lastSequence);
  }

  operations(): ModelOperation[] {
    return this.clients.flatMap(({ operations }) => operations).sort((a, b) => a.index - b.index);
  }

  resultBytes(): number {
    return this.operations().reduce((sum, each) => sum + each.bytes, 0);
  }

  #bound(): void {
    for (const operation of this.operations()) {
      if (this.resultBytes() <= SMALL.resultBytes) break;
      if (operation.bytes === 0) continue;
      operation.bytes = 0;
      operation.response = `RESULT_EVICTED ${operation.index}`;
    }
    this.clients.sort((a, b) => a.lastIndex - b.lastIndex);
    while (this.clients.length > SMALL.clients || this.operations().length > SMALL.operations) {
      if (this.clients.length === 1) return;
      this.clients.shift();
    }
  }
}

/** A request's position in the log. */
interface LogPosition {
  readonly index: number;
  readonly position: number;
}

/** Client sessions and their records. The move defines a request's result, and its logical time is its revision. */
class Subject {
  state = new MemoryState();
  hash = new StateHash();
  clientSessions = new ClientSessions(this.state, this.hash, undefined, SMALL);

  write(
    index: number,
    operation: OperationId,
    response: ModelResult,
    place: LogPosition = { index, position: 0 },
  ): string {
    const envelope: Envelope = {
      proposer: memberId(1),
      incarnation: 1,
      ref: index,
      ...operation,
      user: 0,
      command: { kind: "clientRegister" },
    };
    let known: string | undefined;
    try {
      const result = this.clientSessions.lookup(envelope);
      if (result !== undefined) known = textOf(result);
    } catch (error) {
      if (!StoreError.is(error)) throw error;
      known = error.code === "RESULT_EVICTED" ? `${error.code} ${error.details.revision}` : error.code;
    }
    this.clientSessions.applied(
      envelope,
      place.index,
      place.position,
      known === undefined ? endingOf(index, response) : undefined,
    );
    return known ?? `fresh ${answerText(index, response)}`;
  }

  restart(): void {
    this.clientSessions.save();
    const records = [...this.state.records].map(([key, value]) => decodeClient(bytes(key), value));
    this.hash = new StateHash(this.hash.a, this.hash.b);
    const loaded = loadClientSessions(records, { left: Infinity }).next().value!;
    this.clientSessions = new ClientSessions(this.state, this.hash, loaded, SMALL);
  }
}

function resultOf(index: number, response: ModelResult): Result {
  const at = revision(index);
  if (response.kind !== "result") return { kind: "put", revision: at };
  const prevKv = { key: bytes("k"), value: new Uint8Array(response.size), lease: leaseId(0), version: 1 };
  return { kind: "put", revision: at, prevKv: { ...prevKv, createRevision: revision(1), modRevision: revision(1) } };
}

function endingOf(index: number, response: ModelResult): WriteCompletion {
  const outcome =
    response.kind === "refused"
      ? ({ ok: false, error: new StoreError("KEY_NOT_FOUND", { details: { index } }) } as const)
      : ({ ok: true, result: resultOf(index, response) } as const);
  return { outcome, isTruncated: false, revision: index };
}

function textOf(result: Result): string {
  if (result.kind !== "put") return result.kind;
  return `put ${result.revision} ${result.prevKv?.value.length ?? ""}`;
}

const answerText = (index: number, response: ModelResult): string =>
  response.kind === "refused" ? "KEY_NOT_FOUND" : textOf(resultOf(index, response));

/** The size as a session counts it: the bytes of the encoded result. */
function sizeOf(index: number, response: ModelResult): number {
  const alone = new ClientSessions(new MemoryState(), new StateHash());
  alone.register(1, 0);
  const envelope: Envelope = {
    proposer: memberId(1),
    incarnation: 1,
    ref: 1,
    clientId: 1,
    sequence: 1,
    lowestUnacknowledged: 1,
    user: 0,
    command: { kind: "clientRegister" },
  };
  alone.applied(envelope, index, 0, endingOf(index, response));
  const form = alone.record(1)!.operations[0]!.form;
  return form === RESULT_FORM.evicted ? RESULT_BYTES_MAX + 1 : alone.metrics.resultBytes;
}

test(`client sessions match the model, and restarted ones agree with running ones (seed ${seed})`, async () => {
  await fc.assert(
    fc.property(fc.array(move, { maxLength: 60 }), (moves) => {
      const model = new Model();
      const subject = new Subject();
      const steady = new Subject();
      const known: number[] = [];
      const places: LogPosition[] = [{ index: 0, position: 0 }];
      moves.forEach((one, at) => {
        const index = at + 1;
        const before = places[at]!;
        const place =
          one.kind === "write" && one.joins
            ? { index: before.index, position: before.position + 1 }
            : { index: before.index + 1, position: 0 };
        places.push(place);
        switch (one.kind) {
          case "register":
            model.register(index, place.index);
            for (const each of [subject, steady]) each.clientSessions.register(place.index, 0);
            known.push(place.index);
            break;
          case "write": {
            const clientId = known[known.length - 1 - one.client] ?? 999;
            const client = model.clients.find(({ id }) => id === clientId);
            const sequence = Math.max(1, (client?.lastSequence ?? 0) + one.ahead);
            const lowest = Math.max(1, (client?.lowest ?? 1) + one.acknowledges);
            const operation = of(clientId, sequence, lowest);
            const expected = model.write(
              index,
              operation,
              answerText(index, one.response),
              sizeOf(index, one.response),
            );
            expect(subject.write(index, operation, one.response, place)).toBe(expected);
            expect(steady.write(index, operation, one.response, place)).toBe(expected);
            break;
          }
          case "expire": {
            const id = known[known.length - 1 - one.client] ?? 999;
            const last = model.clients.find((each) => each.id === id)?.lastSequence ?? 0;
            const lastSequence = one.stale ? last + 1 : last;
            model.expire(id, lastSequence);
            for (const each of [subject, steady]) each.clientSessions.expire(id, lastSequence);
            break;
          }
          case "flush":
            subject.clientSessions.save();
            break;
          case "restart":
            subject.restart();
            break;
        }
        expect(subject.clientSessions.metrics).toMatchObject({
          clients: model.clients.length,
          operations: model.operations().length,
          resultBytes: model.resultBytes(),
        });
        for (const { id, lastIndex, lastSequence, lowest, operations } of model.clients) {
          const record = subject.clientSessions.record(id);
          const { index: lastEntry, position: lastPosition } = places[lastIndex]!;
          expect(record).toMatchObject({ lastIndex: lastEntry, lastPosition, lastSequence, lowest });
          const sequences = operations.map((each) => each.sequence).sort((a, b) => a - b);
          expect(record?.operations.map((each) => each.sequence)).toEqual(sequences);
        }
        const lru = model.clients.map(({ id }) => id).sort((a, b) => lastOf(model, a) - lastOf(model, b));
        expect(subject.clientSessions.idleSince(index, 99).map(({ id }) => id)).toEqual(lru);
        expect(subject.hash.toString()).toBe(steady.hash.toString());
      });
      for (const each of [subject, steady]) each.clientSessions.save();
      expect(subject.state.records).toEqual(steady.state.records);
    }),
    { seed, numRuns: 300 },
  );
});

function lastOf(model: Model, id: number): number {
  return model.clients.find((each) => each.id === id)!.lastIndex;
}

test("a retry in the same entry as its original gets the original's response, and is not applied twice", () => {
  const member = new Member();
  const clientId = (member.apply({ kind: "clientRegister" }).outcome as { result: { clientId: number } }).result
    .clientId;
  const once = { ...envelopeOf(swap("a", "1")), ...of(clientId, 1) };
  const data = encodeEntry(
    [once, once, { ...once, ref: 2 }].map((one) => encodeEnvelope(one)),
    new Slab(),
  );
  const { machine } = member;
  machine.begin({ index: logIndex(2), term: term(1), data, isAwaited: () => true });
  const answers = [1, 2, 3].map(() => responses(machine.step(1_000)!));
  expect(answers).toEqual([answers[0], answers[0], answers[0]]);
  expect(machine.revision).toBe(2);
  expect(machine.metrics.clientSessions.hits).toBe(2);
});

describe("bounds", () => {
  test("evicts the oldest results of any client when full, but keeps their sequence numbers", () => {
    const subject = new Subject();
    subject.clientSessions.register(1, 0);
    subject.clientSessions.register(2, 0);
    const size = 150;
    const results = [of(1, 1), of(2, 1), of(1, 2)].map((operation, i) =>
      subject.write(3 + i, operation, { kind: "result", size }),
    );
    expect(subject.clientSessions.metrics.resultBytes).toBeLessThanOrEqual(SMALL.resultBytes);
    expect(subject.write(9, of(1, 1), { kind: "put" })).toBe("RESULT_EVICTED 3");
    expect(subject.write(10, of(2, 1), { kind: "put" })).toBe(results[1]!.replace("fresh ", ""));
    expect(subject.write(11, of(1, 2), { kind: "put" })).toBe(results[2]!.replace("fresh ", ""));
  });

  test("evicts the results of one entry in order, also after a restart", () => {
    const subject = new Subject();
    subject.clientSessions.register(1, 0);
    subject.clientSessions.register(2, 0);
    const size = 150;
    subject.write(3, of(2, 1), { kind: "result", size }, { index: 3, position: 0 });
    subject.write(4, of(1, 1), { kind: "result", size }, { index: 3, position: 1 });
    // Client 2 was active last, so a restart loads the results of client 1 first.
    subject.write(5, of(2, 2), { kind: "put" }, { index: 3, position: 2 });
    subject.restart();
    subject.write(6, of(1, 2), { kind: "result", size }, { index: 4, position: 0 });
    const forms = [of(2, 1), of(1, 1)].map((operation) => subject.write(7, operation, { kind: "put" }));
    expect(forms).toEqual(["RESULT_EVICTED 3", "put 4 150"]);
  });

  test("evicts the longest idle client when there is one too many", () => {
    const subject = new Subject();
    for (const index of [1, 2, 3]) subject.clientSessions.register(index, 0);
    subject.write(4, of(1, 1), { kind: "put" });
    subject.clientSessions.register(5, 0);
    expect(subject.write(6, of(2, 1), { kind: "put" })).toBe("CLIENT_SESSION_EXPIRED");
    expect(subject.write(7, of(1, 1), { kind: "put" })).toBe("put 4 ");
  });

  test("a client that skips a billion sequences costs no more than one that skips none", () => {
    const subject = new Subject();
    subject.clientSessions.register(1, 0);
    subject.write(2, of(1, 1), { kind: "put" });
    subject.write(3, of(1, 2 ** 52, 2 ** 52), { kind: "put" });
    expect(subject.clientSessions.record(1)).toMatchObject({ lowest: 2 ** 52, operations: [{ index: 3 }] });
  });
});
