import * as fc from "fast-check";
import { expect, test } from "vitest";
import { decodeLogObject, ENTRY_HEADER_BYTES, encodeLogObject } from "../../../src/backup/log-object.ts";
import { LogTail, type TailEntry } from "../../../src/backup/log-tail.ts";
import { put32, toHex } from "../../../src/base/bytes.ts";
import { logIndex, term } from "../../../src/base/ids.ts";
import { nodeChecksum } from "../../../src/platform/node/checksum.ts";
import { FROZEN } from "../../support/frozen.ts";
import { testSeed } from "../../support/seed.ts";

const entry = (index: number, data = Uint8Array.of(index)) => ({
  index: logIndex(index),
  term: term(2),
  revision: 3,
  time: 4,
  stateHash: "00112233445566ff",
  data,
});
const OBJECT = { verifiedFrom: "s", snapshotVersion: "v", previousHash: "a", entries: [entry(6), entry(7)] };
const POSITION = { generation: 1, isSealed: false, term: 2, index: 7, revision: 3, time: 5 };
const BYTES = encodeLogObject(POSITION, OBJECT, nodeChecksum);
const BACKUP = { ...POSITION, log: { after: 5, bytes: BYTES.length } };
const codeOf = (bytes: Uint8Array, backup = BACKUP): unknown => {
  try {
    return decodeLogObject(backup, bytes, nodeChecksum);
  } catch (error) {
    return (error as { code: string }).code;
  }
};

test("golden bytes of a log object", () => {
  const preamble = ["514c4f470d0a1a", "02", "ca06c920"];
  const header = [
    ...preamble,
    "0000000000000001",
    "0000000000000007",
    "0000000173",
    "0000000176",
    "0000000161",
    "00000002",
  ];
  const fields = ["0000000000000002", "0000000000000003", "0000000000000004", "00112233445566ff", "00000001"];
  expect(toHex(BYTES.subarray(0, -4)), FROZEN).toBe([...header, ...fields, "06", ...fields, "07"].join(""));
  expect(decodeLogObject(BACKUP, BYTES, nodeChecksum)).toEqual(OBJECT);
});

test("each changed byte, each shorter object and each other name is corrupt", () => {
  for (let at = 0; at < BYTES.length; at++) {
    for (const bit of [1, 2]) expect(codeOf(BYTES.with(at, BYTES[at]! ^ bit))).toBe("SNAPSHOT_CORRUPT");
    expect(codeOf(BYTES.subarray(0, at), { ...BACKUP, log: { after: 5, bytes: at } })).toBe("SNAPSHOT_CORRUPT");
  }
  const others = [{ generation: 2 }, { term: 3 }, { index: 8 }, { revision: 4 }, { log: { ...BACKUP.log, after: 4 } }];
  for (const other of others) expect(codeOf(BYTES, { ...BACKUP, ...other })).toBe("SNAPSHOT_CORRUPT");
});

test.each([
  [3, "FORMAT_TOO_NEW"],
  [1, "FORMAT_TOO_OLD"],
])("version %i is %s, and not corrupt, whatever follows its preamble", (version, code) => {
  const bytes = BYTES.slice(0, 20).with(7, version);
  put32(bytes, 8, nodeChecksum(bytes.subarray(0, 8)));
  expect(codeOf(bytes)).toBe(code);
});

test.each([
  ["are uploaded", Infinity, 3],
  ["are not uploaded", 0, 31],
])("a tail keeps a bounded number of entries that %s", (_, uploaded, kept) => {
  const tail = new LogTail(2, 100, true, 32 << 20);
  const data = new Uint8Array(1 << 20);
  expect(tail.continues({ ...POSITION, isSealed: true })).toBe(true);
  for (let index = 101; index <= 150; index++) tail.push({ ...entry(index, data), isSealed: false }, uploaded);
  expect([tail.reaches(150 - kept), tail.reaches(149 - kept), tail.reaches(0)]).toEqual([true, false, false]);
  expect(tail.entriesAfter(147, 1.5 * data.length).map(({ index }) => index)).toEqual([148, 149]);
});

test("a tail returns the entries that it got, whatever their sizes are", async () => {
  const size = fc.constantFrom(0, 1, 300, 30_000, 65_500, 65_501, 1 << 20, 5 << 20);
  await fc.assert(
    fc.property(fc.array(size, { minLength: 1, maxLength: 20 }), fc.nat(20), (sizes, sealedAt) => {
      const tail = new LogTail(2, 0, true, 32 << 20);
      const pushed = sizes.map((size, at) => ({
        ...entry(at + 1, new Uint8Array(size).fill(at)),
        isSealed: at >= sealedAt,
      }));
      const shown = ({ data, ...rest }: TailEntry) => ({ ...rest, data: nodeChecksum(data) });
      for (const each of pushed) tail.push(each, Infinity);
      const kept = pushed.filter(({ index }) => tail.reaches(index - 1));
      expect(tail.entriesAfter(0, Infinity).map(shown)).toEqual(kept.map(shown));
      expect(tail.bytesAfter(0)).toBe(kept.reduce((sum, { data }) => sum + ENTRY_HEADER_BYTES + data.length, 0));
    }),
    { seed: testSeed(), numRuns: 30 },
  );
});
