/** Automatic backups, on virtual time. */
import { createHash } from "node:crypto";
import { describe, expect, test } from "vitest";
import { Catalog } from "../../../src/backup/catalog.ts";
import { gaplessSince, restorable } from "../../../src/backup/chain.ts";
import { decodeLogObject, encodeLogObject } from "../../../src/backup/log-object.ts";
import { BACKUPS, MARKERS, nameOf } from "../../../src/backup/names.ts";
import { concatBytes, decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { VERSION } from "../../../src/base/version.ts";
import { describeBackups } from "../../../src/health/backup.ts";
import { checkHealth } from "../../../src/health/checks.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { nodeChecksum } from "../../../src/platform/node/checksum.ts";
import { backupsOf, corrupt, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";

const CHECK_MS = 60_000;
const DAY_MS = 86_400_000;
const NO_HISTORY = { keepLast: 1, keepHourly: 0, keepDaily: 0 };
const snapshotsOf = (rig: Rig) => backupsOf(rig).filter(({ log }) => log === undefined);
const statsOf = async ({ world, replicas }: Rig) => (await world.settle(replicas.get("a").client.stats())).members;

async function backedUp(rig: Rig, value: string, limitMs = INTERVAL_MS + 1_100): Promise<void> {
  const { header } = await rig.put("a", value);
  await rig.until(() => backupsOf(rig)[0]?.revision === header.revision, limitMs);
  await rig.world.runFor(200);
}

/** Makes the log longer by this many MB, and keeps the state small. */
async function overwrite({ world, replicas }: Rig, megabytes: number): Promise<void> {
  const { client } = replicas.get("a");
  for (let i = 0; i < megabytes; i++) {
    await world.settle(client.put("large", new Uint8Array(1_000_000)));
    await world.settle(client.compact((await world.settle(client.delete("large"))).header.revision));
  }
}

test("a write is in the target after one interval, and an idle cluster uploads nothing", async () => {
  const rig = await started(1, THREE, withBackup());
  await backedUp(rig, "2");
  const before = backupsOf(rig);
  await rig.world.runFor(4 * INTERVAL_MS);
  expect(backupsOf(rig)).toEqual(before);
  expect(describeBackups(await statsOf(rig))).toMatch(
    /^every 5 s\. All writes are backed up\. You can go back to any moment of the last 2\d s, with `quorate recover URL --to TIME`$/,
  );
  expect(rig.warnings).toEqual([]);
});

test("new leaders keep the schedule, and continue the chain", async () => {
  const rig = await started(2, THREE, withBackup());
  await backedUp(rig, "2");
  const before = backupsOf(rig).length;
  for (let second = 0; second < 30; second++) {
    await rig.put("a", String(second));
    void rig.replicas.get(rig.replicas.leader!).autopilot.member!.raftHost.transferLeadership();
    await rig.world.runFor(1_000);
  }
  expect(backupsOf(rig).length - before).toBeGreaterThanOrEqual(5);
  expect(backupsOf(rig).length - before).toBeLessThanOrEqual(8);
  expect(snapshotsOf(rig)).toHaveLength(1);
  expect(restorable(backupsOf(rig))).toEqual(backupsOf(rig));
});

test.each(["down", "hanging", "full", "lossy"] as const)(
  "a target that is %s stops no write, is reported, and is used again",
  async (fault) => {
    const rig = await started(3, THREE, withBackup());
    await backedUp(rig, "2");
    rig.world.backupTarget.fault = fault;
    for (let second = 0; second < 40; second++) {
      await rig.world.settle(rig.replicas.get("b").client.put("key", "3"), 100);
      await rig.world.runFor(1_000);
    }
    expect(checkHealth(await statsOf(rig)).map(({ id }) => id)).toContain("BackupsFail");
    expect(rig.warnings.filter((line) => line.includes("the backup has failed"))).toHaveLength(1);
    rig.world.backupTarget.fault = undefined;
    await backedUp(rig, "4", 15_000);
    expect(checkHealth(await statsOf(rig)).map(({ id }) => id)).not.toContain("BackupsFail");
  },
);

test.each(["log object", "snapshot"])(
  "a %s that is corrupt when it is read back is deleted, and no older one is",
  async (kind) => {
    const rig = await started(4, ["a"], withBackup(NO_HISTORY));
    await backedUp(rig, "2");
    if (kind === "snapshot") await overwrite(rig, 5);
    else await rig.put("a", "3");
    const ofKind = () => backupsOf(rig).filter(({ log }) => (log === undefined) === (kind === "snapshot"));
    const count = ofKind().length;
    await rig.until(() => ofKind().length > count, CHECK_MS + INTERVAL_MS);
    const bad = nameOf(ofKind()[0]!);
    const others = backupsOf(rig).filter((each) => nameOf(each) !== bad);
    corrupt(rig, bad);
    await rig.world.runFor(900);
    expect(backupsOf(rig)).toEqual(others);
    expect(rig.warnings.join()).toContain("an upload was corrupt when it was read back");
  },
);

test("a long log gets a snapshot, and only then does retention thin out", async () => {
  const rig = await started(7, ["a"], withBackup(NO_HISTORY));
  await backedUp(rig, "2");
  const [first] = snapshotsOf(rig);
  await overwrite(rig, 3);
  await rig.world.runFor(CHECK_MS);
  expect(snapshotsOf(rig)).toEqual([first]);
  await overwrite(rig, 2);
  await rig.world.runFor(CHECK_MS + INTERVAL_MS);
  expect(snapshotsOf(rig)).toHaveLength(1);
  expect(backupsOf(rig).at(-1)!.index).toBeGreaterThan(first!.index);
});

test("a quiet store takes a snapshot each day, so a deleted secret expires. An idle one takes none", async () => {
  const rig = await started(22, ["a"], withBackup({ ...NO_HISTORY, keepDaily: 2, intervalMs: 100 }));
  const { world } = rig;
  const hasSecret = () =>
    [...world.backupTarget.objects.values()].some((each) => Buffer.concat(each).includes("a secret"));
  const passDays = async (days: number) => {
    world.host("a").drift.jumpWall(days * DAY_MS);
    await world.runFor(2_000);
  };
  await world.runFor(1_000);
  await backedUp(rig, "a secret");
  await world.settle(rig.replicas.get("a").client.compact((await rig.put("a", "2")).header.revision));
  await passDays(0.9);
  expect([snapshotsOf(rig).length, hasSecret()]).toEqual([1, true]);
  for (const day of ["3", "4", "5", "6"]) {
    await backedUp(rig, day);
    await passDays(1);
  }
  expect(hasSecret()).toBe(false);

  await rig.close("a");
  await rig.start(["a"]);
  const [newest] = snapshotsOf(rig);
  await passDays(30);
  expect(snapshotsOf(rig)[0]).toEqual(newest);
  // A clock that was ahead must not stop the snapshots.
  await backedUp(rig, "7");
  await passDays(-100);
  expect(snapshotsOf(rig)[0]!.generation).toBe(2);
});

describe("with a shorter retention, and a target that takes no more backups,", () => {
  /** Three snapshots, with the values "1" to "3". The replica has crashed. */
  async function filled(seed: number) {
    const rig = await started(seed, ["a"], withBackup({ intervalMs: 100 }));
    const { world } = rig;
    await world.runFor(1_000);
    for (const value of ["2", "3"]) {
      await backedUp(rig, value);
      world.host("a").drift.jumpWall(DAY_MS);
      await world.runFor(2_000);
    }
    expect(snapshotsOf(rig)).toHaveLength(3);
    rig.replicas.kill("a");
    const before = backupsOf(rig);
    /** Starts it again. The target has room for this many backups. */
    const restart = async (limit: number): Promise<void> => {
      const inner = world.backupTarget.through(world.clock);
      const put: typeof inner.put = (name, ...rest) =>
        name.startsWith(BACKUPS) && backupsOf(rig).length >= limit
          ? Promise.reject(new Error("over the quota"))
          : inner.put(name, ...rest);
      const backup = { ...NO_HISTORY, intervalMs: 100, target: { ...inner, put } };
      await rig.start(["a"], { autopilot: rig.replicas.platform, backup });
    };
    return { rig, before, restart };
  }

  test.each(["whole", "broken"])("a full target gets room (its chain is %s)", async (chain) => {
    const { rig, before, restart } = await filled(23);
    if (chain === "broken") corrupt(rig, nameOf(before[0]!));
    await restart(before.length);
    await rig.ready();
    await backedUp(rig, "4");
    expect(snapshotsOf(rig)).toHaveLength(1);
  });

  test("nothing is deleted behind a corrupt snapshot", async () => {
    const { rig, restart } = await filled(24);
    const [bad, good] = snapshotsOf(rig);
    corrupt(rig, nameOf(bad!));
    await restart(0);
    await rig.world.runFor(10_000);
    expect(snapshotsOf(rig)).toEqual([bad, good]);
  });

  test("the chain that a recovery began from stays", async () => {
    const { rig, before, restart } = await filled(25);
    rig.world.host("a").replaceDisk();
    await restart(0);
    const request = { dryRun: false, to: "2" };
    await rig.world.settle(rig.replicas.get("a").autopilot.recover(request), 60_000);
    await rig.world.runFor(10_000);
    expect([await rig.get("a"), backupsOf(rig)]).toEqual(["1", before]);
  });
});

describe("with a target that takes the probe of a seal, but no backup,", () => {
  /** The upload of the value "3" has failed, and so do the next `failures`. */
  async function failing(seed: number, failures: number) {
    let failuresLeft = 0;
    const rig = await started(seed, ["a"], (replicas) => {
      const inner = replicas.world.backupTarget.through(replicas.world.clock);
      const put: typeof inner.put = (name, ...rest) =>
        name.startsWith(BACKUPS) && failuresLeft-- > 0
          ? Promise.reject(new Error("over the quota"))
          : inner.put(name, ...rest);
      return withBackup({ target: { ...inner, put } })(replicas);
    });
    await backedUp(rig, "2");
    failuresLeft = 1 + failures;
    await rig.put("a", "3");
    await rig.until(() => rig.warnings.join().includes("over the quota"), 2 * INTERVAL_MS);
    return rig;
  }

  test("a stop does not seal, so the disk starts without room for a marker", async () => {
    const rig = await failing(28, Infinity);
    // After a restart, the member no longer has the entries for a log object. So it is a snapshot that fails.
    for (const upload of ["log object", "snapshot"]) {
      rig.world.backupTarget.fault = undefined;
      await rig.world.runFor(1_000);
      await rig.world.settle(rig.replicas.close("a"), 21_000);
      expect(rig.replicas.failures.splice(0), upload).toEqual([expect.stringMatching(/INCOMPLETE.*over the quota/)]);
      rig.world.backupTarget.fault = "full";
      await rig.start(["a"]);
      await rig.ready();
      expect(await rig.get("a")).toBe("3");
    }
  });

  test.each([0, 3])("a stop seals as soon as a retry succeeds (after %i more failures)", async (failures) => {
    const rig = await failing(29, failures);
    void rig.replicas.close("a");
    await rig.until(() => !rig.replicas.running.has("a"), 900);
    expect([backupsOf(rig)[0], rig.replicas.failures]).toMatchObject([{ isSealed: true, revision: 4 }, []]);
  });
});

describe("with a snapshot of another version,", () => {
  /** A cluster after a clean stop, as if an earlier release had run. */
  async function upgraded(seed: number, snapshotVersion = "0.0.0") {
    const rig = await started(seed, ["a"], withBackup());
    await backedUp(rig, "2");
    await rig.close("a");
    const { objects } = rig.world.backupTarget;
    const name = nameOf(snapshotsOf(rig)[0]!);
    const file = Buffer.concat(objects.get(name)!);
    file.write("0.0.0", file.indexOf(VERSION));
    createHash("sha256")
      .update(file.subarray(0, -32))
      .digest()
      .copy(file, file.length - 32);
    objects.set(name, [file]);
    const seal = backupsOf(rig)[0]!;
    const object = decodeLogObject(seal, Buffer.concat(objects.get(nameOf(seal))!), nodeChecksum);
    const bytes = encodeLogObject(seal, { ...object, snapshotVersion }, nodeChecksum);
    objects.delete(nameOf(seal));
    objects.set(nameOf({ ...seal, log: { after: seal.log!.after, bytes: bytes.length } }), [bytes]);
    return rig;
  }

  test.each(["0.0.0", ""])("the leader takes one new snapshot, and the log has no gap (it names %j)", async (named) => {
    const rig = await upgraded(26, named);
    const [old] = snapshotsOf(rig);
    for (const value of ["3", "4"]) {
      await rig.start(["a"]);
      await rig.ready();
      await backedUp(rig, value);
      await rig.close("a");
    }
    expect(snapshotsOf(rig).map(({ generation }) => generation)).toEqual([2, 1]);
    expect(gaplessSince(restorable(backupsOf(rig)))).toEqual(old);
  });

  test("a stop does not wait for the new one, whenever it comes", async () => {
    const rig = await upgraded(27);
    const inner = rig.world.backupTarget.through(rig.world.clock);
    const put: typeof inner.put = (name, ...rest) =>
      name.endsWith(".snap") ? new Promise(() => {}) : inner.put(name, ...rest);
    for (let ms = 0; ms < 120; ms += 4) {
      await rig.start(["a"], { autopilot: rig.replicas.platform, backup: { target: { ...inner, put } } });
      await rig.ready();
      await rig.put("a", `${ms}`);
      await rig.world.runFor(ms);
      void rig.replicas.close("a");
      await rig.until(() => !rig.replicas.running.has("a"), 5_000);
    }
    expect(rig.replicas.failures).toEqual([]);
  });
});

test("a start skips the entries of a log object that its snapshot already has", async () => {
  const rig = await started(17, ["a"], withBackup());
  await backedUp(rig, "2");
  // Writes must arrive while the snapshot is on its way.
  rig.world.backupTarget.latencyMs = 150;
  await overwrite(rig, 5);
  for (let ms = 0; ms < CHECK_MS + INTERVAL_MS; ms += 100) {
    await rig.put("a", `${ms}`);
    await rig.world.runFor(100);
  }
  rig.world.backupTarget.latencyMs = 5;
  await rig.put("a", "last");
  await rig.close("a");
  const [snapshot] = snapshotsOf(rig);
  const next = backupsOf(rig).findLast(({ index }) => index > snapshot!.index);
  expect(next!.log!.after).toBeLessThan(snapshot!.index);
  await rig.start(["x"]);
  await rig.ready();
  expect(await rig.get("x")).toBe("last");
  expect(rig.warnings.join()).not.toContain("a backup is corrupt");
});

test.each([false, true])(
  "a snapshot that was never read back replaces no good one (a read fails: %s)",
  async (fails) => {
    const failOnce = new Set<string>();
    const rig = await started(15, ["a"], (replicas) => {
      const inner = replicas.world.backupTarget.through(replicas.world.clock);
      const get: typeof inner.get = (name, signal) =>
        failOnce.delete(name) ? Promise.reject(new Error("status 503")) : inner.get(name, signal);
      return withBackup({ ...NO_HISTORY, keepDaily: 2, target: { ...inner, get } })(replicas);
    });
    await backedUp(rig, "2");
    const [good] = snapshotsOf(rig);
    await overwrite(rig, 5);
    await rig.until(() => snapshotsOf(rig).length === 2, CHECK_MS + INTERVAL_MS);
    const [unverified] = snapshotsOf(rig);
    rig.replicas.kill("a");
    corrupt(rig, nameOf(unverified!));
    // The next leader cannot continue the chain, because it misses too much of the log.
    await rig.start(["a"]);
    await rig.until(() => rig.replicas.leader !== undefined, 3_000);
    rig.world.backupTarget.fault = "down";
    await overwrite(rig, 40);
    rig.world.host("a").drift.jumpWall(DAY_MS);
    if (fails) failOnce.add(nameOf(unverified!));
    rig.world.backupTarget.fault = undefined;
    await rig.world.runFor(2 * CHECK_MS);
    await overwrite(rig, 6);
    await rig.world.runFor(2 * CHECK_MS);
    expect(snapshotsOf(rig).slice(1)).toEqual([good]);
  },
);

test("a clean stop does not wait for retention to read a slow, old snapshot", async () => {
  let slow: readonly string[] = [];
  let slowReads = 0;
  const rig = await started(16, ["a"], ({ world, platform }) => {
    const inner = world.backupTarget.through(world.clock);
    const get: typeof inner.get = async (name, signal) => {
      if (slow.includes(name)) {
        slowReads += 1;
        await sleep(world.clock, 50_000);
      }
      return inner.get(name, signal);
    };
    const backup = { intervalMs: INTERVAL_MS, ...NO_HISTORY, keepLast: 3, target: { ...inner, get } };
    return { autopilot: platform, backup };
  });
  for (const isLast of [false, true]) {
    for (const value of ["2", "3"]) await backedUp(rig, value);
    // With a broken chain, the stop uploads a snapshot.
    rig.world.backupTarget.objects.delete(nameOf(backupsOf(rig)[0]!));
    if (isLast) slow = snapshotsOf(rig).map(nameOf);
    await rig.close("a");
    await rig.start(["a"]);
    await rig.ready();
  }
  expect([slowReads, rig.replicas.failures]).toEqual([1, []]);
});

test("a quiet cluster merges its log objects, and a reader that they overtake reads on", async () => {
  const rig = await started(8, ["a"], withBackup({ intervalMs: 100 }));
  const { world } = rig;
  const write = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await backedUp(rig, `${i}`);
  };
  await write(5);
  const catalog = new Catalog(world.host("reader").boot(), world.backupTarget.through(world.clock));
  const [state] = backupsOf(rig);
  const merged = Promise.withResolvers<void>();
  const reading = catalog.readChain(state!, async ({ base, log }) => {
    await merged.promise;
    const indexes: number[] = [base.index];
    for await (const entries of log) indexes.push(...entries.map(({ index }) => index));
    return indexes;
  });
  await write(45);
  expect(backupsOf(rig).length).toBeLessThan(25);
  expect(backupsOf(rig)).not.toContainEqual(state);
  merged.resolve();
  const indexes = await world.settle(reading);
  expect(indexes).toEqual(indexes.map((_, at) => state!.index - indexes.length + 1 + at));
  expect(indexes.length).toBeGreaterThanOrEqual(5);
});

test("a leader that has applied entries late does not replace their times by a merge", async () => {
  const rig = await started(8, THREE, withBackup({ intervalMs: 100 }));
  const { world, replicas } = rig;
  await world.runFor(2_000);
  const leader = replicas.leader!;
  const [late, other] = followersOf(rig) as [string, string];
  const heal = partition(rig, [late], [leader, other]);
  const { revision } = (await rig.put(leader, "2")).header;
  await world.runFor(200);
  const time = world.clock.wallNow();
  await world.runFor(200);
  heal();
  await world.runFor(5_000);
  const { id } = rig.stateOf(late);
  replicas.get(leader).autopilot.member!.raftHost.transferLeader(id);
  await rig.until(() => replicas.leader === late, 2_000);
  for (let i = 0; i < 45; i++) await backedUp(rig, `${i}`);
  expect(backupsOf(rig).length).toBeLessThan(30);
  const catalog = new Catalog(world.host("reader").boot(), world.backupTarget.through(world.clock));
  expect(await world.settle(catalog.lookUp({ time }))).toMatchObject({ state: { revision } });
});

describe.each(["missing", "corrupt"])("with an object of the chain that is %s,", (how) => {
  /** The object with the value "3" is lost. */
  async function broken(seed: number) {
    const rig = await started(seed, ["a"], withBackup());
    for (const value of ["2", "3", "4"]) await backedUp(rig, value);
    const lost = backupsOf(rig)[1]!;
    const damage = () =>
      how === "missing" ? rig.world.backupTarget.objects.delete(nameOf(lost)) : corrupt(rig, nameOf(lost));
    return { rig, lost, damage };
  }

  test("a running leader uploads a new snapshot", async () => {
    const { rig, lost, damage } = await broken(9);
    damage();
    await rig.until(() => snapshotsOf(rig)[0]!.revision > lost.revision, CHECK_MS);
    expect(rig.warnings.join()).toContain(`a backup is ${how}`);
    await rig.world.runFor(1_000);
    expect(describeBackups(await statsOf(rig))).toMatch(/go back \d\d s, and to any moment of the last [01] s, with/);
  });

  test("a clean stop uploads a new snapshot", async () => {
    const { rig, damage } = await broken(10);
    damage();
    await rig.close("a");
    await rig.start(["x"]);
    await rig.ready(5_000);
    expect([await rig.get("x"), rig.replicas.failures]).toEqual(["4", []]);
  });

  test("nothing starts by itself, and recover takes what comes before it and says what is lost", async () => {
    const { rig, lost, damage } = await broken(11);
    await rig.close("a");
    damage();
    await rig.start(["x"]);
    await rig.world.runFor(15_000);
    expect(rig.stateOf("x")).toMatchObject({ isReady: false, reason: expect.stringContaining("recover") });
    const { mayLose } = await rig.world.settle(rig.replicas.get("x").autopilot.recover({}));
    expect(mayLose).toContain(`certainly the revisions ${lost.revision} to ${lost.revision + 1}`);
    expect(await rig.get("x")).toBe("2");
  });
});

test("a corrupt seal is not the backup of the next generation", async () => {
  const rig = await started(12, ["a"], withBackup());
  await backedUp(rig, "2");
  await rig.close("a");
  corrupt(rig, nameOf(backupsOf(rig)[0]!));
  await rig.start(["a"]);
  await rig.until(() => snapshotsOf(rig)[0]!.generation === 2, 1_000);
});

test("while the target hangs, the leader's memory is bounded, and then a snapshot closes the gap", async () => {
  const rig = await started(13, ["a"], withBackup());
  await backedUp(rig, "2");
  rig.world.backupTarget.fault = "hanging";
  await overwrite(rig, 40);
  expect(rig.replicas.get("a").autopilot.member!.backups!.heldBytes).toBeLessThanOrEqual(32 << 20);
  const { header } = await rig.put("a", "3");
  rig.world.backupTarget.fault = undefined;
  await rig.until(() => restorable(backupsOf(rig))[0]!.revision === header.revision, 2 * CHECK_MS);
});

test("a leader that is superseded during its snapshot deletes nothing", async () => {
  const rig = await started(14, ["a"], withBackup(NO_HISTORY));
  const { objects } = rig.world.backupTarget;
  await backedUp(rig, "2");
  await overwrite(rig, 5);
  await rig.until(() => snapshotsOf(rig).length === 2, CHECK_MS + INTERVAL_MS);
  const before = backupsOf(rig);
  objects.set(`${MARKERS}2`, objects.get(`${MARKERS}1`)!);
  await rig.world.runFor(INTERVAL_MS);
  expect(backupsOf(rig)).toEqual(before);
});

test("a cluster writes nothing to the target of another one", async () => {
  const other = await started(5, ["a"], withBackup());
  await backedUp(other, "2");
  const rig = await started(6, ["a"], withBackup({ keepLast: 1 }));
  const { objects } = rig.world.backupTarget;
  await backedUp(rig, "2");
  objects.clear();
  for (const entry of other.world.backupTarget.objects) objects.set(...entry);
  await rig.put("a", "3");
  await rig.world.runFor(3 * INTERVAL_MS);
  expect(objects).toEqual(other.world.backupTarget.objects);
  expect(rig.warnings.join()).toContain("give each cluster a backup URL of its own");
});

/** The marker of generation 1, as a later release writes it. */
function newerMarker({ world }: Rig): Uint8Array[] {
  const marker = JSON.parse(decodeUtf8(concatBytes([...world.backupTarget.objects.get(`${MARKERS}1`)!])));
  return [encodeUtf8(JSON.stringify({ ...marker, version: 3 }))];
}

describe.each(["its marker", "an announcement"])("if a later release has written %s,", (how) => {
  const upgrade = (rig: Rig) =>
    how === "its marker"
      ? rig.world.backupTarget.objects.set(`${MARKERS}1`, newerMarker(rig))
      : rig.world.backupTarget.objects.set(`${BACKUPS}format-3`, []);

  test("a running cluster serves on, warns, and leaves the target alone, also at a stop", async () => {
    const rig = await started(18, ["a"], withBackup(NO_HISTORY));
    await backedUp(rig, "2");
    const before = new Map(upgrade(rig));
    await rig.world.runFor(CHECK_MS);
    await overwrite(rig, 5);
    await rig.put("a", "3");
    await rig.world.runFor(CHECK_MS);
    expect(rig.warnings.filter((line) => line.includes("has format 3"))).toHaveLength(1);
    await rig.close("a");
    expect(rig.replicas.failures).toEqual([expect.stringContaining("BACKUP_INCOMPLETE")]);
    await rig.start(["a"]);
    await rig.ready();
    expect(await rig.get("a")).toBe("3");
    expect(rig.world.backupTarget.objects).toEqual(before);
  });

  test.each(["a", "x"])("no generation is founded after a clean stop (on host %s)", async (host) => {
    const rig = await started(19, ["a"], withBackup());
    await rig.close("a");
    const before = new Map(upgrade(rig));
    await rig.start([host]);
    await rig.until(() => rig.replicas.failures.length > 0, 5_000);
    expect(rig.replicas.failures).toEqual([expect.stringContaining("FORMAT_TOO_NEW")]);
    expect(rig.world.backupTarget.objects).toEqual(before);
  });

  test("recover refuses, and nothing advises it", async () => {
    const rig = await started(20, ["a"], withBackup());
    await backedUp(rig, "2");
    rig.wipe("a");
    const before = new Map(upgrade(rig));
    await rig.start(["x"]);
    await rig.world.runFor(15_000);
    expect(rig.stateOf("x").reason).toMatch(
      /^the data was written by a newer version: the backup target .* Start the newer version again$/,
    );
    for (const options of [{}, { dryRun: true }, { to: "2" }]) {
      const recovery = rig.world.settle(rig.replicas.get("x").autopilot.recover(options), 60_000);
      await expect(recovery).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });
    }
    expect(rig.world.backupTarget.objects).toEqual(before);
  });
});

test("the marker of a later release still ends the generation before it", async () => {
  const rig = await started(21, ["a"], withBackup());
  rig.world.backupTarget.objects.set(`${MARKERS}2`, newerMarker(rig));
  await rig.until(() => !rig.stateOf("a").isReady, 5_500);
});
