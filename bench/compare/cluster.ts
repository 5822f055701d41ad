/** A running cluster of any contender, as the benchmarks see it. The specific parts are in quorate.ts and etcd.ts. */
import type { ChildProcess } from "node:child_process";
import { openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import type { NodeOptions } from "../../src/index.ts";
import { type Scratch, stop } from "../support/scratch.ts";

/** The operation that each client of a load generator repeats. */
export type LoadKind =
  /** Puts a new key. */
  | "put"
  /** Puts exactly `keys` distinct keys, then exits. */
  | "fill"
  /** The same, with a hundred keys per directory. */
  | "fill-directories"
  /** Overwrites one of the `keys` that were filled before. */
  | "overwrite"
  | "get"
  | "get-serializable"
  /** Four gets, then a put over one of the keys. */
  | "mixed"
  /** Compare-and-swap on the revision, one key per client. */
  | "cas"
  /** Reads a directory of a hundred keys. */
  | "range"
  /** Puts one key that all `watchers` watch. Completes when the last of them has the event. */
  | "watch-one"
  /** One key per watcher. Completes when that watcher has the event. */
  | "watch-many"
  /** The clients make `keys` puts below a prefix that all `watchers` watch. Each event at a watcher counts. Only in Go. */
  | "watch-prefix"
  /** The same, but the watchers start after the puts, at the first one. */
  | "watch-replay"
  /** A renewal of one of `leases`. */
  | "lease"
  /** Locks and unlocks. Client `i` uses the lock `i % keys`. Every pair that completes in the measured time counts. */
  | "lock"
  /** All clients queue for one lock before the first gets it. They queue again until they had `keys` turns in all. */
  | "queue"
  /** Puts every 20 ms. For each line on its stdin, prints the time until a put started after it is acknowledged. */
  | "fail-over";

export interface Contender {
  readonly name: string;
  /** Shown beside the table, where the results alone would mislead. */
  readonly note?: string | undefined;
  /** The command of its load generator, which takes the flags of load.ts. */
  readonly loader: readonly string[];
  /** Its CLI, if one is available. */
  readonly command?: readonly string[];
  /** The URL of its library, if it is a build of quorate. */
  readonly library?: string;
  /** The loads that it does not support, with the reason. */
  readonly unsupported: Partial<Readonly<Record<LoadKind, string>>>;
  start(scratch: Scratch, name: string, nodes: number, route?: PeerRoute): Promise<Cluster>;
}

/** Returns the port that the other members dial to reach a member's peer port, such as that of a proxy. */
export type PeerRoute = (port: number) => Promise<number>;

export interface Cluster {
  readonly members: readonly Member[];
  leader(): Promise<Member>;
  /** Replaces this member with a new one without data. Resolves once the new one has been started. */
  replace(member: Member): Promise<void>;
  /** Adds a learner, and starts it. It is never `ready`. Disposing of it removes it and its data. */
  addLearner(): Promise<{ readonly member: Member } & AsyncDisposable>;
  /** The options with which an application can embed this member in place of its process. Only quorate has them. */
  nodeOptions?(member: Member): NodeOptions;
}

const POLL_MS = 10;
const CHANGE_MS = 30_000;
const RETRY_MS = 200;
/** A member with millions of keys takes a while. */
const READY_MS = 300_000;

/** One member, across its restarts. */
export class Member {
  readonly name: string;
  /** For the load generators. */
  readonly endpoint: string;
  readonly #scratch: Scratch;
  readonly #isReady: () => Promise<boolean>;
  readonly #logFile: string;
  readonly #env: NodeJS.ProcessEnv;
  #command: readonly string[];
  #child: ChildProcess | undefined;

  constructor(
    scratch: Scratch,
    name: string,
    options: {
      endpoint: string;
      isReady: () => Promise<boolean>;
      logFile: string;
      command: readonly string[];
      /** Default: `cleanEnvironment()`. */
      env?: NodeJS.ProcessEnv | undefined;
    },
  ) {
    this.name = name;
    this.endpoint = options.endpoint;
    this.#scratch = scratch;
    this.#isReady = options.isReady;
    this.#logFile = options.logFile;
    this.#command = options.command;
    this.#env = options.env ?? cleanEnvironment();
  }

  get pid(): number {
    const pid = this.#child?.pid;
    if (pid === undefined) throw new Error(`${this.name} is not running`);
    return pid;
  }

  start(command: readonly string[] = this.#command): void {
    this.#command = command;
    const log = openSync(this.#logFile, "a");
    this.#child = this.#scratch.run(command[0]!, command.slice(1), {
      stdio: ["ignore", log, log],
      env: this.#env,
    });
  }

  /** Resolves once it serves linearizable reads. */
  async ready(): Promise<void> {
    const limit = performance.now() + READY_MS;
    while (!(await this.#isReady())) {
      const child = this.#child;
      if (child === undefined || child.exitCode !== null || child.signalCode !== null || performance.now() > limit) {
        throw new Error(`${this.name} did not become ready:\n${this.#said()}`);
      }
      await delay(POLL_MS);
    }
  }

  /** Sends a signal, if the member runs. */
  kill(signal: NodeJS.Signals): void {
    this.#child?.kill(signal);
  }

  async stop(signal: NodeJS.Signals = "SIGTERM"): Promise<void> {
    if (this.#child !== undefined) await stop(this.#child, signal);
    this.#child = undefined;
  }

  #said(): string {
    return readFileSync(this.#logFile, "utf8").slice(-2_000);
  }
}

export function logFile(scratch: Scratch, name: string): string {
  return join(scratch.dir, `${name}.log`);
}

/** Starts all members, or none. */
export async function startAll(members: readonly Member[]): Promise<void> {
  for (const member of members) member.start();
  try {
    await Promise.all(members.map((member) => member.ready()));
  } catch (error) {
    await Promise.all(members.map((member) => member.stop("SIGKILL")));
    throw error;
  }
}

/** Whether `/health` (etcd's, which quorate has too) reports that this member serves linearizable reads. */
export function isHealthy(url: string): Promise<boolean> {
  return fetch(`${url}/health`, { signal: AbortSignal.timeout(2_000) }).then(
    async (response) => {
      await response.arrayBuffer();
      return response.ok;
    },
    () => false,
  );
}

export async function stopAll(cluster: Cluster): Promise<void> {
  // The data is not needed any more.
  await Promise.all(cluster.members.map((member) => member.stop("SIGKILL")));
}

/** Retries a membership change, which is rejected until the members have been connected for a few seconds. */
export async function accepted<T>(change: () => Promise<T>): Promise<T> {
  for (const limit = performance.now() + CHANGE_MS; ; await delay(RETRY_MS)) {
    try {
      return await change();
    } catch (error) {
      if (performance.now() > limit) throw error;
    }
  }
}

/** Sends a POST with a JSON body, and returns the response. */
export async function post<T>(url: string, body: unknown): Promise<T> {
  const response = await fetch(url, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(10_000),
  });
  if (!response.ok) throw new Error(`${url}: ${response.status} ${await response.text()}`);
  return (await response.json()) as T;
}

/**
 * This process's environment, without the variables that would change a contender's settings. With
 * `NODE_EXTRA_CA_CERTS`, Node.js reads certificates at each start, which is slow.
 */
export function cleanEnvironment(): NodeJS.ProcessEnv {
  const changes = /^(QUORATE_|ETCD_|NODE_OPTIONS|NODE_EXTRA_CA_CERTS|VITEST)/;
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !changes.test(name)));
}
