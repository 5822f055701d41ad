/**
 * Random sequences of loads, crashes, deploys, slow readers of snapshots and network faults, on machines with small and unequal
 * memory limits and volumes (docs/internals/design/memory.md#quotas). Only live data can fill the store. A full store
 * warns first, rejects writes, keeps its processes alive, starts again on the same machines, and heals when keys are
 * deleted. Under steady writes, each backup and each join ends.
 */
import { expect, test } from "vitest";
import { BACKUPS } from "../../../src/backup/names.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { randomInt } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { quotasOf } from "../../../src/platform/limits.ts";
import { QUOTA_NEAR } from "../../../src/platform/log.ts";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { budget } from "../../support/budget.ts";
import { partition, type Rig, setUp } from "../../support/replica-scenario.ts";

const MIB = 1 << 20;
/** The quotas of these are 4, 6, about 8 and 16 MiB. */
const MEMORY_LIMITS = [112 * MIB, 120 * MIB, 128 * MIB, 160 * MIB];
const VOLUMES = [24 * MIB, 36 * MIB, 48 * MIB, 96 * MIB];
const WRITE_BYTES = 64 << 10;
/** A member looks at its quotas once a second. At this pace, it looks between the warning and the limit. */
const PAUSE_MS = 200;
const LIMIT_MS = 60_000;
const STEPS = ["overwrite", "fill", "delete", "crash", "crash of all", "restart", "deploy", "deploy"] as const;
/** These run under steady writes. That is costly, so a run has half of them. */
const SLOW_STEPS = ["slow client", "slow backup", "slow join", "partition"] as const;
/** About 1 MB a second. */
const STEADY_PAUSE_MS = 50;
const STEADY_LIMIT_MS = 300_000;
const WRITE_ERRORS = ["NO_SPACE", "DEADLINE_EXCEEDED", "TIMEOUT", "NO_LEADER", "UNAVAILABLE"] as const;

type Step = (typeof STEPS)[number] | (typeof SLOW_STEPS)[number];

class Run {
  readonly #rig: Rig;
  readonly #random: () => number;
  /** The acknowledged keys that are not deleted. Each takes `WRITE_BYTES`. */
  readonly #live = new Set<string>();
  #hosts = 0;
  #keys = 0;

  constructor(seed: number) {
    this.#rig = setUp(seed, withBackup());
    this.#random = this.#rig.world.random("steps");
  }

  async run(steps: number, slowSteps: readonly Step[]): Promise<void> {
    const { world, replicas } = this.#rig;
    await this.#rig.start(Array.from({ length: randomInt(this.#random, 3, 4) }, () => this.#newHost()));
    await this.#rig.until(() => replicas.areReady && replicas.voters.length === 3, LIMIT_MS);
    const timer = world.clock.every(100, () => this.#checkMemory());
    const drawn: Step[] = Array.from({ length: steps }, () => this.#pick(STEPS));
    // Each run has these steps somewhere, and heals at its end.
    for (const step of ["fill", ...slowSteps] as const) drawn.splice(randomInt(this.#random, 0, drawn.length), 0, step);
    for (const step of [...drawn, "delete"] as const) {
      await this.#steps[step]();
      await this.#rig.until(() => replicas.areReady && replicas.voters.length === 3, LIMIT_MS);
      expect(replicas.failures, `after "${step}"`).toEqual([]);
      const { count } = await world.settle(this.#client.get("live/", { prefix: true, countOnly: true }));
      expect(count, `after "${step}"`).toBe(this.#live.size);
    }
    timer.cancel();
  }

  readonly #steps: Readonly<Record<Step, () => Promise<void>>> = {
    // More history than a quota has room for.
    overwrite: async () => {
      if (this.#liveShare > 0.6) await this.#steps.delete();
      const isInKey = this.#random() < 0.5;
      const pauseMs = this.#pick([0, PAUSE_MS]);
      for (let bytes = 0; bytes < 1.5 * this.#smallest(); bytes += WRITE_BYTES) {
        const key = isInKey ? `passing/${this.#keys++}`.padEnd(WRITE_BYTES, "k") : "passing/";
        expect(await this.#put(key, pauseMs), "only live data fills the store").toBe(true);
        await this.#rig.world.settle(this.#client.delete(key));
      }
    },
    fill: async () => {
      const isInKey = this.#random() < 0.5;
      for (;;) {
        const key = `live/${this.#keys++}`.padEnd(isInKey ? WRITE_BYTES : 0, "k");
        if (!(await this.#put(key, PAUSE_MS))) break;
        this.#live.add(key);
        expect(this.#live.size * WRITE_BYTES, "a full store rejects writes").toBeLessThan(
          1.1 * this.#smallest("diskBytes"),
        );
      }
      expect(this.#liveShare, "only live data fills the store").toBeGreaterThan(0.7);
      expect(this.#rig.warnings.join(), "a full store warns first").toContain(QUOTA_NEAR);
    },
    delete: async () => {
      const keys = [...this.#live];
      while (this.#liveShare > 0.5) {
        const [key] = keys.splice(randomInt(this.#random, 0, keys.length - 1), 1);
        await this.#rig.world.settle(this.#client.delete(key!));
        this.#live.delete(key!);
      }
      // Each member clears its own alarm, and a follower may lag.
      await this.#rig.world.runFor(1_000);
      expect(await this.#put("passing/", 0), "the store heals when keys are deleted").toBe(true);
      await this.#rig.world.settle(this.#client.delete("passing/"));
    },
    crash: () => this.#crash([this.#pick(this.#running)]),
    "crash of all": () => this.#crash(this.#running),
    restart: async () => {
      const { world, replicas } = this.#rig;
      const hosts = this.#running;
      await world.settle(Promise.all(hosts.map((host) => replicas.close(host))), LIMIT_MS);
      await this.#rig.start(hosts);
    },
    // A platform stops an old replica only for a new one that is ready.
    deploy: async () => {
      const { world, replicas, stateOf } = this.#rig;
      const old = this.#pick(this.#running);
      const isEqual = this.#random() < 0.5;
      const host = this.#newHost(isEqual ? old : undefined);
      await this.#rig.start([host]);
      const isRefused = (): boolean => !isEqual && stateOf(host).reason?.includes("too small") === true;
      await this.#rig.until(() => stateOf(host).isReady || isRefused(), LIMIT_MS);
      await world.settle(replicas.close(isRefused() ? host : old), LIMIT_MS);
    },
    "slow client": async () => {
      await this.#halfFill();
      const { clock } = this.#rig.world;
      const read = async (): Promise<void> => {
        for await (const _ of this.#client.snapshot()) await sleep(clock, 2_000);
      };
      let end: { readonly error: unknown } | undefined;
      read().then(
        () => (end = { error: undefined }),
        (error: unknown) => (end = { error }),
      );
      await this.#writeUntil("the client's snapshot", this.#running, () => end !== undefined);
      if (end?.error !== undefined) expect(String(end.error)).toContain("must free the space");
    },
    "slow backup": async () => {
      await this.#halfFill();
      const { world, replicas } = this.#rig;
      const { objects } = world.backupTarget;
      const { snapshotUploads } = replicas;
      replicas.snapshotChunkMs = this.#pick([200, 1_000]);
      // The leader's next check of the target then begins a snapshot.
      for (const name of objects.keys()) if (name.startsWith(BACKUPS)) objects.delete(name);
      const isUploaded = (): boolean => backupsOf(this.#rig).some(({ log }) => log === undefined);
      await this.#rig.until(() => replicas.snapshotUploads > snapshotUploads || isUploaded(), 2 * LIMIT_MS);
      const heal = this.#disturb(this.#pick(this.#running), this.#pick([0, 20]));
      await this.#writeUntil("the backup", this.#running, isUploaded);
      heal();
      replicas.snapshotChunkMs = 0;
    },
    // A voter is lost with its disk, and its successor is far away.
    "slow join": async () => {
      await this.#halfFill();
      const { replicas, stateOf } = this.#rig;
      const lost = this.#pick(replicas.voters);
      replicas.kill(lost);
      const others = this.#running;
      const host = this.#newHost(lost);
      const heal = this.#disturb(host, this.#pick([100, 300]));
      await this.#rig.start([host]);
      const hasJoined = (): boolean =>
        stateOf(host).isReady && replicas.voters.length === 3 && !replicas.voters.includes(lost);
      await this.#writeUntil("the join", others, hasJoined);
      heal();
    },
    // The replica then needs a snapshot, or has been replaced.
    partition: async () => {
      await this.#halfFill();
      const { world, replicas } = this.#rig;
      const away = this.#pick(this.#running);
      const others = this.#running.filter((host) => host !== away);
      const heal = partition(this.#rig, [away], others);
      const healsAt = world.clock.now() + this.#pick([2_000, 15_000]);
      await this.#writeUntil("the partition", others, () => world.clock.now() >= healsAt);
      heal();
      const revisionOf = (host: string) => replicas.get(host).autopilot.member?.raftHost.machine.revision;
      const missed = Math.max(...others.map((host) => revisionOf(host) ?? 0));
      await this.#writeUntil("the catch-up", others, () => replicas.areReady && (revisionOf(away) ?? missed) >= missed);
    },
  };

  /** So that a snapshot takes a while, and history has room. */
  async #halfFill(): Promise<void> {
    await this.#steps.delete();
    while (this.#liveShare < 0.4) {
      const key = `live/${this.#keys++}`;
      expect(await this.#put(key, 0), "only live data fills the store").toBe(true);
      this.#live.add(key);
    }
  }

  /** Delays, duplicates, reorders and loses the frames between one host and the others. Returns a function that ends it. */
  #disturb(host: string, delayMs: number): () => void {
    const { network } = this.#rig.world;
    const others = this.#running.filter((other) => other !== host);
    const set = (ms: number, chance: number): void => {
      for (const [from, to] of others.flatMap((other) => [[host, other] as const, [other, host] as const])) {
        network.delay(from, to, ms);
        network.duplicate(from, to, chance);
        network.reorder(from, to, chance);
        network.loss(from, to, chance);
      }
    };
    set(delayMs, this.#pick([0, 0.002]));
    return () => set(0, 0);
  }

  /** Overwrites one key through these hosts. A write may be rejected or time out, but afterwards writes must succeed. */
  async #writeUntil(what: string, hosts: readonly string[], hasEnded: () => boolean): Promise<void> {
    const { world, replicas } = this.#rig;
    const write = async (): Promise<boolean> => {
      await world.runFor(STEADY_PAUSE_MS);
      expect(replicas.failures, `during ${what}`).toEqual([]);
      const put = replicas.get(this.#pick(hosts)).client.put("passing/", new Uint8Array(WRITE_BYTES));
      const error = await world.settle(put, LIMIT_MS).then(
        () => undefined,
        (thrown: unknown) => thrown,
      );
      if (error !== undefined && !WRITE_ERRORS.some((code) => StoreError.is(error, code))) throw error;
      // An application backs off.
      if (error !== undefined) await world.runFor(PAUSE_MS);
      return error === undefined;
    };
    const deadline = world.clock.now() + STEADY_LIMIT_MS;
    while (!hasEnded()) {
      if (world.clock.now() > deadline) expect.fail(`${what} has not ended`);
      await write();
    }
    while (!(await write())) if (world.clock.now() > deadline) expect.fail(`writes still fail after ${what}`);
  }

  async #crash(hosts: readonly string[]): Promise<void> {
    for (const host of hosts) this.#rig.replicas.kill(host, this.#pick(["process", "power loss"] as const));
    await this.#rig.world.runFor(this.#pick([0, 1_000]));
    await this.#rig.start(hosts);
  }

  /** Returns false for `NO_SPACE`. */
  async #put(key: string, pauseMs: number): Promise<boolean> {
    const { world } = this.#rig;
    await world.runFor(pauseMs);
    try {
      await world.settle(this.#client.put(key, new Uint8Array(WRITE_BYTES - key.length)), LIMIT_MS);
      return true;
    } catch (error) {
      if (StoreError.is(error, "NO_SPACE")) return false;
      throw error;
    }
  }

  /** The simulator enforces no memory limit. The rest of a process leaves room for twice the quota. */
  #checkMemory(): void {
    for (const [host, { autopilot }] of this.#rig.replicas.running) {
      const indexBytes = autopilot.member?.raftHost.machine.store.indexBytes ?? 0;
      const { memoryBytes } = quotasOf(this.#rig.world.host(host), 0);
      if (indexBytes > 2 * memoryBytes) this.#rig.replicas.failures.push(`${host} is out of memory`);
    }
  }

  /** Returns a new machine, with random limits or with those of another one. */
  #newHost(like?: string): string {
    const { world } = this.#rig;
    const host = world.host(`r${++this.#hosts}`);
    host.memoryLimitBytes = like === undefined ? this.#pick(MEMORY_LIMITS) : world.host(like).memoryLimitBytes;
    host.volumeBytes = like === undefined ? this.#pick(VOLUMES) : world.host(like).volumeBytes;
    return host.name;
  }

  /** The smallest quota of a running replica, in bytes. */
  #smallest(only?: "diskBytes"): number {
    const quotas = this.#running.map((host) => quotasOf(this.#rig.world.host(host), 0));
    return Math.min(...quotas.flatMap(({ diskBytes, memoryBytes }) => (only ? diskBytes : [diskBytes, memoryBytes])));
  }

  get #liveShare(): number {
    return (this.#live.size * WRITE_BYTES) / this.#smallest();
  }

  get #running(): readonly string[] {
    return [...this.#rig.replicas.running.keys()];
  }

  get #client(): Client {
    return this.#rig.replicas.get(this.#pick(this.#running)).client;
  }

  #pick<T>(items: readonly T[]): T {
    return items[randomInt(this.#random, 0, items.length - 1)]!;
  }
}

test.for(Array.from({ length: budget(1, 40) }, (_, i) => i + 1))(
  "the store never takes a small machine down (seed %i)",
  (seed) =>
    new Run(seed).run(
      6,
      SLOW_STEPS.filter((_, i) => i % 2 === seed % 2),
    ),
);
