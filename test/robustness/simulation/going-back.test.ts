/** `quorate recover --to`, on virtual time (docs/internals/design/backups.md#recovery). */
import { describe, expect, test } from "vitest";
import { MARKERS, nameOf } from "../../../src/backup/names.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { GOING_BACK, silent } from "../../../src/platform/log.ts";
import { TTL_MAX } from "../../../src/protocol/requests.ts";
import { requestRecovery } from "../../../src/replica/links.ts";
import { recoverThroughTarget } from "../../../src/replica/recovery/requests.ts";
import type { Recovery, RecoveryRequest } from "../../../src/replica/status.ts";
import { backupsOf, corrupt, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";
import { SECRET } from "../../support/simulated-replicas.ts";

const WITHOUT_PORT = { listenPeerUrl: undefined, autopilot: {} };
const generationsOf = ({ world }: Rig) =>
  [...world.backupTarget.objects.keys()].filter((name) => name.startsWith(MARKERS)).length;
const revisionAt = async ({ world, replicas }: Rig, host: string) =>
  (await world.settle(replicas.get(host).client.get("key"))).header.revision;

/** The command with the backup URL. */
function send({ world }: Rig, to: number | string, options: RecoveryRequest = {}, signal?: AbortSignal) {
  world.host("operator").kill("process");
  const process = world.host("operator").boot(silent);
  return recoverThroughTarget(
    process,
    world.backupTarget.through(process.clock),
    { ...options, to: String(to) },
    signal,
  );
}
const command = (...args: Parameters<typeof send>) => args[0].world.settle(send(...args), 120_000);

/** The command with a peer address. */
const call = ({ replicas }: Rig, host: string, to: number | string, options: RecoveryRequest = {}): Promise<Recovery> =>
  replicas.get(host).autopilot.recover({ ...options, to: String(to) } as RecoveryRequest);
const callOn = (...args: Parameters<typeof call>) => args[0].world.settle(call(...args), 120_000);

/** Writes "good", and then "bad". Returns the revision of the first. */
async function makeMistake(rig: Rig, host: string): Promise<number> {
  // The backups begin with the first snapshot.
  await rig.world.runFor(500);
  const { revision } = (await rig.put(host, "good")).header;
  await rig.put(host, "bad");
  return revision;
}

/** Delays a call of the target. */
type Hook = (method: "get" | "put", name: string) => Promise<unknown> | undefined;

/** A cluster whose calls of the target first wait for `hook.current`. */
async function hooked(seed: number, hosts: readonly string[], intervalMs = INTERVAL_MS) {
  const hook: { current?: Hook } = {};
  const rig = await started(seed, hosts, ({ world, platform }) => {
    const inner = world.backupTarget.through(world.clock);
    const target: BackupTarget = {
      ...inner,
      get: async (name, ...rest) => Promise.resolve(hook.current?.("get", name)).then(() => inner.get(name, ...rest)),
      put: async (name, ...rest) => Promise.resolve(hook.current?.("put", name)).then(() => inner.put(name, ...rest)),
    };
    return { autopilot: platform, backup: { intervalMs, target } };
  });
  return { rig, hook };
}

/** The leader downloads the snapshot twice: to verify it, and to copy it. */
function beforeCopy(work: () => Promise<unknown>): Hook {
  let downloads = 0;
  return (method, name) => (method === "get" && name.endsWith(".snap") && ++downloads === 2 ? work() : undefined);
}

test.each(["the target", "a follower"])("a paused leader drops a call through %s that has timed out", async (route) => {
  const { rig, hook } = await hooked(40, THREE);
  const good = await makeMistake(rig, "a");
  // A leader that is paused alone is replaced, and gives up for that reason.
  const hosts = THREE.map((name) => rig.world.host(name));
  hook.current = beforeCopy(async () => {
    for (const host of hosts) host.pause();
  });
  const { peerUrl } = rig.replicas.get(followersOf(rig)[0]!).autopilot.member!;
  const sent =
    route === "the target"
      ? send(rig, good)
      : requestRecovery({ ...rig.world.host("operator").boot(silent), secret: SECRET }, peerUrl!, { to: String(good) });
  await expect(rig.world.settle(sent, 120_000)).rejects.toMatchObject({ code: "TIMEOUT" });
  for (const host of hosts) host.resume();
  await rig.world.runFor(30_000);
  expect(await rig.get("a")).toBe("bad");
});

test("a leader does not seal after the command has closed its connection", async () => {
  const { rig, hook } = await hooked(41, THREE);
  const good = await makeMistake(rig, "a");
  const call = new AbortController();
  hook.current = (_, name) => {
    if (name !== "writable") return undefined;
    call.abort();
    return sleep(rig.world.clock, 3_000);
  };
  const operator = { ...rig.world.host("operator").boot(silent), secret: SECRET, signal: call.signal };
  const sent = requestRecovery(operator, rig.stateOf(rig.replicas.leader!).peerUrl!, { to: String(good) });
  await expect(rig.world.settle(sent)).rejects.toMatchObject({ code: "CANCELLED" });
  await rig.world.runFor(30_000);
  expect([await rig.get("a"), generationsOf(rig)]).toEqual(["bad", 1]);
});

describe("a healthy cluster", () => {
  test("goes back to a revision that an early compaction has removed", async () => {
    const rig = await started(43, THREE, (replicas) => ({ ...withBackup()(replicas), quotaBackendBytes: 100_000 }));
    const good = await makeMistake(rig, "a");
    for (let i = 0; i < 30; i++) await rig.put("a", "bad".repeat(3_000));
    const reading = rig.replicas.get("a").client.get("key", { revision: good });
    await expect(rig.world.settle(reading)).rejects.toMatchObject({ code: "COMPACTED" });
    await callOn(rig, "a", good);
    expect(await rig.get("a")).toBe("good");
  });

  test("stays as it is if the leader's disk has no room for the copy", async () => {
    const rig = await started(42, THREE, withBackup());
    const good = await makeMistake(rig, "a");
    await rig.world.runFor(10_000);
    rig.world.host(rig.replicas.leader!).disk.fillUp(0);
    await expect(command(rig, good)).rejects.toMatchObject({ code: "DISK_FULL", outcome: "rejected" });
    expect([await rig.get("a"), generationsOf(rig)]).toEqual(["bad", 1]);
  });

  test("needs only a restart if the leader's disk fills during the claim", async () => {
    const rig = await started(43, THREE, withBackup());
    const good = await makeMistake(rig, "a");
    const leader = rig.replicas.leader!;
    const { disk } = rig.world.host(leader);
    send(rig, good).catch(() => {});
    await rig.until(() => generationsOf(rig) === 2, 30_000);
    disk.fillUp(0);
    await rig.until(() => !rig.replicas.running.has(leader), 30_000);
    disk.fillUp(undefined);
    await rig.start([leader]);
    await rig.ready(30_000);
    expect([await rig.get("a"), generationsOf(rig)]).toEqual(["good", 2]);
  });

  test("rejects a lock delay that is longer than any lease", async () => {
    const rig = await started(44, ["a"], withBackup());
    const good = await makeMistake(rig, "a");
    const lockDelayMs = 1_000 * TTL_MAX;
    await expect(callOn(rig, "a", good, { lockDelayMs: lockDelayMs + 1 })).rejects.toThrow("lockDelayMs");
    expect(await callOn(rig, "a", good, { lockDelayMs })).toMatchObject({ generation: 2 });
  });

  test.each([[["a"]], [THREE]])("goes back, and forth again, and its revisions rise (%j)", async (hosts) => {
    const rig = await started(1, hosts, withBackup());
    const good = await makeMistake(rig, "a");
    const back = await command(rig, good);
    expect(back).toMatchObject({ source: { revision: good }, generation: 2, undoRevision: good + 1 });
    expect(back.mayLose).toBe(`all writes after revision ${good}`);
    await rig.ready(15_000);
    for (const host of hosts) expect(await rig.get(host)).toBe("good");
    const { revision } = (await rig.put("a", "later")).header;
    expect(revision).toBeGreaterThan(good + 1);

    const forth = await command(rig, back.undoRevision!);
    await rig.ready(15_000);
    expect([await rig.get("a"), forth.undoRevision]).toEqual(["bad", revision]);
    expect(await revisionAt(rig, "a")).toBeGreaterThan(revision);
    await command(rig, forth.undoRevision!);
    expect([await rig.get("a"), rig.replicas.failures]).toEqual(["later", []]);
  });

  test("that goes forth to a sealed state does not continue the backups of the state that it has left", async () => {
    const rig = await started(2, ["a"], withBackup());
    const { undoRevision } = await command(rig, await makeMistake(rig, "a"));
    await backedUp(rig, "left");
    await command(rig, undoRevision!);
    const kept = await backedUp(rig, "kept");
    await rig.put("a", "bad");
    await command(rig, kept);
    expect([await rig.get("a"), rig.replicas.failures]).toEqual(["kept", []]);
  });

  test("goes back to a time, also to one after its last upload", async () => {
    const rig = await started(2, ["a"], withBackup({ intervalMs: 3_600_000 }));
    await rig.world.runFor(500);
    await rig.put("a", "good");
    await rig.world.runFor(100);
    const to = new Date(rig.world.clock.wallNow()).toISOString();
    await rig.world.runFor(100);
    await rig.put("a", "bad");
    await command(rig, to);
    expect(await rig.get("a")).toBe("good");
  });

  test("is asked through a follower, and its followers leave the marker to the slow leader", async () => {
    const { rig, hook } = await hooked(3, THREE);
    const good = await makeMistake(rig, "a");
    hook.current = (method, name) =>
      method === "put" && name.includes("sealed") ? sleep(rig.world.clock, 4_000) : undefined;
    expect(await callOn(rig, followersOf(rig)[0]!, good).catch(String)).toMatchObject({ generation: 2 });
    await rig.ready(15_000);
    for (const host of THREE) expect(await rig.get(host)).toBe("good");
  });

  test("goes back although its followers apply the seal before the leader does", async () => {
    const { rig, hook } = await hooked(12, THREE);
    const good = await makeMistake(rig, "a");
    const { disk } = rig.world.host(rig.replicas.leader!);
    hook.current = (_, name) => {
      if (name !== "writable") return undefined;
      disk.stall(true);
      rig.world.clock.after(500, () => disk.stall(false));
    };
    expect(await callOn(rig, "a", good).catch(String)).toMatchObject({ generation: 2 });
  });

  test("advises no recovery while its leader is slow to upload the seal", async () => {
    const { rig, hook } = await hooked(11, THREE);
    const good = await makeMistake(rig, "a");
    hook.current = (method, name) =>
      method === "put" && name.includes("sealed") ? sleep(rig.world.clock, 15_000) : undefined;
    const going = call(rig, "a", good);
    const advises = () => THREE.some((host) => /quorate recover/.test(rig.stateOf(host).reason ?? ""));
    expect(await rig.world.until(advises, 14_000)).toBe(false);
    expect(await rig.world.settle(going)).toMatchObject({ generation: 2 });
  });

  test("serves while its leader copies, and can undo the loss of these writes too", async () => {
    const { rig, hook } = await hooked(4, ["a"], 3_600_000);
    const good = await makeMistake(rig, "a");
    await rig.world.runFor(2 * INTERVAL_MS);
    let isCopying = false;
    hook.current = beforeCopy(() => {
      isCopying = true;
      return sleep(rig.world.clock, 3_000);
    });
    const going = call(rig, "a", good);
    await rig.until(() => isCopying, 5_000);
    await expect(callOn(rig, "a", good)).rejects.toThrow("a is founding the next generation");
    // The interval is long, so only the seal uploads this.
    await rig.put("a", "meanwhile");
    expect(rig.stateOf("a").isReady).toBe(true);
    const { undoRevision } = await rig.world.settle(going);
    expect(await rig.get("a")).toBe("good");
    await expect(callOn(rig, "a", undoRevision!)).resolves.toMatchObject({ source: { revision: undoRevision } });
    expect(await rig.get("a")).toBe("meanwhile");
  });

  test("gives up if its revisions have passed the planned one meanwhile", async () => {
    const { rig, hook } = await hooked(5, ["a"]);
    const good = await makeMistake(rig, "a");
    await rig.world.runFor(2 * INTERVAL_MS);
    const { drift } = rig.world.host("a");
    const { client } = rig.replicas.get("a");
    const overtake = beforeCopy(async () => {
      for (let i = 0; i < 120; i++) await client.put("other", "");
    });
    // The clock of revisions stands at 100, so the plan is only just above the cluster.
    rig.world.backupTarget.latencyMs = 0;
    hook.current = (method, name) => {
      drift.jumpWall(Date.UTC(2026, 0) + 1 - drift.wallNow());
      return overtake(method, name);
    };
    await expect(callOn(rig, "a", good)).rejects.toThrow("nothing was changed, because the revisions rise too fast");
    expect([await rig.get("a"), await revisionAt(rig, "a")]).toEqual(["bad", good + 121]);
  });

  test("is not changed by a dry run, by a moment that is out of reach, or by a killed command", async () => {
    const rig = await started(6, ["a"], withBackup());
    const good = await makeMistake(rig, "a");
    expect(await command(rig, good, { dryRun: true })).toMatchObject({ source: { revision: good }, generation: 2 });
    await expect(command(rig, good + 2)).rejects.toThrow("in the future");
    await expect(command(rig, "2999-01-01T00:00:00Z")).rejects.toThrow("in the future");
    await expect(command(rig, "1999-01-01T00:00:00Z")).rejects.toThrow("do not go back that far");
    await expect(command(rig, "yesterday")).rejects.toThrow("neither a revision nor a time");
    void send(rig, good);
    await rig.world.runFor(500);
    rig.world.host("operator").kill("process");
    await rig.world.runFor(30_000);
    expect([await rig.get("a"), generationsOf(rig), backupsOf(rig)[0]!.isSealed]).toEqual(["bad", 1, false]);
  });

  test("without the option backup cannot go back", async () => {
    const rig = await started(7, ["a"], () => WITHOUT_PORT);
    await expect(callOn(rig, "a", 1)).rejects.toThrow("only a cluster with the option backup");
  });

  test("refuses a moment in a corrupt object, and names the state before it", async () => {
    const rig = await started(8, ["a"], withBackup());
    await rig.world.runFor(2 * INTERVAL_MS);
    const good = await makeMistake(rig, "a");
    await rig.world.runFor(2 * INTERVAL_MS);
    const name = nameOf(backupsOf(rig)[0]!);
    corrupt(rig, name);
    await expect(callOn(rig, "a", good + 1)).rejects.toThrow(
      `Corrupt: ${name}. The nearest state before it is \`--to `,
    );
    expect([await rig.get("a"), generationsOf(rig)]).toEqual(["bad", 1]);
  });

  test("goes back although its leader merges the chosen objects while it reads them", async () => {
    const { rig, hook } = await hooked(9, ["a"], 100);
    await rig.world.runFor(1_000);
    const good = await makeMistake(rig, "a");
    const { client } = rig.replicas.get("a");
    let chosen = "";
    hook.current = beforeCopy(async () => {
      chosen = nameOf(backupsOf(rig)[0]!);
      for (let i = 0; i < 40; i++, await sleep(rig.world.clock, 110)) await client.put("other", "");
    });
    await callOn(rig, "a", good);
    expect([await rig.get("a"), rig.world.backupTarget.objects.has(chosen)]).toEqual(["good", false]);
  });

  test("answers before a replica that does not reach it, even if the command pauses", async () => {
    const rig = await started(10, ["a"], withBackup());
    const good = await makeMistake(rig, "a");
    await rig.world.runFor(2 * INTERVAL_MS);
    await rig.start(["x"], WITHOUT_PORT);
    const sent = send(rig, good).catch((error) => error);
    await rig.world.runFor(100);
    rig.world.host("operator").pause();
    await rig.world.runFor(30_000);
    rig.world.host("operator").resume();
    await rig.world.settle(sent, 60_000);
    expect(backupsOf(rig).some(({ generation, isSealed }) => generation === 1 && isSealed)).toBe(true);
  });
});

const timeIn = ({ world }: Rig): string => new Date(world.clock.wallNow()).toISOString();

/** The revisions that a refusal advises. None for a call that has succeeded. */
function choicesIn({ message = "" }: Partial<Error>): number[] {
  return [...message.matchAll(/`--to (\d+)`/g)].map(([, to]) => Number(to));
}

/** Returns the revision, once it is in the target. */
async function backedUp(rig: Rig, value: string): Promise<number> {
  const { revision } = (await rig.put("a", value)).header;
  await rig.world.runFor(2 * INTERVAL_MS);
  return revision;
}

describe("a moment", () => {
  test.each([
    ["a stop", (rig: Rig) => rig.world.settle(rig.replicas.close("a"), 60_000)],
    ["a crash", (rig: Rig) => rig.replicas.kill("a")],
  ])("during an outage of the target and before %s is refused, with the states on both sides", async (_, end) => {
    const rig = await started(50, ["a"], withBackup());
    const before = await backedUp(rig, "before the outage");
    rig.world.backupTarget.fault = "down";
    const { revision: wanted } = (await rig.put("a", "wanted")).header;
    await rig.world.runFor(100);
    const to = timeIn(rig);
    await end(rig);
    await rig.world.runFor(60_000);
    rig.world.backupTarget.fault = undefined;
    await rig.start(["a"]);
    await rig.ready(10_000);
    await rig.world.runFor(2 * INTERVAL_MS);
    await backedUp(rig, "bad");
    expect(choicesIn(await command(rig, to).catch((error) => error))).toEqual([before, wanted]);
    await command(rig, wanted);
    expect(await rig.get("a")).toBe("wanted");
  });

  test("in an idle time is no gap, also across a clean stop", async () => {
    const rig = await started(51, ["a"], withBackup());
    const good = await backedUp(rig, "good");
    const moments = [timeIn(rig)];
    await rig.close("a");
    await rig.world.runFor(3_600_000);
    moments.push(timeIn(rig));
    await rig.start(["a"]);
    await rig.world.runFor(60_000);
    moments.push(timeIn(rig));
    await rig.world.runFor(60_000);
    await backedUp(rig, "bad");
    for (const to of moments) {
      const plan = { source: { revision: good }, mayLose: `all writes after revision ${good}` };
      expect(await callOn(rig, "a", to, { dryRun: true })).toMatchObject(plan);
    }
  });

  test("is refused if the leader has not noticed yet that its last upload is gone", async () => {
    const rig = await started(55, ["a"], withBackup());
    const old = await backedUp(rig, "old");
    await backedUp(rig, "wanted");
    rig.world.backupTarget.objects.delete(nameOf(backupsOf(rig)[0]!));
    expect(choicesIn(await callOn(rig, "a", timeIn(rig)).catch((error) => error))).toEqual([old]);
  });

  test("that a recovery has skipped is refused", async () => {
    const rig = await started(52, ["a"], withBackup());
    const good = await makeMistake(rig, "a");
    const { revision } = await callOn(rig, "a", good);
    await rig.world.runFor(2 * INTERVAL_MS);
    expect(choicesIn(await callOn(rig, "a", good + 100).catch((error) => error))).toEqual([good + 1, revision]);
  });

  test("after the newest backup takes that one without a leader, and says that writes may be missing", async () => {
    const rig = await started(53, ["a"], withBackup());
    const good = await backedUp(rig, "good");
    await rig.put("a", "in no backup");
    const to = timeIn(rig);
    rig.wipe("a");
    await rig.start(["x"]);
    expect(choicesIn(await command(rig, good + 1).catch((error) => error))).toEqual([good]);
    const mayLose = expect.stringContaining("may be missing, because it is after the newest backup");
    expect(await command(rig, to)).toMatchObject({ source: { revision: good }, mayLose });
  });

  test.each([0, 2 * INTERVAL_MS])("is refused if a clock was set back %i ms after the mistake", async (ms) => {
    const rig = await started(54, ["a"], withBackup());
    await rig.world.runFor(2 * INTERVAL_MS);
    // The mistake waits for the interval after this write.
    const { revision: good } = (await rig.put("a", "good")).header;
    await rig.world.runFor(1_000);
    const to = timeIn(rig);
    await rig.world.runFor(1_000);
    await rig.put("a", "bad");
    await rig.world.runFor(ms);
    const { drift } = rig.world.host("a");
    drift.jumpWall(-60_000);
    await rig.world.runFor(2 * INTERVAL_MS);
    const later = await backedUp(rig, "later");
    drift.jumpWall(60_000);
    const error = await callOn(rig, "a", to).catch((error) => error);
    expect([error.message, choicesIn(error)]).toEqual([expect.stringContaining("a clock was wrong"), [good, later]]);
  });
});

describe("with authentication", () => {
  async function withRoot(seed: number) {
    const { rig, hook } = await hooked(seed, ["a"]);
    const { client } = rig.replicas.get("a");
    const good = await makeMistake(rig, "a");
    await rig.world.settle(client.request({ kind: "userAdd", name: "root", password: "password" }));
    await rig.world.settle(client.request({ kind: "userGrantRole", name: "root", role: "root" }));
    await rig.world.runFor(2 * INTERVAL_MS);
    const isEnabled = () => rig.replicas.get("a").autopilot.member!.raftHost.machine.users.isEnabled;
    return { rig, hook, client, good, isEnabled };
  }

  test("a running cluster refuses a moment without it before the seal, until it is disabled", async () => {
    const { rig, client, good, isEnabled } = await withRoot(60);
    await rig.world.settle(client.request({ kind: "authEnable" }));
    const refusal = { outcome: "rejected", message: expect.stringMatching(/auth disable.*only-some-keys/) };
    await expect(command(rig, good)).rejects.toMatchObject(refusal);
    await rig.world.runFor(10_000);
    expect([await rig.get("a"), isEnabled(), generationsOf(rig)]).toEqual(["bad", true, 1]);
    await command(rig, await makeMistake(rig, "a"));
    expect([await rig.get("a"), isEnabled()]).toEqual(["good", true]);
    await rig.world.settle(client.request({ kind: "authDisable" }));
    expect(await command(rig, good)).toMatchObject({ generation: 3 });
  });

  test("a cluster that enables it right before the seal keeps it", async () => {
    const { rig, hook, client, good, isEnabled } = await withRoot(61);
    hook.current = (_, name) => (name === "writable" ? client.request({ kind: "authEnable" }) : undefined);
    await expect(callOn(rig, "a", good)).rejects.toThrow("authentication was off");
    expect([await rig.get("a"), isEnabled()]).toEqual(["bad", true]);
  });
});

describe("the revision that undoes going back", () => {
  test("is in the replica's log before the claim", async () => {
    const rig = await started(70, ["a"], withBackup());
    const good = await makeMistake(rig, "a");
    void call(rig, "a", good);
    await rig.until(() => generationsOf(rig) === 2, 5_000);
    expect(rig.warnings).toEqual([`a: ${GOING_BACK} ${good} ${good + 1}`]);
  });

  test("outlasts the shortest retention for a day, also after a second run", async () => {
    const rig = await started(72, ["a"], withBackup({ keepLast: 1, keepHourly: 0, keepDaily: 0 }));
    const good = await makeMistake(rig, "a");
    for (let run = 0; run < 2; run++) {
      expect(await callOn(rig, "a", good).catch(String)).toMatchObject({ source: { revision: good } });
      await rig.world.runFor(2 * INTERVAL_MS);
    }
    expect(await callOn(rig, "a", good + 1).catch(String)).toMatchObject({ generation: 4 });
    expect(await rig.get("a")).toBe("bad");
    // A write after the generation's first snapshot makes the next one due, a day later.
    await rig.world.runFor(2 * INTERVAL_MS);
    await backedUp(rig, "later");
    rig.world.host("a").drift.jumpWall(25 * 3_600_000);
    await rig.world.runFor(120_000);
    expect(new Set(backupsOf(rig).map(({ generation }) => generation))).toEqual(new Set([4]));
  });

  test("is that from before the first run, also after a restart and after new writes", async () => {
    const rig = await started(71, ["a"], withBackup());
    const good = await makeMistake(rig, "a");
    await callOn(rig, "a", good);
    const second = await callOn(rig, "a", good);
    expect([second.undoRevision, second.earlierUndoRevision]).toEqual([good + 1, undefined]);
    const later = await backedUp(rig, "later");
    await rig.close("a");
    await rig.start(["a"]);
    await rig.ready();
    expect(await callOn(rig, "a", good)).toMatchObject({ undoRevision: later, earlierUndoRevision: good + 1 });
  });
});

describe("an interrupted command", () => {
  const withdrawn = { code: "CANCELLED", outcome: "rejected", message: expect.stringContaining("withdrawn") };

  test.each([0, 500, 1_500])("withdraws its request after %i ms", async (ms) => {
    const rig = await started(80, ["a"], withBackup());
    const good = await makeMistake(rig, "a");
    const sent = send(rig, good, {}, timeoutIn(rig, ms));
    await expect(rig.world.settle(sent, ms + 200)).rejects.toMatchObject(withdrawn);
    await rig.world.runFor(30_000);
    expect([await rig.get("a"), generationsOf(rig)]).toEqual(["bad", 1]);
  });

  test("withdraws a request that the leader has taken", async () => {
    const { rig, hook } = await hooked(81, ["a"]);
    const good = await makeMistake(rig, "a");
    const interrupt = new AbortController();
    hook.current = beforeCopy(() => {
      interrupt.abort();
      return sleep(rig.world.clock, 5_000);
    });
    await expect(command(rig, good, {}, interrupt.signal)).rejects.toMatchObject(withdrawn);
    await rig.world.runFor(30_000);
    expect([await rig.get("a"), generationsOf(rig)]).toEqual(["bad", 1]);
  });

  test("gets the result if it is too late", async () => {
    const rig = await started(82, ["a"], withBackup());
    const good = await makeMistake(rig, "a");
    const interrupt = new AbortController();
    const sent = send(rig, good, {}, interrupt.signal);
    await rig.until(() => generationsOf(rig) === 2, 30_000);
    interrupt.abort();
    expect(await rig.world.settle(sent)).toMatchObject({ undoRevision: good + 1 });
  });

  function timeoutIn({ world }: Rig, ms: number): AbortSignal {
    const interrupt = new AbortController();
    world.clock.after(ms, () => interrupt.abort());
    return interrupt.signal;
  }
});

describe("a fault while a cluster goes back", () => {
  const STEPS: Record<string, (rig: Rig, leader: string) => boolean> = {
    "the seal": ({ replicas }, leader) =>
      replicas.get(leader).autopilot.member?.raftHost.machine.generation.isSealed === true,
    "its upload": (rig) => backupsOf(rig)[0]!.isSealed,
    "the claim": (rig) => generationsOf(rig) === 2,
    "the copy is in place": (rig, leader) => rig.stateOf(leader).role === "joining",
  };

  /** Begins to go back, and returns after this step. */
  async function interrupted(step: string) {
    const rig = await started(20, THREE, withBackup());
    const good = await makeMistake(rig, "a");
    const leader = rig.replicas.leader!;
    const going = call(rig, leader, good).catch((error) => error);
    await rig.until(() => STEPS[step]!(rig, leader), 5_000);
    return { rig, good, leader, going };
  }

  test.each([
    ["the seal", "bad"],
    ["its upload", "bad"],
    ["the claim", undefined],
    ["the copy is in place", "good"],
  ])("a crash of the leader after %s leaves the value %s, and the command can be repeated", async (step, value) => {
    const { rig, good, leader } = await interrupted(step);
    rig.replicas.kill(leader, "power loss");
    await rig.start([leader]);
    if (value === undefined) await rig.until(() => /quorate recover/.test(rig.stateOf(leader).reason ?? ""), 30_000);
    else {
      await rig.ready(20_000);
      expect(await rig.get(leader)).toBe(value);
    }
    await command(rig, good);
    await rig.ready(20_000);
    for (const host of THREE) expect(await rig.get(host)).toBe("good");
    await callOn(rig, "a", good + 1);
    expect([await rig.get("a"), rig.replicas.failures]).toEqual(["bad", []]);
  });

  test("if the target fails after the seal, the cluster goes on unchanged when it returns", async () => {
    const { rig, going } = await interrupted("the seal");
    rig.world.backupTarget.fault = "down";
    expect(await rig.world.settle(going, 60_000)).toMatchObject({ code: "CANCELLED", outcome: "rejected" });
    rig.world.backupTarget.fault = undefined;
    await rig.ready(20_000);
    expect(await rig.get("a")).toBe("bad");
  });

  test("if all replicas close after the seal, the next ones go on unchanged", async () => {
    const { rig, going } = await interrupted("the seal");
    await rig.world.settle(Promise.all(THREE.map((host) => rig.replicas.close(host))), 30_000);
    expect(await going).toMatchObject({ code: "STOPPED", outcome: "rejected" });
    await rig.start(["x"]);
    expect([await rig.get("x"), rig.replicas.failures]).toEqual(["bad", []]);
  });

  test("a leader that loses its quorum changes nothing", async () => {
    const rig = await started(21, THREE, withBackup());
    const good = await makeMistake(rig, "a");
    const [leader, followers] = [rig.replicas.leader!, followersOf(rig)];
    partition(rig, [leader], followers);
    await expect(callOn(rig, leader, good)).rejects.toThrow(/leader has changed|seal has failed/);
    expect([await rig.get(followers[0]!), generationsOf(rig)]).toEqual(["bad", 1]);
  });
});

test("a cluster without its quorum goes back whatever a survivor holds, and begins above its revision", async () => {
  const rig = await started(30, THREE, withBackup());
  const good = await makeMistake(rig, "a");
  await rig.world.runFor(2 * INTERVAL_MS);
  const survivor = rig.replicas.leader!;
  rig.replicas.withoutTarget.add(survivor);
  const { revision } = (await rig.put(survivor, "worse")).header;
  for (const host of followersOf(rig)) rig.wipe(host);
  await rig.world.runFor(5_000);
  rig.replicas.withoutTarget.clear();
  await expect(command(rig, "2999-01-01T00:00:00Z")).rejects.toThrow("in the future");
  // With this clock, only the known revisions count.
  const { drift } = rig.world.host(survivor);
  drift.jumpWall(Date.UTC(2025, 0) - drift.wallNow());
  expect(await command(rig, good)).toMatchObject({ source: { kind: "backup" }, revision: revision + 1e9 });
  expect(await rig.get(survivor)).toBe("good");
});
