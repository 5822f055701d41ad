/**
 * Random sequences of all forms of recovery, with restarts and elections in between
 * (docs/internals/design/backups.md#after-a-recovery).
 */
import { expect, test } from "vitest";
import type { LeaseId } from "../../../src/base/ids.ts";
import { randomInt } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import { silent } from "../../../src/platform/log.ts";
import type { ResponseHeader } from "../../../src/protocol/key-value.ts";
import { recoverDirectory } from "../../../src/replica/recovery/recover.ts";
import { recoverThroughTarget } from "../../../src/replica/recovery/requests.ts";
import type { RecoveryRequest } from "../../../src/replica/status.ts";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { budget } from "../../support/budget.ts";
import { services } from "../../support/queue-services.ts";
import { followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";

const OPTIONS = { lockDelayMs: 1_000 };
const LIMIT_MS = 120_000;
/** In seconds. No lease expires during a run. */
const TTL = 86_400;

/** Like a session of etcd's clients: it gets its lease long before its lock, and notices a loss only by a keep-alive. */
interface Holder {
  readonly lease: LeaseId;
  hasLock: boolean;
  /** A recovery has come after the grant. */
  isLost: boolean;
}

class Clients {
  readonly #rig: Rig;
  readonly #random: () => number;
  readonly #holders: Holder[] = [];
  #last: ResponseHeader | undefined;
  #token = 0;

  constructor(rig: Rig) {
    this.#rig = rig;
    this.#random = rig.world.random("clients");
  }

  get #client(): Client {
    const running = [...this.#rig.replicas.running.values()];
    return running[randomInt(this.#random, 0, running.length - 1)]!.client;
  }

  /** Returns the revision. */
  async write(): Promise<number> {
    const { header } = await this.#rig.world.settle(this.#client.put("key", ""), LIMIT_MS);
    const { clusterId, raftTerm } = this.#last ?? header;
    expect(header.clusterId).toBe(clusterId);
    expect(header.raftTerm, "no term falls").toBeGreaterThanOrEqual(raftTerm);
    this.#last = header;
    return header.revision;
  }

  /** Opens a session without a key, and one with a key that is no lock. */
  async open(): Promise<void> {
    const { world } = this.#rig;
    for (const hasKey of [false, true]) {
      const { id: lease } = await world.settle(this.#client.lease.grant(TTL), LIMIT_MS);
      if (hasKey) await world.settle(this.#client.put(`service ${lease}`, "", { lease }));
      this.#holders.push({ lease, hasLock: false, isLost: false });
    }
  }

  /** Each live session takes its lock with this probability. */
  async lock(probability: number): Promise<void> {
    for (const holder of this.#holders) {
      if (holder.isLost || holder.hasLock || this.#random() >= probability) continue;
      const { lease } = holder;
      const { token } = await this.#rig.world.settle(services(this.#client).lock(`${lease}`, { lease }), LIMIT_MS);
      expect(token, "no token falls").toBeGreaterThan(this.#token);
      this.#token = token;
      holder.hasLock = true;
    }
  }

  onRecovery(): void {
    for (const holder of this.#holders) holder.isLost = true;
  }

  async check(): Promise<void> {
    const renew = async ({ lease: id }: Holder) =>
      (await this.#client.request({ kind: "leaseKeepAlive", id } as const)).result.ttl;
    const ttls = await this.#rig.world.settle(Promise.all(this.#holders.map(renew)), LIMIT_MS);
    expect(ttls, "a keep-alive fails after a recovery, and only then").toEqual(
      this.#holders.map(({ isLost }) => (isLost ? 0 : TTL)),
    );
    await this.write();
  }
}

const isWhole = (rig: Rig) => rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, LIMIT_MS);
const closeAll = ({ world, replicas }: Rig) =>
  world.settle(Promise.all(THREE.map((host) => replicas.close(host))), LIMIT_MS);
const recoverOn = ({ world, replicas }: Rig, host: string, request: RecoveryRequest = {}) =>
  world.settle(replicas.get(host).autopilot.recover({ ...OPTIONS, ...request }), LIMIT_MS);

async function crashAll(rig: Rig): Promise<void> {
  for (const host of THREE) rig.replicas.kill(host, "power loss");
  await rig.start(THREE);
}

async function elect({ world, replicas }: Rig): Promise<void> {
  await world.settle(replicas.get(replicas.leader!).autopilot.member!.raftHost.transferLeadership());
}

/** The target learns nothing of `lose`. Then all replicas but the survivor lose their disks. */
async function loseDisks(rig: Rig, lose: () => Promise<void>, survivor?: string): Promise<void> {
  for (const host of THREE) rig.replicas.withoutTarget.add(host);
  if (survivor !== undefined) rig.replicas.kill(survivor);
  await lose();
  for (const host of THREE) if (host !== survivor) rig.wipe(host);
  rig.replicas.withoutTarget.clear();
  await rig.start(THREE);
}

/** `lose` elects leaders and takes locks. `to` is the revision before that. */
const FORMS: Record<string, (rig: Rig, lose: () => Promise<void>, to: string) => Promise<unknown>> = {
  "from a replica that lags": async (rig, lose) => {
    const survivor = followersOf(rig)[0]!;
    await rig.put(survivor, "in no backup");
    await loseDisks(rig, lose, survivor);
    expect(await recoverOn(rig, survivor)).toMatchObject({ source: { kind: "replica" } });
  },
  "from the backups, through the target": async (rig, lose) => {
    await loseDisks(rig, lose);
    const { world } = rig;
    world.host("operator").kill("process");
    const operator = world.host("operator").boot(silent);
    await world.settle(recoverThroughTarget(operator, world.backupTarget.through(operator.clock), OPTIONS), LIMIT_MS);
  },
  "going back": async (rig, lose, to) => {
    await lose();
    await recoverOn(rig, "a", { to });
  },
  "going back without a quorum": async (rig, lose, to) => {
    await loseDisks(rig, lose);
    await recoverOn(rig, "a", { to });
  },
  "of a sealed directory": async (rig, lose) => {
    await lose();
    await closeAll(rig);
    await rig.world.settle(recoverDirectory(rig.world.host("a").boot(), OPTIONS));
    rig.world.host("a").kill("process");
    await rig.start(["a"]);
    await rig.ready(LIMIT_MS);
    await rig.start(["b", "c"]);
  },
  "of sealed replicas without their target": async (rig, lose) => {
    await lose();
    await closeAll(rig);
    await rig.start(THREE, { backup: undefined });
    await recoverOn(rig, "a");
    await isWhole(rig);
    await crashAll(rig);
  },
};

/** None of these may change a lease. */
const EVENTS: readonly ((rig: Rig) => Promise<unknown>)[] = [
  elect,
  crashAll,
  async (rig) => {
    await closeAll(rig);
    await rig.start(THREE);
  },
  async (rig) => {
    await closeAll(rig);
    for (const host of THREE) rig.wipe(host);
    await rig.start(THREE);
  },
  async ({ world }) => {
    for (const host of THREE) world.host(host).drift.jumpWall(-3_600_000);
  },
];

test.for(Array.from({ length: budget(1, 20) }, (_, i) => i + 1))(
  "over all forms of recovery, no term and no token falls, and each holder learns of its lost lock (seed %i)",
  async (seed) => {
    const rig = await started(seed, THREE, withBackup());
    const random = rig.world.random("forms");
    const clients = new Clients(rig);
    const forms = Object.values(FORMS);
    while (forms.length > 0) {
      await clients.open();
      await clients.lock(0.3);
      await isWhole(rig);
      // The backups of a generation begin with its first snapshot.
      await rig.world.runFor(1_000);
      const to = await clients.write();
      await rig.until(() => backupsOf(rig)[0]?.revision === to, LIMIT_MS);
      const lose = async (): Promise<void> => {
        await clients.open();
        await clients.lock(1);
        for (let i = 0; i < 3; i++) {
          await elect(rig);
          await clients.write();
        }
      };
      const [recover] = forms.splice(randomInt(random, 0, forms.length - 1), 1);
      await recover!(rig, lose, String(to));
      clients.onRecovery();
      await clients.check();
      await isWhole(rig);
      await clients.open();
      await EVENTS[randomInt(random, 0, EVENTS.length - 1)]!(rig);
      await isWhole(rig);
      await clients.check();
    }
    expect(rig.replicas.failures).toEqual([]);
  },
);

test("the term does not fall at a clean restart, although the sealed members have elected more leaders", async () => {
  const rig = await started(100, THREE, withBackup());
  const { world, replicas } = rig;
  await world.runFor(1_000);
  const members = THREE.map((host) => replicas.get(host).autopilot.member!.raftHost);
  // The headers of open watches have this term.
  const highest = (): number => Math.max(...members.map(({ machine }) => machine.applied.term));
  for (const host of THREE) void replicas.close(host);
  await rig.until(() => backupsOf(rig)[0]!.isSealed, LIMIT_MS);
  world.backupTarget.fault = "down";
  for (let i = 0; i < 3; i++) {
    const before = highest();
    const heal = partition(rig, [replicas.leader!], followersOf(rig));
    await rig.until(() => highest() > before, 5_000);
    heal();
  }
  for (const host of THREE) replicas.kill(host);
  world.backupTarget.fault = undefined;
  await rig.start(["x"]);
  await rig.ready(LIMIT_MS);
  expect((await rig.put("x", "")).header.raftTerm).toBeGreaterThanOrEqual(highest());
});
