/**
 * Microbenchmarks: the hot paths of a put and a read, each in isolation. `npm run bench` and `bench:guard` measure
 * them.
 */

import { crc32 } from "node:zlib";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { clusterId, logIndex, memberId, NO_LEASE, revision, term } from "../../src/base/ids.ts";
import { LargeRecord, type RevisionRecord } from "../../src/base/large-record.ts";
import { getResponse } from "../../src/client/kv.ts";
import { eventOf } from "../../src/client/watch.ts";
import { Node } from "../../src/embed/node.ts";
import { LARGEST_LIMITS } from "../../src/platform/limits.ts";
import {
  decodeRequest,
  decodeResponse,
  decodeWatchResponse,
  encodeRequest,
  encodeResponse,
  encodeWatchResponse,
} from "../../src/protocol/codec.ts";
import type { KeyValue } from "../../src/protocol/key-value.ts";
import type { PutRequest, RangeRequest, TxnRequest } from "../../src/protocol/requests.ts";
import type { RangeResult, Response, Result } from "../../src/protocol/responses.ts";
import { decodeMessage, encodeMessage } from "../../src/raft/codec.ts";
import type { Append } from "../../src/raft/message.ts";
import { Raft } from "../../src/raft/raft.ts";
import type { Envelope } from "../../src/state-machine/command.ts";
import { decodeEnvelope, encodeEnvelope } from "../../src/state-machine/entry-codec.ts";
import { StateMachineLoader } from "../../src/state-machine/loader.ts";
import type { StateMachine } from "../../src/state-machine/state-machine.ts";
import type { StateStore } from "../../src/state-machine/state-store.ts";

interface HotPath {
  readonly name: string;
  readonly once: () => unknown;
  /** How many operations `once` runs. Default: 1. */
  readonly operations?: number;
}

const VALUE = new Uint8Array(256).fill(7);
const KEYS = 10_000;
/** Concurrent gets or puts in the paths that cross the whole member. */
const IN_FLIGHT = 100;
const keyOf = (i: number): Uint8Array => encodeUtf8(`bench/key/${i.toString().padStart(8, "0")}`);
const putOf = (i: number): PutRequest => ({ kind: "put", key: keyOf(i), value: VALUE });
const envelopeOf = (command: PutRequest): Envelope => ({
  proposer: memberId(1n),
  incarnation: 1,
  ref: 1,
  clientId: 0,
  sequence: 0,
  lowestUnacknowledged: 0,
  user: 1,
  command,
});

/** In-memory records, so that the state machine is measured and not LevelDB. */
function memoryState(): StateStore {
  const records = new Map<string, Uint8Array>();
  // Keyed by number, as in the state backend: string keys would cost more than the measured code.
  const revisions = new Map<number, RevisionRecord>();
  const slotOf = (main: number, sub: number): number => main * 256 + sub;
  const name = (key: Uint8Array): string => String.fromCharCode(...key);
  return {
    read: (key) => records.get(name(key)),
    write: (key, value) => void records.set(name(key), value),
    readRevision: (main, sub) => revisions.get(slotOf(main, sub)),
    cachedValue: () => undefined,
    peekRevision: (main, sub) => revisions.get(slotOf(main, sub)),
    readRevisionHead: (main, sub) => {
      const record = revisions.get(slotOf(main, sub));
      return record instanceof LargeRecord ? record.head : record;
    },
    writeRevision: (main, sub, record) => void revisions.set(slotOf(main, sub), record),
    checksum: (bytes) => crc32(bytes),
    dropRevision: (main, sub) => void revisions.delete(slotOf(main, sub)),
    delete: (key) => void records.delete(name(key)),
    replace: (key, _, value) => void (value === undefined ? records.delete(name(key)) : records.set(name(key), value)),
  };
}

function newMachine(): StateMachine {
  return new StateMachineLoader(new Uint8Array(8)).finish({
    limits: LARGEST_LIMITS,
    store: memoryState(),
    applied: { index: logIndex(0), term: term(0) },
  });
}

function apply(machine: StateMachine, envelope: Envelope): void {
  const index = logIndex(machine.applied.index + 1);
  machine.begin({ index, term: term(1), data: VALUE, envelopes: [envelope], isAwaited: () => true });
  machine.step(1_000);
}

function filled(): StateMachine {
  const machine = newMachine();
  for (let i = 0; i < KEYS; i++) apply(machine, envelopeOf(putOf(i)));
  return machine;
}

function range(machine: StateMachine, request: RangeRequest): void {
  const read = machine.startRange(request);
  while (read.step(10_000) === undefined);
  read.close();
}

/** Three Raft cores connected by arrays, with instant disks. Measures the consensus cost of a put. */
function group(): (batch: number) => void {
  const ids = [1n, 2n, 3n].map(memberId);
  const conf = { voters: ids, votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
  const zero = { index: logIndex(0), term: term(0) };
  const cores = ids.map(
    (id) =>
      new Raft(
        {
          id,
          electionTicks: 50,
          heartbeatTicks: 5,
          maxMessageBytes: 1 << 20,
          inflightCountMax: 256,
          inflightBytesMax: 16 << 20,
          uncommittedBytesMax: 64 << 20,
          applyBytesMax: 16 << 20,
          pendingReadsMax: 10_000,
          electionTimeout: () => 60,
        },
        {
          hardState: { term: term(0), votedFor: undefined, commit: logIndex(0) },
          base: zero,
          entries: [],
          applied: logIndex(0),
          conf,
        },
      ),
  );
  const settle = (): void => {
    for (let busy = true; busy;) {
      busy = false;
      for (const [i, core] of cores.entries()) {
        for (let ready = core.takeReady(); ready !== undefined; ready = core.takeReady()) {
          busy = true;
          for (const { to, message } of ready.messages) cores[ids.indexOf(to)]!.step(ids[i]!, message);
          const last = ready.committed.at(-1);
          if (last !== undefined) core.applied(last.index);
        }
        const batch = core.takePersist();
        if (batch === undefined) continue;
        busy = true;
        core.persisted(batch.seq);
        for (const { to, message } of batch.messagesAfter) cores[ids.indexOf(to)]!.step(ids[i]!, message);
      }
    }
  };
  cores[0]!.campaign();
  settle();
  const data = encodeEnvelope(envelopeOf(putOf(1)));
  return (batch) => {
    cores[0]!.propose(Array.from({ length: batch }, (_, ref) => ({ ref, data })));
    settle();
    for (const core of cores) {
      const { applied, base } = core.status();
      if (applied - base.index > 1_000) core.compact(logIndex(applied));
    }
  };
}

/** Yields each hot path. The member keeps its data in memory, and closes when the loop ends. */
export async function* hotPaths(): AsyncGenerator<HotPath> {
  await using node = await Node.open({});
  const client = node.client();
  const keys = Array.from({ length: IN_FLIGHT }, (_, i) => `guard/${i}`);
  const concurrent = (name: string, call: (key: string) => Promise<unknown>): HotPath => ({
    name,
    once: () => Promise.all(keys.map(call)),
    operations: IN_FLIGHT,
  });
  const put = concurrent("member: put of 256 B", (key) => client.put(key, VALUE));
  // The gets must find their keys, also if the puts are not measured.
  await put.once();
  yield put;
  yield concurrent("member: serializable get", (key) => client.get(key, { serializable: true }));
  yield concurrent("member: linearizable get", (key) => client.get(key));
  yield* partPaths();
}

function partPaths(): readonly HotPath[] {
  const request = putOf(1);
  const requestBytes = encodeRequest(request).slice();
  const get: RangeRequest = { kind: "range", key: keyOf(1) };
  const getBytes = encodeRequest(get).slice();
  const swap: TxnRequest = {
    kind: "txn",
    compare: [{ key: keyOf(1), result: "equal", target: "mod", modRevision: 7 }],
    success: [request],
    failure: [get],
  };
  const swapBytes = encodeRequest(swap).slice();
  const kv = (i: number): KeyValue => ({
    key: keyOf(i),
    createRevision: revision(i + 2),
    modRevision: revision(i + 2),
    version: 1,
    value: VALUE,
    lease: NO_LEASE,
  });
  const stamp = { clusterId: clusterId(1n), memberId: memberId(1n) };
  const answerOf = (result: Result): Response => ({
    header: { ...stamp, revision: revision(90_000), raftTerm: term(3) },
    result,
  });
  const rangeOf = (keys: number): Response =>
    answerOf({
      kind: "range",
      revision: revision(90_000),
      kvs: Array.from({ length: keys }, (_, i) => kv(i)),
      more: false,
      count: keys,
    });
  const [putAnswer, getAnswer, rangeAnswer] = [
    answerOf({ kind: "put", revision: revision(90_000) }),
    rangeOf(1),
    rangeOf(100),
  ];
  const [putAnswerBytes, getAnswerBytes, rangeAnswerBytes] = [putAnswer, getAnswer, rangeAnswer].map((answer) =>
    encodeResponse(answer, stamp).slice(),
  ) as [Uint8Array, Uint8Array, Uint8Array];
  const readRange = () => {
    const { header, result } = decodeResponse(rangeAnswerBytes, stamp, 0, "short key-values");
    return getResponse(header, result as RangeResult).kvs;
  };
  const eventBytes = encodeWatchResponse(
    {
      header: putAnswer.header,
      watchId: 1,
      created: false,
      canceled: false,
      fragment: false,
      events: [{ type: "put", kv: kv(1) }],
      compactRevision: 0,
      cancelReason: "",
    },
    stamp,
  ).slice();
  const envelope = envelopeOf(request);
  const envelopeBytes = encodeEnvelope(envelope);
  const append: Append = {
    kind: "append",
    term: term(3),
    prevIndex: logIndex(100),
    prevTerm: term(3),
    commit: logIndex(90),
    session: 1,
    entries: Array.from({ length: 32 }, (_, i) => ({
      index: logIndex(101 + i),
      term: term(3),
      kind: "normal" as const,
      data: envelopeBytes,
    })),
  };
  const appendBytes = encodeMessage(append);
  const [replicateOne, replicateMany] = [group(), group()];
  const growing = newMachine();
  const machine = filled();
  let next = 0;
  let at = 0;

  return [
    { name: "protocol: encode a put of 256 B", once: () => void encodeRequest(request) },
    { name: "protocol: decode a put of 256 B", once: () => void decodeRequest(requestBytes) },
    { name: "protocol: encode a put response", once: () => void encodeResponse(putAnswer, stamp) },
    { name: "protocol: decode a put response", once: () => void decodeResponse(putAnswerBytes, stamp) },
    { name: "protocol: encode a get", once: () => void encodeRequest(get) },
    { name: "protocol: decode a get", once: () => void decodeRequest(getBytes) },
    { name: "protocol: encode a get response", once: () => void encodeResponse(getAnswer, stamp) },
    { name: "protocol: decode a get response", once: () => void decodeResponse(getAnswerBytes, stamp) },
    { name: "protocol: encode a response of 100 keys", once: () => void encodeResponse(rangeAnswer, stamp) },
    { name: "protocol: decode a response of 100 keys", once: () => void decodeResponse(rangeAnswerBytes, stamp) },
    { name: "protocol: encode a txn", once: () => void encodeRequest(swap) },
    { name: "protocol: decode a txn", once: () => void decodeRequest(swapBytes) },
    { name: "client: decode a range of 100 keys", once: readRange },
    { name: "client: the same, and each text()", once: () => readRange().map((each) => each.text()) },
    {
      name: "client: decode a watch event",
      once: () => decodeWatchResponse(eventBytes, stamp, 0, "short key-values").events.map(eventOf),
    },
    { name: "entry: encode a put of 256 B", once: () => void encodeEnvelope(envelope) },
    { name: "entry: decode a put of 256 B", once: () => void decodeEnvelope(envelopeBytes) },
    { name: "raft: encode an append of 32 entries", once: () => void encodeMessage(append) },
    { name: "raft: decode an append of 32 entries", once: () => void decodeMessage(appendBytes) },
    { name: "raft: replicate 1 entry to 3 cores", once: () => replicateOne(1) },
    { name: "raft: replicate 100 entries to 3 cores", once: () => replicateMany(100) },
    { name: "state machine: put a new key", once: () => apply(growing, envelopeOf(putOf(next++))) },
    { name: "state machine: put over one of 10,000 keys", once: () => apply(machine, envelopeOf(putOf(at++ % KEYS))) },
    {
      name: "state machine: get one of 10,000 keys",
      once: () => range(machine, { kind: "range", key: keyOf(at++ % KEYS) }),
    },
    {
      name: "state machine: range of 100 keys",
      once: () => range(machine, { kind: "range", key: keyOf(1_000), rangeEnd: keyOf(1_100) }),
    },
    {
      name: "state machine: count 10,000 keys",
      once: () => range(machine, { kind: "range", key: keyOf(0), rangeEnd: encodeUtf8("c"), countOnly: true }),
    },
  ];
}
