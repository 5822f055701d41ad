/**
 * `quorate recover` through the backup target, and against a live cluster, on virtual time
 * (docs/internals/design/backups.md#recovery).
 */
import { describe, expect, test } from "vitest";
import { BACKUPS, MARKERS } from "../../../src/backup/names.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { silent } from "../../../src/platform/log.ts";
import { requestRecovery } from "../../../src/replica/links.ts";
import { REQUEST, recoverThroughTarget } from "../../../src/replica/recovery/requests.ts";
import { backupsOf, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { outcome as outcomeOf } from "../../support/failure.ts";
import { followersOf, partition, type Rig, setUp, started, THREE } from "../../support/replica-scenario.ts";
import { peerUrlOf, SECRET } from "../../support/simulated-replicas.ts";

type Options = Parameters<typeof recoverThroughTarget>[2];

const WITHOUT_PORT = { listenPeerUrl: undefined, autopilot: {} };
const killAll = ({ replicas }: Rig) => [...replicas.running.keys()].map((host) => replicas.kill(host));
const generationsOf = ({ world }: Rig) =>
  [...world.backupTarget.objects.keys()].filter((name) => name.startsWith(MARKERS)).length;

/** Starts the command on a host of its own. */
function send({ world }: Rig, options: Options = {}, host = "operator") {
  world.host(host).kill("process");
  const process = world.host(host).boot(silent);
  return recoverThroughTarget(process, world.backupTarget.through(process.clock), options);
}
const command = (rig: Rig, options?: Options) => rig.world.settle(send(rig, options), 120_000);
const recoverOn = ({ world, replicas }: Rig, host: string, options: Options = {}) =>
  world.settle(replicas.get(host).autopilot.recover(options), 60_000);

/** A cluster whose value "1" is in the target. */
async function backedUp(seed: number, hosts: readonly string[]): Promise<Rig> {
  const rig = await started(seed, hosts, withBackup());
  await rig.world.runFor(2 * INTERVAL_MS);
  return rig;
}

/** The process of the cluster has died with its disk, and "x" waits. */
async function crashed(seed: number): Promise<Rig> {
  const rig = await backedUp(seed, ["a"]);
  killAll(rig);
  await rig.start(["x"], WITHOUT_PORT);
  return rig;
}

/** Writes each 100 ms, until the host is killed. */
function keepWriting({ world, replicas }: Rig, host: string): void {
  const { client } = replicas.get(host);
  const write = async (): Promise<void> => {
    for (; replicas.running.has(host); await sleep(world.clock, 100)) await client.put("busy", "");
  };
  write().catch(() => {});
}

/** The world's target, with some of its methods replaced. It is cut off like that of "x". */
function targetWith({ world, replicas }: Rig, replace: (inner: BackupTarget) => Partial<BackupTarget>) {
  const inner = world.backupTarget.through(world.clock, () => replicas.withoutTarget.has("x"));
  return { backup: { intervalMs: INTERVAL_MS, target: { ...inner, ...replace(inner) } } };
}

/** Starts "x", whose downloads of a snapshot take 20 s, and the command. Resolves when the first download begins. */
async function slowRecovery(rig: Rig, options?: Options): Promise<{ readonly outcome: Promise<Error> }> {
  let isDownloading = false;
  const get = async (inner: BackupTarget, name: string, signal: AbortSignal) => {
    if (name.endsWith(".snap")) {
      isDownloading = true;
      await sleep(rig.world.clock, 20_000);
    }
    return inner.get(name, signal);
  };
  await rig.start(["x"], { ...WITHOUT_PORT, ...targetWith(rig, (inner) => ({ get: get.bind(null, inner) })) });
  const outcome = send(rig, options).catch((error) => error);
  await rig.until(() => isDownloading, 30_000);
  return { outcome };
}

describe("a request in the target", () => {
  test.each([0, -86_400_000, 86_400_000])("reaches a process without a port (clocks differ by %i ms)", async (ms) => {
    const rig = await crashed(1);
    rig.world.host("operator").drift.jumpWall(ms);
    expect(await command(rig, { dryRun: true })).toMatchObject({ source: { kind: "backup" }, generation: 2 });
    await rig.world.runFor(30_000);
    expect(rig.stateOf("x").reason).toMatch(/recover.*To start empty instead/);
    expect(await command(rig)).toMatchObject({ source: { kind: "backup" }, generation: 2 });
    expect(await rig.get("x")).toBe("1");
    expect(rig.world.backupTarget.objects.has(REQUEST)).toBe(false);
  });

  test("reaches a replica that starts while the command waits", async () => {
    const rig = await backedUp(2, ["a"]);
    killAll(rig);
    const sent = send(rig);
    await rig.world.runFor(40_000);
    await rig.start(["x"]);
    expect(await rig.world.settle(sent)).toMatchObject({ generation: 2 });
  });

  test("is taken although each listing takes seconds", async () => {
    const rig = await backedUp(18, ["a"]);
    killAll(rig);
    const list = (inner: BackupTarget, prefix: string, signal: AbortSignal) =>
      sleep(rig.world.clock, prefix === BACKUPS ? 7_500 : 0).then(() => inner.list(prefix, signal));
    await rig.start(
      ["x"],
      targetWith(rig, (inner) => ({ list: list.bind(null, inner) })),
    );
    expect(await command(rig)).toMatchObject({ generation: 2 });
  });

  test("lets a survivor with newer data win, even one that the empty replicas do not reach", async () => {
    const rig = await backedUp(3, THREE);
    const survivor = rig.replicas.leader!;
    await rig.put(survivor, "2");
    for (const host of followersOf(rig)) rig.wipe(host);
    rig.replicas.withoutTarget.add(survivor);
    await rig.world.runFor(5_000);
    rig.replicas.withoutTarget.clear();
    partition(rig, [survivor], ["x", "y"]);
    await rig.start(["x", "y"]);
    expect(await command(rig, { gone: ["x", "y"] })).toMatchObject({ source: { kind: "replica", name: survivor } });
    expect(await rig.get(survivor)).toBe("2");
  });

  test.each([0, 1_000, 2_000, 3_000, 4_000])(
    "is refused by an idle leader, before a cut-off replica obeys (%i)",
    async (ms) => {
      const rig = await backedUp(4, ["a"]);
      await rig.start(["x"], WITHOUT_PORT);
      await rig.world.runFor(ms);
      await expect(rig.world.settle(send(rig), 7_000)).rejects.toThrow("the cluster has a quorum");
      rig.wipe("a");
      await rig.world.runFor(30_000);
      expect(generationsOf(rig)).toBe(1);
    },
  );

  test("is left alone by a replica with another cluster token", async () => {
    const rig = await crashed(5);
    const sent = send(rig);
    rig.replicas.kill("x");
    await rig.start(["preview"], { ...WITHOUT_PORT, clusterToken: "preview" });
    await rig.world.runFor(30_000);
    await rig.start(["x"], WITHOUT_PORT);
    expect(await rig.world.settle(sent)).toMatchObject({ generation: 2 });
  });

  test("that nobody answers is withdrawn, and never strikes, even if its last puts arrive late", async () => {
    const rig = await backedUp(6, ["a"]);
    const { objects } = rig.world.backupTarget;
    killAll(rig);
    const sent = send(rig).catch((error) => error);
    const copies = [];
    for (let i = 0; i < 10; i++) copies.push(await rig.world.runFor(5_000).then(() => objects.get(REQUEST)!));
    expect(await rig.world.settle(sent, 30_000)).toMatchObject({ code: "TIMEOUT", outcome: "rejected" });
    await rig.start(["x"]);
    for (const copy of copies) await rig.world.runFor(2_000).then(() => objects.set(REQUEST, copy));
    await rig.world.runFor(30_000);
    expect(generationsOf(rig)).toBe(1);
  });

  test("of a killed command never strikes, whatever the clocks say", async () => {
    const rig = await backedUp(7, ["a"]);
    killAll(rig);
    void send(rig);
    await rig.world.runFor(30_000);
    rig.world.host("operator").kill("process");
    await rig.start(["x"]);
    await rig.world.runFor(120_000);
    expect([rig.world.backupTarget.objects.has(REQUEST), generationsOf(rig)]).toEqual([true, 1]);
    expect(await command(rig)).toMatchObject({ generation: 2 });
  });

  test("of a killed command does not strike a replica that has seen it, and has lost the target meanwhile", async () => {
    const rig = await crashed(8);
    void send(rig);
    await rig.world.runFor(5_000);
    rig.replicas.withoutTarget.add("x");
    await rig.world.runFor(20_000);
    rig.world.host("operator").kill("process");
    rig.replicas.withoutTarget.clear();
    await rig.world.runFor(30_000);
    expect(generationsOf(rig)).toBe(1);
  });

  test("is void when another generation has begun and died meanwhile", async () => {
    const rig = await crashed(9);
    await rig.world.runFor(15_000);
    const sent = send(rig).catch((error) => error);
    await rig.world.runFor(200);
    const recovery = rig.replicas.get("x").autopilot.recover({ hasAskedLeader: true });
    recovery.catch(() => {});
    await rig.until(() => generationsOf(rig) === 2, 1_000);
    rig.wipe("x");
    await rig.start(["y"]);
    expect((await rig.world.settle(sent, 30_000)).message).toContain("generation 2 has just begun");
    expect(generationsOf(rig)).toBe(2);
  });

  test("is answered although the responses to the replica's first writes are lost", async () => {
    const rig = await backedUp(10, ["a"]);
    killAll(rig);
    const lost = new Set<string>();
    const loseFirst = async <T>(name: string, call: Promise<T>): Promise<T> => {
      const result = await call;
      if (!name.startsWith("recoveries/") || lost.has(name)) return result;
      lost.add(name);
      throw new Error("connection reset");
    };
    await rig.start(
      ["x"],
      targetWith(rig, (inner) => ({
        create: (name, ...rest) => loseFirst(name, inner.create(name, ...rest)),
        put: (name, ...rest) => loseFirst(name, inner.put(name, ...rest)),
      })),
    );
    expect(await command(rig)).toMatchObject({ generation: 2 });
    expect(lost.size).toBe(2);
  });

  test.each([
    ["is slow", { generation: 2 }],
    ["dies", { code: "TIMEOUT", outcome: "unknown" }],
  ])("waits for as long as the replica that has taken it is alive: it %s", async (what, expected) => {
    const rig = await backedUp(11, ["a"]);
    killAll(rig);
    const delayed = async <T>(name: string, call: () => Promise<T>): Promise<T> =>
      sleep(rig.world.clock, name.startsWith("backups/") ? 25_000 : 0).then(call);
    await rig.start(
      ["x"],
      targetWith(rig, (inner) => ({ get: (name, signal) => delayed(name, () => inner.get(name, signal)) })),
    );
    const sent = send(rig).catch((error) => error);
    await rig.world.runFor(20_000);
    if (what === "dies") {
      rig.replicas.kill("x");
      rig.replicas.withoutTarget.add("x");
    }
    expect(await rig.world.settle(sent, 120_000)).toMatchObject(expected);
  });

  test.each([5_000, 25_000])("never strikes after a pause that begins %i ms into the download", async (ms) => {
    const rig = await backedUp(16, ["a"]);
    killAll(rig);
    const { outcome } = await slowRecovery(rig);
    await rig.world.runFor(ms);
    rig.world.host("x").pause();
    expect(await rig.world.settle(outcome, 60_000)).toMatchObject({ code: "TIMEOUT" });
    rig.world.host("x").resume();
    await rig.world.runFor(60_000);
    expect(generationsOf(rig)).toBe(1);
    expect(await command(rig)).toMatchObject({ generation: 2 });
  });

  test("ends during a long download if its command is killed", async () => {
    const rig = await backedUp(17, ["a"]);
    killAll(rig);
    await slowRecovery(rig);
    rig.world.host("operator").kill("process");
    await rig.world.runFor(90_000);
    expect(generationsOf(rig)).toBe(1);
  });

  test("two at once make one generation", async () => {
    const rig = await crashed(12);
    const first = send(rig);
    first.catch(() => {});
    await rig.world.runFor(3_500);
    const results = await rig.world.settle(Promise.allSettled([first, send(rig, {}, "colleague")]), 60_000);
    expect(results).toMatchObject([
      { reason: { message: expect.stringContaining("another recovery") } },
      { value: { generation: 2 } },
    ]);
  });

  test.each(["", "null", '{"id":"../generations/2","generation":1,"ageMs":0}', "x".repeat(2 << 20)])(
    "that is malformed changes nothing (%#)",
    async (text) => {
      const rig = await backedUp(13, ["a"]);
      const { objects } = rig.world.backupTarget;
      objects.set(REQUEST, [encodeUtf8(text)]);
      const names = [...objects.keys()];
      await rig.world.runFor(12_000);
      expect([[...objects.keys()], rig.warnings]).toEqual([names, []]);
      await expect(command(rig)).rejects.toThrow("the cluster has a quorum");
    },
  );

  test("is not left in an empty target, which is a wrong URL", async () => {
    const rig = setUp(14);
    await expect(command(rig)).rejects.toThrow("the backup target is empty");
    expect(rig.world.backupTarget.objects.size).toBe(0);
  });

  test.each([false, true])(
    "leaves an idle cluster at two requests each five seconds, and three each minute (abandoned: %s)",
    async (isAbandoned) => {
      const rig = setUp(15, withBackup());
      let requests = 0;
      const counted = <T>(call: Promise<T>): Promise<T> => call.finally(() => requests++);
      const { target } = targetWith(rig, (inner) => ({
        get: (...args) => counted(inner.get(...args)),
        list: (...args) => counted(inner.list(...args)),
      })).backup;
      await rig.start(["a", "b"], { backup: { target } });
      const request = { id: "0".repeat(16), generation: 1, ageMs: 0, options: { to: "1" } };
      if (isAbandoned) rig.world.backupTarget.objects.set(REQUEST, [encodeUtf8(JSON.stringify(request))]);
      await rig.world.runFor(20_000);
      requests = 0;
      await rig.world.runFor(120_000);
      expect(requests).toBeLessThanOrEqual(2 * (2 * 12 + 3));
    },
  );
});

describe("the question for a leader after a download of 40 s", () => {
  async function downloading(ms: number) {
    const rig = await backedUp(30, ["a"]);
    killAll(rig);
    const { outcome } = await slowRecovery(rig);
    await rig.world.runFor(ms);
    return { rig, outcome };
  }

  test.each([35_000, 41_300, 45_000])("outlasts a dry run that begins after %i ms", async (ms) => {
    const { rig, outcome } = await downloading(ms);
    const dryRun = send(rig, { dryRun: true }, "colleague").catch((error) => error);
    expect(await rig.world.settle(outcome, 25_000)).toMatchObject({ generation: 2 });
    expect((await rig.world.settle(dryRun)).message).toContain("the cluster has a quorum");
  });

  test("finds a leader that has answered another request first", async () => {
    const { rig, outcome } = await downloading(39_000);
    send(rig, { dryRun: true }, "colleague").catch(() => {});
    await rig.world.runFor(5_000);
    await rig.start(["a"]);
    expect((await rig.world.settle(outcome, 30_000)).message).toContain("the cluster has a quorum again");
  });

  test("does not displace the command that follows an interrupted one", async () => {
    const { rig } = await downloading(25_000);
    // The first recovery gives up during its question, because its command has gone.
    expect(await command(rig)).toMatchObject({ generation: 2 });
    expect([await rig.get("x"), generationsOf(rig)]).toEqual(["1", 2]);
  });

  test("does not wait for the request of a killed command", async () => {
    const { rig, outcome } = await downloading(10_000);
    void send(rig, {}, "colleague");
    await rig.world.runFor(20_000);
    rig.world.host("colleague").kill("process");
    expect(await rig.world.settle(outcome, 40_000)).toMatchObject({ generation: 2 });
  });

  test.each([
    [1_200, { generation: 2 }],
    [8_000, { code: "UNAVAILABLE", outcome: "rejected" }],
  ])("is retried while the target is down for %i ms", async (ms, expected) => {
    const { rig, outcome } = await downloading(43_000);
    rig.replicas.withoutTarget.add("x");
    await rig.world.runFor(ms);
    rig.replicas.withoutTarget.clear();
    expect(await rig.world.settle(outcome, 60_000)).toMatchObject(expected);
  });
});

test.each([0, 2, 5_000, 10_030])("a call rejects with STOPPED if its replica closes after %i ms", async (ms) => {
  const rig = await crashed(40);
  await rig.world.runFor(5_000);
  const outcome = rig.replicas
    .get("x")
    .autopilot.recover({})
    .catch((error) => error);
  await rig.world.runFor(ms);
  await rig.close("x");
  expect([await rig.world.settle(outcome), generationsOf(rig)]).toMatchObject([
    { code: "STOPPED", outcome: "rejected" },
    1,
  ]);
});

describe("a cluster that a replica does not reach", () => {
  const WAYS = {
    "node.recover()": (rig: Rig, options: Options) => rig.replicas.get("x").autopilot.recover(options),
    "the peer address": ({ world }: Rig, options: Options) =>
      requestRecovery({ ...world.host("operator").boot(silent), secret: SECRET }, peerUrlOf("x"), options),
  };

  describe.each(Object.entries(WAYS))("is asked for its leader before a recovery through %s", (_, recover) => {
    async function idle(): Promise<Rig> {
      const rig = await backedUp(41, ["a"]);
      partition(rig, ["a"], ["x"]);
      await rig.start(["x"]);
      await rig.world.runFor(30_000);
      return rig;
    }

    test.each([{}, { to: "2" }])("although it is idle (%j)", async (options) => {
      const rig = await idle();
      await expect(rig.world.settle(recover(rig, { ...options, gone: ["a"] }), 60_000)).rejects.toThrow(
        "the cluster has a quorum",
      );
      expect(generationsOf(rig)).toBe(1);
    });

    test("which fails if the target takes no question", async () => {
      const rig = await idle();
      rig.world.backupTarget.fault = "full";
      await expect(rig.world.settle(recover(rig, { dryRun: true, gone: ["a"] }), 60_000)).rejects.toMatchObject({
        code: "UNAVAILABLE",
      });
    });
  });

  test("is asked for its leader although somebody has just emptied the target", async () => {
    const rig = await backedUp(42, THREE);
    const cutOff = followersOf(rig)[0]!;
    partition(
      rig,
      [cutOff],
      THREE.filter((host) => host !== cutOff),
    );
    await rig.world.runFor(15_000);
    rig.world.backupTarget.objects.clear();
    await expect(recoverOn(rig, cutOff, { gone: THREE })).rejects.toThrow("the cluster has a quorum");
  });
  test.each([0, 30_000])("is alive while its uploads arrive: no advice, and no recovery after %i ms", async (ms) => {
    const rig = await backedUp(20, ["a"]);
    keepWriting(rig, "a");
    await rig.start(["x"], WITHOUT_PORT);
    const advises = () => /recover/.test(rig.stateOf("x").reason!);
    expect(await rig.world.until(advises, ms)).toBe(false);
    await expect(recoverOn(rig, "x")).rejects.toThrow("the cluster has a quorum");
    await rig.until(() => rig.stateOf("x").reason!.includes("still runs, and uploads"), 2 * INTERVAL_MS);
    rig.replicas.kill("a");
    expect(await recoverOn(rig, "x")).toMatchObject({ generation: 2 });
  });

  test("is alive for its own minority too, which advises a recovery only when the uploads have ended", async () => {
    const rig = await backedUp(21, THREE);
    const [cutOff, other] = followersOf(rig) as [string, string];
    const leader = rig.replicas.leader!;
    keepWriting(rig, leader);
    partition(rig, [cutOff], [leader, other]);
    const advises = () => /recover/.test(rig.stateOf(cutOff).reason ?? "");
    expect(await rig.world.until(advises, 40_000)).toBe(false);
    expect(rig.stateOf(cutOff).reason).toContain("look for a network partition");
    for (const host of [leader, other]) rig.wipe(host);
    await rig.until(advises, 20_000);
  });

  test("is alive while its uploads arrive, even if its leader misses the request", async () => {
    const rig = setUp(22, withBackup());
    await rig.start(
      ["a"],
      targetWith(rig, (inner) => ({
        get: async (name, signal) => (name === REQUEST ? undefined : inner.get(name, signal)),
      })),
    );
    await rig.ready();
    keepWriting(rig, "a");
    await rig.start(["x"], WITHOUT_PORT);
    await expect(command(rig)).rejects.toThrow("it still uploads backups");
    await expect(recoverOn(rig, "x")).rejects.toThrow("it still uploads backups");
  });

  describe("with a long interval, whose leader misses the request", () => {
    const intervalMs = 60_000;

    /** "x" has just seen an upload. */
    async function afterUpload(): Promise<Rig> {
      const rig = setUp(28, withBackup({ intervalMs }));
      const { backup } = targetWith(rig, (inner) => ({
        get: async (name, signal) => (name === REQUEST ? undefined : inner.get(name, signal)),
      }));
      await rig.start(["a"], { backup: { ...backup, intervalMs } });
      await rig.ready();
      rig.world.clock.every(2_000, () => void (rig.replicas.running.has("a") && outcomeOf(put(rig))));
      await rig.world.runFor(5_000);
      await rig.start(["x"], WITHOUT_PORT);
      await rig.until(() => rig.stateOf("x").reason!.includes("still runs, and uploads"), 2 * intervalMs);
      return rig;
    }
    const put = ({ replicas }: Rig) => replicas.get("a").client.put("busy", "");

    test.for([0, 30_000, 49_000, 55_000])("is alive %i ms after an upload", async (ms) => {
      const rig = await afterUpload();
      await rig.world.runFor(ms);
      const recovery = rig.replicas.get("x").autopilot.recover({});
      await expect(rig.world.settle(recovery, 2 * intervalMs)).rejects.toThrow("it still uploads backups");
      expect(generationsOf(rig)).toBe(1);
    });

    test("is alive for a follower behind a partition, although its log has the last upload", async () => {
      const rig = setUp(21, withBackup());
      let leader: string | undefined;
      const startOn = (host: string) => {
        const { backup } = targetWith(rig, (inner) => ({
          get: async (name, signal) => (name === REQUEST && host === leader ? undefined : inner.get(name, signal)),
        }));
        return rig.replicas.start(host, { backup: { ...backup, intervalMs } });
      };
      await rig.world.settle(Promise.all(THREE.map(startOn)));
      await rig.world.runFor(10_000);
      leader = rig.replicas.leader!;
      const [cutOff, other] = followersOf(rig) as [string, string];
      const { revision } = (await rig.put(leader, "before")).header;
      await rig.world.runFor(200);
      partition(rig, [cutOff], [leader, other]);
      await rig.until(() => backupsOf(rig)[0]!.revision >= revision, intervalMs);
      await rig.put(leader, "after");
      const recovery = rig.replicas.get(cutOff).autopilot.recover({ gone: THREE });
      await expect(rig.world.settle(recovery, 2 * intervalMs)).rejects.toThrow("it still uploads backups");
    });

    test("is recovered once its next upload is overdue, and the log says so", async () => {
      const rig = await afterUpload();
      rig.replicas.kill("a");
      const begun = rig.world.clock.now();
      expect(await command(rig)).toMatchObject({ generation: 2 });
      expect((rig.world.clock.now() - begun) / intervalMs).toBeCloseTo(1.5, 1);
      expect(rig.warnings).toContainEqual(expect.stringContaining("waits until the next upload is overdue"));
    });

    test("is asked for its leader at the end of that wait", async () => {
      const rig = await afterUpload();
      rig.replicas.kill("a");
      const recovery = command(rig).then(String, String);
      rig.world.clock.after(intervalMs, () => void rig.replicas.start("a"));
      expect(await recovery).toMatch(/the cluster has a quorum|it still uploads backups/);
    });

    test("is not recovered later if the command is killed during that wait", async () => {
      const rig = await afterUpload();
      rig.replicas.kill("a");
      void send(rig);
      await rig.world.runFor(20_000);
      rig.world.host("operator").kill("process");
      await rig.world.runFor(2 * intervalMs);
      expect(generationsOf(rig)).toBe(1);
    });

    test("is recovered without that wait by a replica that has seen no upload", async () => {
      const rig = await afterUpload();
      killAll(rig);
      await rig.start(["y"], WITHOUT_PORT);
      const begun = rig.world.clock.now();
      await recoverOn(rig, "y");
      expect(rig.world.clock.now() - begun).toBeLessThan(12_000);
    });
  });

  test.each([5_000, 25_000])("is alive if it uploads again %i ms into the recovery's download", async (ms) => {
    const rig = await backedUp(24, ["a"]);
    rig.replicas.kill("a");
    const { outcome } = await slowRecovery(rig);
    await rig.world.runFor(ms);
    await rig.start(["a"]);
    keepWriting(rig, "a");
    expect((await rig.world.settle(outcome, 60_000)).message).toContain("the cluster uploads backups again");
    expect(generationsOf(rig)).toBe(1);
  });

  test.each([
    ["is idle", {}],
    ["stops cleanly", {}],
    ["is idle", { to: "2" }],
  ])("keeps one write from early in the recovery's download, and then %s (%j)", async (then, options) => {
    const rig = await backedUp(25, ["a"]);
    rig.replicas.kill("a");
    const { outcome } = await slowRecovery(rig, options);
    await rig.start(["a"]);
    await rig.put("a", "2");
    if (then === "stops cleanly") await rig.close("a");
    expect(await rig.world.settle(outcome, 60_000)).toMatchObject({ outcome: "rejected" });
    await rig.world.runFor(60_000);
    expect(await rig.get(then === "is idle" ? "a" : "x")).toBe("2");
  });

  test.each([{}, { to: "2" }])(
    "is alive if it returns during the download, and uploads nothing (%j)",
    async (options) => {
      const rig = await backedUp(27, ["a"]);
      rig.replicas.kill("a");
      const { outcome } = await slowRecovery(rig, options);
      await rig.start(["a"]);
      expect(await rig.world.settle(outcome, 60_000)).toMatchObject({
        outcome: "rejected",
        message: expect.stringContaining("the cluster has a quorum again"),
      });
      await rig.put("a", "2");
      expect(generationsOf(rig)).toBe(1);
    },
  );

  // A seal is no sign of life, so only the founder's last listing notices that write.
  test.each(["crash", "seal"])("keeps a write from right before the claim, after a %s", async (end) => {
    const rig = await crashed(26);
    const { disk } = rig.world.host("x");
    let isStalled = false;
    disk.onStep = (_, path) => {
      if (isStalled || !path.includes("claim")) return;
      isStalled = true;
      disk.stall(true);
    };
    const outcome = send(rig).catch((error) => error);
    await rig.until(() => isStalled, 30_000);
    await rig.start(["a"]);
    await rig.put("a", "2");
    if (end === "seal") await rig.close("a");
    else {
      await rig.world.runFor(30_000);
      rig.replicas.kill("a");
    }
    disk.stall(false);
    expect((await rig.world.settle(outcome)).message).toContain("the cluster uploads backups again");
    expect(generationsOf(rig)).toBe(1);
  });

  test.each([0, 60_000])("is asked if it has uploaded nothing since a restart %i ms ago", async (ms) => {
    const rig = await backedUp(23, ["a"]);
    await rig.close("a");
    await rig.start(["a"]);
    await rig.ready();
    await rig.world.runFor(ms);
    await rig.start(["x"], WITHOUT_PORT);
    await expect(recoverOn(rig, "x")).rejects.toThrow("the cluster has a quorum");
    rig.wipe("a");
    expect(await recoverOn(rig, "x")).toMatchObject({ generation: 3 });
  });
});
