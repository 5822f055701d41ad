/**
 * What Kubernetes does for the example web service: it starts and stops replicas, lists them in DNS, probes their
 * readiness, and balances the load. Each replica has its own loopback address, so this needs Linux.
 */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, renameSync, writeFileSync } from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { pipeline, Transform } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { Role } from "../../../src/index.ts";
import { type StoreName, type StoreServer, startStore } from "../../support/store-server.ts";

const SERVICE = fileURLToPath(new URL("../../../examples/web-service/server.js", import.meta.url));
const MACHINE = fileURLToPath(new URL("./machine.cjs", import.meta.url));
const CLI = fileURLToPath(new URL("../../../quorate.js", import.meta.url));
export const BACKUP_INTERVAL_MS = 2_000;
const PROBE_MS = 200;
/** A process is killed this long after SIGTERM. */
const GRACE_MS = 30_000;
/** These only end a hang. */
const WAIT_MS = 90_000;
const CALL_MS = 30_000;

export interface Machine {
  readonly name: string;
  readonly address: string;
  readonly dir: string;
  readonly zone: string | undefined;
}

interface Probe {
  readonly isReady: boolean;
  readonly role: Role;
  readonly isLeader: boolean;
  readonly reason?: string;
}

/** A line of the service's log. The platform adds the events "killed" and "isolated". */
export interface LogEvent {
  readonly process: string;
  readonly time: number;
  readonly event: string;
  readonly user?: string;
  readonly fencingToken?: number;
  readonly port?: number;
  readonly role?: Role;
  readonly isReady?: boolean;
}

export class Replica {
  readonly machine: Machine;
  readonly child: ChildProcess;
  readonly label: string;
  port: number | undefined;
  probe: Probe | undefined;
  /** The load balancer sends no new requests to it. */
  isStopping = false;
  /** The same, although it goes on. */
  isOutOfService = false;
  wasReady = false;
  inFlight = 0;

  constructor(machine: Machine, child: ChildProcess) {
    this.machine = machine;
    this.child = child;
    this.label = `${machine.name}[${child.pid}]`;
  }

  async call<T>(method: string, path: string, body?: string): Promise<{ readonly status: number; readonly body: T }> {
    const options = { method, body: body ?? null, signal: AbortSignal.timeout(CALL_MS) };
    const response = await fetch(`http://${this.machine.address}:${this.port}${path}`, options);
    return { status: response.status, body: (await response.json()) as T };
  }

  /** Blocks the application's event loop, writes this many megabytes, or deletes a prefix. */
  async ask(
    order: Readonly<
      Record<"blockMs" | "idleMs" | "times", number> | Record<"megabytes", number> | Record<"deletes", string>
    >,
  ): Promise<void> {
    this.child.send(order);
    await once(this.child, "message");
  }
}

export class Platform {
  /** The running processes, oldest first. */
  replicas: readonly Replica[] = [];
  readonly events: LogEvent[] = [];
  /** Violations, such as a failed call or a process that has exited by itself. Each ends the run. */
  readonly problems: string[] = [];
  /** The limit of each connection through a proxy, in each direction. */
  bytesPerSecond = Infinity;
  /** The service's own `graceMs` needs 30 s for a stop. A platform that allows only Docker's 10 s needs the default. */
  hasDefaultGrace = false;
  /** Undefined if the replicas dial each other directly. */
  #proxies: Server[] | undefined;
  /** The addresses of the machines that a partition cuts off from the others, from the load and from the object store. */
  #isolated: readonly string[] = [];
  #store: StoreServer | undefined;
  #isOver = false;
  readonly #root: string;
  readonly #peerPort: number;
  readonly #secret = randomUUID();
  readonly #subnet = `127.${randomInt(1, 255)}.${randomInt(256)}`;
  #machines = 0;

  /** The port after `peerPort` must be free too. */
  constructor(root: string, peerPort: number) {
    this.#root = root;
    this.#peerPort = peerPort;
  }

  /** A new name, a new address and an empty disk. */
  newMachine(zone?: string): Machine {
    const name = `web-${++this.#machines}`;
    const address = `${this.#subnet}.${this.#machines}`;
    this.#proxies?.push(this.#proxyFor(address));
    return { name, address, zone, dir: join(this.#root, name) };
  }

  /** Call this before the first replica starts. The replicas then reach each other through proxies. */
  useProxies(): void {
    this.#proxies = [];
  }

  /** Call this before the first replica starts, and after `useProxies`. The target then bootstraps the cluster. */
  async useBackups(store: StoreName): Promise<StoreServer> {
    this.#store = await startStore(join(this.#root, "store"), store);
    this.#proxies?.push(this.#proxyFor("127.0.0.1", this.#store.port));
    return this.#store;
  }

  /** Needs `useProxies`. An empty list heals the partition. Locks behind it do not count: only fencing stops them. */
  isolate(replicas: readonly Replica[]): void {
    this.#isolated = replicas.map(({ machine }) => machine.address);
    for (const { label } of replicas) this.events.push({ process: label, time: Date.now(), event: "isolated" });
  }

  /** Runs `quorate bootstrap` on a replica. */
  async bootstrap(replica: Replica): Promise<void> {
    await this.#command("bootstrap", replica, []);
  }

  /** Runs `quorate recover` on a replica, and returns what it has printed. */
  recover(replica: Replica, ...flags: readonly string[]): Promise<string> {
    return this.#command("recover", replica, flags);
  }

  /** Runs `quorate recover` with the backup URL, and returns what it has printed. */
  async recoverThroughTarget(...flags: readonly string[]): Promise<string> {
    return (await promisify(execFile)(process.execPath, [CLI, "recover", this.#store!.urlOf("web"), ...flags])).stdout;
  }

  async #command(name: string, { machine }: Replica, flags: readonly string[]): Promise<string> {
    const file = join(this.#root, "secret");
    writeFileSync(file, this.#secret, { mode: 0o600 });
    const args = [CLI, name, `${machine.address}:${this.#peerPort}`, "--secret-file", file, ...flags];
    return (await promisify(execFile)(process.execPath, args)).stdout;
  }

  #proxyFor(host: string, port = this.#peerPort): Server {
    const limited = (source: string): Transform =>
      new Transform({
        transform: async (chunk, _, done) => {
          while (!this.#isOver && this.#isolated.includes(source) !== this.#isolated.includes(host)) await sleep(50);
          const ms = (1_000 * chunk.length) / this.bytesPerSecond;
          if (ms < 1) done(null, chunk);
          else setTimeout(done, ms, null, chunk);
        },
      });
    return createServer({ noDelay: true }, (from) => {
      const source = from.remoteAddress!;
      pipeline(from, limited(source), connect({ host, port, noDelay: true }), limited(source), from, () => {});
    }).listen(this.#peerPort + 1, host);
  }

  /** Resolves when the process listens for HTTP. */
  async start(machine: Machine = this.newMachine()): Promise<Replica> {
    if (this.#isOver) throw new Error("the run is over");
    const { name, address, dir, zone } = machine;
    const urlOf = (i: number, port: number): string => `ws://${this.#subnet}.${i}:${port}`;
    const routes = Array.from({ length: 255 }, (_, i) => [urlOf(i, this.#peerPort), urlOf(i, this.#peerPort + 1)]);
    const env = {
      REPLICA_NAME: name,
      REPLICA_ADDRESSES: join(this.#root, "dns.json"),
      HOST: address,
      PORT: "0",
      QUORATE_DATA_DIR: dir,
      QUORATE_LISTEN_PEER_URLS: `ws://${address}:${this.#peerPort}`,
      QUORATE_SECRET: this.#secret,
      QUORATE_DISCOVERY: "dns:web-peers",
      ...this.#backupEnv(),
      QUORATE_ZONE: zone,
      REPLICA_DEFAULT_GRACE: this.hasDefaultGrace ? "1" : undefined,
      REPLICA_REROUTE: this.#proxies && JSON.stringify(Object.fromEntries(routes)),
      NODE_OPTIONS: `--require ${JSON.stringify(MACHINE)}`,
    };
    const child = spawn(process.execPath, [SERVICE], { env, stdio: ["ignore", "pipe", "pipe", "ipc"] });
    const replica = new Replica(machine, child);
    this.#setReplicas([...this.replicas, replica]);
    createInterface(child.stderr!).on("line", (line) => {
      if (line.includes("the background task heartbeat has failed")) this.problems.push(`${replica.label} ${line}`);
      this.note(`${replica.label} ${line}`);
    });
    createInterface(child.stdout!).on("line", (line) => {
      const event: LogEvent = { ...JSON.parse(line), process: replica.label };
      if (!this.#isolated.includes(address)) this.events.push(event);
      replica.port ??= event.port;
      if (event.user === undefined) this.note(`${replica.label} ${line}`);
    });
    child.on("close", (code, signal) => {
      this.#setReplicas(this.replicas.filter((other) => other !== replica));
      this.note(`${replica.label} has exited with ${code ?? signal}`);
      if (signal === "SIGKILL") this.events.push({ process: replica.label, time: Date.now(), event: "killed" });
      if (replica.isStopping && (code === 0 || signal === "SIGKILL")) return;
      this.problems.push(`${replica.label} has exited with ${code ?? signal}`);
    });
    await this.until(`${replica.label} listens`, () => replica.port !== undefined);
    void this.#probe(replica);
    return replica;
  }

  #backupEnv(): object {
    const server = this.#store;
    if (server === undefined) return {};
    const url = server.urlOf("web", this.#proxies && this.#peerPort + 1);
    return { ...server.env, QUORATE_BACKUP_URL: url, REPLICA_BACKUP_MS: String(BACKUP_INTERVAL_MS) };
  }

  async startReady(machine?: Machine): Promise<Replica> {
    const replica = await this.start(machine);
    await this.until(`${replica.label} is ready`, () => replica.probe?.isReady === true);
    return replica;
  }

  /** First takes the replica out of the load balancer, because a request to a dead process says nothing about quorate. */
  async stop(replica: Replica, signal: "SIGTERM" | "SIGKILL" = "SIGTERM", graceMs = GRACE_MS): Promise<void> {
    replica.isStopping = true;
    await this.until(`${replica.label} has no requests`, () => replica.inFlight === 0);
    const grace = setTimeout(() => replica.child.kill("SIGKILL"), graceMs);
    await this.signal(replica, signal).finally(() => clearTimeout(grace));
  }

  /** Resolves when the process has exited. */
  async signal(replica: Replica, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    replica.isStopping = true;
    this.note(`${replica.label} gets ${signal} as ${JSON.stringify(replica.probe)}`);
    replica.child.kill(signal);
    await this.until(`${replica.label} exits`, () => !this.replicas.includes(replica));
  }

  /** The load balancer keeps a replica that has been ready once. So calls continue during each election. */
  get balanced(): readonly Replica[] {
    const isReachable = ({ machine }: Replica): boolean => !this.#isolated.includes(machine.address);
    return this.replicas
      .filter((each) => each.wasReady && !each.isStopping && !each.isOutOfService)
      .filter(isReachable);
  }

  get ready(): readonly Replica[] {
    return this.replicas.filter(({ probe, isStopping }) => probe?.isReady === true && !isStopping);
  }

  get voters(): readonly Replica[] {
    return this.ready.filter(({ probe }) => probe?.role === "voter");
  }

  get leader(): Replica | undefined {
    return this.voters.find(({ probe }) => probe?.isLeader);
  }

  /** Waits until all replicas are ready, from this many to three of them vote, and one leads. */
  settled(voters: number): Promise<void> {
    return this.until(`all replicas are ready, and ${voters} vote`, () => {
      const { length } = this.voters;
      return this.ready.length === this.replicas.length && length >= voters && length <= 3 && this.leader !== undefined;
    });
  }

  async until(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
    const deadline = performance.now() + WAIT_MS;
    while (!(await holds())) {
      if (this.#isOver) throw new Error("the run is over");
      if (this.problems.length > 0) throw new Error(this.problems.join("\n"));
      if (performance.now() > deadline) {
        const probes = this.replicas.map(({ label, probe }) => `  ${label} ${JSON.stringify(probe)}`);
        throw new Error([`waited in vain until ${what}`, ...probes].join("\n"));
      }
      await sleep(20);
    }
  }

  /** Appends to the run's log. */
  note(line: string): void {
    if (!this.#isOver) appendFileSync(join(this.#root, "log"), `${new Date().toISOString().slice(11, 23)} ${line}\n`);
  }

  async killAll(): Promise<void> {
    this.#isOver = true;
    for (const proxy of this.#proxies ?? []) proxy.close();
    const exits = this.replicas.map(({ child }) => once(child, "close"));
    for (const replica of this.replicas) {
      replica.isStopping = true;
      replica.child.kill("SIGKILL");
    }
    await Promise.all([...exits, this.#store?.stop()]);
  }

  #setReplicas(replicas: readonly Replica[]): void {
    this.replicas = replicas;
    const file = join(this.#root, "dns.json");
    writeFileSync(`${file}.new`, JSON.stringify([...new Set(replicas.map(({ machine }) => machine.address))]));
    renameSync(`${file}.new`, file);
  }

  async #probe(replica: Replica): Promise<void> {
    while (!replica.isStopping && this.replicas.includes(replica)) {
      const response = await replica.call<Probe>("GET", "/readyz").catch(() => undefined);
      replica.probe = response && { ...response.body, isReady: response.status === 200 };
      replica.wasReady ||= response?.status === 200;
      await sleep(PROBE_MS);
    }
  }
}
