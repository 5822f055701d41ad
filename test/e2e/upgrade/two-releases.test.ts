/**
 * A rolling upgrade from the last release, with real processes, under load. In its middle, the cluster of both releases
 * crashes, is recovered by each release, goes back, and stops. Its members must keep equal state hashes throughout.
 * Further upgrades run under the faults of `npm run jepsen`, which checks their histories.
 *
 * @module-tag nightly
 */
import { cpSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { type Client, connect, listBackups, Node, restoreSnapshot, withLock } from "../../../src/index.ts";
import type { RunSummary } from "../../robustness/framework/report.ts";
import { MAIN, quorate, type Running, start } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { freeBlock } from "../../support/ports.ts";
import { lastRelease } from "./last-release.ts";

const NAMES = ["a", "b", "c"];
const POLL = { timeout: 120_000, interval: 200 };
const MINUTES = 60_000;

const releaseDir = temporaryDir(afterAll);
let old: string;
beforeAll(() => {
  old = lastRelease(releaseDir);
}, 10 * MINUTES);

class Cluster {
  readonly dir = temporaryDir();
  readonly target = `file:${this.dir}/target`;
  readonly #port: number;
  readonly #running = new Map<string, Running>();
  /** The keys of all acknowledged writes that no recovery may lose. */
  readonly #acknowledged: string[] = [];
  #writes = 0;

  constructor(port: number) {
    this.#port = port;
  }

  clientUrl = (name: string): string => `ws://127.0.0.1:${this.#port + NAMES.indexOf(name)}`;
  peerUrl = (name: string): string => `ws://127.0.0.1:${this.#port + 3 + NAMES.indexOf(name)}`;

  start(name: string, program: string): void {
    const list = NAMES.map((each) => `${each}=${this.peerUrl(each)}`).join();
    const own = ["--name", name, "--dir", join(this.dir, name), "--listen-client-urls", this.clientUrl(name)];
    const shared = ["--initial-cluster", list, "--autopilot", "--backup-url", this.target, "--backup-interval", "1s"];
    this.#running.set(name, start(["server", ...own, ...shared], { program: [program] }));
  }

  async stop(names: readonly string[], signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    const members = names.map((name) => this.#running.get(name)!);
    for (const member of members) member.kill(signal);
    for (const { code, stderr } of await Promise.all(members.map(({ ended }) => ended)))
      expect(code, stderr).toBe(signal === "SIGTERM" ? 0 : null);
  }

  /** These replicas crash, and come back without their disks. */
  async lose(names: readonly string[], program: string): Promise<void> {
    await this.stop(names, "SIGKILL");
    for (const name of names) {
      rmSync(join(this.dir, name), { recursive: true });
      this.start(name, program);
    }
  }

  /** A new client, so that it belongs to the newest generation. */
  async client(): Promise<Client> {
    let client!: Client;
    const open = async () => (client = await connect({ endpoints: NAMES.map(this.clientUrl), timeoutMs: MINUTES }));
    await expect.poll(open, POLL).toBeDefined();
    return client;
  }

  /** Runs `step` while a client writes plain keys and keys with a `ttl`, and then checks the cluster. */
  async underLoad(step: () => Promise<void>): Promise<void> {
    await using client = await this.client();
    let isOver = false;
    const write = async (): Promise<void> => {
      while (!isOver) {
        const key = `load/${++this.#writes}`;
        await client.put(key, "", this.#writes % 2 === 0 ? { ttl: 3_600 } : {});
        this.#acknowledged.push(key);
        await new Promise((resolve) => setTimeout(resolve, 20));
      }
    };
    await Promise.all([write(), step().finally(() => (isOver = true))]);
    await this.check();
  }

  /** Waits until all three vote and have applied the same entry. */
  async whole(): Promise<void> {
    await using client = await this.client();
    let hashes: string[] = [];
    const isWhole = async (): Promise<boolean> => {
      const all = await Promise.all(NAMES.map((name) => client.status(this.clientUrl(name), { timeoutMs: 5_000 })));
      const { members } = await client.members.list();
      hashes = all.map(({ stateHash }) => stateHash);
      const agree = all.every((each) => !each.isLearner && each.raftAppliedIndex === all[0]!.raftAppliedIndex);
      return (
        agree && members.length === 3 && all.every(({ header }) => members.some(({ id }) => id === header.memberId))
      );
    };
    await expect.poll(isWhole, POLL).toBe(true);
    expect(new Set(hashes).size, hashes.join()).toBe(1);
  }

  /** Also waits until the backups have all writes. */
  async check(): Promise<void> {
    await this.whole();
    await using client = await this.client();
    const current = await this.expectAllWrites(client);
    const newest = async () => Math.max(...(await listBackups(this.target)).map(({ revision }) => revision));
    await expect.poll(newest, POLL).toBeGreaterThanOrEqual(current);
  }

  /** Returns the revision of the store. */
  async expectAllWrites(client: Client): Promise<number> {
    const { kvs, header } = await client.get("load/", { prefix: true, keysOnly: true });
    const found = new Set(kvs.map((kv) => kv.keyText()));
    expect(this.#acknowledged.filter((key) => !found.has(key))).toEqual([]);
    return header.revision;
  }

  async lead(name: string): Promise<void> {
    await using client = await this.client();
    const { header, leader } = await client.status(this.clientUrl(name));
    if (leader !== header.memberId) await client.moveLeader(header.memberId);
  }

  /** Runs `recover` of this program, on that replica. It refuses until the replicas have found each other. */
  async recover(program: string, name: string, ...flags: string[]): Promise<void> {
    const run = () => quorate(["recover", this.peerUrl(name), ...flags], { program: [program] });
    await expect.poll(run, { ...POLL, timeout: 3 * MINUTES }).toMatchObject({ code: 0 });
  }

  get logs(): string {
    return [...this.#running].map(([name, { stderr }]) => `${name}:\n${stderr.slice(-4_000)}`).join("\n");
  }
}

test("a cluster of both releases survives crashes and recoveries, and then completes its upgrade", {
  timeout: 20 * MINUTES,
}, async () => {
  const cluster = new Cluster(await freeBlock(6));
  onTestFinished(({ task }) => void (task.result?.state === "fail" && console.error(cluster.logs)));
  const restart = (name: string, program: string, signal: "SIGTERM" | "SIGKILL") =>
    cluster.underLoad(async () => {
      await cluster.stop([name], signal);
      cluster.start(name, program);
      await using client = await cluster.client();
      await expect.poll(() => client.status(cluster.clientUrl(name)), POLL).toHaveProperty("leader");
    });
  const tokens: number[] = [];
  const takeLock = async (): Promise<void> => {
    await using client = await cluster.client();
    tokens.push(await withLock(client, "lock", ({ fencingToken }) => fencingToken));
  };
  for (const name of NAMES) cluster.start(name, old);
  await cluster.underLoad(takeLock);

  // Each release leads the other, and crashes as the leader.
  await restart("a", MAIN, "SIGTERM");
  for (const [name, program] of [
    ["b", old],
    ["a", MAIN],
  ] as const) {
    await cluster.underLoad(() => cluster.lead(name));
    await restart(name, program, "SIGKILL");
  }

  // This release recovers, and the last one joins.
  await cluster.lose(["b", "c"], old);
  await cluster.recover(MAIN, "a");
  await cluster.underLoad(takeLock);

  // This release goes back, and keeps a lock that is one key.
  await cluster.lead("a");
  {
    await using client = await cluster.client();
    const { revision } = (await client.put("flag", "good")).header;
    await client.put("flag", "mistake");
    const { id } = await client.lease.grant(300);
    await client.put("job", "running", { lease: id });
    await cluster.recover(MAIN, "a", "--to", `${revision}`, "--yes");
    await cluster.check();
    await cluster.lead("b");
    expect([await client.getText("flag"), await client.getText("job")]).toEqual(["good", "running"]);
    expect(await client.lease.keepAliveOnce(id)).toMatchObject({ ttl: 300 });
  }

  // All stop cleanly, and go on from the seal.
  await cluster.stop(NAMES, "SIGTERM");
  for (const name of NAMES) cluster.start(name, name === "a" ? MAIN : old);
  await cluster.underLoad(takeLock);

  // This release recovers one sealed directory. The others have the same state, and join with the last release.
  await cluster.stop(NAMES, "SIGTERM");
  expect(await quorate(["recover", "--data-dir", join(cluster.dir, "a")])).toMatchObject({ code: 0 });
  cluster.start("a", MAIN);
  await takeLock();
  for (const name of ["b", "c"]) cluster.start(name, old);
  await cluster.underLoad(takeLock);

  // The last release recovers a state that this one has written.
  await cluster.lose(["a", "c"], MAIN);
  await cluster.recover(old, "b");
  await cluster.underLoad(takeLock);

  await restart("b", MAIN, "SIGTERM");
  await takeLock();
  expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));
  const restoring = ["snapshot", "restore", cluster.target, "--data-dir", join(cluster.dir, "restored")];
  expect(await quorate(restoring)).toMatchObject({ code: 0 });
});

test.each([
  ["killed", "SIGKILL", true],
  ["sealed", "SIGTERM", true],
  ["sealed, and whose disks are lost", "SIGTERM", false],
] as const)(
  "this release opens the files of a cluster that the last one has left %s",
  { timeout: 10 * MINUTES },
  async (_, signal, keepsDisks) => {
    const cluster = new Cluster(await freeBlock(6));
    onTestFinished(({ task }) => void (task.result?.state === "fail" && console.error(cluster.logs)));
    for (const name of NAMES) cluster.start(name, old);
    await cluster.underLoad(() => cluster.whole());
    await cluster.underLoad(() => cluster.lead("b"));
    {
      await using client = await cluster.client();
      await client.put("renewed", "", { ttl: 3_600 });
      await client.lease.keepAliveOnce((await client.get("renewed")).kvs[0]!.lease);
    }
    const renewedAt = Date.now();
    await cluster.underLoad(() => cluster.whole());
    const [file, copy] = [join(cluster.dir, "old.snap"), join(cluster.dir, "copy")];
    const saving = ["snapshot", "save", file, "--endpoints", cluster.clientUrl("a")];
    expect(await quorate(saving, { program: [old] })).toMatchObject({ code: 0 });
    await cluster.stop(NAMES, signal);

    cpSync(join(cluster.dir, "target"), copy, { recursive: true });
    for (const [i, source] of [file, `file:${copy}`].entries()) {
      const dir = join(cluster.dir, `restored-${i}`);
      await restoreSnapshot({ file: source, dir });
      await using node = await Node.open({ dir });
      await cluster.expectAllWrites(node.client());
    }
    for (const name of NAMES) {
      if (!keepsDisks) rmSync(join(cluster.dir, name), { recursive: true });
      cluster.start(name, MAIN);
    }
    await cluster.underLoad(() => cluster.whole());
    // The key's start is in a record of the last release. Its time has neither stood still nor run ahead.
    await using client = await cluster.client();
    const { ttl } = await client.lease.timeToLive((await client.get("renewed")).kvs[0]!.lease);
    expect(Math.abs(3_600 - ttl - (Date.now() - renewedAt) / 1_000)).toBeLessThan(10);
  },
);

const FAULTS = ["kill", "pause", "partition", "leader isolation", "leadership transfer", "broken connections"];

test.each([
  ["keys, transactions and watches", "linearizability", 3, ["--workload", "mix"], [...FAULTS, "snapshot catch-up"]],
  ["leases", "hash agreement", 3, ["--workload", "leases"], FAULTS],
  ["the autopilot", "linearizability", 4, ["--workload", "kv", "--autopilot"], FAULTS],
])("a rolling upgrade under faults: %s", { timeout: 10 * MINUTES }, async (_, guarantee, nodes, flags, faults) => {
  const own = ["--from", resolve(old, "../../.."), "--nodes", `${nodes}`, "--faults", faults.join(), ...flags];
  const { code, stdout, stderr } = await quorate([...own, "--seconds", "60", "--out", temporaryDir(), "--json"], {
    program: ["test/robustness/jepsen/main.ts"],
  });
  expect(code, stderr).toBe(0);
  const [run] = (JSON.parse(stdout) as { runs: RunSummary[] }).runs;
  expect(run!.verdicts).toHaveProperty([guarantee]);
  expect(run!.rareEvents["status while the builds are mixed"]).toBeGreaterThan(10);
  expect(Object.values(run!.faults)).not.toContain(0);
  expect(run!.operations.ok).toBeGreaterThan(50);
});
