/**
 * The replicated state machine is deterministic: the same log gives the same results and the same state hash, however
 * it is sliced, restarted, compacted or transferred.
 */

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { InvariantError } from "../../../src/base/assert.ts";
import { clusterId, leaseId, logIndex, memberId, NO_CLUSTER, term } from "../../../src/base/ids.ts";
import { prng, type RandomSource, randomInt } from "../../../src/base/prng.ts";
import { Slab } from "../../../src/base/slab.ts";
import type { RangeRequest, Request, TxnRequest } from "../../../src/protocol/requests.ts";
import type { Result } from "../../../src/protocol/responses.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { encodeEntry, encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import { EMPTY_META, encodeMeta, META_KEY } from "../../../src/state-machine/records.ts";
import { type Applied, memberRecords } from "../../../src/state-machine/state-machine.ts";
import { revisionKey } from "../../../src/storage/revision-list.ts";
import { budget } from "../../support/budget.ts";
import { FROZEN } from "../../support/frozen.ts";
import { program } from "../../support/requests.ts";
import { testSeed } from "../../support/seed.ts";
import {
  bytes,
  del,
  envelopeOf,
  finishRead,
  Member,
  MemoryState,
  openMachine,
  put,
  resultOrCode,
  show,
  text,
} from "../../support/state.ts";

const seed = testSeed();

const everything = (revision = 0): RangeRequest => ({
  kind: "range",
  key: bytes("\0"),
  rangeEnd: bytes("\0"),
  revision,
});

const shown = ({ outcome }: Applied): object => (outcome.ok ? show(outcome.result) : { error: outcome.error.code });

/** The number of key-values in a result. */
function kvsIn(result: Result): number {
  switch (result.kind) {
    case "put":
      return result.prevKv === undefined ? 0 : 1;
    case "range":
      return result.kvs.length;
    case "deleteRange":
      return result.prevKvs.length;
    case "txn":
      return result.results.reduce((sum, one) => sum + kvsIn(one), 0);
    default:
      return 0;
  }
}

function writes(request: Request): request is Extract<Request, { kind: "put" | "deleteRange" | "txn" | "compact" }> {
  return ["put", "deleteRange", "txn", "compact"].includes(request.kind);
}

/** The leases that the programs' puts use, -1 and 1, and one unused lease. Entries have term 1. */
const lease = fc.constantFrom(leaseId(-1), leaseId(1), leaseId(2));
const leaseCommand: fc.Arbitrary<Command> = fc.oneof(
  { weight: 4, arbitrary: fc.record({ kind: fc.constant("leaseGrant" as const), id: lease, ttl: fc.nat(9) }) },
  {
    weight: 3,
    arbitrary: fc.oneof(
      fc.record({ kind: fc.constant("leaseRevoke" as const), id: lease }),
      fc.record({
        kind: fc.constant("leaseExpire" as const),
        id: lease,
        serial: fc.nat(3),
        term: fc.constantFrom(term(1), term(2)),
      }),
    ),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("leaseCheckpoint" as const),
      term: fc.constantFrom(term(1), term(2)),
      checkpoints: fc.array(fc.record({ id: lease, serial: fc.nat(3), remainingTtl: fc.nat(9) }), { maxLength: 2 }),
      clock: fc.nat(20),
    }),
  },
);

const alarmCommand: fc.Arbitrary<Command> = fc.record({
  kind: fc.constant("alarm" as const),
  action: fc.constantFrom("activate" as const, "deactivate" as const, "deactivate" as const),
  member: fc.constantFrom(memberId(1), memberId(2)),
  alarm: fc.constant("nospace" as const),
});

/** An arbitrary log: the writes of a program, whether or not they pass validation, and membership changes. */
const log: fc.Arbitrary<Command[]> = fc
  .tuple(
    program,
    fc.array(fc.integer({ min: 1, max: 4 }), { maxLength: 6 }),
    fc.array(fc.tuple(fc.nat(1_000), fc.oneof({ weight: 4, arbitrary: leaseCommand }, alarmCommand)), {
      maxLength: 10,
    }),
  )
  .map(([requests, members, leases]) => {
    const commands: Command[] = requests.filter(writes);
    members.forEach((id, i) => {
      const one = memberId(id);
      const [kind] = [["memberAdd", "memberRemove", "memberPromote", "memberPublish"] as const].map(
        (all) => all[i % 4]!,
      );
      const command: Command =
        kind === "memberAdd"
          ? { kind, id: one, name: "", peerUrls: [`p${id}`], clientUrls: [], isLearner: i % 2 === 0 }
          : kind === "memberPublish"
            ? { kind, id: one, name: `n${id}`, clientUrls: [] }
            : { kind: kind!, id: one };
      commands.splice((i * 3) % (commands.length + 1), 0, command);
    });
    leases.forEach(([at, command]) => {
      commands.splice(at % (commands.length + 1), 0, command);
    });
    return commands;
  });

test("members at different indexes have the same hash checkpoint, unless their data differ", () => {
  const markAfter = (writes: number, first = "a") => {
    const member = new Member();
    for (let i = 0; i < writes; i++) member.apply(put("k", i === 0 ? first : "v"), 100);
    return member.machine.hashCheckpoint;
  };
  expect(markAfter(4_095)).toBeUndefined();
  expect(markAfter(4_097)).toMatchObject({ index: 4_096 });
  expect(markAfter(4_200)).toEqual(markAfter(4_097));
  expect(markAfter(4_097, "b")).not.toEqual(markAfter(4_097));
});

/** A reference member that applies every entry unsliced, with its results and its state after each entry. */
function reference(commands: readonly Command[]): {
  readonly results: object[];
  readonly hashes: string[];
  readonly states: MemoryState[];
} {
  const member = new Member();
  const results: object[] = [];
  const hashes = [member.machine.stateHash];
  const states = [member.flushed()];
  for (const command of commands) {
    results.push(shown(member.apply(command, 1_000_000)));
    hashes.push(member.machine.stateHash);
    states.push(member.flushed());
  }
  return { results, hashes, states };
}

const slices = (random: RandomSource) => (): number => randomInt(random, 1, 4);

test.for<[string, Command]>([
  ["seal", { kind: "clusterSeal", markerTime: 1 }],
  ["rollback", { kind: "clusterRolledBack", revision: 1 }],
])("no write after a %s is applied, also after a restart", ([, command]) => {
  const member = new Member();
  member.apply(command);
  for (let start = 0; start < 2; start++, member.reload()) {
    expect(member.apply(put("a")).outcome).toMatchObject({ ok: false, error: { code: "STOPPED" } });
    expect(member.machine.revision).toBe(1);
  }
});

describe("one log, one state", () => {
  test(`slices of any size give the same results and hashes, and reads continue meanwhile (seed ${seed})`, async () => {
    let interrupted = 0;
    await fc.assert(
      fc.property(log, fc.integer(), (commands, chance) => {
        const random = prng(chance);
        const { results: answers, hashes } = reference(commands);
        const member = new Member();
        commands.forEach((command, i) => {
          const { machine } = member;
          const before = resultOrCode(() => member.ask(everything()));
          const { revision } = machine;
          const { keys } = machine.metrics;
          const applied = member.apply(command, slices(random), () => {
            interrupted += 1;
            // A partly applied entry is invisible, both to readers and in the state hash.
            expect(resultOrCode(() => member.ask(everything(), slices(random)))).toEqual(before);
            expect([machine.revision, machine.applied.index, machine.stateHash]).toEqual([revision, i, hashes[i]]);
            expect(machine.metrics.keys).toBe(keys);
            expect(machine.history.changesAt(revision + 1)).toBeUndefined();
          });
          expect(shown(applied)).toEqual(answers[i]);
          expect(machine.stateHash).toBe(hashes[i + 1]);
        });
      }),
      { seed, numRuns: budget(30, 120) },
    );
    expect(interrupted).toBeGreaterThan(budget(75, 300));
  });

  test(`restarts, compaction steps and slices do not affect any hash (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(log, fc.integer(), (commands, chance) => {
        const random = prng(chance);
        const { results: answers, hashes } = reference(commands);
        const member = new Member();
        commands.forEach((command, i) => {
          expect(shown(member.apply(command, slices(random)))).toEqual(answers[i]);
          if (random() < 0.5) member.machine.compactStep(randomInt(random, 1, 5));
          if (random() < 0.3) member.reload();
          expect([member.machine.applied.index, member.machine.stateHash]).toEqual([i + 1, hashes[i + 1]]);
        });
      }),
      { seed, numRuns: budget(30, 120) },
    );
  });

  test(`a crash goes back to the last flush and replays to the same state (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(log, fc.integer(), (commands, chance) => {
        const random = prng(chance);
        const { results: answers, hashes } = reference(commands);
        let member = new Member();
        let flushed = { state: member.flushed(), index: 0 };
        for (let crashes = 0, i = 0; i < commands.length;) {
          const at = member.machine.applied.index;
          if (random() < 0.3) flushed = { state: member.flushed(), index: at };
          if (random() < 0.2 && crashes++ < 5) {
            // Half of the time, crash in the middle of the next entry.
            member.machine.begin({
              index: logIndex(at + 1),
              term: term(1),
              data: encodeEnvelope(envelopeOf(commands[i]!, at + 1)),
              isAwaited: () => true,
            });
            if (random() < 0.7) member.machine.step(1);
            member = new Member(flushed.state.copy(), flushed.index);
            i = flushed.index;
            expect(member.machine.stateHash).toBe(hashes[i]);
            continue;
          }
          if (random() < 0.3) member.machine.compactStep(3);
          expect(shown(member.apply(commands[i]!, slices(random)))).toEqual(answers[i]);
          i += 1;
          expect(member.machine.stateHash).toBe(hashes[i]);
        }
      }),
      { seed, numRuns: budget(30, 120) },
    );
  });

  test(`a snapshot at any entry plus the rest of the log equals the whole log (O13; seed ${seed})`, async () => {
    await fc.assert(
      fc.property(log, fc.nat(), fc.integer(), (commands, cut, chance) => {
        const random = prng(chance);
        const { results: answers, hashes, states } = reference(commands);
        const at = cut % (commands.length + 1);
        const sender = states[at]!.copy();
        const dropping = openMachine(sender, at);
        dropping.compactStep(randomInt(random, 1, 20));
        const receiver = new Member(sender.copy(), at);
        expect(receiver.machine.stateHash).toBe(hashes[at]);
        for (let i = at; i < commands.length; i++) expect(shown(receiver.apply(commands[i]!))).toEqual(answers[i]);
        expect(receiver.machine.stateHash).toBe(hashes[commands.length]);
        // Once both finish compacting, they hold identical records.
        const whole = new Member(states[commands.length]!.copy(), commands.length);
        for (const member of [whole, receiver]) member.dropAll();
        expect([...receiver.flushed().records].sort()).toEqual([...whole.flushed().records].sort());
        const attached = ({ machine }: Member): object[] =>
          machine.lessor.list().map((id) => [id, machine.lessor.lookup(id)!.expiresAt, machine.leaseKeys(id)]);
        expect(attached(receiver)).toEqual(attached(whole));
        expect(receiver.machine.members()).toEqual(whole.machine.members());
        expect(receiver.machine.removedMembers).toEqual(whole.machine.removedMembers);
        expect(resultOrCode(() => receiver.ask({ kind: "hashKv" }))).toEqual(
          resultOrCode(() => whole.ask({ kind: "hashKv" })),
        );
      }),
      { seed, numRuns: budget(30, 120) },
    );
  });

  test(`batched requests behave as they do alone, even with crashes in mid-entry (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(log, fc.integer(), (commands, chance) => {
        const random = prng(chance);
        const { results: answers } = reference(commands);
        const groups: Command[][] = [];
        for (let i = 0; i < commands.length; i += groups.at(-1)!.length) {
          groups.push(commands.slice(i, i + randomInt(random, 1, 5)));
        }
        const begin = ({ machine }: Member): readonly Command[] => {
          const { index } = machine.applied;
          const group = groups[index]!;
          const envelopes = group.map((command, i) => encodeEnvelope(envelopeOf(command, i)));
          const data = encodeEntry(envelopes, new Slab());
          machine.begin({ index: logIndex(index + 1), term: term(1), data, isAwaited: () => true });
          return group;
        };
        const steady = new Member();
        let member = new Member();
        let flushed = { state: member.flushed(), index: 0 };
        const hashes = [steady.machine.stateHash];
        for (let crashes = 0; member.machine.applied.index < groups.length;) {
          const at = member.machine.applied.index;
          if (random() < 0.3) flushed = { state: member.flushed(), index: at };
          const crashesAt = random() < 0.2 && crashes++ < 5 ? randomInt(random, 0, 4) : Infinity;
          const first = groups.slice(0, at).reduce((sum, group) => sum + group.length, 0);
          const got: Applied[] = [];
          for (const group = begin(member); got.length < group.length && got.length < crashesAt;) {
            const applied = member.machine.step(randomInt(random, 1, 4));
            if (applied !== undefined) got.push(applied);
            if (applied?.isLast !== true) expect(member.machine.applied.index).toBe(at);
          }
          expect(got.map(shown)).toEqual(answers.slice(first, first + got.length));
          expect(got.map(({ position }) => position)).toEqual(got.map((_, i) => i));
          if (got.at(-1)?.isLast !== true) {
            member = new Member(flushed.state.copy(), flushed.index);
            expect(member.machine.stateHash).toBe(hashes[flushed.index]);
            continue;
          }
          if (steady.machine.applied.index === at) {
            for (let left = begin(steady).length; left > 0;) if (steady.machine.step(1_000_000)) left -= 1;
            hashes.push(steady.machine.stateHash);
          }
          expect(member.machine.stateHash).toBe(hashes[at + 1]);
        }
      }),
      { seed, numRuns: budget(30, 120) },
    );
  });

  test(`the proposer's decoded form and the followers' bytes give the same state (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(log, (commands) => {
        const { results: answers, hashes } = reference(commands);
        const { machine } = new Member();
        commands.forEach((command, i) => {
          const envelope = envelopeOf(command, i + 1);
          const data = encodeEnvelope(envelope);
          machine.begin({ index: logIndex(i + 1), term: term(1), data, envelopes: [envelope], isAwaited: () => true });
          const applied = machine.step(1_000_000)!;
          expect(applied.envelope).toBe(envelope);
          expect(shown(applied)).toEqual(answers[i]);
          expect(machine.stateHash).toBe(hashes[i + 1]);
        });
      }),
      { seed, numRuns: budget(30, 100) },
    );
  });
});

describe("the state hash distinguishes", () => {
  const hashOf = (...commands: Command[]): string => {
    const member = new Member();
    for (const command of commands) member.apply(command);
    return member.machine.stateHash;
  };
  test("every difference of two histories", () => {
    const histories = [
      hashOf(),
      hashOf(put("a", "1")),
      hashOf(put("a", "2")),
      hashOf(put("b", "1")),
      hashOf(put("a", "1"), put("b", "1")),
      hashOf(put("b", "1"), put("a", "1")),
      hashOf(put("a", "1"), del("a")),
      hashOf(put("a", "1"), del("x")),
      hashOf(put("a", "1"), { kind: "compact", revision: 1 }),
      hashOf(put("a", "1"), { kind: "compact", revision: 2 }),
      // Rejected, and so different from a delete of nothing.
      hashOf(put("a", "1"), { kind: "compact", revision: 9 }),
    ];
    expect(new Set(histories).size).toBe(histories.length);
  });

  test("terms, and entries that do nothing", () => {
    const of = (...terms: number[]): string => {
      const { machine } = new Member();
      terms.forEach((one, i) => {
        machine.begin({ index: logIndex(i + 1), term: term(one), data: new Uint8Array(), isAwaited: () => true });
        expect(machine.step(1)).toMatchObject({ envelope: undefined, outcome: { ok: true } });
      });
      return machine.stateHash;
    };
    expect(new Set([of(), of(1), of(2), of(1, 1), of(1, 2)]).size).toBe(5);
  });

  test("golden: a change of what is hashed would make members of two releases disagree", () => {
    expect(hashOf(put("a", "1"), put("a", "2"), del("a"), { kind: "compact", revision: 3 }, put("b", "")), FROZEN).toBe(
      "78359d621e1db8f7",
    );
  });
});

describe("a long entry", () => {
  test("of thousands of deletes stays within its slices, and is visible only at its end", () => {
    const member = new Member();
    for (let i = 0; i < 5_000; i++) member.apply(put(`k${String(i).padStart(5, "0")}`, "v"));
    const { stateHash } = member.machine;
    let iterations = 0;
    const before = member.state.records.size;
    const applied = member.apply(del("k", "l"), 100, () => {
      iterations += 1;
      const done = member.state.records.size - before;
      // A slice may overrun by what one page of keys takes.
      expect(done).toBeLessThanOrEqual(iterations * 200);
      if (iterations % 10 !== 0) return;
      expect(member.machine.stateHash).toBe(stateHash);
      expect(member.ask({ kind: "range", key: bytes("k"), rangeEnd: bytes("l"), countOnly: true })).toMatchObject({
        count: 5_000,
        revision: 5_001,
      });
      expect(member.ask({ kind: "range", key: bytes("k00001"), revision: 3 })).toMatchObject({ count: 1 });
      expect(resultOrCode(() => member.ask({ kind: "range", key: bytes("k"), revision: 5_002 }))).toEqual({
        error: "FUTURE_REVISION",
      });
    });
    expect(iterations).toBeGreaterThan(40);
    expect(applied.outcome).toMatchObject({ ok: true, result: { deleted: 5_000, revision: 5_002 } });
    expect(member.machine.metrics.keys).toBe(0);
  });

  test("lets compaction run between its slices, and its range reads what is not compacted", () => {
    const member = new Member();
    for (let i = 0; i < 600; i++) member.apply(put(`k${String(i % 300).padStart(3, "0")}`, String(i)));
    member.apply({ kind: "compact", revision: 301 });
    const old = { kind: "range", key: bytes("k"), rangeEnd: bytes("l"), revision: 301 } as const;
    const expected = show(member.ask(old));
    const applied = member.apply(
      { kind: "txn", compare: [], success: [put("x"), old, del("k", "l"), old], failure: [] },
      50,
      () => member.machine.compactStep(20),
    );
    expect(applied.outcome.ok && show(applied.outcome.result)).toMatchObject({
      results: [{}, { ...expected, revision: 602 }, { deleted: 300 }, { ...expected, revision: 602 }],
    });
    member.dropAll();
    expect(show(member.ask(old))).toEqual({ ...expected, revision: 602 });
  });
});

describe("a read in progress", () => {
  test("survives a whole compaction, and cannot be stepped after close", () => {
    const member = new Member();
    for (let i = 0; i < 50; i++) member.apply(put(`k${i % 5}`, String(i)));
    const request = { kind: "range", key: bytes("k"), rangeEnd: bytes("l"), revision: 20 } as const;
    const expected = show(member.ask(request));
    const [one, other] = [member.machine.startRange(request), member.machine.startRange(request)];
    one.step(1);
    other.step(1);
    member.apply({ kind: "compact", revision: 51 });
    expect(member.machine.compactStep(10_000)).toBe(false);
    expect(show(finishRead(one, 1))).toEqual(expected);
    // The other read still pins the revision.
    expect(member.machine.compactStep(10_000)).toBe(false);
    other.close();
    member.dropAll();
    expect(() => other.step(1)).toThrow(InvariantError);
    expect(resultOrCode(() => member.ask(request))).toEqual({ error: "COMPACTED" });
  });

  test("that is rejected pins nothing", () => {
    const member = new Member();
    for (let i = 0; i < 5; i++) member.apply(put("k"));
    member.apply({ kind: "compact", revision: 3 });
    const read = { kind: "range", key: bytes("k"), revision: 2 } as const;
    expect(resultOrCode(() => member.ask({ kind: "txn", compare: [], success: [read], failure: [] }))).toEqual({
      error: "COMPACTED",
    });
    expect(resultOrCode(() => member.ask(read))).toEqual({ error: "COMPACTED" });
    expect(resultOrCode(() => member.ask({ kind: "hashKv", revision: 2 }))).toEqual({ error: "COMPACTED" });
    expect(member.machine.compactStep(1_000)).toBe(true);
  });
});

describe("results", () => {
  const range = (key: string, end: string, revision = 0): RangeRequest => ({
    ...everything(revision),
    key: bytes(key),
    rangeEnd: bytes(end),
  });
  const txn = (...success: TxnRequest["success"]): TxnRequest => ({ kind: "txn", compare: [], success, failure: [] });

  test(`are built only if a caller waits, and the state is the same (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(log, (commands) => {
        const { results: answers, hashes, states } = reference(commands);
        const member = new Member();
        commands.forEach((command, i) => {
          const { outcome } = member.apply(command, 3, undefined, false);
          const answer = answers[i]!;
          if (outcome.ok) expect(answer).toMatchObject({ kind: outcome.result.kind });
          else expect(answer).toEqual({ error: outcome.error.code });
          if (outcome.ok) expect(kvsIn(outcome.result)).toBe(0);
          expect(member.machine.stateHash).toBe(hashes[i + 1]);
        });
        expect([...member.flushed().records].sort()).toEqual([...states[commands.length]!.records].sort());
      }),
      { seed, numRuns: budget(30, 120) },
    );
  });

  test("without a waiting caller, ranges of any size read no record and take one slice", () => {
    const member = new Member();
    for (let i = 0; i < 2_000; i++) member.apply(put(`k${i}`, "v"));
    const ranges = Array.from({ length: 120 }, () => range("k", "l"));
    const command = txn(
      { ...put("a"), prevKv: true },
      { ...put("k1"), prevKv: true },
      ...ranges,
      { kind: "txn", compare: [], success: [range("k", "l")], failure: [] },
      { ...del("k5", "k6"), prevKv: true },
    );
    let reads = 0;
    const read = member.state.read.bind(member.state);
    member.state.read = (key) => {
      reads += 1;
      return read(key);
    };
    let slices = 1;
    const { outcome } = member.apply(command, 1_000, () => (slices += 1), false);
    if (!outcome.ok || outcome.result.kind !== "txn") throw new Error("refused");
    expect(kvsIn(outcome.result)).toBe(0);
    expect(outcome.result.results).toHaveLength(124);
    expect(outcome.result.results[2]).toEqual({ kind: "range", revision: 2_002, kvs: [], more: false, count: 0 });
    // 111 keys exist among k5, k50 to k59, k500 to k599 and k5000 onwards.
    expect(outcome.result.results[123]).toMatchObject({ deleted: 111, prevKvs: [] });
    expect([reads, slices]).toEqual([0, 1]);
  });

  test("ranges at invalid revisions are rejected with or without a waiting caller", () => {
    for (const wanted of [true, false]) {
      const member = new Member();
      for (let i = 0; i < 4; i++) member.apply(put("k"));
      member.apply({ kind: "compact", revision: 4 });
      const refused = (revision: number): unknown => {
        const { outcome } = member.apply(txn(put("a"), range("k", "l", revision)), 1_000, undefined, wanted);
        return outcome.ok ? "ok" : outcome.error.code;
      };
      expect([refused(3), refused(4), refused(99)]).toEqual(["COMPACTED", "ok", "FUTURE_REVISION"]);
      expect(member.machine.revision).toBe(6);
    }
  });

  test.each([
    ["ranges", () => [...Array.from({ length: 9 }, () => range("k", "l")), put("z")]],
    [
      "keys without values",
      () => [...Array.from({ length: 127 }, () => ({ ...range("s", "t"), keysOnly: true })), put("z")],
    ],
    [
      "what was deleted",
      () => [
        ...Array.from({ length: 7 }, () => range("k", "l")),
        { ...del("k", "l"), prevKv: true },
        range("s", "t"),
        put("z"),
      ],
    ],
  ] satisfies [string, () => TxnRequest["success"]][])(
    "too large with %s: the request is applied as on every member, but has no result",
    (_name, ops) => {
      const filled = (): Member => {
        const member = new Member();
        for (let i = 0; i < 64; i++) member.apply(put(`k${i}`, "v".repeat(66_000)));
        for (let i = 0; i < 1_000; i++) member.apply(put(`s${i}`));
        return member;
      };
      const awaited = filled();
      const others = filled();
      const command = txn(...ops());
      const { outcome } = awaited.apply(command);
      expect(others.apply(command, 1_000, undefined, false).outcome).toMatchObject({ ok: true });
      expect(outcome).toMatchObject({ ok: false, error: { code: "RESULT_TOO_LARGE", outcome: "applied" } });
      expect(awaited.ask(range("z", "zz"))).toMatchObject({ count: 1 });
      expect([awaited.machine.revision, awaited.machine.stateHash]).toEqual([
        others.machine.revision,
        others.machine.stateHash,
      ]);
      expect(awaited.machine.metrics).toMatchObject({ txns: 1, puts: others.machine.metrics.puts });
      // The next request has the whole result limit again.
      expect(awaited.apply(txn(put("y"), range("s", "t"))).outcome).toMatchObject({ ok: true });
    },
  );
});

describe("fatal errors", () => {
  test("entries out of order violate an invariant", () => {
    const { machine } = new Member();
    const data = new Uint8Array();
    expect(() => machine.step(1)).toThrow(InvariantError);
    machine.begin({ index: logIndex(1), term: term(1), data, isAwaited: () => true });
    expect(() => machine.begin({ index: logIndex(2), term: term(1), data, isAwaited: () => true })).toThrow(
      InvariantError,
    );
    machine.step(1);
    expect(() => machine.begin({ index: logIndex(1), term: term(1), data, isAwaited: () => true })).toThrow(
      InvariantError,
    );
    // One index is skipped.
    expect(() => machine.begin({ index: logIndex(3), term: term(1), data, isAwaited: () => true })).toThrow(
      InvariantError,
    );
    machine.begin({ index: logIndex(2), term: term(1), data, isAwaited: () => true });
    expect(machine.step(1)?.index).toBe(2);
  });

  test("an undecodable entry stops the member with a specific error, and changes nothing", () => {
    const member = new Member();
    member.apply(put("a"));
    const { stateHash } = member.machine;
    const begin =
      (data: Uint8Array): (() => void) =>
      () =>
        member.machine.begin({ index: logIndex(2), term: term(1), data, isAwaited: () => true });
    expect(begin(bytes("\x01\x05"))).toThrow(expect.objectContaining({ name: "StoreError", code: "INTERNAL" }));
    expect(begin(bytes("\x09 from the future"))).toThrow(
      expect.objectContaining({ name: "StoreError", code: "FORMAT_TOO_NEW" }),
    );
    expect([member.machine.stateHash, member.machine.applied.index]).toEqual([stateHash, 1]);
  });

  test("a record that is in the index but not in the state is corruption, in a read and in a write", () => {
    const member = new Member();
    member.apply(put("a", "1"));
    member.state.delete(revisionKey(2, 0));
    const corrupt = expect.objectContaining({ code: "STATE_CORRUPT" });
    expect(() => member.ask({ kind: "range", key: bytes("a") })).toThrow(corrupt);
    // Not a response to the caller: the error propagates and stops the node.
    expect(() => member.apply({ kind: "put", key: bytes("a"), value: bytes(""), prevKv: true })).toThrow(corrupt);
  });

  test("a record above the recorded revision is corruption", () => {
    const member = new Member();
    member.apply(put("a"));
    member.apply(put("b"));
    member.state.write(META_KEY, encodeMeta({ ...EMPTY_META, revision: 2 }));
    expect(() => openMachine(member.state, 2)).toThrow(expect.objectContaining({ code: "STATE_CORRUPT" }));
  });
});

describe("opening", () => {
  test("loads its own records, and ignores others", () => {
    const state = new MemoryState();
    const member = { id: memberId(7n), name: "n", peerUrls: [], clientUrls: [], isLearner: false };
    for (const [key, value] of memberRecords([member])) state.write(key, value);
    state.write(Uint8Array.of(0x07), bytes("a configuration"));
    state.write(Uint8Array.of(0x09, 1), bytes("something of a later release"));
    const machine = openMachine(state);
    expect(machine.members()).toMatchObject([{ id: 7n, name: "n" }]);
    expect([machine.revision, machine.compactRevision, machine.stateHash]).toEqual([1, -1, "0".repeat(16)]);
  });

  test("keeps the cluster id that the first entry sets", () => {
    const member = new Member();
    expect(member.machine.clusterId).toBe(NO_CLUSTER);
    for (const id of [7n, 8n]) member.apply({ kind: "clusterBootstrap", id: clusterId(id) });
    expect(member.machine.clusterId).toBe(7n);
    expect(openMachine(member.state, 2).clusterId).toBe(7n);
  });

  test("counts its operations", () => {
    const member = new Member();
    member.apply(put("a"));
    member.apply({ kind: "txn", compare: [], success: [put("b"), del("a"), everything()], failure: [] });
    member.ask(everything());
    member.ask({ kind: "txn", compare: [], success: [], failure: [] });
    member.apply({ kind: "leaseGrant", id: leaseId(1), ttl: 5 });
    member.apply({ kind: "leaseGrant", id: leaseId(2), ttl: 5 });
    member.apply({ kind: "leaseGrant", id: leaseId(3), ttl: 5 });
    member.apply({ kind: "leaseGrant", id: leaseId(3), ttl: 5 });
    member.apply({ kind: "leaseRevoke", id: leaseId(1) });
    member.apply({ kind: "leaseExpire", id: leaseId(2), serial: 2, term: term(1) });
    const operations = { puts: 2, deletes: 1, txns: 2, ranges: 2 };
    const leases = { leases: 1, leasesGranted: 3, leasesRevoked: 2, leasesExpired: 1 };
    expect(member.machine.metrics).toMatchObject({ keys: 1, ...operations, ...leases });
  });

  test("loads keys that were created in any order", () => {
    const member = new Member();
    for (const key of ["m", "\xff", "a", "m", "b"]) member.apply(put(key));
    member.reload();
    const result = member.ask(everything());
    expect(result.kind === "range" && result.kvs.map(({ key }) => text(key))).toEqual(["a", "b", "m", "\xff"]);
  });
});
