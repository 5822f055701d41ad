/** The report of a replica, which two releases exchange during each rolling deploy. */
import { expect, test } from "vitest";
import { decodeReport, encodeReport, type Report } from "../../../src/autopilot/report.ts";
import { concatBytes } from "../../../src/base/bytes.ts";
import { clusterId, logIndex, memberId, term } from "../../../src/base/ids.ts";
import { MsgpackReader, pack, skipValues } from "../../../src/protocol/msgpack.ts";
import { expectGoldenLines } from "../../support/golden.ts";

const LEAST: Report = {
  instance: "i",
  name: "a",
  peerUrl: "ws://a:1",
  clusterToken: "t",
  startedAt: 1,
  hasData: false,
  shutdown: "no",
  memberUrls: [],
};
const member = { id: memberId(2), name: "b", peerUrls: ["ws://b:1"], clientUrls: ["ws://b:2"], isLearner: true };
const ROOM = { capacity: { diskBytes: 33, memoryBytes: 34, heapBytes: 37, isDiskInMemory: true }, isDiskFull: true };
const ROLLBACK = { hasPassedRollbackCheck: true, rolledBackTo: 40 };
type FullView = Required<Omit<NonNullable<Report["view"]>, keyof typeof ROLLBACK | "hasLedLast" | "awaitsExpiry">>;
/** The type makes a new field fail to compile until it is here. Neighbours differ, so that a swap changes the bytes. */
const FULL: Required<Omit<Report, keyof typeof ROOM | "retriesReads">> & { readonly view: FullView } = {
  ...LEAST,
  zone: "z",
  id: memberId(3),
  hasData: true,
  shutdown: "leaving",
  cluster: { id: clusterId(4), peerId: clusterId(5), generation: 6, recoveryRevision: 7 },
  list: "a,b",
  confirms: "c",
  memberUrls: ["ws://c:1"],
  view: {
    term: term(8),
    leader: memberId(9),
    members: [member],
    removed: [memberId(10)],
    plan: {
      released: [memberId(11)],
      leaving: [memberId(12)],
      settled: [memberId(13)],
      stalled: [memberId(14)],
      backoff: 15,
      suspects: ["s"],
      isForming: false,
      isSealing: true,
      status: {
        voters: 16,
        failureTolerance: 17,
        zoneFailureTolerance: 18,
        standbys: ["d"],
        spares: [{ name: "e", peerUrl: "ws://e:1", mayVote: true }],
        steps: (["add", "promote", "swap", "remove", "shrink"] as const).map((action) => ({
          time: 19,
          action,
          name: "f",
          reason: "r",
          replaces: "g",
        })),
        otherClusters: [{ name: "h", clusterId: clusterId(20) }],
        pending: "p",
      },
    },
    votersOutgoing: [memberId(21)],
    position: { generation: 22, isSealed: true, term: 23, index: 24, revision: 25, time: 26 },
    origin: {
      base: { index: logIndex(27), term: term(28) },
      stateHash: "00112233445566ff",
      command: {
        kind: "clusterFound",
        id: clusterId(29),
        generation: 30,
        member,
        recovery: { revision: 31, lockDelay: 32 },
      },
    },
  },
  isDrained: true,
  isFounding: true,
  needsNoSnapshot: true,
  isGoingBack: true,
  isInUse: true,
  isLate: true,
};
const REPORTS: Readonly<Record<string, Report>> = {
  least: LEAST,
  full: FULL,
  closing: { ...LEAST, shutdown: "closing" },
  drained: { ...LEAST, isDrained: true },
  founding: { ...LEAST, isFounding: true },
  "going back": { ...LEAST, isGoingBack: true },
  "in use": { ...LEAST, isInUse: true },
  room: {
    ...FULL,
    ...ROOM,
    view: { ...FULL.view, plan: { ...FULL.view.plan!, lackVolume: [memberId(35)], lackMemory: [memberId(36)] } },
  },
  rollback: { ...FULL, view: { ...FULL.view, ...ROLLBACK } },
  "former leader": { ...FULL, view: { ...FULL.view, hasLedLast: true } },
  expiry: { ...FULL, view: { ...FULL.view, awaitsExpiry: true } },
  "retries reads": { ...LEAST, retriesReads: true },
  "only a memory limit": { ...LEAST, capacity: { memoryBytes: 34 } },
  write: {
    ...FULL,
    ...ROOM,
    view: { ...FULL.view, plan: { ...FULL.view.plan!, lackMemory: [memberId(36)], awaitWrite: [memberId(36)] } },
  },
};

test("golden bytes of a report", () => {
  const entries = Object.entries(REPORTS);
  expectGoldenLines("reports", Object.fromEntries(entries.map(([title, report]) => [title, encodeReport(report)])));
  for (const [, report] of entries) expect(decodeReport(encodeReport(report), 0)).toEqual(report);
});

/** It has the last field of each tuple. */
const LONGEST: Report = {
  ...REPORTS.write!,
  retriesReads: true,
  view: { ...REPORTS.write!.view!, ...ROLLBACK, hasLedLast: true, awaitsExpiry: true },
};

/** The longest report, with more fields in the tuple that these indexes lead to. */
function extended(path: readonly number[], fields: readonly Uint8Array[]): Uint8Array {
  const extend = (list: Uint8Array, [index, ...rest]: readonly number[]): Uint8Array => {
    const length = new MsgpackReader(list, 0).array();
    let at = length < 16 ? 1 : 3;
    const elements = Array.from({ length }, () => list.subarray(at, (at = endOfValue(list, at))));
    const all = index === undefined ? [...elements, ...fields] : elements.with(index, extend(elements[index]!, rest));
    return concatBytes([Uint8Array.of(0xdc, 0, all.length), ...all]);
  };
  return extend(encodeReport(LONGEST), path);
}

function endOfValue(bytes: Uint8Array, start: number): number {
  for (let end = start + 1; end < bytes.length; end++) {
    try {
      skipValues(new MsgpackReader(bytes.subarray(0, end), start), 1);
      return end;
    } catch {}
  }
  return bytes.length;
}

const VALUES = [null, true, -1, 0.5, 2 ** 40, 7n, "x".repeat(40), Uint8Array.of(1), [], [[1], Array(20).fill("y")]];
const MORE = VALUES.map((value) => pack([value]).slice(1));
const VIEW = 13;

test.each([
  ["the report", []],
  ["its cluster", [9]],
  ["its capacity", [20]],
  ["its view", [VIEW]],
  ["its plan", [VIEW, 4]],
  ["its position", [VIEW, 6]],
])("a later release may append fields to %s", (_, path) => {
  expect(decodeReport(extended(path, MORE), 0)).toEqual(LONGEST);
});

test("a command with an unknown field is rejected, because a replica would write it without that field", () => {
  expect(() => decodeReport(extended([VIEW, 7, 2], MORE), 0)).toThrow("too many fields");
});

test("an unknown field may be nested deeply, but not truncated", () => {
  const bytes = extended([], [concatBytes([new Uint8Array(50_000).fill(0x91), Uint8Array.of(1)])]);
  expect(decodeReport(bytes, 0)).toEqual(LONGEST);
  expect(() => decodeReport(bytes.subarray(0, -1), 0)).toThrow("truncated");
});
