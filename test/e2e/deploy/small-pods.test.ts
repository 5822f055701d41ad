/**
 * The store never takes its application down (docs/internals/design/memory.md#quotas). Three replicas run as processes
 * in small pods. The memory limit is imitated: the process reports it, V8 gets the sizes that Node.js chooses for it,
 * and the test samples the memory. The pods keep two cores busy, so beside other files they take several times as long.
 *
 * @module-tag alone
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { built } from "../../support/build.ts";
import { temporaryDir } from "../../support/directory.ts";
import { freeBlock } from "../../support/ports.ts";
import { anonymousMb } from "../../support/process-stats.ts";

const LIMIT_MIB = 256;
const VOLUME_MIB = 128;
const V8_FLAGS = ["--max-old-space-size=256", "--max-semi-space-size=2"];
const PROGRAM = fileURLToPath(new URL("small-pod.mjs", import.meta.url));
const SAMPLE_MS = 50;
const TIMEOUT_MS = 1_200_000;
const isLinux = process.platform === "linux";

/** A command line that runs `command` with a small volume at `dir`. The volume ends with the process. */
function onSmallVolume(dir: string, command: readonly string[]): string[] {
  const script = `mount -t tmpfs -o size=${VOLUME_MIB}m none "$0" && exec "$@"`;
  return ["unshare", "--map-root-user", "--mount", "sh", "-c", script, dir, ...command];
}
const canMount = spawnSync("env", onSmallVolume(tmpdir(), ["true"])).status === 0;

interface PodOptions {
  readonly name: string;
  readonly dir: string;
  readonly listenPeerUrl: string;
  readonly autopilot: { readonly discovery: readonly string[] };
  readonly backup: { readonly url: string };
}

class Pod {
  readonly options: PodOptions;
  peakMib = 0;
  readonly #child: ChildProcess;
  /** Resolves with the exit code, or the signal. */
  readonly #exited: Promise<number | string>;
  readonly #opened: Promise<unknown>;
  #stderr = "";

  constructor(options: PodOptions, hasSmallVolume: boolean) {
    this.options = options;
    const module = pathToFileURL(join(built(), "index.mjs")).href;
    const settings = {
      module,
      memoryLimitBytes: LIMIT_MIB << 20,
      options: { ...options, dir: join(options.dir, "data") },
    };
    const node = [process.execPath, ...V8_FLAGS, PROGRAM, JSON.stringify(settings)];
    const [file, ...args] = hasSmallVolume ? onSmallVolume(options.dir, node) : node;
    const child = (this.#child = spawn(file!, args, { stdio: ["ignore", "ignore", "pipe", "ipc"] }));
    child.stderr!.on("data", (text) => (this.#stderr += text));
    const sampling = setInterval(() => (this.peakMib = Math.max(this.peakMib, anonymousMb(child.pid!))), SAMPLE_MS);
    child.once("exit", () => clearInterval(sampling));
    this.#exited = once(child, "close").then(([code, signal]) => code ?? signal);
    this.#opened = once(child, "message");
    onTestFinished(async () => void (await this.stop("SIGKILL")));
  }

  /** Runs a command of the program, one at a time. Rejects if the process ends. */
  async call(command: string, ...args: readonly unknown[]): Promise<unknown> {
    const response = this.#opened.then(async () => {
      this.#child.send({ command, args });
      return (await once(this.#child, "message"))[0].result;
    });
    const death = this.#exited.then((code) => expect.fail(`${this.options.name} ended with ${code}: ${this.#stderr}`));
    return await Promise.race([response, death]);
  }

  stop(signal: NodeJS.Signals): Promise<number | string> {
    this.#child.kill(signal);
    return this.#exited;
  }
}

async function allVote(pods: readonly Pod[]): Promise<void> {
  for (const pod of pods) await expect.poll(() => pod.call("role"), { timeout: TIMEOUT_MS }).toBe("voter");
}

function tooLarge(pods: readonly Pod[]): string[] {
  const above = pods.filter(({ peakMib }) => peakMib > LIMIT_MIB);
  return above.map(({ options, peakMib }) => `${options.name}: ${Math.round(peakMib)} MiB`);
}

/** Three pods, and those of two deploys. */
const PORTS = 9;

async function fillAndDeploy(load: string, calls: number, code: string | undefined, hasSmallVolume: boolean) {
  const firstPort = await freeBlock(PORTS);
  const discovery = Array.from({ length: PORTS }, (_, i) => `ws://127.0.0.1:${firstPort + i}`);
  const shared = { autopilot: { discovery }, backup: { url: pathToFileURL(temporaryDir()).href } };
  const all: Pod[] = [];
  let created = 0;
  const start = async (options?: PodOptions): Promise<Pod> => {
    options ??= { ...shared, name: `web-${created}`, dir: temporaryDir(), listenPeerUrl: discovery[created++]! };
    const pod = new Pod(options, hasSmallVolume);
    all.push(pod);
    await pod.call("ready");
    return pod;
  };
  const startThree = async (): Promise<Pod[]> => {
    const pods = await Promise.all([start(), start(), start()]);
    await allVote(pods);
    return pods;
  };

  const pods = await startThree();
  expect(await pods[0]!.call("load", load, calls)).toBe(code);
  const keys = await pods[0]!.call("count");
  expect(keys).toBeGreaterThanOrEqual(100);

  // A crash, and a start in the same pod.
  await pods[0]!.stop("SIGKILL");
  pods[0] = await start(pods[0]!.options);
  await allVote(pods);

  // A rolling deploy: each new pod gets a snapshot.
  for (const [i, old] of pods.entries()) {
    pods[i] = await start();
    expect(await old.stop("SIGTERM")).toBe(0);
    await allVote(pods);
  }
  expect(await pods[0]!.call("count")).toBe(keys);

  // A deploy that stops all pods first: the new ones start from the backup.
  expect(await Promise.all(pods.map((pod) => pod.stop("SIGTERM")))).toEqual([0, 0, 0]);
  const last = await startThree();
  expect(await last[0]!.call("deleteAll")).toBe(keys);
  for (const pod of last) await expect.poll(() => pod.call("lock")).toBe("held");

  expect(tooLarge(all)).toEqual([]);
}

test.skipIf(!isLinux).each([
  ["heartbeats", 600_000, undefined],
  ["idempotencyKeys", 600_000, "NO_SPACE"],
  ["locks", 400_000, undefined],
])(
  "replicas that are filled with %s stay within their memory, can be deployed, and heal (needs Linux)",
  { timeout: TIMEOUT_MS },
  (load, calls, code) => fillAndDeploy(load, calls, code, false),
);

test.skipIf(!canMount)(
  "replicas whose history outgrows their volumes go on, and can be deployed (needs unshare)",
  { timeout: TIMEOUT_MS },
  () => fillAndDeploy("overwrites", 20_000, undefined, true),
);

const BURSTS = ["puts", "gets", "transactions", "locks", "semaphores", "mutexes"];
const BURST_CALLS = 20_000;
/** A timeout has either code, depending on whether the client or the member notices it first. */
const OVERLOAD_CODES = ["TOO_MANY_REQUESTS", "DEADLINE_EXCEEDED", "TIMEOUT"];
const OUTAGE_CODES = ["NO_LEADER", "UNAVAILABLE", "SESSION_LOST"];

test.skipIf(!isLinux).each(["with", "without"])(
  "a replica that makes 20,000 unawaited calls of each kind %s a quorum stays within its memory (needs Linux)",
  { timeout: TIMEOUT_MS },
  async (quorum) => {
    const firstPort = await freeBlock(3);
    const discovery = [0, 1, 2].map((i) => `ws://127.0.0.1:${firstPort + i}`);
    const shared = { autopilot: { discovery }, backup: { url: pathToFileURL(temporaryDir()).href } };
    const pods = discovery.map(
      (listenPeerUrl, i) => new Pod({ ...shared, name: `web-${i}`, dir: temporaryDir(), listenPeerUrl }, false),
    );
    await allVote(pods);
    const all = [...pods];
    const [caller, ...rest] = pods as [Pod, ...Pod[]];
    let others = rest;
    await caller.call("openSession");

    for (const kind of BURSTS) {
      if (quorum === "without") await Promise.all(others.map((pod) => pod.stop("SIGKILL")));
      await caller.call("startBurst", kind, BURST_CALLS);
      if (quorum === "without") {
        expect(await caller.call("probe")).toBe("failed");
        others = others.map((pod) => new Pod(pod.options, false));
        all.push(...others);
        await allVote(others);
      }
      const outcomes = (await caller.call("endBurst")) as string[];
      const expected = ["ok", ...OVERLOAD_CODES, ...(quorum === "with" ? [] : OUTAGE_CODES)];
      expect(expected, kind).toEqual(expect.arrayContaining(outcomes));
      if (quorum === "with") expect(outcomes, kind).toContain("ok");
      expect(await caller.call("lock"), `after the ${kind}`).toBe("held");
      expect(tooLarge(all), `after the ${kind}`).toEqual([]);
    }
  },
);
