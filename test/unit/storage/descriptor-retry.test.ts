/** A descriptor shortage on the simulated disk. test/integration/file-descriptors.test.ts has the real one. */
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { silent } from "../../../src/platform/log.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { openDataDir } from "../../../src/storage/data-dir.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";
import { FOUR, followersOf, started, THREE, withSettings } from "../../support/replica-scenario.ts";
import { at, checksum } from "../../support/storage.ts";
import { create, expectRecords, restart, run, SMALL } from "../../support/storage-member.ts";

/** As if each flush needed LevelDB's next log file. The WAL's files are open already. */
const opensFile = (what: string, path: string): boolean =>
  what === "batch" ? path.startsWith("state-") : what !== "write" && what !== "sync";

/** Has flushed 20 of its 40 entries. The shortage begins now. */
async function member(shortageMs: number) {
  const clock = new FastClock();
  const disk = new MemoryDisk({ clock, random: seededRandom(1) });
  await create(disk);
  const warnings: string[] = [];
  const log = { ...silent, warn: (_: object, text: string) => warnings.push(text) };
  const dir = await openDataDir(disk, { checksum, clock, log, segmentBytes: SMALL });
  await dir.state.scan(() => {});
  await run(dir, 1, 20);
  await dir.state.flush(at(20, 1));
  await run(dir, 21, 40);
  disk.lacksDescriptor = (what, path) => clock.now() < shortageMs && opensFile(what, path);
  const expectAfterCrash = async (entries: number): Promise<void> => {
    disk.lacksDescriptor = undefined;
    disk.crash({ keepUnsynced: "none" });
    const { last, records } = await restart(disk);
    expect(last).toBe(entries);
    expectRecords(records, last);
  };
  return { clock, disk, dir, warnings, expectAfterCrash };
}

const outcomeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => "done",
    ({ code }) => code,
  );

test("a flush sends the same batch again, and warns once", async () => {
  const { dir, warnings, expectAfterCrash } = await member(59_000);
  expect(await outcomeOf(dir.state.flush(at(40, 1)))).toBe("done");
  expect(warnings.filter((text) => text.includes("descriptor"))).toHaveLength(1);
  expect(
    await dir.state
      .scrub(
        () => {},
        () => undefined,
      )
      .catch(String),
  ).toBe(dir.state.totals);
  dir.wal.compact(at(40, 1));
  await run(dir, 41, 41);
  await expectAfterCrash(41);
});

test("a flush fails after a minute", async () => {
  const { dir, expectAfterCrash } = await member(61_000);
  expect(await outcomeOf(dir.state.flush(at(40, 1)))).toBe("DISK_FAILED");
  await expectAfterCrash(40);
});

test("any other error ends the retries", async () => {
  const { clock, disk, dir, expectAfterCrash } = await member(5_000);
  clock.after(1_000, () => disk.failNextWrite("DISK_FAILED", "state-1"));
  expect(await outcomeOf(dir.state.flush(at(40, 1)))).toBe("DISK_FAILED");
  await expectAfterCrash(40);
});

test("the WAL waits for its next segment, and stops growing meanwhile", async () => {
  const { clock, dir, expectAfterCrash } = await member(5_000);
  let during = Infinity;
  clock.after(4_000, () => (during = dir.wal.durableIndex));
  expect(await outcomeOf(run(dir, 41, 100))).toBe("done");
  expect(during).toBeLessThan(70);
  await expectAfterCrash(100);
});

/** Each of three replicas waits in the flush of this value. */
async function waitingReplicas(value: string) {
  const rig = await started(1, THREE);
  for (const host of THREE) rig.world.host(host).disk.lacksDescriptor = opensFile;
  await rig.put("a", value);
  await rig.world.runFor(5_000);
  expect(rig.warnings.filter((line) => line.includes("retries for a minute"))).toHaveLength(3);
  return rig;
}

test.each([10, 5_000])("replicas outlive a shortage with a value of %i bytes", async (bytes) => {
  const rig = await waitingReplicas("x".repeat(bytes));
  for (const host of THREE) rig.world.host(host).disk.lacksDescriptor = undefined;
  await rig.world.runFor(61_000);
  expect(rig.replicas.failures).toEqual([]);
  for (const host of THREE) expect(await rig.get(host)).toHaveLength(bytes);
});

test("a close ends the wait, and is no failure", async () => {
  const rig = await waitingReplicas("2");
  let closed = 0;
  for (const host of THREE) void rig.replicas.close(host).then(() => closed++);
  expect(await rig.world.until(() => closed === 3, 20_000)).toBe(true);
  expect(rig.warnings.filter((line) => line.includes("the member is stopping"))).toEqual([]);
  for (const host of THREE) rig.world.host(host).disk.lacksDescriptor = undefined;
  await rig.start(THREE);
  await rig.ready(10_000);
  expect(await rig.get("a")).toBe("2");
});

/** A voter is removed, and a spare replaces it. One of the two waits for descriptors. */
async function waitingInSwap(role: string) {
  const rig = await started(1, FOUR, withSettings({ standbys: 0 }));
  const { world, replicas } = rig;
  // A cluster rejects a removal while its connections are new.
  await world.runFor(6_000);
  const voter = followersOf(rig)[0]!;
  const host = role === "voter" ? voter : FOUR.find((name) => !replicas.voters.includes(name))!;
  world.host(host).disk.lacksDescriptor = (what) => what.startsWith("create");
  await world.settle(replicas.get(replicas.leader!).client.members.remove(rig.stateOf(voter).id));
  await rig.until(() => rig.warnings.some((line) => line.startsWith(`${host}: no file descriptor`)), 20_000);
  return { rig, host };
}

test.each(["voter", "spare"])("a %s changes its role after the shortage", async (role) => {
  const { rig, host } = await waitingInSwap(role);
  await rig.world.runFor(3_000);
  rig.world.host(host).disk.lacksDescriptor = undefined;
  await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, 20_000);
  expect(rig.replicas.failures).toEqual([]);
  expect(await rig.get(host)).toBe("1");
});

test("a replica that waits to change its role can close", async () => {
  const { rig, host } = await waitingInSwap("voter");
  let isClosed = false;
  void rig.replicas.close(host).then(() => (isClosed = true));
  expect(await rig.world.until(() => isClosed, 1_000)).toBe(true);
  expect(rig.replicas.failures).toEqual([]);
});

test("a spare joins although the shortage begins between the creation and the opening of its data", async () => {
  const rig = await started(1, THREE);
  const { disk } = rig.world.host("x");
  const details = { isDescriptorShortage: true };
  const open = disk.openDatabase.bind(disk);
  let opens = 0;
  disk.openDatabase = (path, options) =>
    path.startsWith("state-") && !options.create && opens++ < 3
      ? Promise.reject(new StoreError("DISK_FAILED", { details }))
      : open(path, options);
  await rig.start(["x"]);
  await rig.ready(5_000);
  expect([rig.replicas.failures, opens > 3]).toEqual([[], true]);
});

test("a segment that cannot be removed delays no flush, and is removed after the shortage", async () => {
  const rig = await started(1, ["a"]);
  const { world, replicas } = rig;
  const { disk } = world.host("a");
  const { client, autopilot } = replicas.get("a");
  const { raftHost } = autopilot.member!;
  await rig.put("a", "x".repeat(5_000));
  await world.settle(raftHost.flush());
  const kept = new Set<string>();
  disk.lacksDescriptor = (what, path) => (what === "remove" || what === "rename") && kept.add(path).size > 0;
  const { header } = await rig.put("a", "small");
  await world.settle(client.compact(header.revision, { physical: true }), 1_000);
  await world.settle(raftHost.flush(), 1_000);
  disk.lacksDescriptor = undefined;
  await rig.put("a", "later");
  await world.settle(raftHost.flush());
  const segments = [...kept].filter((path) => path.startsWith("values/"));
  expect(await world.settle(Promise.all(segments.map((path) => disk.exists(path))))).toEqual([false]);
});
