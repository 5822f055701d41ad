/** The replicas back up to an object store, and then lose their disks. Each scenario begins with a cluster under load. */
import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { LOST, urlOf } from "../../../src/backup/names.ts";
import { listBackups, snapshotStatus } from "../../../src/index.ts";
import { openBackupUrl } from "../../../src/platform/node/backup-url.ts";
import type { StoreName, StoreServer } from "../../support/store-server.ts";
import { keepBusy, startMore, stopAll } from "./events.ts";
import { Load } from "./load.ts";
import { BACKUP_INTERVAL_MS, type Platform, type Replica } from "./platform.ts";
import { hasFlags, type Run } from "./run.ts";

/** A backup begins each interval, and is in the target this much later. */
const UPLOAD_MS = 500;

const scenario =
  (replicas: number, act: (run: Run, server: StoreServer) => Promise<void>, prepare?: (platform: Platform) => void) =>
  async (run: Run, store: StoreName): Promise<void> => {
    const { platform, step } = run;
    prepare?.(platform);
    const server = await platform.useBackups(store);
    Object.assign(process.env, server.env);
    await step(`${replicas} replicas start, and the target bootstraps their cluster`, async () => {
      await startMore(platform, replicas);
      await platform.settled(3);
    });
    await act(run, server);
    await run.requireAllWrites();
  };

const signalAll = (platform: Platform, replicas: readonly Replica[], signal: "SIGTERM" | "SIGKILL"): Promise<unknown> =>
  Promise.all(replicas.map((replica) => platform.signal(replica, signal)));

const newestBackup = async (server: StoreServer) => (await listBackups(server.urlOf("web")))[0];

/** Starts the replicas that are missing, and waits until the cluster serves. */
async function comeBack({ platform, progress }: Run, replicas: number): Promise<void> {
  await startMore(platform, replicas - platform.replicas.length);
  await platform.settled(Math.min(3, replicas));
  await progress();
}

const show = (output: string): void => console.log(output.replace(/^(?=.)/gm, "    ").trimEnd());

function untilAdvised(platform: Platform, replicas: readonly Replica[]): Promise<void> {
  const asks = ({ probe }: Replica): boolean =>
    probe?.isReady === false && / recover .?(ws|s3|gs|az):/.test(probe.reason ?? "");
  return platform.until("each replica names the command", () => replicas.every(asks));
}

/** Waits until the replicas ask for the command, and runs it. Returns what it has printed. */
async function recover(
  platform: Platform,
  replicas: readonly Replica[],
  usesUrl = false,
  ...flags: readonly string[]
): Promise<string> {
  await untilAdvised(platform, replicas);
  const output = await (usesUrl
    ? platform.recoverThroughTarget(...flags)
    : platform.recover(replicas.at(-1)!, ...flags));
  show(output);
  await platform.until("they are ready", () => replicas.every((replica) => platform.ready.includes(replica)));
  return output;
}

/** Returns a check that the writes until now are there. Later ones may be lost, so the check begins a new load. */
function acknowledgedSoFar(run: Run): (replica: Replica) => Promise<void> {
  const { balances, flags } = run.load;
  const names = [...flags];
  return async (replica) => {
    await run.platform.until("the older flags are there", () => hasFlags(replica, names));
    for (const [user, least] of balances) {
      const { body } = await replica.call<{ balance: number }>("GET", `/balances/${user}`);
      assert.ok(body.balance >= least, `${user} has ${body.balance}, but had ${least}`);
    }
    await loadAgain(run, replica, "-later");
  };
}

/** After a recovery: begins a load with its own users and flags. */
async function loadAgain(run: Run, replica: Replica, suffix: string): Promise<void> {
  await run.load.stop();
  // Calls for a lock time out during the lock delay.
  await run.platform.until(
    "a lock is granted",
    async () => (await replica.call("POST", "/balances/eve")).status === 200,
  );
  run.load = new Load(run.platform, suffix);
}

/** Kills all replicas, this many intervals after the writes that must survive. Returns what the command has printed. */
async function killAndRecover(run: Run, intervals: number, meanwhile?: () => Promise<void>): Promise<string> {
  const { platform, load } = run;
  await sleep(BACKUP_INTERVAL_MS);
  const requireOlderWrites = acknowledgedSoFar(run);
  await sleep(intervals * BACKUP_INTERVAL_MS + UPLOAD_MS);
  load.mayFail = true;
  await signalAll(platform, platform.replicas, "SIGKILL");
  await load.stop();
  await meanwhile?.();
  const replicas = await Promise.all([1, 2, 3].map(() => platform.start()));
  const output = await recover(platform, replicas, true);
  await requireOlderWrites(replicas[0]!);
  await comeBack(run, 3);
  return output;
}

export const DISASTERS: Readonly<Record<string, (run: Run, store: StoreName) => Promise<void>>> = {
  "scale-to-zero": scenario(4, async (run) => {
    const { platform, load, step } = run;
    load.mayFail = true;
    for (const replicas of [3, 1, 4]) {
      await step(
        `all replicas get SIGTERM with requests in flight, and ${replicas} start with empty disks`,
        async () => {
          await signalAll(platform, platform.replicas, "SIGTERM");
          await comeBack(run, replicas);
        },
      );
    }
  }),

  recreate: scenario(
    4,
    async (run) => {
      const { platform, load, step } = run;
      load.mayFail = true;
      await step("the strategy Recreate, while each pod has an open request, and is killed after 10 s", async () => {
        platform.replicas.forEach(keepBusy);
        await stopAll(platform, platform.replicas, 10_000);
        await comeBack(run, 4);
      });
    },
    (platform) => (platform.hasDefaultGrace = true),
  ),

  "kill-all": scenario(3, (run) =>
    run.step("all replicas are killed. After one command, at most one interval is lost", async () => {
      assert.match(await killAndRecover(run, 1), /^source: backup /);
    }),
  ),

  "corrupt-backup": scenario(3, (run, server) =>
    run.step("the same, but the newest backup is corrupt: at most two intervals are lost", async () => {
      let name = "";
      const output = await killAndRecover(run, 2, async () => {
        const target = await openBackupUrl(server.urlOf("web"));
        const { signal } = new AbortController();
        name = /backups\/[^?]+/.exec((await newestBackup(server))!.url)![0];
        const bytes = await buffer((await target.get(name, signal))!);
        bytes[bytes.length >> 1]! ^= 1;
        await target.put(name, Readable.from([bytes]), signal);
      });
      assert.ok(output.startsWith(`skipped: ${name} is corrupt\nsource: backup `));
    }),
  ),

  "wrong-delete": scenario(3, async (run) => {
    const { platform, load, step } = run;
    const goTo = async (moment: string): Promise<string> => {
      const output = await platform.recoverThroughTarget("--to", moment, "--yes");
      show(output);
      await platform.settled(3);
      return /again with --to (\d+)/.exec(output)![1]!;
    };
    const allShow = (what: string, holds: (replica: Replica) => Promise<boolean>): Promise<void> =>
      platform.until(what, async () => (await Promise.all(platform.replicas.map(holds))).every(Boolean));
    await run.progress(() => load.flags.length);
    const names = [...load.flags];
    const requireOlderWrites = acknowledgedSoFar(run);
    // A write has the time at which the leader applies it, rounded up. A follower may have acknowledged it sooner. So wait
    // until the leader has applied a later write.
    assert.equal((await platform.leader!.call("PUT", "/flags/moment", "true")).status, 200);
    const moment = new Date(Date.now() + 1).toISOString();
    const hasNoOldFlag = async (replica: Replica): Promise<boolean> => {
      const { status, body } = await replica.call<object>("GET", "/flags");
      return status === 200 && names.every((name) => !(name in body));
    };
    await step("somebody deletes all flags, and the load goes on", async () => {
      await run.progress();
      await platform.replicas[0]!.ask({ deletes: "flags/" });
      await allShow("the flags are gone", hasNoOldFlag);
    });
    const deletedAt = load.flags.length;
    await run.progress(() => load.flags.length);
    // A few flags may have been on their way during the delete.
    const later = load.flags.slice(deletedAt + 10);
    let undo = "";
    load.mayFail = true;
    load.mayGoBack = true;
    await step("one command goes back to before that, under load and without a restart", async () => {
      undo = await goTo(moment);
      await allShow("the flags are back", (replica) => hasFlags(replica, names));
      await requireOlderWrites(platform.replicas[0]!);
    });
    await step("the same command goes forth again, to the last write before it went back", async () => {
      await run.load.stop();
      assert.equal((await platform.replicas[0]!.call("PUT", "/flags/last", "true")).status, 200);
      await goTo(undo);
      await allShow("the flags are gone again", hasNoOldFlag);
      await allShow("the first command is undone", async (replica) => !(await hasFlags(replica, ["last"])));
      await allShow("the flags after the delete are there", (replica) => hasFlags(replica, later));
      await loadAgain(run, platform.replicas[0]!, "-last");
      await run.progress();
    });
  }),

  // Only the leader is sure to have all acknowledged writes.
  "two-voters-lost": scenario(3, async (run) => {
    const { platform, load, step } = run;
    const leader = platform.leader!;
    load.mayFail = true;
    await step("both followers are killed. One command on an empty replica loses no write", async () => {
      await signalAll(
        platform,
        platform.voters.filter((voter) => voter !== leader),
        "SIGKILL",
      );
      const output = await recover(platform, [leader, await platform.start()]);
      assert.ok(output.startsWith(`source: replica ${leader.machine.name}-`));
      await comeBack(run, 3);
    });
  }),

  "target-down": scenario(3, async (run, server) => {
    const { platform, load, step } = run;
    await server.stop();
    await step("the target is down, and all replicas are replaced: no call fails", async () => {
      for (const old of platform.replicas) {
        await platform.startReady();
        await platform.stop(old);
      }
      await platform.settled(3);
    });
    load.mayFail = true;
    await step("all replicas are killed, and wait with their disks while it is still down", async () => {
      const { replicas } = platform;
      await signalAll(platform, replicas, "SIGKILL");
      const started = await Promise.all(replicas.map(({ machine }) => platform.start(machine)));
      await platform.until("they say so", () =>
        started.every(({ probe }) => /gone for good/.test(probe?.reason ?? "")),
      );
    });
    await step("it returns: they go on, and it gets a new backup", async () => {
      const returnedAt = Date.now();
      await server.start();
      await comeBack(run, 3);
      await platform.until("there is a new backup", async () => ((await newestBackup(server))?.time ?? 0) > returnedAt);
    });
    await step("after a clean stop, new replicas wait for it", async () => {
      await signalAll(platform, platform.replicas, "SIGTERM");
      await server.stop();
      const replica = await platform.start();
      await platform.until("it says so", () => /waiting for the backup target \(/.test(replica.probe?.reason ?? ""));
      await server.start();
      await comeBack(run, 3);
    });
  }),

  "old-quorum": scenario(
    5,
    async (run, server) => {
      const { platform, load, step } = run;
      const leader = platform.leader!;
      const old = [leader, platform.voters.find((voter) => voter !== leader)!];
      const others = platform.replicas.filter((replica) => !old.includes(replica));
      const put = async (flag: string): Promise<number> => (await leader.call("PUT", `/flags/${flag}`, "true")).status;
      await step("a partition cuts two voters off. They go on, while a wrong --gone recovers the others", async () => {
        const requireOlderWrites = acknowledgedSoFar(run);
        await run.progress();
        load.mayFail = true;
        platform.isolate(old);
        await untilAdvised(platform, others);
        const refusal = await platform.recover(others.at(-1)!).then(assert.fail, String);
        const [, gone = assert.fail(refusal)] = /--gone ([^`]+)`/.exec(refusal) ?? [];
        assert.equal(gone.split(",").length, old.length);
        // The old voters have acknowledged the deposits that were in flight. Only the recovery may lose those.
        load.mayGoBack = true;
        await recover(platform, others, false, "--gone", gone);
        await requireOlderWrites(others[0]!);
        assert.equal(await put("lost"), 200);
      });
      await step("the partition heals: the old voters join the new generation, and no call fails", async () => {
        // Until an old voter hears of the recovery, its writes are lost, or end as unknown.
        for (const replica of old) replica.isOutOfService = true;
        platform.isolate([]);
        for (const replica of old) {
          await platform.until("it has dropped its data", async () => !(await hasFlags(replica, ["lost"])));
          replica.isOutOfService = false;
        }
        await platform.settled(3);
        assert.equal(await put("kept"), 200);
        await platform.until("its write is everywhere", () => hasFlags(others[0]!, ["kept"]));
        assert.equal((await newestBackup(server))!.generation, 2);
      });
      await step("the target has the write that the recovery lacks", async () => {
        const target = await openBackupUrl(server.urlOf("web"));
        const { signal } = new AbortController();
        const [name, ...more] = await target.list(LOST, signal);
        assert.deepEqual(more, []);
        assert.ok((await snapshotStatus(urlOf(server.urlOf("web"), name!))).revision > 1);
        assert.ok((await buffer((await target.get(name!, signal))!)).includes("flags/lost"));
      });
    },
    (platform) => platform.useProxies(),
  ),
};
