/** A real S3 server: MinIO. The first use installs it from conda-forge, which needs `micromamba`. */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { freeBlock } from "./ports.ts";

const PACKAGE = "minio-server=2025.01.20.14.49.07";
const PREFIX = resolve("node_modules/.cache/minio");

function minio(): string {
  const binary = process.env.MINIO_BIN ?? join(PREFIX, "bin/minio");
  if (existsSync(binary)) return binary;
  try {
    execFileSync("micromamba", ["create", "-y", "-q", "-p", PREFIX, "-c", "conda-forge", PACKAGE], { stdio: "pipe" });
  } catch (cause) {
    throw new Error("cannot install MinIO: install micromamba, or set MINIO_BIN to the server's binary", { cause });
  }
  return binary;
}

export class S3Server {
  /** The credentials, for the environment of a client. */
  readonly env = { AWS_ACCESS_KEY_ID: `id-${randomUUID().slice(0, 8)}`, AWS_SECRET_ACCESS_KEY: randomUUID() };
  readonly port: number;
  readonly #dir: string;
  #child: ChildProcess | undefined;

  /** Starts a server with the empty bucket "bucket". */
  static async start(dir: string): Promise<S3Server> {
    mkdirSync(join(dir, "bucket"), { recursive: true });
    const server = new S3Server(dir, await freeBlock(1));
    await server.start();
    return server;
  }

  private constructor(dir: string, port: number) {
    this.#dir = dir;
    this.port = port;
  }

  get endpoint(): string {
    return `http://127.0.0.1:${this.port}`;
  }

  /** `port` may be that of a proxy. */
  urlOf(prefix: string, port: number = this.port): string {
    return `s3://bucket/${prefix}?endpoint=http://127.0.0.1:${port}`;
  }

  /** Also after `stop`, with the same objects. */
  async start(): Promise<void> {
    const env = {
      ...{ MINIO_ROOT_USER: this.env.AWS_ACCESS_KEY_ID, MINIO_ROOT_PASSWORD: this.env.AWS_SECRET_ACCESS_KEY },
      ...{ MINIO_BROWSER: "off", MINIO_UPDATE: "off", HOME: this.#dir },
    };
    const args = ["server", "--quiet", "--address", `127.0.0.1:${this.port}`, this.#dir];
    const child = (this.#child = spawn(minio(), args, { env, stdio: "ignore" }));
    while ((await fetch(`${this.endpoint}/minio/health/cluster`).catch(() => undefined))?.ok !== true) {
      if (child.exitCode !== null) throw new Error(`MinIO has exited with ${child.exitCode}`);
      await sleep(50);
    }
  }

  async stop(): Promise<void> {
    const child = this.#child;
    this.#child = undefined;
    if (child?.kill("SIGKILL") === true) await once(child, "close");
  }
}
