/**
 * A power loss or a kill between any two disk steps of a restore leaves an empty directory or a complete member.
 * Running the same restore again then succeeds.
 *
 * @module-tag slow
 */

import { describe, expect, test } from "vitest";
import { decodeUtf8, toHex } from "../../../src/base/bytes.ts";
import { clusterId, leaseId, NO_CLUSTER, term } from "../../../src/base/ids.ts";
import { NO_CHECKPOINT } from "../../../src/lease/lease.ts";
import type { Disk } from "../../../src/platform/disk.ts";
import { LARGEST_LIMITS } from "../../../src/platform/limits.ts";
import { MemoryDisk } from "../../../src/platform/memory-disk.ts";
import { ANONYMOUS } from "../../../src/protocol/identity.ts";
import { restoreDataDir } from "../../../src/raft-host/data-dir/restore.ts";
import { StateMachineLoader } from "../../../src/state-machine/loader.ts";
import { LOCK_TIMER, lockTimerOf, timeUsedBy } from "../../../src/state-machine/lock-delay.ts";
import type { StateMachine } from "../../../src/state-machine/state-machine.ts";
import { type DataDir, leftoversOfCreation, openDataDir, probeDataDir } from "../../../src/storage/data-dir.ts";
import { FastClock } from "../../support/clock.ts";
import { seededRandom } from "../../support/random.ts";
import { testSeed } from "../../support/seed.ts";
import { hmac, snapshotFileOf } from "../../support/snapshot.ts";
import { bytes, finishRead, type Member } from "../../support/state.ts";
import { checksum } from "../../support/storage.ts";
import { crashAt, DEATHS } from "../../support/storage-member.ts";

const seed = testSeed();

/** Writes more than one batch, so that the copy can be interrupted midway. */
function fill(member: Member): void {
  for (let i = 0; i < 12; i++) member.ask({ kind: "put", key: bytes(`k${i % 10}`), value: bytes("v".repeat(100_000)) });
  member.apply({ kind: "leaseGrant", id: leaseId(77), ttl: 600 });
  member.apply({
    kind: "leaseCheckpoint",
    term: term(1),
    checkpoints: [{ id: leaseId(77), serial: 1, remainingTtl: 5 }],
    clock: 1_000,
  });
  member.ask({ kind: "put", key: bytes("leased"), value: bytes("1"), lease: leaseId(77) });
  member.ask({ kind: "deleteRange", key: bytes("k3") });
  member.ask({ kind: "compact", revision: 7 });
  member.apply({ kind: "clusterBootstrap", id: clusterId(5n) });
  member.apply({ kind: "userAdd", name: "root", hash: "a hash" });
  member.apply({ kind: "userGrantRole", name: "root", role: "root" });
  member.apply({ kind: "authEnable", signingKey: bytes("a key") });
}

const file = await snapshotFileOf(fill);
const source = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
  for (let at = 0; at < file.length; at += 200_000) yield file.subarray(at, at + 200_000);
};

const restore = (disk: Disk, withoutUsers?: boolean, knownRevision?: number) =>
  restoreDataDir({ disk, checksum, hmac, random: seededRandom(9) }, source, {
    withoutUsers,
    knownRevision,
    name: "n1",
    bootstrap: {
      kind: "static",
      clusterToken: "new",
      members: [
        { name: "n1", peerUrl: "ws://127.0.0.1:1" },
        { name: "n2", peerUrl: "ws://127.0.0.1:2" },
      ],
    },
  });

/** Opens the data directory as a member does, and returns its contents. */
async function survey(disk: Disk): Promise<{ records: Map<string, number>; machine: StateMachine; dir: DataDir }> {
  const dir = await openDataDir(disk, { checksum });
  const records = new Map<string, number>();
  const loader = new StateMachineLoader(new Uint8Array(8));
  await dir.state.scan((key, value) => {
    records.set(toHex(key), checksum(value));
    loader.record(key, value);
  });
  expect(await disk.list("")).toEqual(["state-1", "tail", "wal"]);
  const applied = { index: dir.state.appliedIndex, term: dir.state.appliedTerm };
  return { records, machine: loader.finish({ store: dir.state, applied, limits: LARGEST_LIMITS }), dir };
}

async function recordsOf(disk: Disk): Promise<Map<string, number>> {
  const { records, dir } = await survey(disk);
  await dir.close();
  return records;
}

const newDisk = (at: number): MemoryDisk => new MemoryDisk({ clock: new FastClock(), random: seededRandom(at) });

const whole = await (async () => {
  const disk = newDisk(seed);
  await restore(disk);
  return survey(disk);
})();

test("a restored state has bumped and compacted revisions, full lease TTLs and the new members", () => {
  const { machine } = whole;
  expect(machine.revision).toBe(1_000_000_015);
  expect(machine.compactRevision).toBe(1_000_000_015);
  expect(machine.compactionPending).toBe(true);
  // Otherwise clients could confuse two clusters that were restored from the same file.
  expect(machine.clusterId).toBe(NO_CLUSTER);
  const { kvs, count } = finishRead(machine.startRange({ kind: "range", key: bytes("\0"), rangeEnd: bytes("\0") }));
  expect(count).toBe(10);
  expect(kvs.map(({ modRevision }) => modRevision).every((at) => at <= 15)).toBe(true);
  expect(machine.lessor.lookup(leaseId(77))?.toRecord()).toMatchObject({ grantedTtl: 600, expiresAt: NO_CHECKPOINT });
  expect(machine.lessor.lookup(leaseId(77))?.serial).toBe(1);
  expect(machine.lessor.counters).toEqual({ leaseClock: 1_000, lastSerial: 2 });
  expect(machine.leaseKeys(leaseId(77)).map(decodeUtf8)).toEqual(["leased"]);
  expect(
    machine
      .members()
      .map(({ name }) => name)
      .sort(),
  ).toEqual(["n1", "n2"]);
});

test.each([20, 5e13])("members restored one by one agree, while the old cluster goes on after %d", async (known) => {
  const first = await restore(newDisk(seed), false, known);
  const second = await restore(newDisk(seed), false, known + 1_000);
  expect(second.revision).toBe(first.revision);
  expect(first.revision).toBeGreaterThan(known + 500_000_000);
});

describe("the locks of a restored cluster", () => {
  async function restored(fill: (member: Member) => void, bumpRevision?: number): Promise<StateMachine> {
    const [disk, file] = [newDisk(seed), await snapshotFileOf(fill)];
    const source = async function* () {
      yield file;
    };
    const options = { name: "n1", bootstrap: { kind: "alone" }, bumpRevision } as const;
    await restoreDataDir({ disk, checksum, hmac, random: seededRandom(9) }, source, options);
    const { machine, dir } = await survey(disk);
    await dir.close();
    return machine;
  }

  /** The keys that are put on the leases 1 to 7. The key "gone" is deleted again. */
  const PUTS = [[], ["one"], ["twice", "twice"], ["a", "b"], ["locks/5"], ["left", "gone"], ["moved"]];
  function leases(member: Member): void {
    for (const [i, keys] of PUTS.entries()) {
      const lease = leaseId(i + 1);
      member.apply({ kind: "leaseGrant", id: lease, ttl: 30 });
      for (const key of keys) member.ask({ kind: "put", key: bytes(key), value: bytes(""), lease });
    }
    member.ask({ kind: "deleteRange", key: bytes("gone") });
    member.ask({ kind: "put", key: bytes("moved"), value: bytes("") });
  }
  const renewableIn = ({ lessor }: StateMachine) => lessor.list().filter((id) => lessor.lookup(id)!.isRenewable);

  /** A recovery that was 100 seconds ago. */
  function recovered(member: Member): void {
    const { lessor } = member.machine;
    const timer = lessor.grant(LOCK_TIMER.id, LOCK_TIMER.grantedTtl);
    lessor.endRenewals(timer.id);
    const checkpoints = [{ id: timer.id, serial: timer.serial, remainingTtl: timer.grantedTtl - 100 }];
    member.apply({ kind: "leaseCheckpoint", term: term(1), checkpoints, clock: 1_000 });
  }
  const timeUsedIn = ({ lessor }: StateMachine) => timeUsedBy(lockTimerOf(lessor)!, lessor);

  test("after a bump, only a lease with one plain key can be renewed, and the lock delay begins", async () => {
    const machine = await restored(leases);
    expect(renewableIn(machine)).toEqual([2n, 3n, 6n]);
    expect(machine.leaseKeys(leaseId(5)).map(decodeUtf8)).toEqual(["locks/5"]);
    expect(timeUsedIn(machine)).toBe(0);
    expect(timeUsedIn(await restored(recovered))).toBe(0);
  });

  test("without a bump, all leases can be renewed, and no lock delay begins", async () => {
    const machine = await restored(leases, 0);
    expect(renewableIn(machine)).toHaveLength(PUTS.length);
    expect(lockTimerOf(machine.lessor)).toBeUndefined();
    expect(timeUsedIn(await restored(recovered, 0))).toBe(100);
  });
});

test("a restored cluster has its users, and still requires authentication", () => {
  const { users, access } = whole.machine;
  expect([users.isEnabled, users.userNames(), users.revision]).toEqual([true, ["root"], 3]);
  expect(access.authorize(ANONYMOUS, { kind: "range", key: bytes("k1") })).toMatchObject({ code: "UNAUTHENTICATED" });
});

test("a cluster restored without users has authentication disabled", async () => {
  const disk = newDisk(seed);
  await restore(disk, true);
  const { machine, dir } = await survey(disk);
  expect([machine.users.isEnabled, machine.users.userNames()]).toEqual([false, []]);
  await dir.close();
});

describe(`a crash between every two steps of a restore (seed ${seed})`, () => {
  test.each(DEATHS)("$name", async ({ strike }) => {
    let step = 1;
    let empty = 0;
    let complete = 0;
    for (; step < 500; step++) {
      const disk = newDisk(seed + step);
      if (!(await crashAt(disk, step, strike, restore))) break;
      if ((await probeDataDir(disk)) === "empty") {
        empty += 1;
        expect(await disk.list(""), `step ${step}`).toEqual([...(await leftoversOfCreation(disk))].sort());
        await restore(disk);
      } else {
        complete += 1;
      }
      expect(await recordsOf(disk), `step ${step}`).toEqual(whole.records);
    }
    expect(step).toBeGreaterThan(15);
    expect(step).toBeLessThan(500);
    expect(empty).toBeGreaterThan(10);
    expect(complete).toBeGreaterThan(0);
  });
});

test("a file that changes between the two passes leaves nothing behind", async () => {
  const other = await snapshotFileOf((member) => {
    member.ask({ kind: "put", key: bytes("a"), value: bytes("1") });
  });
  let readings = 0;
  const changing = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
    readings += 1;
    yield readings === 1 ? file : other;
  };
  const disk = newDisk(seed);
  const restoring = restoreDataDir({ disk, checksum, hmac, random: seededRandom(9) }, changing, {
    name: "default",
    bootstrap: { kind: "alone" },
  });
  await expect(restoring).rejects.toMatchObject({ code: "SNAPSHOT_CORRUPT" });
  expect(await disk.list("")).toEqual([]);
});
