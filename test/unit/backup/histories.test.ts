/**
 * Two histories that have parted before the newest snapshot, and what it costs to look for them
 * (docs/internals/design/backups.md#restored-disks).
 */
import { expect, test } from "vitest";
import { Catalog } from "../../../src/backup/catalog.ts";
import { OLD_OVERLAPS_MAX } from "../../../src/backup/chain.ts";
import { encodeLogObject } from "../../../src/backup/log-object.ts";
import { type Backup, nameOf } from "../../../src/backup/names.ts";
import { logIndex, term } from "../../../src/base/ids.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { silent } from "../../../src/platform/log.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";

/** The two sides have the same entries up to here. */
const FORK = 10;
const OWN = "a";
const OTHER = "b";

function setUp() {
  const world = new SimulatedWorld({ seed: 1 });
  const warnings: string[] = [];
  const process = world.host("reader").boot({ ...silent, warn: (_, message) => void warnings.push(message) });
  const { objects } = world.backupTarget;
  const inner = world.backupTarget.through(process.clock);
  const reads: string[] = [];
  const faults: { get?: (name: string) => ReturnType<BackupTarget["get"]> | undefined } = {};
  const catalog = new Catalog(process, {
    ...inner,
    get(name, signal) {
      reads.push(name);
      return faults.get?.(name) ?? inner.get(name, signal);
    },
  });
  const at = (index: number) => ({
    generation: 1,
    isSealed: false,
    term: 1,
    index,
    revision: index,
    time: objects.size,
  });
  const snapshot = (index: number): Backup => {
    const backup = at(index);
    objects.set(nameOf(backup), []);
    return backup;
  };
  const log = (after: number, last: number, side = OWN): Backup => {
    const hashAt = (index: number): string => `${index > FORK ? side : 0}${index}`.padStart(16, "0");
    const entries = Array.from({ length: last - after }, (_, offset) => logIndex(after + 1 + offset)).map((index) => {
      return { index, term: term(1), revision: index, time: 0, stateHash: hashAt(index), data: new Uint8Array() };
    });
    const content = { verifiedFrom: "", snapshotVersion: "", previousHash: hashAt(after), entries };
    const bytes = encodeLogObject(at(last), content, process.checksum);
    const backup = { ...at(last), log: { after, bytes: bytes.length } };
    objects.set(nameOf(backup), [bytes]);
    return backup;
  };
  const otherOf = async (state: Backup) => (await world.settle(catalog.historyOf(state), 120_000)).other;
  snapshot(1);
  log(1, FORK);
  return { world, catalog, reads, warnings, faults, snapshot, log, otherOf };
}

type Range = readonly [after: number, last: number];

// biome-ignore format: a table
test.for<{ what: string; own: Range[]; other: Range[] }>([
  { what: "ends within an object", own: [[10, 20], [20, 30]], other: [[10, 15]] },
  { what: "outlasts an object", own: [[10, 15], [15, 30]], other: [[10, 20]] },
  { what: "has several objects", own: [[10, 15], [15, 30]], other: [[10, 12], [12, 20]] },
  { what: "ends at the same index", own: [[10, 20], [20, 30]], other: [[10, 20]] },
  { what: "ends at the snapshot", own: [[10, 30], [30, 30]], other: [[10, 30]] },
  { what: "ends within the object that passes the snapshot", own: [[10, 35]], other: [[10, 20]] },
  { what: "has only the empty object after a snapshot", own: [[10, 30]], other: [[20, 20]] },
])("the other history is named by its last object if it $what", async ({ own, other }) => {
  for (const isOtherFirst of [true, false]) {
    const { snapshot, log, otherOf } = setUp();
    const uploadOther = (): Backup => other.map((range) => log(...range, OTHER)).at(-1)!;
    const early = isOtherFirst ? uploadOther() : undefined;
    for (const range of own) log(...range);
    const last = early ?? uploadOther();
    snapshot(30);
    expect(await otherOf(log(own.at(-1)![1], 40))).toEqual(last);
  }
});

test("the log of one leader takes no read, however many snapshots it has", async () => {
  const { snapshot, log, otherOf, reads } = setUp();
  for (let index = FORK; index < 500; index += 10) {
    snapshot(index + 5);
    log(index, index + 10);
    log(index + 10, index + 10);
  }
  expect(await otherOf(snapshot(500))).toBeUndefined();
  expect(reads).toEqual([]);
});

test("many retries are one history, and take few reads, once", async () => {
  const { snapshot, log, otherOf, reads } = setUp();
  for (let index = FORK; index < 500; index += 10) {
    log(index, index + 5);
    log(index, index + 10);
  }
  const state = snapshot(500);
  expect([await otherOf(state), await otherOf(state)]).toEqual([undefined, undefined]);
  expect(reads).toHaveLength(2 * OLD_OVERLAPS_MAX);
});

function forked() {
  const rig = setUp();
  const other = rig.log(FORK, 15, OTHER);
  rig.log(FORK, 30);
  return { ...rig, other, state: rig.snapshot(30) };
}

test.for(["fails", "hangs", "is corrupt"])("an old object that %s gives only a warning", async (fault) => {
  const { world, catalog, faults, warnings, other, state, otherOf } = forked();
  if (fault === "is corrupt") world.backupTarget.objects.set(nameOf(other), [Uint8Array.of(1)]);
  else {
    faults.get = (name) => {
      if (name !== nameOf(other)) return undefined;
      return fault === "fails" ? Promise.reject(new Error("archived")) : new Promise(() => {});
    };
  }
  expect(await otherOf(state)).toBeUndefined();
  expect(warnings).toEqual([expect.stringContaining("cannot read an old backup")]);
  expect(catalog.corrupt, "`snapshot status` would fail").toEqual(new Set());
});

/** The other history lies behind five later overlaps, whose objects are returned as `later`. */
function forkedBeforeRetries() {
  const rig = forked();
  const later = [30, 40, 50, 60, 70].flatMap((index) => [rig.log(index, index + 5), rig.log(index, index + 10)]);
  return { ...rig, later: later.map(nameOf), state: rig.snapshot(80) };
}

test.for(["hang", "fail after five seconds"])(
  "old objects that %s delay the comparison only once, and hide no history",
  async (fault) => {
    const { world, faults, later, other, state, otherOf } = forkedBeforeRetries();
    faults.get = (name) => {
      if (!later.includes(name)) return undefined;
      if (fault === "hang") return new Promise(() => {});
      return sleep(world.clock, 5_000).then(() => Promise.reject(new Error("archived")));
    };
    expect(await otherOf(state)).toEqual(other);
    expect(world.clock.now()).toBeLessThan(20_000);
  },
);

test("old objects that fail at once hide no history in earlier ones", async () => {
  const { faults, later, other, state, otherOf } = forkedBeforeRetries();
  faults.get = (name) => (later.includes(name) ? Promise.reject(new Error("archived")) : undefined);
  expect(await otherOf(state)).toEqual(other);
});

test("one failed read hides no history", async () => {
  const { faults, reads, other, state, otherOf } = forked();
  faults.get = () => (reads.length === 1 ? Promise.reject(new Error("connection reset")) : undefined);
  expect(await otherOf(state)).toEqual(other);
});

test("an outage of the target hides no history", async () => {
  const { world, faults, state, otherOf } = forked();
  faults.get = () => void (world.backupTarget.fault = "down");
  await expect(otherOf(state)).rejects.toMatchObject({ code: "UNAVAILABLE" });
});
