/** A replica in a pod whose memory limit is imitated, as in test/e2e/deploy/small-pods.test.ts. */
import type { ChildProcess } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import type { NodeOptions } from "../../src/index.ts";
import { anonymousMb } from "../../test/support/process-stats.ts";
import { type Scratch, stop } from "./scratch.ts";

const SAMPLE_MS = 10;

export interface PodOptions {
  /** It runs the commands that it gets over IPC. */
  readonly program: URL;
  /** The directory of a build. */
  readonly dist: string;
  readonly limitMib: number;
  readonly thread: boolean;
  /** They replace the defaults: a directory and a backup target in the scratch directory. */
  readonly options?: NodeOptions;
  /** For a replica with `discovery` and without a backup target. */
  readonly bootstrap?: boolean;
}

export class Pod implements AsyncDisposable {
  /** The highest anonymous memory since the start, or since `resetPeak`. */
  peakMib = 0;
  readonly #child: ChildProcess;
  readonly #exited = new AbortController();

  private constructor(scratch: Scratch, { program, dist, limitMib, thread, options: own }: PodOptions) {
    const options = {
      dir: join(scratch.dir, "data"),
      backup: { url: `file:${join(scratch.dir, "backups")}` },
      thread,
      ...own,
    };
    // The sizes that Node.js 26 chooses under such a limit.
    const v8 = [
      `--max-old-space-size=${Math.max(256, limitMib / 2)}`,
      `--max-semi-space-size=${Math.min(16, 2 ** Math.ceil(Math.log2(limitMib / 128)))}`,
    ];
    const module = pathToFileURL(join(dist, "index.mjs")).href;
    const settings = JSON.stringify({ module, memoryLimitBytes: limitMib * 2 ** 20, options });
    const child = scratch.run(process.execPath, [...v8, "--expose-gc", fileURLToPath(program), settings], {
      stdio: ["ignore", "inherit", "inherit", "ipc"],
    });
    this.#child = child;
    const sampling = setInterval(() => (this.peakMib = Math.max(this.peakMib, this.#nowMib())), SAMPLE_MS);
    child.once("exit", (code, signal) => {
      clearInterval(sampling);
      this.#exited.abort(new Error(`the replica has ended with ${code ?? signal}`));
    });
  }

  /** Resolves when the replica is ready. */
  static async start(scratch: Scratch, options: PodOptions): Promise<Pod> {
    const pod = new Pod(scratch, options);
    await once(pod.#child, "message", pod.#exited);
    if (options.bootstrap === true) await pod.call("bootstrap");
    await pod.call("ready");
    return pod;
  }

  get pid(): number {
    return this.#child.pid!;
  }

  async call(command: string, ...args: readonly unknown[]): Promise<unknown> {
    this.#child.send({ command, args });
    return (await once(this.#child, "message", this.#exited))[0].result;
  }

  /** A clean stop, however long it takes. */
  async close(): Promise<void> {
    this.#child.kill("SIGTERM");
    const [code] = await once(this.#child, "exit");
    if (code !== 0) throw this.#exited.signal.reason;
  }

  /** Returns the memory that the process has now. */
  resetPeak(): number {
    this.peakMib = this.#nowMib();
    return this.peakMib;
  }

  #nowMib(): number {
    return Math.round(anonymousMb(this.pid));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await stop(this.#child, "SIGKILL");
  }
}
