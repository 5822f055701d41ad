/**
 * Long leases over two virtual days, with deploys, crashes and a recovery (docs/internals/design/locks.md#lease-clock).
 *
 * @module-tag nightly
 */
import { expect, test } from "vitest";
import type { LeaseId } from "../../../src/base/ids.ts";
import { randomInt } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import { CHECKPOINT_INTERVAL_MS } from "../../../src/lease/expiry.ts";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { type Rig, setUp, THREE } from "../../support/replica-scenario.ts";

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const LIMIT_MS = 120_000;
const POLL_MS = 2_000;
/** For the rounding of checkpoints, and for a revoke to be applied. */
const SLACK_MS = 3_000;
/** In seconds. */
const TTLS = [240, 480, 660, 3_600, 6 * 3_600, 86_400];

interface Tracked {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** The lease must live until `earliest`, and be gone at `latest`. */
  earliest: number;
  latest: number;
  isRenewable: boolean;
}

class Leases {
  readonly seen = { expired: 0, renewed: 0, daysExpired: 0 };
  readonly #rig: Rig;
  readonly #live = new Set<Tracked>();

  constructor(rig: Rig) {
    this.#rig = rig;
  }

  get #now(): number {
    return this.#rig.world.clock.now();
  }

  get #client(): Client {
    return this.#rig.replicas.get("a").client;
  }

  async grant(ttl: number): Promise<void> {
    const ttlMs = 1_000 * ttl;
    const earliest = this.#now + ttlMs;
    const { id } = await this.#rig.world.settle(this.#client.lease.grant(ttl), LIMIT_MS);
    this.#live.add({ id, ttlMs, earliest, latest: this.#now + ttlMs + SLACK_MS, isRenewable: true });
  }

  async renewOne(random: () => number): Promise<void> {
    const safe = [...this.#live].filter((lease) => lease.isRenewable && lease.earliest > this.#now + MINUTE_MS);
    const lease = safe[Math.floor(random() * safe.length)];
    if (lease === undefined) return;
    lease.earliest = this.#now + lease.ttlMs;
    await this.#rig.world.settle(this.#client.lease.keepAliveOnce(lease.id), LIMIT_MS);
    lease.latest = this.#now + lease.ttlMs + SLACK_MS;
    this.seen.renewed += 1;
  }

  async runFor(ms: number): Promise<void> {
    const { world, replicas } = this.#rig;
    for (const end = this.#now + ms; this.#now < end;) {
      await world.runFor(POLL_MS);
      const { lessor } = replicas.get(replicas.leader!).autopilot.member!.raftHost.machine;
      for (const lease of this.#live) {
        const lives = lessor.lookup(lease.id) !== undefined;
        if (lives && this.#now > lease.latest) expect.fail(`a lease of ${lease.ttlMs} ms is late`);
        if (lives) continue;
        if (this.#now < lease.earliest)
          expect.fail(`a lease of ${lease.ttlMs} ms is ${lease.earliest - this.#now} ms early`);
        this.#live.delete(lease);
        this.seen.expired += 1;
        if (lease.ttlMs === 24 * HOUR_MS) this.seen.daysExpired += 1;
      }
    }
  }

  /** The elections may lose the time since the lease clock last advanced. A lease in its last ten minutes may get them again. */
  async disrupt(event: (rig: Rig) => Promise<unknown>): Promise<void> {
    const begun = this.#now;
    await event(this.#rig);
    await isWhole(this.#rig);
    for (const lease of this.#live) {
      const delayed = lease.latest + CHECKPOINT_INTERVAL_MS + this.#now - begun;
      const restarted = this.#now + Math.min(lease.ttlMs, 2 * CHECKPOINT_INTERVAL_MS);
      lease.latest = Math.max(delayed, restarted) + SLACK_MS;
      if (event === recover) lease.isRenewable = false;
    }
  }
}

const isWhole = (rig: Rig) => rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, LIMIT_MS);

/** Each replica gets an empty disk, so the lease clock travels in snapshots. */
async function deploy(rig: Rig): Promise<void> {
  for (const host of THREE) {
    await rig.world.settle(rig.replicas.close(host), LIMIT_MS);
    rig.wipe(host);
    await rig.start([host]);
    await isWhole(rig);
  }
}

async function crashAll(rig: Rig): Promise<void> {
  for (const host of THREE) rig.replicas.kill(host, "power loss");
  await rig.start(THREE);
}

async function stopAll(rig: Rig): Promise<void> {
  await rig.world.settle(Promise.all(THREE.map((host) => rig.replicas.close(host))), LIMIT_MS);
  await rig.world.runFor(7 * MINUTE_MS);
  await rig.start(THREE);
}

async function pauseLeader({ world, replicas }: Rig): Promise<void> {
  const host = world.host(replicas.leader!);
  host.pause();
  await world.runFor(12 * MINUTE_MS);
  host.resume();
  await world.runFor(MINUTE_MS);
}

/** From the backups, which have all renewals. */
async function recover(rig: Rig): Promise<void> {
  const { world, replicas } = rig;
  const { revision } = await rig.put("a", "last");
  await rig.until(() => backupsOf(rig)[0]?.revision === revision, LIMIT_MS);
  for (const host of THREE) rig.wipe(host);
  await rig.start(THREE);
  await world.settle(replicas.get("a").autopilot.recover({}), LIMIT_MS);
}

const EVENTS = [deploy, crashAll, deploy, stopAll, deploy, pauseLeader, recover];

test("no long lease expires early, and none later than guaranteed", { timeout: 1_800_000 }, async () => {
  // Slow heartbeats save most of the CPU time.
  const rig = setUp(1, (replicas) => ({
    ...withBackup()(replicas),
    heartbeatIntervalMs: 1_000,
    electionTimeoutMs: 5_000,
    tickMs: 500,
  }));
  await rig.start(THREE);
  await isWhole(rig);
  const random = rig.world.random("long leases");
  const leases = new Leases(rig);
  const end = rig.world.clock.now() + 48 * HOUR_MS;
  for (let round = 1; rig.world.clock.now() < end; round++) {
    await leases.grant(TTLS[randomInt(random, 0, TTLS.length - 1)]!);
    await leases.runFor(random() * 10 * MINUTE_MS);
    if (random() < 0.3) await leases.renewOne(random);
    await leases.runFor(random() * 10 * MINUTE_MS);
    if (round % 20 === 0) await leases.disrupt(EVENTS[(round / 20 - 1) % EVENTS.length]!);
  }
  expect(rig.replicas.failures).toEqual([]);
  // Make sure that the run was not vacuous.
  expect(leases.seen.expired).toBeGreaterThan(200);
  expect(leases.seen.renewed).toBeGreaterThan(50);
  expect(leases.seen.daysExpired).toBeGreaterThan(5);
});
