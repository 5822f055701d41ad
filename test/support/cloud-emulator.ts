/** Emulators of Azure Blob Storage and Google Cloud Storage. The first use installs one, with npm or with Go. */
import { type ChildProcess, execFileSync, spawn, spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { MetadataServer } from "./cloud-identity.ts";
import { installerEnv } from "./installer-env.ts";
import { freeBlock } from "./ports.ts";

const ACCOUNT = "account";
const KEY = randomBytes(32).toString("base64");

const EMULATORS = {
  azurite: {
    program: "node_modules/.bin/azurite-blob",
    install: (dir: string) => ["npm", "install", "--no-audit", "--no-fund", "--prefix", dir, "azurite@3.38.0"],
    // The SDK is often ahead of the emulator.
    args: (port: number) => `--blobHost 127.0.0.1 --blobPort ${port} --silent --disableTelemetry --skipApiVersionCheck`,
    urlOf: (path: string, origin: string) => `az://${path}?account=${ACCOUNT}&endpoint=${origin}/${ACCOUNT}`,
    async createBucket(origin: string): Promise<void> {
      const { ContainerClient, StorageSharedKeyCredential } = await import("@azure/storage-blob");
      const credential = new StorageSharedKeyCredential(ACCOUNT, KEY);
      const options = { retryOptions: { maxTries: 1 } };
      await new ContainerClient(`${origin}/${ACCOUNT}/bucket`, credential, options).createIfNotExists();
    },
  },
  "fake-gcs-server": {
    program: "fake-gcs-server",
    install: () => ["go", "install", "github.com/fsouza/fake-gcs-server@v1.56.1"],
    args: (port: number) => `-scheme http -host 127.0.0.1 -port ${port} -filesystem-root objects -log-level error`,
    urlOf: (path: string, origin: string) => `gs://${path}?endpoint=${origin}`,
    async createBucket(origin: string): Promise<void> {
      await fetch(`${origin}/storage/v1/b`, { method: "POST", body: '{"name":"bucket"}' });
    },
  },
};
export type EmulatorName = keyof typeof EMULATORS;
export const EMULATOR_NAMES = Object.keys(EMULATORS) as EmulatorName[];

/** The project does not require Go, so the tests of fake-gcs-server are skipped without it. */
export function lacksGoFor(store: string): boolean {
  return store === "fake-gcs-server" && spawnSync("go", ["version"]).status !== 0;
}

function programOf(name: EmulatorName): string {
  const dir = resolve("node_modules/.cache", name);
  const program = join(dir, EMULATORS[name].program);
  if (existsSync(program)) return program;
  mkdirSync(dir, { recursive: true });
  const [command, ...args] = EMULATORS[name].install(dir);
  execFileSync(command!, args, { env: { ...installerEnv(), GOBIN: dir }, stdio: "pipe" });
  return program;
}

export class CloudEmulator {
  /** The credentials, for the environment of a client. It then looks for no others. */
  readonly env: Readonly<Record<string, string>>;
  readonly port: number;
  readonly #name: EmulatorName;
  readonly #dir: string;
  #child: ChildProcess | undefined;

  /** Starts an emulator with the bucket or container "bucket". */
  static async start(dir: string, name: EmulatorName): Promise<CloudEmulator> {
    const home = resolve(dir, "home");
    mkdirSync(home, { recursive: true });
    const env = { ...(await MetadataServer.start()).env(home), AZURE_STORAGE_KEY: KEY };
    const emulator = new CloudEmulator(name, resolve(dir), await freeBlock(1), env);
    await emulator.start();
    return emulator;
  }

  private constructor(name: EmulatorName, dir: string, port: number, env: Record<string, string>) {
    this.#name = name;
    this.#dir = dir;
    this.port = port;
    this.env = env;
  }

  /** `port` may be that of a proxy. */
  urlOf(prefix: string, port: number = this.port): string {
    return EMULATORS[this.#name].urlOf(`bucket/${prefix}`, `http://127.0.0.1:${port}`);
  }

  /** Also after `stop`, with the same objects. */
  async start(): Promise<void> {
    const { args, createBucket } = EMULATORS[this.#name];
    const env = { ...this.env, PATH: process.env.PATH, AZURITE_ACCOUNTS: `${ACCOUNT}:${KEY}` };
    const options = { env, cwd: this.#dir, stdio: "ignore" } as const;
    const child = (this.#child = spawn(programOf(this.#name), args(this.port).split(" "), options));
    for (;;) {
      try {
        return await createBucket(`http://127.0.0.1:${this.port}`);
      } catch (cause) {
        if (child.exitCode !== null) throw new Error(`${this.#name} has exited with ${child.exitCode}`, { cause });
        await sleep(50);
      }
    }
  }

  async stop(): Promise<void> {
    const child = this.#child;
    this.#child = undefined;
    // Azurite saves its list of blobs only every few seconds, and at SIGTERM.
    if (child?.kill(this.#name === "azurite" ? "SIGTERM" : "SIGKILL") === true) await once(child, "close");
  }
}
