/**
 * A property test of the shipped log (docs/internals/design/backups.md#log-shipping): random histories, under faults of
 * the members and of the target. Each moment must restore to a state that the cluster has had, with the same hash and
 * the same keys, and never to a later one.
 */
import { expect, test } from "vitest";
import { Catalog } from "../../../src/backup/catalog.ts";
import { gaplessSince, restorable } from "../../../src/backup/chain.ts";
import type { Moment } from "../../../src/backup/moment.ts";
import { type Backup, nameOf } from "../../../src/backup/names.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { replay } from "../../../src/raft-host/data-dir/replay.ts";
import type { StateMachine } from "../../../src/state-machine/state-machine.ts";
import { backupsOf, corrupt, withBackup } from "../../support/backup-scenario.ts";
import { budget } from "../../support/budget.ts";
import { type Rig, started, THREE } from "../../support/replica-scenario.ts";

const INTERVAL_MS = 200;
const STEPS = 120;
const MOMENTS = 12;
const KEYS = ["k0", "k1", "k2", "k3", "k4"];
const SEEDS = Array.from({ length: budget(5, 100) }, (_, at) => at + 1);

/** The state after an entry, as the first member to apply it has had it. */
interface Seen {
  readonly time: number;
  readonly revision: number;
  readonly stateHash: string;
  readonly keys: string;
}

function stateOf(machine: StateMachine): Omit<Seen, "time"> {
  const kvs = KEYS.map((key) => machine.rangeOne({ kind: "range", key: encodeUtf8(key) })!.kvs[0]);
  const keys = kvs.map((kv) => kv && [kv.modRevision, kv.version, kv.lease, kv.value.length, kv.value[0]].join("/"));
  return { revision: machine.revision, stateHash: machine.stateHash, keys: keys.join() };
}

class History {
  /** By generation and index. */
  readonly seen = new Map<string, Seen>();
  readonly #rig: Rig;
  readonly #random: () => number;
  readonly #watched = new WeakSet<StateMachine>();
  #hosts = 0;

  constructor(rig: Rig) {
    this.#rig = rig;
    this.#random = rig.world.random("history");
  }

  pick<T>(choices: readonly T[]): T {
    return choices[Math.floor(this.#random() * choices.length)]!;
  }

  /** Like `world.until`, and records what the members apply meanwhile. */
  until(holds: () => boolean, limitMs: number): Promise<boolean> {
    return this.#rig.world.until(() => {
      for (const { autopilot } of this.#rig.replicas.running.values()) this.#watch(autopilot.member?.raftHost.machine);
      return holds();
    }, limitMs);
  }

  #watch(machine: StateMachine | undefined): void {
    if (machine === undefined || this.#watched.has(machine)) return;
    this.#watched.add(machine);
    const record = (): void => {
      const at = `${machine.generation.number}/${machine.applied.index}`;
      if (!this.seen.has(at)) this.seen.set(at, { ...stateOf(machine), time: this.#rig.world.clock.wallNow() });
    };
    const step = machine.step.bind(machine);
    machine.step = (budget) => {
      const applied = step(budget);
      if (applied?.isLast === true) record();
      return applied;
    };
  }

  async #settle(work: Promise<unknown>): Promise<void> {
    let isOver = false;
    const end = (): boolean => (isOver = true);
    work.then(end, end);
    expect(await this.until(() => isOver, 60_000)).toBe(true);
  }

  async #whole(): Promise<void> {
    const { replicas } = this.#rig;
    const isWhole = (): boolean => replicas.areReady && replicas.voters.length === 3;
    expect(await this.until(isWhole, 60_000), replicas.failures.join()).toBe(true);
  }

  async step(): Promise<void> {
    await (this.#random() < 0.12 ? this.#fault() : this.#settle(this.#write()));
    await this.until(() => false, this.pick([0, 10, INTERVAL_MS]));
  }

  async #write(): Promise<unknown> {
    const { client } = this.pick([...this.#rig.replicas.running.values()]);
    const key = this.pick(KEYS);
    const value = (length: number) => new Uint8Array(length).fill(Math.floor(256 * this.#random()));
    return this.pick<() => Promise<unknown>>([
      () => client.put(key, value(10)),
      () => Promise.all(KEYS.map((each) => client.put(each, value(20)))),
      () => client.put(key, value(this.pick([5_000, 100_000, 600_000]))),
      () => client.put(key, value(10), { ttl: 2 }),
      () => client.delete(key),
      async () => client.compact((await client.get(key)).header.revision),
    ])();
  }

  async #fault(): Promise<void> {
    const { world, replicas } = this.#rig;
    const { backupTarget } = world;
    const host = this.pick([replicas.leader!, this.pick([...replicas.running.keys()])]);
    const start = (name: string) => this.#settle(replicas.start(name));
    const newHost = (): string => `new-${++this.#hosts}`;
    await this.pick<() => unknown>([
      () => this.#settle(replicas.get(host).autopilot.member!.raftHost.transferLeadership()),
      () => {
        replicas.kill(host, "power loss");
        return start(host);
      },
      async () => {
        await start(newHost());
        await this.#settle(replicas.close(host));
      },
      async () => {
        const hosts = [...replicas.running.keys()];
        await this.stop();
        for (const name of this.pick([hosts, hosts.map(newHost)])) await start(name);
      },
      () => (backupTarget.fault = this.pick(["down", "lossy", "full", undefined] as const)),
      () => (backupTarget.latencyMs = this.pick([5, 50, 150])),
      () => backupTarget.objects.delete(nameOf(this.pick(backupsOf(this.#rig)))),
    ])();
    await this.#whole();
  }

  /** A clean stop of all replicas, with a target that works. */
  async stop(): Promise<void> {
    const { world, replicas } = this.#rig;
    Object.assign(world.backupTarget, { fault: undefined, latencyMs: 5 });
    await this.#settle(Promise.all([...replicas.running.keys()].map((host) => replicas.close(host))));
  }
}

test.each(SEEDS)("each moment restores to the state that the cluster had (seed %i)", async (seed) => {
  const rig = await started(seed, THREE, withBackup({ intervalMs: INTERVAL_MS }));
  const { world } = rig;
  const history = new History(rig);
  for (let step = 0; step < STEPS; step++) await history.step();
  await history.stop();
  expect(rig.replicas.failures).toEqual([]);

  const catalog = new Catalog(world.host("reader").boot(), world.backupTarget.through(world.clock));
  let restores = 0;
  async function restored(position: Backup): Promise<Omit<Seen, "time">> {
    const process = world.host(`restore-${++restores}`).boot();
    const { state, machine } = await catalog
      .readChain(position, (chain) => replay(process, chain))
      .catch((error) => expect.fail(`${nameOf(position)} does not restore: ${error}`));
    const result = stateOf(machine);
    await state.close();
    return result;
  }

  const states = [...history.seen.values()];
  const [seal] = backupsOf(rig);
  expect(states.at(-1)).toMatchObject(await world.settle(restored(seal!)));

  // A history may lose most of its log. So every other moment is from the part that is left.
  const since = gaplessSince(restorable(backupsOf(rig)))!;
  const gapless = states.filter(({ revision }) => revision >= since.revision);
  let exact = 0;
  for (let round = 0; round < MOMENTS; round++) {
    if (round === MOMENTS - 2) corrupt(rig, nameOf(history.pick(backupsOf(rig))));
    const isGapless = round % 2 === 0;
    const wanted = history.pick(isGapless ? gapless : states);
    // The oldest state of that part may be older than its snapshot, and any time before the snapshot is in the gap.
    const time = Math.max(wanted.time + 20, isGapless ? since.time : 0);
    const moment: Moment = history.pick([{ time }, { revision: wanted.revision }]);
    const lookup = await world.settle(catalog.lookUp(moment));
    expect(lookup.kind).not.toBe("contradiction");
    // A lost object or an outage may leave a gap.
    if (!("state" in lookup) || !(await world.settle(catalog.verify(lookup.state))).chain) continue;
    const position = lookup.state;
    expect(position.revision, "an older state stands in for the moment").toBeGreaterThanOrEqual(wanted.revision);
    const seen = history.seen.get(`${position.generation}/${position.index}`);
    const state = await world.settle(restored(position));
    expect(state.revision).toBe(position.revision);
    // The first entries of a process may be applied before the history watches it.
    const same = seen ?? states.find(({ revision }) => revision === state.revision);
    if (same === undefined) continue;
    expect(state).toEqual({ revision: same.revision, keys: same.keys, stateHash: seen?.stateHash ?? state.stateHash });
    if ("time" in moment) expect(same.time).toBeLessThanOrEqual(moment.time);
    else expect(same.revision).toBeLessThanOrEqual(moment.revision);
    if (seen !== undefined && seen.revision >= wanted.revision) exact += 1;
  }
  expect(exact).toBeGreaterThan(0);
});
