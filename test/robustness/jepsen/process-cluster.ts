/**
 * A cluster of real member processes, started with the built CLI. All peer and client traffic goes through a fault
 * proxy. This file implements the nemesis's faults. The checkers verify the guarantees.
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readSync,
  rmSync,
  statSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { formatId, type MemberId, revision as toRevision } from "../../../src/base/ids.ts";
import { type RandomSource, randomInt } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import { connect } from "../../../src/embed/connect.ts";
import type { Clock } from "../../../src/platform/clock.ts";
import type { Credentials } from "../../../src/protocol/identity.ts";
import type { LinkFaults } from "../../../src/testing/cluster.ts";
import type { CrashMode } from "../../../src/testing/world.ts";
import { freeBlock } from "../../support/ports.ts";
import { HashAgreement } from "../framework/checkers/hash-agreement.ts";
import type { Role } from "../framework/checkers/run-record.ts";
import { Counters } from "../framework/counters.ts";
import type { FaultControls } from "../framework/nemesis.ts";
import { FaultProxy } from "./proxy.ts";

export interface ProcessClusterOptions {
  readonly nodes: number;
  /** The autopilot manages the membership. Three members vote, and up to two more are standbys. */
  readonly autopilot?: boolean;
  /** The data directory, with one subdirectory per member. */
  readonly dir: string;
  /** The command line to start: `dist/cli/main.js`. */
  readonly main: string;
  /** The command line of an older release: the founders run it until their `upgrade`. */
  readonly oldMain?: string;
  readonly clock: Clock;
  readonly random: RandomSource;
  readonly note: (note: string, member: string, detail: string) => void;
  readonly onRole: (member: string, role: Role, term: number) => void;
  readonly onHealth: (connected: readonly string[], quorum: number) => void;
  /** Each member's directory becomes its own file system, small enough to fill. Needs root. */
  readonly smallDisks?: boolean;
  /** The path of libfaketime, for clock faults. */
  readonly faketime?: string | undefined;
  /** The user of the harness and of joining members, for workloads that enable authentication. */
  readonly user?: Credentials;
  /** More flags for every member. */
  readonly flags?: readonly string[];
}

/** Where a member listens. Clients reach a replacement at the address of the member that it replaces. */
interface Slot {
  readonly peerPort: number;
  readonly key: string;
}

interface Process {
  readonly child: ChildProcess;
  readonly said: string[];
  isUp: boolean;
  /** The harness requested its exit. */
  exitRequested: boolean;
}

/** Spare slots: one for each replaced member that is not yet gone, and one for a temporary member. */
const SPARE_SLOTS = 4;
const DISK_BYTES = 96 << 20;
const STATUS_MS = 200;
const ADMIN_MS = 300;
const CALL_MS = 3_000;
/** A member compacts its log after its next flush. */
const LOG_COMPACTION_MS = 500;
const INSTALL_MS = 10_000;
/** The delay before restarting a member that found no cluster to join. */
const JOIN_AGAIN_MS = 500;
/** Links slower than this count as partitioned when deciding whether a quorum is connected. */
const SLOW_MS = 50;
/**
 * The messages of members that detect disk corruption (docs/reference/errors.md: WAL_CORRUPT, STATE_CORRUPT,
 * DISK_FAILED).
 */
const CORRUPTION = /corrupt|damaged|is missing|disk failed|cannot be read/i;
const FULL = /disk is full|no space left/i;
const REMOVED = /was removed from the cluster/;
/** The exit messages of a joining member that no other member could serve (base/errors.ts). */
const JOIN_FAILED =
  /no endpoint could be reached|connection was lost|timed out|deadline exceeded|no leader|leader changed|server stopped|unhealthy cluster/i;
const TOKEN = "jepsen";
/** `forceSnapshot` expects this value of `--trailing-entries`. */
export const TRAILING_ENTRIES = 200;
/** Short, so that faults cause swaps. */
const SWAP_AFTER = "2s";

export class ProcessCluster implements FaultControls {
  readonly proxy: FaultProxy = new FaultProxy();
  readonly counters: Counters = new Counters();
  readonly hashes: HashAgreement = new HashAgreement();
  /** Unexpected exits. */
  readonly failures: string[] = [];
  /** The highest compaction revision requested. */
  compactedTo = 0;
  /** The upper limit for compactions. */
  compactLimit: () => number = () => Infinity;
  readonly #options: ProcessClusterOptions;
  readonly #slots: Slot[] = [];
  readonly #slotOf = new Map<string, Slot>();
  readonly #clientPorts = new Map<string, number>();
  readonly #clientRoutes = new Map<string, number>();
  /** By "slot>slot": the proxy's port. */
  readonly #routes = new Map<string, number>();
  readonly #processes = new Map<string, Process>();
  /** All processes that have not exited yet. */
  readonly #children = new Set<ChildProcess>();
  readonly #ids = new Map<string, string>();
  readonly #statusOf = new Map<string, { readonly role: Role; readonly term: number }>();
  /** By member id: the changes of its role that the polls have seen, with their wall clock times. */
  readonly #roleChanges = new Map<string, { readonly at: number; readonly role: Role | "learner" }[]>();
  readonly #applied = new Map<string, number>();
  readonly #versions = new Map<string, string>();
  readonly #paused = new Set<string>();
  readonly #full = new Set<string>();
  readonly #everFull = new Set<string>();
  readonly #joins = new Set<string>();
  /** The members that start with `oldMain`. */
  readonly #old = new Set<string>();
  /** New members that may not vote yet. */
  readonly #learners = new Set<string>();
  readonly #dying = new Map<string, Promise<void>>();
  readonly #rates = new Map<string, number>();
  readonly #mounts: string[] = [];
  #corruptedName: string | undefined;
  #founders: readonly string[] = [];
  #names: readonly string[] = [];
  #generations = 1;
  #changes: Promise<void> = Promise.resolve();
  #changesInFlight = 0;
  #admin: Client | undefined;
  #polling: Promise<void> = Promise.resolve();
  #healthText = "";
  #closed = false;

  constructor(options: ProcessClusterOptions) {
    this.#options = options;
  }

  get names(): readonly string[] {
    return this.#names;
  }

  /** The proxied client URLs of the founders or their replacements. */
  clientUrls(): readonly string[] {
    return this.#founders.map((name) => `ws://127.0.0.1:${this.#clientRoutes.get(name)!}`);
  }

  /** URLs that bypass the proxy, for the harness itself. */
  directUrls(): readonly string[] {
    return this.#founders.map((name) => this.#directUrl(name));
  }

  async open(): Promise<void> {
    process.once("exit", this.#abandon);
    const { nodes } = this.#options;
    const slots = nodes + SPARE_SLOTS;
    const base = await freeBlock(nodes + slots + 1);
    this.#founders = Array.from({ length: nodes }, (_, i) => `n${i + 1}`);
    for (const [i, name] of this.#founders.entries()) {
      this.#clientPorts.set(name, base + i);
      this.#clientRoutes.set(name, await this.proxy.route("clients", name, base + i));
    }
    this.#clientPorts.set("guest", base + nodes);
    for (let i = 0; i < slots; i++) this.#slots.push({ peerPort: base + nodes + 1 + i, key: `slot${i}` });
    for (const from of this.#slots) {
      for (const to of this.#slots) {
        if (from === to) continue;
        this.#routes.set(`${from.key}>${to.key}`, await this.proxy.route(from.key, to.key, to.peerPort));
      }
    }
    for (const [i, name] of this.#founders.entries()) this.#slotOf.set(name, this.#slots[i]!);
    this.#names = this.#founders;
    if (this.#options.oldMain !== undefined) for (const name of this.#founders) this.#old.add(name);
    for (const name of this.#names) this.start(name);
    const { name: username, password } = this.#options.user ?? {};
    this.#admin = await connect({ endpoints: this.directUrls(), timeoutMs: CALL_MS, username, password });
    this.#polling = this.#poll();
  }

  /** Resolves once every member is up and one leads. */
  async ready(limitMs: number = 60_000): Promise<boolean> {
    return this.until(
      () => this.#names.every((name) => this.#processes.get(name)?.isUp === true) && this.leader !== undefined,
      limitMs,
    );
  }

  /** The process ids of the running members. */
  get pids(): readonly number[] {
    return [...this.#processes.values()].flatMap(({ child }) => child.pid ?? []);
  }

  get leader(): string | undefined {
    let best: { readonly name: string; readonly term: number } | undefined;
    for (const [name, { role, term }] of this.#statusOf) {
      if (role === "leader" && term > (best?.term ?? 0)) best = { name, term };
    }
    return best?.name;
  }

  /** All run, one leads, and the others follow. */
  get isLed(): boolean {
    const roles = this.#names.map((name) => this.#statusOf.get(name)?.role);
    const leaders = roles.filter((role) => role === "leader").length;
    return leaders === 1 && roles.every((role) => role === "leader" || role === "follower");
  }

  /** One leads, and all have applied the same entries. */
  get converged(): boolean {
    return this.isLed && new Set(this.#names.map((name) => this.#applied.get(name))).size === 1;
  }

  /**
   * Counts a linearizable read that this member has served, by its role at that wall clock time: as "read at a follower",
   * "read at a learner", and so on.
   */
  countRead(id: string, at: number): void {
    const role = this.#roleChanges.get(id)?.findLast((change) => change.at <= at)?.role;
    if (role !== undefined) this.counters.count(`read at a ${role}`);
  }

  async until(holds: () => boolean, limitMs: number): Promise<boolean> {
    const { clock } = this.#options;
    const end = clock.now() + limitMs;
    while (!holds()) {
      if (clock.now() >= end || (this.failures.length > 0 && this.#names.length === 0)) return false;
      await this.#pause(50);
    }
    return true;
  }

  async close(): Promise<void> {
    this.#closed = true;
    await this.#polling;
    await this.#admin?.close();
    const ended = [...this.#children].map(
      (child) => new Promise<void>((resolve) => child.once("exit", () => resolve())),
    );
    this.#abandon();
    await Promise.all(ended);
    await this.proxy.close();
    process.off("exit", this.#abandon);
  }

  /** Also runs if this process exits early, so that no member or mount outlives it. */
  readonly #abandon = (): void => {
    this.#closed = true;
    for (const child of this.#children) child.kill("SIGKILL");
    for (const mount of this.#mounts.splice(0)) spawnSync("umount", ["--lazy", mount]);
  };

  // --- what the nemesis does ---

  start(name: string): void {
    if (this.#closed || this.#processes.has(name) || !this.#names.includes(name)) return;
    // The old process holds its directory and ports until it has exited.
    const dying = this.#dying.get(name);
    if (dying !== undefined) {
      void dying.then(() => this.start(name));
      return;
    }
    const { main, oldMain = main, dir, flags = [], faketime, user } = this.#options;
    const home = join(dir, name);
    if (this.#options.smallDisks === true) this.#mount(home);
    const program = this.#old.has(name) ? oldMain : main;
    const args = [program, "server", "--name", name, "--dir", join(home, "data"), "--json", "--log-level", "info"];
    args.push("--listen-client-urls", this.#directUrl(name), "--listen-peer-urls", this.#peerUrl(name));
    const others = this.#slots.filter((slot) => slot !== this.#slotOf.get(name));
    const mine = this.#slotOf.get(name)!;
    const reroutes = others.map(
      (slot) => `ws://127.0.0.1:${slot.peerPort}=ws://127.0.0.1:${this.#routes.get(`${mine.key}>${slot.key}`)!}`,
    );
    args.push("--reroute", reroutes.join(","));
    if (this.#joins.has(name)) {
      args.push("--join", this.directUrls().join(","));
      if (user !== undefined) args.push("--user", `${user.name}:${user.password}`);
    } else {
      args.push(
        "--initial-cluster-token",
        TOKEN,
        "--initial-cluster",
        this.#founders.map((each) => `${each}=${this.#founderUrl(each)}`).join(","),
      );
    }
    mkdirSync(home, { recursive: true, mode: 0o700 });
    const env = { ...process.env };
    for (const key of Object.keys(env)) if (key.startsWith("QUORATE_")) delete env[key];
    if (faketime !== undefined) {
      if (!existsSync(this.#timeFile(name))) writeFileSync(this.#timeFile(name), "+0\n");
      // A clock rate is fixed at process start. Only the wall clock may jump at run time, never the monotonic clock.
      const rate = this.#rates.get(name) ?? 1;
      const jumping = { FAKETIME_TIMESTAMP_FILE: this.#timeFile(name), FAKETIME_DONT_FAKE_MONOTONIC: "1" };
      Object.assign(env, { LD_PRELOAD: faketime, FAKETIME_NO_CACHE: "1" });
      Object.assign(
        env,
        rate === 1 ? { ...jumping, DONT_FAKE_MONOTONIC: "1" } : { FAKETIME: `+0 x${rate.toFixed(3)}` },
      );
    }
    if (this.#options.autopilot === true) args.push("--autopilot", "--swap-after", SWAP_AFTER);
    args.push(...flags);
    const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "pipe"], env });
    const started: Process = { child, said: [], isUp: false, exitRequested: false };
    this.#processes.set(name, started);
    this.#children.add(child);
    this.#options.note("boot", name, `pid ${child.pid}`);
    createInterface({ input: child.stdout }).on("line", (line) => {
      const said = JSON.parse(line) as { readonly id: string; readonly role?: string };
      if (this.#processes.get(name) !== started) return;
      const id = formatId(BigInt(`0x${said.id}`));
      // With the autopilot, a process has a member's id only while it has the data, and the id may change.
      if ([undefined, "voter", "standby"].includes(said.role)) this.#ids.set(name, id);
      // "waiting" for a quorum or "ready": either way it listens.
      if (started.isUp) return;
      started.isUp = true;
      this.#options.note("start", id, name);
      this.#healthChanged();
    });
    createInterface({ input: child.stderr }).on("line", (line) => {
      started.said.push(line);
      if (started.said.length > 40) started.said.shift();
      if (line.includes("installed a snapshot")) this.counters.count("snapshot install");
      if (/truncated conflicting log entries|cut the end of the log/.test(line)) this.counters.count("log truncation");
    });
    child.once("exit", (_code, signal) => {
      this.#children.delete(child);
      if (!this.#closed) this.#gone(name, started, signal);
    });
    // "close" comes after "exit", once all output has been read.
    child.once("close", (code, signal) => {
      if (this.#closed || started.exitRequested) return;
      this.#ended(name, started, `${signal ?? `exit code ${code}`}`);
    });
  }

  /** SIGKILL. The page cache survives, so this cannot simulate a power loss. */
  kill(name: string, _power: CrashMode = "process"): void {
    const running = this.#processes.get(name);
    if (running === undefined) return;
    running.exitRequested = true;
    this.#gone(name, running, "SIGKILL");
    running.child.kill("SIGKILL");
  }

  /** Sends SIGTERM and waits for the exit. A leader transfers its leadership. */
  async stop(name: string): Promise<void> {
    const running = this.#processes.get(name);
    if (running === undefined) return;
    const ended = new Promise<void>((resolve) => running.child.once("exit", () => resolve()));
    const late = setTimeout(() => running.child.kill("SIGKILL"), 15_000);
    running.exitRequested = true;
    this.#gone(name, running, "SIGTERM");
    running.child.kill("SIGTERM");
    await ended;
    clearTimeout(late);
  }

  /** Restarts one more member with `main`. */
  async upgrade(): Promise<void> {
    const [name] = this.#old;
    if (name === undefined) return;
    this.#old.delete(name);
    this.#options.note("upgrade", name, "");
    await this.stop(name);
    this.start(name);
  }

  partition(from: string, to: string): void {
    this.proxy.set(this.#key(from), this.#key(to), { held: true });
    this.#healthChanged();
  }

  heal(): void {
    for (const [a, b] of this.#links()) this.proxy.set(a, b, { held: false });
    this.#healthChanged();
  }

  setLinkFaults(trouble: Partial<LinkFaults> | undefined): void {
    for (const [a, b] of this.#links()) this.proxy.set(a, b, { delayMs: trouble?.delayMs ?? 0 });
    this.#healthChanged();
  }

  limitRate(bytesPerSecond: number): void {
    for (const [a, b] of this.#links()) this.proxy.set(a, b, { bytesPerSecond });
    this.#healthChanged();
  }

  /** Breaks peer and client connections at random. */
  breakConnections(chance: number): void {
    for (const [a, b] of this.#links()) if (this.#options.random() < chance) this.proxy.sever(a, b);
    for (const name of this.#founders) if (this.#options.random() < chance) this.proxy.sever("clients", name);
  }

  pause(name: string, paused: boolean): void {
    const running = this.#processes.get(name);
    if (paused === this.#paused.has(name)) return;
    if (paused) this.#paused.add(name);
    else this.#paused.delete(name);
    running?.child.kill(paused ? "SIGSTOP" : "SIGCONT");
    this.#healthChanged();
  }

  /** Not supported, and reported as skipped: it needs a block device that stalls. */
  stallDisk(): void {}

  fillDisk(name: string, full: boolean): void {
    if (this.#options.smallDisks !== true || !this.#slotOf.has(name)) return;
    const ballast = join(this.#options.dir, name, "ballast");
    if (full) {
      this.#full.add(name);
      this.#everFull.add(name);
      fill(ballast);
    } else {
      this.#full.delete(name);
      rmSync(ballast, { force: true });
    }
    this.#healthChanged();
  }

  setClock(name: string, rate: number, jumpMs: number): void {
    if (this.#options.faketime === undefined) return;
    const offset = `${jumpMs < 0 ? "-" : "+"}${Math.abs(jumpMs / 1_000).toFixed(3)}`;
    writeFileSync(this.#timeFile(name), `${offset}\n`);
    if (rate === (this.#rates.get(name) ?? 1)) return;
    this.#rates.set(name, rate);
    this.kill(name);
    this.start(name);
  }

  compact(): void {
    void this.#compact().catch(() => {}); // rejected under faults, or already compacted
  }

  corruptDisk(name: string): string {
    if (this.#corruptedName !== undefined || this.#changesInFlight > 0) return "not while another is replaced";
    if (!this.#names.includes(name)) return "gone";
    this.#corruptedName = name;
    const running = this.#processes.get(name);
    const flip = (): string => {
      const what = flipByte(join(this.#options.dir, name, "data"), this.#options.random);
      this.start(name);
      return what;
    };
    if (running === undefined) return flip();
    this.kill(name);
    running.child.once("exit", () => this.#options.note("damaged", name, flip()));
    return "a byte, once it is down";
  }

  replace(name: string): Promise<void> {
    return this.#change(this.#corruptedName ?? name, async (name) => {
      this.kill(name);
      if (this.#options.autopilot === true) return this.#loseDisk(name);
      await this.#remove(name);
      if (this.#corruptedName === name) this.#corruptedName = undefined;
      this.#generations += 1;
      await this.#add(`${name.split("-", 1)[0]}-${this.#generations}`, this.#options.random() < 0.5);
    });
  }

  async addTemporaryMember(durationMs: number): Promise<void> {
    if (this.#corruptedName !== undefined) return;
    await this.#change(undefined, async () => {
      this.#generations += 1;
      const name = `guest-${this.#generations}`;
      await this.#add(name, true);
      await this.#pause(durationMs);
      await this.#remove(name);
      this.kill(name);
    });
  }

  /** Not supported: only the simulator's disk can stall on demand to make this likely. */
  async crashCandidate(): Promise<boolean> {
    return false;
  }

  transferLeadership(): void {
    const target = this.#names.find((name) => name !== this.leader && this.#statusOf.get(name)?.role === "follower");
    const id = target === undefined ? undefined : this.#ids.get(target);
    if (id === undefined) return;
    this.#admin?.moveLeader(BigInt(`0x${id}`) as MemberId, { timeoutMs: CALL_MS }).catch(() => {});
  }

  /**
   * Makes a member lag so far that it needs a snapshot. Resolves with whether one was installed in time. A partition alone is
   * not enough, because the others retain their logs for a member that disconnects. They forget it when they restart.
   */
  async forceSnapshot(limitMs: number): Promise<boolean> {
    const end = this.#options.clock.now() + limitMs;
    const left = (): number => end - this.#options.clock.now();
    const before = this.counters.get("snapshot install");
    const isInstalled = (): boolean => this.counters.get("snapshot install") > before;
    const lagging = this.#names[randomInt(this.#options.random, 0, this.#names.length - 1)]!;
    const others = this.#names.filter((name) => name !== lagging);
    // Another try is needed if the others had not compacted their logs yet.
    while (!isInstalled() && left() > 0) {
      for (const name of others) {
        this.partition(lagging, name);
        this.partition(name, lagging);
        this.kill(name);
      }
      for (const name of others) this.start(name);
      await this.appendEntries(2 * TRAILING_ENTRIES, left());
      await this.#pause(LOG_COMPACTION_MS);
      this.heal();
      await this.until(isInstalled, Math.min(left(), INSTALL_MS));
    }
    return isInstalled();
  }

  /** Commits writes that change nothing. Resolves with whether this many succeeded in time. */
  async appendEntries(count: number, limitMs: number): Promise<boolean> {
    const end = this.#options.clock.now() + limitMs;
    let done = 0;
    while (done < count && this.#options.clock.now() < end && !this.#closed) {
      const batch = Array.from({ length: Math.min(count - done, 50) }, () => this.#admin!.delete("no such key"));
      const results = await Promise.allSettled(batch);
      done += results.filter(({ status }) => status === "fulfilled").length;
      if (results.some(({ status }) => status === "rejected")) await this.#pause(ADMIN_MS);
    }
    return done >= count;
  }

  // --- members ---

  /** The autopilot replaces the member. Resolves when it has the data again, so that a quorum always keeps its disks. */
  async #loseDisk(name: string): Promise<void> {
    // Another fault may start the member meanwhile.
    while (this.#processes.has(name) || this.#dying.has(name)) {
      this.kill(name);
      await this.#dying.get(name);
    }
    rmSync(join(this.#options.dir, name, "data"), { recursive: true, force: true });
    if (this.#corruptedName === name) this.#corruptedName = undefined;
    const oldId = this.#ids.get(name);
    this.start(name);
    const isReplaced = async (): Promise<boolean> => {
      const members = await this.#members();
      return members?.every(({ id }) => formatId(id) !== oldId) === true && this.isLed;
    };
    while (!this.#closed && !(await isReplaced())) await this.#pause(ADMIN_MS);
  }

  async #remove(name: string): Promise<void> {
    this.#names = this.#names.filter((each) => each !== name);
    this.#statusOf.delete(name);
    const id = this.#ids.get(name);
    for (;;) {
      const members = await this.#members();
      if (members !== undefined) {
        const found = members.find((member) => formatId(member.id) === id);
        if (found === undefined) break;
        await this.#admin!.members.remove(found.id, { timeoutMs: CALL_MS }).catch(() => {});
      }
      if (this.#closed) return;
      await this.#pause(ADMIN_MS);
    }
    this.#slotOf.delete(name);
    this.#healthChanged();
  }

  async #add(name: string, asLearner: boolean): Promise<void> {
    const used = new Set(this.#slotOf.values());
    const slot = this.#slots.find((each) => !used.has(each));
    if (slot === undefined) throw new Error("jepsen: no free slot for another member");
    this.#slotOf.set(name, slot);
    const peerUrl = this.#peerUrl(name);
    for (;;) {
      const members = await this.#members();
      const found = members?.find((member) => member.peerUrls.includes(peerUrl));
      if (found !== undefined) {
        this.#ids.set(name, formatId(found.id));
        break;
      }
      if (members !== undefined) {
        await this.#admin!.members.add([peerUrl], { isLearner: asLearner, timeoutMs: CALL_MS }).catch(() => {});
      }
      if (this.#closed) return;
      await this.#pause(ADMIN_MS);
    }
    this.#joins.add(name);
    if (asLearner) this.#learners.add(name);
    this.#names = [...this.#names, name];
    this.start(name);
    for (;;) {
      if (this.#closed) return;
      const running = this.#processes.get(name)?.isUp === true;
      if (running && !asLearner) return;
      const found = running
        ? (await this.#members())?.find((member) => formatId(member.id) === this.#ids.get(name))
        : undefined;
      if (found?.isLearner === false) {
        this.#learners.delete(name);
        this.#healthChanged();
        return;
      }
      if (found !== undefined) await this.#admin!.members.promote(found.id, { timeoutMs: CALL_MS }).catch(() => {});
      await this.#pause(ADMIN_MS);
    }
  }

  async #members() {
    return this.#admin!.members.list({ linearizable: true, timeoutMs: CALL_MS }).then(
      ({ members }) => members,
      () => undefined,
    );
  }

  async #compact(): Promise<void> {
    const { header } = await this.#admin!.get("k", { countOnly: true, timeoutMs: CALL_MS });
    const most = Math.min(header.revision, this.compactLimit());
    if (most < 3) return;
    const at = randomInt(this.#options.random, 2, most);
    this.compactedTo = Math.max(this.compactedTo, at);
    await this.#admin!.compact(toRevision(at), { timeoutMs: CALL_MS });
  }

  #change(of: string | undefined, work: (name: string) => Promise<void>): Promise<void> {
    this.#changesInFlight += 1;
    const done = this.#changes
      .then(() => (of === undefined || this.#names.includes(of) ? work(of ?? "") : undefined))
      .finally(() => {
        this.#changesInFlight -= 1;
      });
    this.#changes = done;
    return done;
  }

  // --- processes ---

  /** Records the exit under the member id that responses carry (checkers/serializable.ts). */
  #gone(name: string, was: Process, how: string | null): void {
    if (this.#processes.get(name) !== was) return;
    this.#processes.delete(name);
    if (was.child.exitCode === null && was.child.signalCode === null) {
      const ended = new Promise<void>((resolve) => was.child.once("exit", () => resolve()));
      this.#dying.set(
        name,
        ended.then(() => void this.#dying.delete(name)),
      );
    }
    if (this.#paused.delete(name)) was.child.kill("SIGCONT");
    this.#statusOf.delete(name);
    this.#options.note("stop", this.#ids.get(name) ?? "", `${name}, ${how ?? "exit"}`);
    this.#options.onRole(name, "down", 0);
    this.#healthChanged();
  }

  #ended(name: string, was: Process, how: string): void {
    const words = was.said.join("\n");
    if (REMOVED.test(words) && !this.#names.includes(name)) return;
    if (!was.isUp && this.#joins.has(name) && failedToJoin(words)) {
      // Restart it as an operator would. It has no data yet and has served nothing.
      this.#options.note("stopped by a fault", name, "it found nobody to join");
      this.#options.clock.after(JOIN_AGAIN_MS, () => this.start(name));
      return;
    }
    if (FULL.test(words) && this.#everFull.has(name)) {
      this.#options.note("stopped by a fault", name, "the disk is full");
      return;
    }
    if (CORRUPTION.test(words) && this.#corruptedName === name) {
      this.#options.note("stopped by a fault", name, was.said.at(-1) ?? "");
      if (!was.isUp) this.counters.count("startup failure");
      void this.replace(name);
      return;
    }
    this.failures.push(`${name} ended (${how}): ${was.said.slice(-6).join(" | ")}`);
  }

  async #poll(): Promise<void> {
    while (!this.#closed) {
      await Promise.all(this.#names.map((name) => this.#ask(name)));
      await this.#pause(STATUS_MS);
    }
  }

  async #ask(name: string): Promise<void> {
    if (this.#processes.get(name)?.isUp !== true || this.#paused.has(name)) {
      if (this.#paused.has(name)) this.#options.onRole(name, "paused", this.#statusOf.get(name)?.term ?? 0);
      return;
    }
    const process = this.#processes.get(name);
    try {
      const status = await this.#admin!.status(this.#directUrl(name), { timeoutMs: 500 });
      if (this.#processes.get(name) !== process || !this.#names.includes(name)) return;
      const { leader, raftTerm, raftAppliedIndex, stateHash, header } = status;
      const role = leader === undefined ? "candidate" : leader === header.memberId ? "leader" : "follower";
      this.#statusOf.set(name, { role, term: raftTerm });
      this.#recordRole(formatId(header.memberId), status.isLearner ? "learner" : role);
      this.#applied.set(name, raftAppliedIndex);
      this.#versions.set(name, status.version);
      if (new Set(this.#versions.values()).size > 1) this.counters.count("status while the builds are mixed");
      this.#options.onRole(name, role, raftTerm);
      this.hashes.add({ member: name, time: this.#options.clock.now(), applied: raftAppliedIndex, stateHash });
    } catch {
      this.#statusOf.delete(name); // busy, starting or going down: the next round retries
    }
  }

  #recordRole(id: string, role: Role | "learner"): void {
    const changes = this.#roleChanges.get(id) ?? [];
    if (changes.at(-1)?.role !== role)
      this.#roleChanges.set(id, [...changes, { at: this.#options.clock.wallNow(), role }]);
  }

  /** The largest set of members that run and reach each other both ways. */
  #healthChanged(): void {
    const cannot = [this.#paused, this.#full, this.#learners];
    const able = this.#names.filter(
      (name) => this.#processes.get(name)?.isUp === true && !cannot.some((names) => names.has(name)),
    );
    let best: readonly string[] = [];
    for (let bits = 0; bits < 1 << able.length; bits++) {
      const some = able.filter((_, i) => (bits >> i) & 1);
      if (some.length <= best.length) continue;
      if (some.every((a) => some.every((b) => a === b || this.#reaches(a, b)))) best = some;
    }
    // A learner may already be promoted, so the quorum counts it. With the autopilot, any three members may be the
    // voters, so only one member may be missing.
    const { length } = this.#names;
    const quorum = this.#options.autopilot === true ? length - 1 : Math.floor(length / 2) + 1;
    const text = `${best.join()} ${quorum}`;
    if (text === this.#healthText) return;
    this.#healthText = text;
    this.#options.onHealth(best, quorum);
  }

  #reaches(a: string, b: string): boolean {
    const [from, to] = [this.#key(a), this.#key(b)];
    return !this.proxy.isHeld(from, to) && this.proxy.delayOf(from, to) <= SLOW_MS;
  }

  #links(): (readonly [string, string])[] {
    return this.#slots.flatMap((a) => this.#slots.filter((b) => a !== b).map((b) => [a.key, b.key] as const));
  }

  #key(name: string): string {
    return this.#slotOf.get(name)?.key ?? name;
  }

  #directUrl(name: string): string {
    return `ws://127.0.0.1:${this.#clientPorts.get(name.split("-", 1)[0]!)!}`;
  }

  #peerUrl(name: string): string {
    return `ws://127.0.0.1:${this.#slotOf.get(name)!.peerPort}`;
  }

  /** A founder's first address, whoever has that slot now. */
  #founderUrl(name: string): string {
    return `ws://127.0.0.1:${this.#slots[this.#founders.indexOf(name)]!.peerPort}`;
  }

  #timeFile(name: string): string {
    return join(this.#options.dir, `${name}.time`);
  }

  #mount(home: string): void {
    if (this.#mounts.includes(home)) return;
    mkdirSync(home, { recursive: true, mode: 0o700 });
    const done = spawnSync("mount", ["-t", "tmpfs", "-o", `size=${DISK_BYTES}`, "quorate-jepsen", home]);
    if (done.status !== 0) throw new Error(`jepsen: cannot mount a small file system: ${String(done.stderr)}`);
    this.#mounts.push(home);
  }

  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => this.#options.clock.after(ms, resolve));
  }
}

/** Whether a joining member exited because no other member could serve it. */
function failedToJoin(said: string): boolean {
  return JOIN_FAILED.test(said);
}

/** Whether this machine lets us mount a small file system to fill. */
export function canMount(dir: string): boolean {
  const probe = join(dir, "mount-probe");
  mkdirSync(probe, { recursive: true });
  const done = spawnSync("mount", ["-t", "tmpfs", "-o", "size=1m", "quorate-jepsen", probe]);
  if (done.status === 0) spawnSync("umount", [probe]);
  rmSync(probe, { recursive: true, force: true });
  return done.status === 0;
}

function fill(file: string): void {
  const block = Buffer.alloc(1 << 16);
  const handle = openSync(file, "w");
  try {
    for (;;) writeSync(handle, block);
  } catch {
    // The disk is full, as intended.
  } finally {
    closeSync(handle);
  }
}

/** Changes one byte of one file below `dir`. */
function flipByte(dir: string, random: RandomSource): string {
  if (!existsSync(dir)) return "nothing there";
  const files = readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((file) => statSync(file).size > 0 && !/LOCK$|LOG(\.old)?$/.test(file));
  if (files.length === 0) return "nothing there";
  const file = files[randomInt(random, 0, files.length - 1)]!;
  const at = randomInt(random, 0, statSync(file).size - 1);
  const handle = openSync(file, "r+");
  const byte = Buffer.alloc(1);
  readSync(handle, byte, 0, 1, at);
  byte[0] = byte[0]! ^ (1 << randomInt(random, 0, 7));
  writeSync(handle, byte, 0, 1, at);
  closeSync(handle);
  return `${file.slice(dir.length + 1)} byte ${at}`;
}
