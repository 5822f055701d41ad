/**
 * The launcher behind `quorate cluster`: runs each member in its own process, and supervises the processes until they
 * exit.
 */
import { type ChildProcess, fork } from "node:child_process";
import { existsSync, readdirSync, rmSync } from "node:fs";
import { rm, rmdir } from "node:fs/promises";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { exponentialBackoff } from "../../base/backoff.ts";
import { type ErrorCode, StoreError } from "../../base/errors.ts";
import { majority } from "../../base/majority.ts";
import { DEFAULT_ENDPOINTS } from "../../client/addresses.ts";
import type { Client } from "../../client/client.ts";
import { addressesOf } from "../../embed/addresses.ts";
import type { ClientTls, MemberTls } from "../../embed/tls.ts";
import { checkBuildOutput } from "../../platform/node/build-output.ts";
import { LOCK } from "../../platform/node/directory-lock.ts";
import { NodeDisk } from "../../platform/node/disk.ts";
import { quoted, runnableAnywhere } from "../../platform/node/own-command.ts";
import { freeBlock } from "../../platform/node/ports.ts";
import { checkNewDir } from "../../platform/node/unexpanded-path.ts";
import { isWindows } from "../../platform/node/windows.ts";
import type { Member } from "../../protocol/key-value.ts";
import { isSameAddress, parseAddress } from "../../transport/address.ts";
import { CommandError, EXIT, reasonOf, SilentExit, withRunnableCommands } from "../exit.ts";
import {
  type ClusterConfig,
  DEFAULT_BASE_PORT,
  memberNames,
  memberUrls,
  type ResolvedCluster,
  RUN_CONFIG,
  readClusterConfig,
  resolveCluster,
  secretOf,
  startCommand,
  writeRunConfig,
} from "./config.ts";
import { handleStopSignals, type MemberDetails, type MemberFailed, type MemberUp, type StopMember } from "./member.ts";
import { firstInUse, localUrl } from "./ports.ts";
import type { ClusterOverrides } from "./settings.ts";

export interface LaunchOptions extends Omit<ClusterOverrides, "basePort"> {
  /** 0 picks a free block of ports. */
  readonly basePort?: number | undefined;
  readonly restart: boolean;
  readonly json: boolean;
  /** Generates certificates in the data directory at each start, and uses TLS for all connections. */
  readonly makeCertificates: boolean;
}

/** What `--json` prints when the cluster is ready. */
export interface ClusterReady {
  readonly event: "ready";
  readonly leader: string;
  readonly members: readonly Omit<MemberDetails, "id">[];
}

/** A member that takes longer to stop is killed. */
const STOP_TIMEOUT_MS = 20_000;
const LEADER_POLL_MS = 25;
const STILL_WAITING_MS = 10_000;
/** After this time, the cluster counts as ready if the running members have a leader. The others may never start. */
const PARTLY_READY_MS = 30_000;
const MONITOR_POLL_MS = 1_000;
const REQUEST_TIMEOUT_MS = 1_000;
const RESTART_BACKOFF_MAX_MS = 5_000;
/** V8's default. */
const MAX_V8_THREADS = 4;
/** The timeout for probing an address of the previous run. Another process may listen there now. */
const PROBE_TIMEOUT_MS = 5_000;
/** Each start generates new certificates. */
const CERTIFICATE_DAYS = 365;
/** The size of V8's young generation (one semi-space), in MiB. */
const SEMI_SPACE_MIB = 8;
/** V8 runs no major GC before the heap and its buffers together reach this size, in MiB. */
const INITIAL_OLD_SPACE_MIB = 64;
/**
 * Tunes glibc's allocator. By default, most threads have their own arena, which retains the memory that the thread
 * freed. With two arenas for all threads, a member uses 30 to 40 MB less.
 */
const ALLOCATOR_ENV = { MALLOC_ARENA_MAX: "2" };

/** Permanent errors, which a restart does not fix. */
const PERMANENT_ERRORS: ReadonlySet<string> = new Set<ErrorCode>([
  "WAL_CORRUPT",
  "STATE_CORRUPT",
  "MEMBER_DATA_LOST",
  "MEMBER_REMOVED",
  "DATA_DIR_MISMATCH",
  "FORMAT_TOO_NEW",
  "FORMAT_TOO_OLD",
  "BAD_CONFIG",
]);

/** How long an election may take after a member has died. */
const QUORUM_TIMEOUT_MS = 10_000;
const log = (line: string): void => void process.stderr.write(`${line}\n`);

/** Returns after a signal has stopped the cluster. Throws if the cluster cannot start, or exits by itself. */
export async function runCluster(options: LaunchOptions): Promise<void> {
  const file = options.config === undefined ? undefined : readClusterConfig(options.config);
  const cluster = await resolveLayout(options, file);
  requireProtectedListeners(cluster);
  checkNewDir("the data directory", options.dir ?? cluster.dir);
  checkBuildOutput("the data directory", cluster.dir);
  for (const { name, dir } of cluster.members) checkNewDir(`the data directory of ${name}`, dir);
  const isNew = !existsSync(cluster.dir);
  // Without this lock, two concurrent launchers would each start some of the members.
  const lock = await new NodeDisk(cluster.dir).lock();
  try {
    await requireNotRunning(cluster.dir, cluster.tls);
    const taken = await firstInUse(cluster.members.flatMap((member) => [member.clientUrl, member.peerUrl]));
    if (taken !== undefined) {
      const { host, port } = parseAddress(taken);
      throw new StoreError("ADDRESS_IN_USE", {
        message: `quorate: the address ${host}:${port} is in use by another program`,
      });
    }
    if (options.makeCertificates) {
      const { makeCertificates } = await import("./certificates.ts");
      await makeCertificates(join(cluster.dir, "certs"), [[LOCAL_HOST]], CERTIFICATE_DAYS);
    }
    if (existsSync(join(cluster.dir, RUN_CONFIG)) && !cluster.members.some(({ dir }) => hasMemberData(dir))) {
      log(`no member has data in ${cluster.dir}: starting a new, empty cluster`);
    }
    await new Launcher(cluster, writeRunConfig(cluster), options).run();
  } finally {
    // A failed start leaves no new directory behind.
    const isUnused = isNew && !hasMemberData(cluster.dir);
    if (isUnused && !isWindows) rmSync(cluster.dir, { recursive: true, force: true });
    await lock.close();
    // Windows cannot delete a lock file that is held. So this fails if another launcher has locked the directory
    // meanwhile.
    if (isUnused && isWindows) {
      await rm(join(cluster.dir, LOCK), { recursive: true })
        .then(() => rmdir(cluster.dir))
        .catch(() => {});
    }
  }
}

/**
 * Resolves the settings from the command line, or else from the configuration file. If neither has a cluster token,
 * reuses that of the previous run. Without a file, also reuses the previous run's member names and certificates. With
 * `--base-port 0`, reuses the previous run's ports if it had as many members and the ports are free, or else picks
 * other free ports.
 */
async function resolveLayout(options: LaunchOptions, file: ClusterConfig | undefined): Promise<ResolvedCluster> {
  const { dir } = resolveCluster({ ...options, basePort: DEFAULT_BASE_PORT }, file);
  const earlier = previousRun(dir);
  const tls = options.makeCertificates ? certificatesIn(dir) : options.tls;
  const clusterToken = options.clusterToken ?? file?.clusterToken ?? earlier?.clusterToken;
  const listed = file ?? (options.nodes === undefined ? earlier : undefined);
  const names = memberNames(listed, options.nodes);
  let { basePort } = options;
  if (basePort === 0) {
    basePort = undefined;
    if (earlier !== undefined && earlier.members.length === names.length) {
      const { port } = parseAddress(earlier.members[0]!.clientUrl);
      const urls = names.flatMap((_, i) => Object.values(memberUrls(port, i + 1)));
      if ((await firstInUse(urls)) === undefined) basePort = port;
    }
    basePort ??= await freeBlock(2 * names.length);
  }
  const cluster =
    file === undefined
      ? resolveCluster(
          { ...options, clusterToken, tls, dir, basePort: basePort ?? DEFAULT_BASE_PORT },
          namesOnly(names, earlier?.tls),
        )
      : resolveCluster({ ...options, clusterToken, tls, basePort }, file);
  requireSameCluster(cluster, earlier, options.nodes);
  return cluster;
}

/** The addresses are empty, because `resolveCluster` computes them from the base port. */
function namesOnly(names: readonly string[], tls: MemberTls | undefined): ClusterConfig {
  return { tls, members: names.map((name) => ({ name, clientUrl: "", peerUrl: "" })) };
}

function previousRun(dir: string): ClusterConfig | undefined {
  const file = join(dir, RUN_CONFIG);
  return existsSync(file) ? readClusterConfig(file) : undefined;
}

/**
 * Fails if a member of the previous run is still running, because this command would overwrite its configuration file.
 */
async function requireNotRunning(dir: string, tls: MemberTls | undefined): Promise<void> {
  const earlier = previousRun(dir);
  if (earlier === undefined) return;
  for (const { clientUrl } of earlier.members) {
    // Another process may listen on this port now. If the new cluster needs the port, a later check reports that.
    if ((await firstInUse([clientUrl])) === undefined || !(await isMember(localUrl(clientUrl), tls))) continue;
    throw new StoreError("DATA_DIR_IN_USE", {
      message: `quorate: the data directory is in use: a member is running at ${clientUrl}, an address of the cluster in ${dir} (or another cluster has taken its ports); stop that cluster first, or use another --dir`,
    });
  }
}

/** Whether a member listens at this address. Also true if the request times out, because the member may be busy. */
async function isMember(url: string, tls: MemberTls | undefined): Promise<boolean> {
  const { connect } = await import("../../embed/connect.ts");
  const times = { dialTimeoutMs: 2 * PROBE_TIMEOUT_MS, timeoutMs: PROBE_TIMEOUT_MS };
  await using client = await connect({
    endpoints: url,
    tls: parseAddress(url).secure ? asClient(tls) : undefined,
    ...times,
  });
  // Await here, because the client is closed when this function returns.
  return await client.status(url).then(
    () => true,
    (error) => !StoreError.is(error, "UNAVAILABLE"),
  );
}

/**
 * Rejects unprotected non-loopback listeners. Members check this too, but only after their directories were created.
 */
function requireProtectedListeners({ members, secretFile, insecure, tls }: ResolvedCluster): void {
  const secret = secretOf(secretFile);
  for (const { name, clientUrl, peerUrl } of members) {
    addressesOf({ listenClientUrl: clientUrl, listenPeerUrl: peerUrl, secret, insecure, tls }, name);
  }
}

/** Fails if the directory belongs to a different cluster. */
function requireSameCluster(cluster: ResolvedCluster, earlier: ClusterConfig | undefined, nodes?: number): void {
  if (earlier === undefined || !earlier.members.some(({ dir }) => dir !== undefined && hasMemberData(dir))) return;
  const names = earlier.members.map(({ name }) => name);
  const shared = cluster.members.filter(({ name }) => names.includes(name)).length;
  const isAsMany = nodes === undefined || nodes === names.length;
  if (cluster.clusterToken === earlier.clusterToken && shared > 0 && isAsMany) return;
  const describe = (token: string, members: readonly { readonly name: string }[]) =>
    `${members.map((member) => member.name).join(", ")} (token ${token})`;
  const was = describe(earlier.clusterToken ?? "", earlier.members);
  const now = describe(cluster.clusterToken, cluster.members);
  throw new StoreError("DATA_DIR_MISMATCH", {
    message: `quorate: ${cluster.dir} holds the cluster of ${was}, not of ${now}: ${isAsMany ? "use another --dir" : `omit --nodes, or use another --dir. To add members, add them to ${cluster.dir}/cluster.config.json`}`,
  });
}

/** Whether the directory has a member's data, even corrupt data. A lock file alone does not count. */
function hasMemberData(dir: string): boolean {
  return existsSync(dir) && readdirSync(dir).some((name) => name !== LOCK);
}

/** A member's process, across restarts. */
interface MemberProcess {
  readonly name: string;
  readonly dir: string;
  readonly clientUrl: string;
  readonly peerUrl: string;
  child: ChildProcess | undefined;
  up: MemberUp | undefined;
  failed: MemberFailed | undefined;
  /** The number of restarts since the member was last up. */
  failures: number;
  /** The member has exited, and the launcher does not restart it. */
  isRetired: boolean;
}

class Launcher {
  readonly #cluster: ResolvedCluster;
  readonly #configFile: string;
  readonly #options: LaunchOptions;
  readonly #slots: MemberProcess[];
  /** Aborted when the cluster begins to shut down. */
  readonly #stopping = new AbortController();
  /** The cluster is bootstrapping: no member has data yet, so all of them must start. */
  readonly #isBootstrapping: boolean;
  #announced = false;
  /** A member has died since the ready line, and `#reportQuorum` has not yet seen that writes work. */
  #needsQuorumCheck = false;
  /** Aborted when a member dies. */
  #loss = new AbortController();
  /** The launcher has reported that writes are unavailable. */
  #isQuorumLost = false;
  #error: Error | undefined;
  #onAllExited: () => void = () => {};
  #restartsPending = 0;

  constructor(cluster: ResolvedCluster, configFile: string, options: LaunchOptions) {
    this.#cluster = cluster;
    this.#configFile = configFile;
    this.#options = options;
    this.#slots = cluster.members.map(({ name, dir, clientUrl, peerUrl, advertisePeerUrl }) => ({
      name,
      dir,
      peerUrl: advertisePeerUrl ?? peerUrl,
      // A client cannot connect to 0.0.0.0.
      clientUrl: localUrl(clientUrl),
      child: undefined,
      up: undefined,
      failed: undefined,
      failures: 0,
      isRetired: false,
    }));
    this.#isBootstrapping = !this.#slots.some(({ dir }) => hasMemberData(dir));
  }

  async run(): Promise<void> {
    const ended = new Promise<void>((resolve) => {
      this.#onAllExited = resolve;
    });
    handleStopSignals(
      () => {
        log("stopping: transferring leadership and shutting down (a second Ctrl-C kills the members)");
        this.#stop();
      },
      (exitCode) => {
        for (const slot of this.#slots) slot.child?.kill("SIGKILL");
        process.exit(exitCode);
      },
    );

    log(`starting ${this.#slots.map((slot) => slot.name).join(", ")} in ${this.#cluster.dir}`);
    for (const slot of this.#slots) this.#start(slot);
    this.#watchCluster().catch((error: Error) => this.#giveUp(error));
    await ended;
    if (this.#error !== undefined) throw this.#error;
    log("stopped");
  }

  #start(slot: MemberProcess): void {
    // An argument would override what the user has set in NODE_OPTIONS.
    const given = (process.env.NODE_OPTIONS ?? "").replaceAll("_", "-");
    const engine = engineOptions(this.#slots.length).filter((option) => !given.includes(option.split("=")[0]!));
    // The member runs the same way as this process: from the build or from the source, and with its flags.
    const child = fork(mainFile(), ["server", "--launched", "--name", slot.name, "--config", this.#configFile], {
      stdio: ["ignore", 2, 2, "ipc"],
      env: memberEnvironment(),
      execArgv: [...engine, ...process.execArgv.filter((arg) => !arg.startsWith("--inspect"))],
    });
    slot.child = child;
    slot.up = undefined;
    slot.failed = undefined;
    child.on("message", (message) => {
      const received = message as MemberUp | MemberFailed;
      if (received.event === "up") {
        slot.up = received;
        slot.failures = 0;
        log(`${slot.name} is up (pid ${received.pid}): clients ${received.clientUrl}, peers ${received.peerUrl}`);
      } else if (received.event === "failed") {
        slot.failed = received;
      }
    });
    child.once("error", (error) => this.#giveUp(error));
    // Not "exit", which never fires if the process could not start, and may fire before the last message.
    child.once("close", (code, signal) => this.#onExit(slot, code, signal));
  }

  #onExit(slot: MemberProcess, code: number | null, signal: NodeJS.Signals | null): void {
    const pid = slot.child?.pid;
    const { failed } = slot;
    slot.child = undefined;
    slot.up = undefined;
    if (!this.#stopping.signal.aborted) {
      const why = failed?.message ?? (signal === null ? `exit code ${code}` : `killed by ${signal}`);
      const isPermanent = failed?.code !== undefined && PERMANENT_ERRORS.has(failed.code);
      this.#needsQuorumCheck = this.#announced;
      this.#loss.abort();
      this.#loss = new AbortController();
      if (this.#options.restart && !isPermanent && (this.#announced || failed === undefined)) {
        this.#restart(slot, `${slot.name} (pid ${pid}) exited: ${why}`);
        return;
      }
      if (this.#isBootstrapping && !this.#announced) {
        this.#giveUp(new CommandError("error", `${slot.name}: ${why}`), failed?.exitCode);
      } else {
        slot.isRetired = true;
        log(`${slot.name} (pid ${pid}) exited: ${why}`);
        if (!isPermanent) {
          log(`restart it with: ${startCommand(slot.name, this.#configFile)}`);
        }
        if (this.#slots.every(({ isRetired }) => isRetired)) {
          this.#giveUp(
            new CommandError("error", "every member that this command started has exited"),
            failed?.exitCode,
          );
        }
      }
    }
    this.#settleIfExited();
  }

  #restart(slot: MemberProcess, report: string): void {
    const wait = slot.failures === 0 ? 0 : exponentialBackoff(100, slot.failures, RESTART_BACKOFF_MAX_MS);
    slot.failures += 1;
    log(`${report}; restarting it${wait === 0 ? "" : ` in ${wait} ms`}`);
    this.#restartsPending += 1;
    delay(wait, undefined, { signal: this.#stopping.signal })
      .then(
        () => this.#start(slot),
        () => {}, // The cluster is shutting down.
      )
      .finally(() => {
        this.#restartsPending -= 1;
        this.#settleIfExited();
      });
  }

  #settleIfExited(): void {
    const over = this.#stopping.signal.aborted && this.#restartsPending === 0;
    if (over && this.#slots.every(({ child }) => child === undefined)) this.#onAllExited();
  }

  #giveUp(error: Error, exitCode?: number): void {
    if (this.#error !== undefined || this.#stopping.signal.aborted) return;
    this.#error = error;
    if (exitCode !== undefined) {
      log(`Error: ${error.message}`);
      this.#error = new SilentExit(exitCode);
    }
    this.#stop();
  }

  /** Stops the members one by one, so that a leader can transfer leadership to a member that is still running. */
  #stop(): void {
    if (this.#stopping.signal.aborted) return;
    this.#stopping.abort();
    void this.#stopOneByOne().finally(() => this.#settleIfExited());
  }

  async #stopOneByOne(): Promise<void> {
    for (const [i, slot] of this.#slots.entries()) {
      const { child } = slot;
      if (child === undefined) continue;
      const others = this.#slots.slice(i + 1).some((later) => later.child !== undefined && later.up !== undefined);
      const gone = new Promise<void>((resolve) => child.once("close", () => resolve()));
      const order: StopMember = { command: "stop", transferLeadership: others };
      if (child.connected) child.send(order, () => {});
      else child.kill("SIGTERM");
      const limit = setTimeout(() => {
        log(`${slot.name} (pid ${child.pid}) did not stop within ${STOP_TIMEOUT_MS / 1000} s: killed`);
        child.kill("SIGKILL");
      }, STOP_TIMEOUT_MS);
      await gone;
      clearTimeout(limit);
    }
  }

  /**
   * Waits until the members agree on a leader, and then prints the ready line to stdout. Scripts that start a cluster
   * wait for this line. Afterwards, starts each member that had lost its data as soon as it is added to the cluster
   * again.
   */
  async #watchCluster(): Promise<void> {
    const { connect } = await import("../../embed/connect.ts");
    const { signal } = this.#stopping;
    const endpoints = this.#slots.map(({ clientUrl }) => clientUrl);
    const isSecure = endpoints.every((url) => parseAddress(url).secure);
    await using client = await connect({ endpoints, tls: isSecure ? asClient(this.#cluster.tls) : undefined });
    let reportAt = performance.now() + STILL_WAITING_MS;
    const partlyAt = performance.now() + PARTLY_READY_MS;
    while (!signal.aborted) {
      try {
        if (this.#announced) {
          await this.#startReaddedMembers(client);
          if (this.#needsQuorumCheck) await this.#reportQuorum(client);
        } else {
          const up = this.#slots.filter((slot) => slot.up !== undefined);
          const expected = this.#slots.filter(({ isRetired }) => !isRetired);
          if (up.length > 0 && (up.length === expected.length || performance.now() > partlyAt)) {
            const leader = await agreedLeader(client, up, signal);
            if (leader !== undefined) this.#announce(leader, up);
          }
          // A member that lost its data waits until it is added to the cluster again. So count a member without data as
          // lost after a while. This does not apply to a new cluster, where no member has data.
          const isLate = performance.now() > partlyAt;
          const lost = this.#slots.filter(
            (slot) => slot.isRetired || (isLate && !this.#isBootstrapping && !hasMemberData(slot.dir)),
          );
          if (!this.#announced && lost.length > 0 && up.length > 0 && up.length + lost.length === this.#slots.length) {
            await this.#requireQuorum(client, up, lost);
          }
        }
      } catch {
        // A member is still starting, or has just exited. The next iteration retries.
      }
      if (!this.#announced && performance.now() > reportAt) {
        reportAt += STILL_WAITING_MS;
        const missing = this.#slots.filter((slot) => slot.up === undefined && !slot.isRetired).map(({ name }) => name);
        log(missing.length > 0 ? `still waiting for ${missing.join(", ")} to start` : "still waiting for a leader");
      }
      const waitMs = this.#announced ? MONITOR_POLL_MS : LEADER_POLL_MS;
      await delay(waitMs, undefined, { signal }).catch(() => {});
    }
  }

  #announce(leader: string, running: readonly MemberProcess[]): void {
    const members = running.map(({ name, dir, up }) => {
      const { pid, clientUrl, peerUrl } = up!;
      return { name, pid, clientUrl, peerUrl, dir };
    });
    const ready: ClusterReady = { event: "ready", leader, members };
    this.#announced = true;
    const clients = members.map((member) => member.clientUrl.replace(/^ws:\/\//, ""));
    const file = (name: string): string => quoted(join(this.#cluster.dir, "certs", "client", name));
    const tls = ` --cacert ${file("ca.crt")} --cert ${file("client.crt")} --key ${file("client.key")}`;
    if (this.#options.makeCertificates) log(`clients need these flags:${tls}`);
    process.stdout.write(
      this.#options.json
        ? `${JSON.stringify(ready)}\n`
        : `quorate is ready: ${members.length} member${members.length === 1 ? "" : "s"}, leader ${leader}, endpoints ${clients.join(",")} (Ctrl-C stops)\n`,
    );
    if (this.#options.json) return;
    if (this.#cluster.options.ui !== "off") {
      log(`the web UI is at ${localUrl(members[0]!.clientUrl).replace(/^ws/, "http")}/ui/`);
    }
    const isUsual = clients.every((url) => DEFAULT_ENDPOINTS.split(",").includes(url));
    const flags =
      (isUsual ? "" : ` --endpoints ${quoted(clients.join(","))}`) + (this.#options.makeCertificates ? tls : "");
    log(`try this in a second terminal: ${runnableAnywhere(`quorate put greeting hello${flags}`)}`);
  }

  /**
   * After a member has died, reports whether writes still work. It probes with a linearizable member list, which needs
   * a quorum.
   */
  async #reportQuorum(client: Client): Promise<void> {
    // If another member dies meanwhile, the next iteration starts over.
    const signal = AbortSignal.any([this.#stopping.signal, this.#loss.signal]);
    const { members } = await client.members.list({ linearizable: false, timeoutMs: REQUEST_TIMEOUT_MS });
    const count = async () => {
      const lost: MemberProcess[] = [];
      for (const slot of this.#slots.filter(({ up }) => up === undefined)) {
        // The user may have started it again by hand.
        await client.status(slot.clientUrl, { timeoutMs: REQUEST_TIMEOUT_MS }).catch(() => lost.push(slot));
      }
      const { left, voters } = votersWithout(members, lost);
      return {
        hasQuorum: left >= majority(voters),
        text: `${left} of ${voters} members ${left === 1 ? "is" : "are"} running`,
      };
    };
    const now = await count();
    if (signal.aborted) return;
    const wasStuck = this.#isQuorumLost;
    // Report a lost quorum now. The request below allows for an election, so it takes seconds to fail.
    if (!now.hasQuorum && !wasStuck) {
      this.#isQuorumLost = true;
      log(`quorum lost, writes are unavailable: ${now.text}`);
    }
    const error = await client.members.list({ signal, timeoutMs: QUORUM_TIMEOUT_MS }).then(
      () => undefined,
      (reason: unknown) => reason,
    );
    const { hasQuorum, text } = await count();
    if (signal.aborted) return;
    if (error !== undefined) {
      this.#isQuorumLost = true;
      if (!wasStuck) log(reasonOf(error));
      return;
    }
    this.#needsQuorumCheck = false;
    log(
      `${this.#isQuorumLost ? "quorum restored, writes work again" : "writes still work"}${hasQuorum ? `: ${text}` : ""}`,
    );
    this.#isQuorumLost = false;
  }

  /** Starts members that lost their data, once they have been added to the cluster again. */
  async #startReaddedMembers(client: Client): Promise<void> {
    const out = this.#slots.filter((slot) => slot.isRetired && slot.child === undefined && !hasMemberData(slot.dir));
    if (out.length === 0) return;
    const { members } = await client.members.list({ linearizable: false, timeoutMs: REQUEST_TIMEOUT_MS });
    for (const slot of out) {
      const isWanted = members.some(
        ({ name, peerUrls }) => name === "" && peerUrls.some((url) => isSameAddress(url, slot.peerUrl)),
      );
      if (!isWanted || this.#stopping.signal.aborted) continue;
      log(`${slot.name} was added to the cluster: starting it`);
      slot.isRetired = false;
      this.#start(slot);
    }
  }

  /** If the lost members leave no quorum, stops the cluster and prints the steps for disaster recovery. */
  async #requireQuorum(client: Client, up: readonly MemberProcess[], lost: readonly MemberProcess[]): Promise<void> {
    const { members } = await client.members.list({ linearizable: false, timeoutMs: REQUEST_TIMEOUT_MS });
    const { left, voters } = votersWithout(members, lost);
    if (left >= majority(voters)) return;
    const applied = await Promise.all(
      up.map(
        async ({ clientUrl }) => (await client.status(clientUrl, { timeoutMs: REQUEST_TIMEOUT_MS })).raftAppliedIndex,
      ),
    );
    const best = up[applied.indexOf(Math.max(...applied))]!;
    const { dir } = this.#cluster;
    const rescued = `${dir}-restored`;
    const file = join(dir, "rescue.snap");
    const lines = [
      `${lost.map(({ name }) => name).join(", ")} cannot run, and ${left} of ${voters} voters are not a quorum. A new cluster can start with the data of ${best.name}:`,
      `quorate snapshot save ${quoted(file)} --data-dir ${quoted(best.dir)}`,
      `quorate snapshot restore ${quoted(file)} --config ${quoted(this.#configFile)} --data-dir ${quoted(rescued)} --initial-cluster-token restored-${Date.now().toString(36)}`,
      `quorate cluster --config ${quoted(join(rescued, RUN_CONFIG))}`,
    ];
    this.#giveUp(new CommandError("error", withRunnableCommands(lines.join("\n  "))), EXIT.error);
  }
}

/** All members listen on this host, so one certificate serves them all. */
const LOCAL_HOST = "localhost";

function certificatesIn(dir: string): MemberTls {
  const directory = join(dir, "certs", LOCAL_HOST);
  return {
    certFile: join(directory, "member.crt"),
    keyFile: join(directory, "member.key"),
    trustedCaFile: join(directory, "ca.crt"),
  };
}

/** A member's certificate is also valid as a client certificate. */
function asClient({ trustedCaFile, certFile, keyFile }: MemberTls = {}): ClientTls {
  return { trustedCaFile, certFile, keyFile };
}

/** The number of voters, and how many of them are not in `lost`. */
function votersWithout(
  members: readonly Member[],
  lost: readonly MemberProcess[],
): { readonly left: number; readonly voters: number } {
  const voters = members.filter(({ isLearner }) => !isLearner);
  const left = voters.filter(({ name }) => !lost.some((slot) => slot.name === name));
  return { left: left.length, voters: voters.length };
}

/** Undefined if the members do not agree on a leader. */
async function agreedLeader(
  client: Client,
  members: readonly MemberProcess[],
  signal: AbortSignal,
): Promise<string | undefined> {
  const responses = await Promise.all(
    members.map(({ clientUrl }) => client.status(clientUrl, { signal, timeoutMs: REQUEST_TIMEOUT_MS })),
  );
  const leader = responses[0]?.leader;
  if (leader === undefined || responses.some((response) => response.leader !== leader)) return undefined;
  return members.find(({ up }) => BigInt(`0x${up?.id}`) === leader)?.name;
}

function mainFile(): string {
  // In the build, this module is part of a bundle in a folder beside `cli`.
  return fileURLToPath(new URL(import.meta.url.endsWith(".ts") ? "../main.ts" : "../cli/main.js", import.meta.url));
}

/**
 * V8 options for several members that share one host.
 *
 * Worker threads: V8 starts four per member. On a small host they would starve the event loops of CPU.
 *
 * Young generation: a quarter of V8's default. A minor GC pauses the event loop for 2 to 5 ms with 16 MiB, and for about 1
 * ms with 8 MiB.
 *
 * Initial old space: a member with few keys has a heap of 20 MiB. Under load, V8 would run a major GC twice a second,
 * because the member allocates many short-lived buffers. That costs a tenth of the CPU time of a put.
 */
export function engineOptions(members: number): string[] {
  const threads = Math.floor(availableParallelism() / members);
  const pool = Math.min(MAX_V8_THREADS, Math.max(1, threads));
  return [
    `--v8-pool-size=${pool}`,
    `--max-semi-space-size=${SEMI_SPACE_MIB}`,
    `--initial-old-space-size=${INITIAL_OLD_SPACE_MIB}`,
  ];
}

/**
 * The launcher has merged quorate's environment variables into the members' configuration file, so members must not
 * read them again. The secret stays out of that file. etcd's variables describe a single member, so they apply to none.
 */
export function memberEnvironment(own: NodeJS.ProcessEnv = process.env): NodeJS.ProcessEnv {
  const env: NodeJS.ProcessEnv = { ...ALLOCATOR_ENV, ...own };
  for (const name of Object.keys(env)) if (/^(QUORATE_(?!SECRET$)|ETCD_)/.test(name)) delete env[name];
  return env;
}
