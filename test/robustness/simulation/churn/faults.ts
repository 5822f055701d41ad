/** The faults of a churn run: what a platform and its discovery do to the replicas. */

import { type RandomSource, randomInt } from "../../../../src/base/prng.ts";
import { sleep } from "../../../../src/platform/clock.ts";
import { isJoint } from "../../../../src/raft/membership.ts";
import { foundingReason } from "../../../../src/replica/reasons.ts";
import type { CrashMode } from "../../../../src/testing/world.ts";
import { peerUrlOf } from "../../../support/simulated-replicas.ts";
import type { CustomFault, FaultKind } from "../../framework/nemesis.ts";
import type { Fleet, Pod } from "./fleet.ts";

/**
 * - "graceful": replicas leave by SIGTERM, once all are ready. No call may fail.
 * - "survivable": any fault, but a quorum keeps its disks. The cluster must recover by itself.
 * - "destructive": a quorum may lose its disks. The cluster must then stop, and say so.
 */
export type Severity = "graceful" | "survivable" | "destructive";

const GRACEFUL = ["scale out", "scale in", "rolling deploy", "rolling restart"] as const;
/** Several replicas leave at once, with their disks. That is safe only without other faults, and without a list. */
const AT_ONCE = ["blue/green", "default rollout", "eviction of several"] as const;
const ROUGH = [
  "two crashes",
  "hung disk",
  "crash loop",
  "lost zone",
  "empty disk",
  "late mount",
  "lost replica",
  "long outage",
  "SIGTERM of all",
  "kill during a swap",
  "leave",
] as const;
/** Gray failures (docs/internals/design/replication.md#gray-failures). */
export const GRAY = ["limping disk", "throttled link", "deploy without handovers"] as const;
/** These need discovery, or names that are not listed. */
const WITH_DISCOVERY = [
  ...(["new address", "exchanged addresses", "reused address", "duplicate name", "rollback to the founders"] as const),
  ...(["lying discovery", "failing discovery"] as const),
] as const;
/** These need a backup target. */
const WITH_BACKUP = ["scale to zero", "failing target", "faults during a restart"] as const;
/** So do these. All replicas stop cleanly, and start again with their disks. */
const RESTARTS = ["restart", "rival on an empty disk", "late disk", "copied directory"] as const;
const GENERAL: readonly FaultKind[] = [
  ...(["partition", "one-way partition", "partial partition", "bridge", "flapping links", "leader isolation"] as const),
  ...(["loss", "duplication", "reordering", "slow links", "pause", "leader pause", "disk stall"] as const),
  ...(["kill", "kill of several", "power loss", "power loss of all", "torn write", "leadership transfer"] as const),
  ...(["fast clock", "slow clock", "clock jump", "disk full"] as const),
];
type ChurnFault = (
  | typeof GRACEFUL
  | typeof AT_ONCE
  | typeof ROUGH
  | typeof GRAY
  | typeof WITH_DISCOVERY
  | typeof WITH_BACKUP
  | typeof RESTARTS
)[number];

const REPLICAS_MAX = 8;
/** How long a platform waits for the replicas to be ready, before it continues all the same. */
const READY_MS = 5_000;
/** Long enough for the leader to find a member that limps. */
const LIMP_MS = 18_000;
const CRASH_MODES: readonly CrashMode[] = ["process", "power loss", "torn write"];

/** About half of the churn faults, and a quarter of the general ones (swarm testing). */
export function drawFaults({ options }: Fleet, severity: Severity, random: RandomSource): readonly string[] {
  const hasDiscovery = options.bootstrap === "discovery";
  const graceful = [...GRACEFUL, ...(hasDiscovery && severity !== "survivable" ? AT_ONCE : [])];
  const stop = severity === "survivable" ? "SIGTERM of all" : "scale to zero";
  if (severity === "graceful") return options.hasBackup ? [...graceful, stop, ...RESTARTS] : graceful;
  const churn = [...graceful, ...ROUGH, ...(hasDiscovery ? WITH_DISCOVERY : [])].filter(
    (each) => !options.hasBackup || each !== stop,
  );
  return [
    "scale out",
    ...(options.hasBackup ? [stop, "failing target", "faults during a restart", ...RESTARTS] : []),
    ...churn.slice(1).filter(() => random() < 0.5),
    ...GENERAL.filter(() => random() < 0.25),
    ...GRAY.filter(() => random() < 0.5),
  ];
}

export class Churn {
  readonly #fleet: Fleet;
  readonly #severity: Severity;
  readonly #random: RandomSource;
  #isBusy = false;
  /** Whether a voter was told to leave, which may lower the number of voters. */
  hasLeft = false;

  constructor(fleet: Fleet, severity: Severity) {
    this.#fleet = fleet;
    this.#severity = severity;
    this.#random = fleet.world.random("churn");
  }

  /** For `Nemesis`. */
  get faults(): Readonly<Record<string, CustomFault>> {
    const entries = Object.entries(this.#faults).map(([name, inject]): [string, CustomFault] => [
      name,
      async ({ durationMs, begin, end, wait }) => {
        while (this.#isBusy) await wait(100);
        this.#isBusy = this.#severity === "graceful";
        // After "scale to zero", there may be no pod to strike.
        if (this.#fleet.kept.length === 0) this.#fleet.refill();
        begin("");
        await inject(durationMs);
        if (this.#isBusy) await this.#ready();
        end("");
        this.#isBusy = false;
      },
    ]);
    return Object.fromEntries(entries);
  }

  /** Kills the first replica that gets the operator's command, before or just after it creates the cluster. */
  killFounder(): void {
    const fleet = this.#fleet;
    fleet.onCommand = (pod) => {
      fleet.onCommand = undefined;
      fleet.world.clock.after(this.#random() < 0.3 ? 0 : 60 * this.#random(), () => void this.#crash(pod, 2_000));
    };
  }

  readonly #faults: Readonly<Record<ChurnFault, (durationMs: number, victim?: Pod) => Promise<unknown>>> = {
    "scale out": async () => {
      for (let n = randomInt(this.#random, 1, 3); n > 0; n--) this.#grow();
    },
    "scale in": async () => {
      const fleet = this.#fleet;
      // Of two replicas with one name, only one may vote. So a copy is no successor for a third.
      const names = (): number => new Set(fleet.kept.map(({ name }) => name)).size;
      for (let n = randomInt(this.#random, 1, 4); n > 0 && names() >= fleet.options.voters; n--) {
        await this.#ready();
        await this.#retire(this.#anyPod());
      }
    },
    "rolling deploy": async () => {
      const fleet = this.#fleet;
      const isFixed = fleet.options.bootstrap === "list";
      const surges = !isFixed && this.#random() < 0.5;
      await this.#refill();
      for (const pod of fleet.kept) {
        if (!surges && !(await this.#retire(pod))) return;
        if (isFixed) fleet.create(pod.name, pod.url);
        else fleet.create();
        await this.#ready();
        if (surges && !(await this.#retire(pod))) return;
      }
    },
    "rolling restart": async () => {
      await this.#refill();
      for (const pod of this.#fleet.kept) {
        await this.#terminate(pod);
        await this.#wait(500 * this.#random());
        this.#fleet.start(pod.host);
        await this.#ready();
      }
    },
    "blue/green": async () => {
      const old = this.#fleet.kept;
      for (const _ of old.slice(0, 4)) this.#fleet.create();
      await this.#ready();
      await this.#evict(old);
    },
    // Kubernetes: 25 % surge, 25 % unavailable, and no wait for a pod that is terminating.
    "default rollout": async () => {
      const fleet = this.#fleet;
      const old = [...fleet.kept];
      const { length } = old;
      const exits: Promise<void>[] = [];
      for (let waitedMs = 0; old.length > 0 && waitedMs < 30_000; waitedMs += 20) {
        const { kept } = fleet;
        if (kept.length < length + Math.ceil(length / 4) && kept.length - old.length < length) fleet.create();
        const ready = kept.filter((pod) => fleet.stateOf(pod)?.isReady === true).length;
        if (ready > length - Math.floor(length / 4)) exits.push(this.#evict(old.splice(0, 1)));
        await this.#wait(20);
      }
      await Promise.all(exits);
    },
    "eviction of several": async (ms) => {
      const fleet = this.#fleet;
      const stays = fleet.pick(fleet.kept);
      await this.#evict(fleet.kept.filter((pod) => pod !== stays && this.#random() < 0.7));
      await this.#wait(ms);
      fleet.refill();
    },
    // The new replicas may arrive before the old ones have exited.
    "scale to zero": async (ms) => {
      const fleet = this.#fleet;
      const old = fleet.kept;
      const spreadMs = this.#spreadMs();
      const exits = old.map((pod) => this.#wait(spreadMs * this.#random()).then(() => this.#terminate(pod)));
      for (const pod of old) fleet.doom(pod);
      const needsAddresses = fleet.options.bootstrap === "list";
      await (needsAddresses || this.#random() < 0.5 ? Promise.all(exits) : this.#wait(spreadMs));
      await this.#wait(this.#random() < 0.5 ? 100 * this.#random() : ms);
      fleet.refill();
      await Promise.all(exits);
    },
    "failing target": async (ms) => {
      this.#fleet.failTarget(this.#fleet.pick(["down", "hanging", "lossy", "full", "slow"] as const));
      await this.#wait(ms);
      this.#fleet.failTarget(undefined);
    },
    restart: async (ms) => this.#startAll(await this.#stopAll(), ms),
    "faults during a restart": async (ms) => {
      const fleet = this.#fleet;
      const pods = await this.#stopAll();
      const strikes: readonly ((pod: Pod) => Promise<unknown>)[] = [
        (pod) => this.#crash(pod, ms * this.#random() ** 3),
        () => Promise.all(pods.map((pod) => this.#crash(pod, 100 * this.#random()))),
        (pod) => this.#terminate(pod).then(() => fleet.start(pod.host)),
        () => this.#faults.restart(0),
        () => this.#faults["failing target"](ms * this.#random()),
        (pod) => this.#isolate(pod, ms),
        (pod) => this.#faults["hung disk"](0, pod),
        async (pod) => this.#destroy(pod),
        async ({ host }) => {
          fleet.fillDisk(host, true);
          await this.#wait(ms);
          fleet.fillDisk(host, false);
          fleet.start(host);
        },
      ];
      const strike = async (): Promise<void> => {
        await this.#wait(600 * this.#random() ** 2);
        const founder = pods.find((pod) => fleet.stateOf(pod)?.reason === foundingReason(2));
        const victim = this.#random() < 0.5 && founder !== undefined ? founder : fleet.pick(pods);
        if (victim !== undefined) await fleet.pick(strikes)!(victim);
      };
      await Promise.all([this.#startAll(pods, 0), ...Array.from({ length: randomInt(this.#random, 1, 3) }, strike)]);
    },
    "rival on an empty disk": async (ms) => {
      const fleet = this.#fleet;
      const pods = await this.#stopAll();
      const pod = fleet.pick(pods);
      // Only a listed name may found a generation, so the rival takes the place of a pod.
      if (fleet.options.bootstrap === "list" && pod !== undefined && pods.every(({ isSealed }) => isSealed)) {
        fleet.doom(pod);
        fleet.kill(pod.host, "process");
      }
      const rival = this.#grow();
      const delayMs = fleet.pick([0, 100, ms])! * this.#random();
      await Promise.all([this.#mayIsolate(rival, ms), this.#wait(delayMs).then(() => this.#startAll(pods, ms))]);
    },
    // The disk misses the seal or not, and then up to two generations.
    "late disk": async (ms) => {
      const fleet = this.#fleet;
      await this.#refill();
      const late = this.#anyPod();
      if (this.#severity !== "graceful" && this.#random() < 0.5) fleet.kill(late.host, fleet.pick(CRASH_MODES)!);
      for (let n = randomInt(this.#random, 1, 2); n > 0; n--) {
        const others = (await this.#stopAll()).filter((pod) => pod !== late);
        await this.#startAll(others, 0);
        await this.#ready();
      }
      // It may be the first to start, with a seal that is not the newest.
      const others = this.#random() < 0.5 ? await this.#stopAll() : [];
      fleet.start(late.host);
      await this.#wait(ms * this.#random());
      await this.#startAll(others, ms);
    },
    "copied directory": async (ms) => {
      const fleet = this.#fleet;
      const pods = await this.#stopAll();
      const originals = pods.filter(({ isSealed }) => isSealed && this.#random() < 0.6);
      const copies = originals.slice(0, Math.max(0, REPLICAS_MAX - fleet.kept.length)).map((pod) => fleet.copy(pod));
      await Promise.all([this.#mayIsolate(copies[0], ms), this.#startAll([...copies, ...pods], ms)]);
    },
    "two crashes": async () => {
      const votes = (pod: Pod): boolean => this.#fleet.votes(pod);
      this.#destroy(this.#anyPod(votes));
      await this.#wait(20_000 * this.#random());
      this.#destroy(this.#anyPod(votes));
    },
    "hung disk": async (ms, { host } = this.#anyPod()) => {
      this.#fleet.stallDisk(host, true);
      await this.#wait(this.#fleet.options.swapAfterMs + ms);
      this.#fleet.stallDisk(host, false);
    },
    "limping disk": async (ms) => {
      const { host } = this.#anyPod();
      this.#fleet.slowDisk(host, this.#fleet.pick([300, 900, 3_000]));
      await this.#wait(LIMP_MS + ms);
      this.#fleet.slowDisk(host, undefined);
    },
    "throttled link": async (ms) => {
      const { host } = this.#anyPod();
      this.#fleet.throttle(host, this.#fleet.pick([2_000, 10_000, 50_000])!);
      await this.#wait(LIMP_MS + ms);
      this.#fleet.throttle(host, Infinity);
    },
    "deploy without handovers": async () => {
      const fleet = this.#fleet;
      const isFixed = fleet.options.bootstrap === "list";
      await this.#refill();
      for (const pod of fleet.kept.slice(0, fleet.options.voters)) {
        if (isFixed && !this.#destroy(pod)) return;
        if (isFixed) fleet.create(pod.name, pod.url);
        else fleet.create();
        await this.#ready();
        if (!isFixed && !this.#destroy(pod)) return;
      }
    },
    "crash loop": async (ms) => {
      const pod = this.#anyPod();
      for (let i = 0; i < 3; i++) await this.#crash(pod, 300).then(() => this.#wait(ms / 3));
    },
    "lost zone": (ms) => {
      const { zone } = this.#anyPod();
      const pods = this.#fleet.kept.filter((pod) => pod.zone === zone);
      return Promise.all(pods.map((pod) => this.#destroy(pod) || this.#crash(pod, ms)));
    },
    "empty disk": async (ms) => {
      const pod = this.#anyPod();
      if (!this.#destroy(pod)) return;
      await this.#wait(ms * this.#random());
      const moves = this.#fleet.options.bootstrap === "discovery" && this.#random() < 0.5;
      this.#fleet.create(pod.name, moves ? this.#fleet.newUrl() : pod.url);
    },
    // The replica runs on an empty directory for a while, and then gets its old one back.
    "late mount": async (ms) => {
      const fleet = this.#fleet;
      const pod = this.#anyPod();
      if (!this.#mayLose(pod)) return;
      const remount = fleet.unmount(pod);
      const empty = fleet.create(pod.name, pod.url);
      await this.#wait(ms);
      // If the cluster needs the new directory by now, the old one stays lost.
      if (this.#destroy(empty)) remount();
    },
    "lost replica": async () => this.#destroy(this.#anyPod()),
    "long outage": (ms) => this.#crash(this.#anyPod(), this.#fleet.options.swapAfterMs + ms),
    "SIGTERM of all": async (ms) => {
      const { kept } = this.#fleet;
      const spreadMs = this.#random() < 0.5 ? 10 : 300;
      await Promise.all(kept.map((pod) => this.#wait(spreadMs * this.#random()).then(() => this.#terminate(pod))));
      await Promise.all(kept.map((pod) => this.#wait(ms * this.#random()).then(() => this.#fleet.start(pod.host))));
    },
    "kill during a swap": async (ms) => {
      const fleet = this.#fleet;
      const outgoing = this.#anyPod((pod) => fleet.votes(pod));
      const before = fleet.conf?.voters.join();
      const spare = this.#grow();
      await this.#ready();
      const closing = this.#terminate(outgoing);
      const steps = [
        () => true,
        () => (fleet.conf?.learners.length ?? 0) > 0,
        () => fleet.running.some((pod) => fleet.stateOf(pod)?.role === "joining"),
        () => fleet.conf !== undefined && isJoint(fleet.conf),
        () => fleet.conf !== undefined && !isJoint(fleet.conf) && fleet.conf.voters.join() !== before,
      ];
      const isDue = fleet.pick(steps)!;
      for (let waitedMs = 0; waitedMs < 1_000 && !isDue(); waitedMs++) {
        await this.#wait(1);
        fleet.observe();
      }
      await this.#wait(20 * this.#random() ** 3);
      const learner = fleet.running.find((pod) => fleet.stateOf(pod)?.role === "joining") ?? spare;
      const involved = new Set([outgoing, learner, fleet.pods.get(fleet.leader ?? "")]);
      const victims = [...involved].filter((pod) => pod !== undefined).filter(() => this.#random() < 0.5);
      await Promise.all([
        closing,
        ...victims.map((pod) => (this.#random() < 0.3 && this.#destroy(pod) ? undefined : this.#crash(pod, ms))),
      ]);
      fleet.start(outgoing.host);
    },
    leave: async () => {
      const fleet = this.#fleet;
      const pod = this.#anyPod();
      if (fleet.conf?.voters.length !== fleet.options.voters || !fleet.canLose(pod)) return;
      this.hasLeft = true;
      fleet.doom(pod);
      await fleet.terminate(pod, { drains: false, leave: true });
    },
    "new address": async (ms) => {
      const fleet = this.#fleet;
      const moving = this.#random() < 0.3 ? fleet.kept : [this.#anyPod()];
      await this.#move(
        moving,
        moving.map(() => fleet.newUrl()),
        ms,
      );
    },
    "exchanged addresses": async (ms) => {
      const pair = [...new Set([this.#anyPod(), this.#anyPod()])];
      await this.#move(pair, pair.map(({ url }) => url).reverse(), ms);
    },
    // A replica moves, and a new one gets its old address.
    "reused address": async (ms) => {
      const fleet = this.#fleet;
      const pod = this.#anyPod();
      const { url } = pod;
      const moved = this.#move([pod], [fleet.newUrl()], ms);
      if (fleet.kept.length < REPLICAS_MAX) fleet.create(undefined, url);
      await moved;
    },
    "duplicate name": async () => {
      const fleet = this.#fleet;
      if (fleet.kept.length < REPLICAS_MAX) fleet.create(this.#anyPod().name, fleet.newUrl());
    },
    // The founders come back with empty disks. For a while, discovery shows them only each other.
    "rollback to the founders": async (ms) => {
      const fleet = this.#fleet;
      await this.#faults["rolling deploy"](ms);
      const urls = fleet.founders.map(peerUrlOf);
      fleet.lie = async () => urls;
      for (const name of fleet.founders) if (!fleet.kept.some(({ url }) => url === peerUrlOf(name))) fleet.create(name);
      await this.#wait(ms);
      fleet.lie = undefined;
    },
    "lying discovery": (ms) => {
      const stale = this.#fleet.running.map(({ url }) => url);
      return this.#lie(ms, [
        async () => [],
        async () => stale,
        async (truth) => [...truth.filter(() => this.#random() < 0.4), peerUrlOf("nobody")],
      ]);
    },
    "failing discovery": (ms) =>
      this.#lie(ms, [() => Promise.reject(new Error("no DNS")), () => new Promise(() => {}), async () => ["://"]]),
  };

  /** How far apart the signals of a stop are. Listed voters wait only briefly for the signals of the others. */
  #spreadMs(): number {
    return this.#fleet.pick(this.#fleet.options.bootstrap === "list" ? [0, 100] : [0, 100, 1_000])!;
  }

  /** SIGTERM to all replicas. Returns their pods when all have exited. */
  async #stopAll(): Promise<readonly Pod[]> {
    const { kept } = this.#fleet;
    const spreadMs = this.#spreadMs();
    await Promise.all(kept.map((pod) => this.#wait(spreadMs * this.#random()).then(() => this.#terminate(pod))));
    return kept;
  }

  /** All at once, nearly so, or one after the other within `ms`. */
  async #startAll(pods: readonly Pod[], ms: number): Promise<void> {
    const spreadMs = this.#fleet.pick([0, 100, ms])!;
    await Promise.all(
      pods.map(({ host }) => this.#wait(spreadMs * this.#random()).then(() => this.#fleet.start(host))),
    );
  }

  /** The pod still reaches the backup target. */
  async #isolate({ host }: Pod, ms: number): Promise<void> {
    const fleet = this.#fleet;
    for (const other of fleet.names.filter((name) => name !== host)) {
      fleet.partition(host, other);
      fleet.partition(other, host);
    }
    await this.#wait(ms);
    fleet.heal();
  }

  async #mayIsolate(pod: Pod | undefined, ms: number): Promise<void> {
    if (pod !== undefined && this.#severity !== "graceful" && this.#random() < 0.5) await this.#isolate(pod, ms);
  }

  /** Adds a replica. With a list, a missing listed one comes first. */
  #grow(): Pod | undefined {
    const fleet = this.#fleet;
    return fleet.kept.length < REPLICAS_MAX ? fleet.create(fleet.missing[0]) : undefined;
  }

  /** A platform runs enough replicas before it replaces them. */
  async #refill(): Promise<void> {
    this.#fleet.refill();
    await this.#ready();
  }

  /** Voters are chosen more often than spares. */
  #anyPod(isPreferred = (pod: Pod): boolean => this.#random() < 0.3 || this.#fleet.votes(pod)): Pod {
    const fleet = this.#fleet;
    return fleet.pick(fleet.kept.filter(isPreferred)) ?? fleet.pick(fleet.kept)!;
  }

  #mayLose(pod: Pod): boolean {
    const fleet = this.#fleet;
    if (pod.isDoomed) return false;
    if (this.#severity === "survivable") return fleet.canLose(pod);
    const others = fleet.kept.filter((other) => other !== pod);
    // Once every copy is lost, a list may bootstrap a new cluster.
    if (this.#severity === "destructive") return others.some((other) => fleet.votes(other));
    // The platform knows nothing about votes. It only keeps enough replicas that may vote.
    const { bootstrap, voters } = fleet.options;
    return others.filter(({ name }) => bootstrap === "discovery" || fleet.founders.includes(name)).length >= voters - 1;
  }

  /** Ends a replica for good, by SIGTERM. */
  async #retire(pod: Pod): Promise<boolean> {
    if (!this.#mayLose(pod)) return false;
    this.#fleet.doom(pod);
    await this.#terminate(pod);
    return true;
  }

  /** Ends these replicas for good, by signals that arrive a little apart, whatever their votes. */
  async #evict(pods: readonly Pod[]): Promise<void> {
    const fleet = this.#fleet;
    if (fleet.kept.every((pod) => pods.includes(pod))) return;
    const spreadMs = fleet.pick([0, 100, 1_000])!;
    for (const pod of pods) fleet.doom(pod);
    await Promise.all(pods.map((pod) => this.#wait(spreadMs * this.#random()).then(() => this.#terminate(pod))));
  }

  /** Ends a replica for good, at once. */
  #destroy(pod: Pod): boolean {
    if (!this.#mayLose(pod)) return false;
    this.#fleet.doom(pod);
    this.#fleet.kill(pod.host, "process");
    return true;
  }

  #terminate(pod: Pod): Promise<void> {
    return this.#fleet.terminate(pod, { drains: this.#severity === "graceful" || this.#random() < 0.3 });
  }

  async #crash(pod: Pod, downMs: number): Promise<void> {
    this.#fleet.kill(pod.host, this.#fleet.pick(CRASH_MODES)!);
    await this.#wait(downMs);
    this.#fleet.start(pod.host);
  }

  /** Restarts replicas with their disks at other addresses. */
  async #move(pods: readonly Pod[], urls: readonly string[], ms: number): Promise<void> {
    pods.forEach((pod, i) => {
      this.#fleet.kill(pod.host, "process");
      pod.url = urls[i]!;
    });
    await Promise.all(pods.map(({ host }) => this.#wait(ms * this.#random()).then(() => this.#fleet.start(host))));
  }

  async #lie(ms: number, lies: readonly NonNullable<Fleet["lie"]>[]): Promise<void> {
    this.#fleet.lie = this.#fleet.pick(lies);
    this.#grow();
    await this.#wait(ms);
    this.#fleet.lie = undefined;
  }

  async #ready(): Promise<void> {
    const fleet = this.#fleet;
    const limitMs = this.#severity === "graceful" ? 60_000 : READY_MS;
    for (let waitedMs = 0; waitedMs < limitMs && !fleet.isReady; waitedMs += 10) await this.#wait(10);
  }

  #wait(ms: number): Promise<void> {
    return sleep(this.#fleet.world.clock, ms);
  }
}
