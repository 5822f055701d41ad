/** A real S3 server. The first use installs it from conda-forge, which needs `micromamba`. */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { S3 } from "@aws-sdk/client-s3";
import { freeBlock } from "./ports.ts";

/** Each has a port for HTTP, and the next one for gRPC. */
const SEAWEED_SERVICES = ["s3", "master", "volume", "filer"];

const STORES = {
  minio: {
    spec: "minio-server=2025.01.20.14.49.07",
    program: "minio",
    ports: 1,
    args: (dir: string, port: number) => ["server", "--quiet", "--address", `127.0.0.1:${port}`, dir],
  },
  seaweedfs: {
    spec: "seaweedfs=4.18",
    program: "weed",
    ports: 2 * SEAWEED_SERVICES.length,
    args: (dir: string, port: number) => [
      ..."server -s3 -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3.port.iceberg=0 -master.telemetry=false".split(" "),
      ..."-master.raftHashicorp -master.volumeSizeLimitMB=256 -volume.max=64".split(" "),
      ...SEAWEED_SERVICES.flatMap((name, i) => [
        `-${name}.port=${port + 2 * i}`,
        `-${name}.port.grpc=${port + 2 * i + 1}`,
      ]),
      ...["s3", "filer"].map((name) => `-${name}.localSocket=${name}.sock`),
      `-dir=${dir}`,
    ],
  },
};
export type S3Store = keyof typeof STORES;
export const S3_STORES = Object.keys(STORES) as S3Store[];

function binaryOf(store: S3Store): string {
  const { spec, program } = STORES[store];
  const prefix = resolve("node_modules/.cache", store);
  const variable = `${store.toUpperCase()}_BIN`;
  const binary = process.env[variable] ?? join(prefix, "bin", program);
  if (existsSync(binary)) return binary;
  try {
    execFileSync("micromamba", ["create", "-y", "-q", "-p", prefix, "-c", "conda-forge", spec], { stdio: "pipe" });
  } catch (cause) {
    throw new Error(`cannot install ${store}: install micromamba, or set ${variable} to the server's binary`, {
      cause,
    });
  }
  return binary;
}

export class S3Server {
  /** The credentials, for the environment of a client. */
  readonly env = { AWS_ACCESS_KEY_ID: `id-${randomUUID().slice(0, 8)}`, AWS_SECRET_ACCESS_KEY: randomUUID() };
  readonly port: number;
  readonly #store: S3Store;
  readonly #dir: string;
  #child: ChildProcess | undefined;

  /** Starts a server with the bucket "bucket". */
  static async start(dir: string, store: S3Store = "minio"): Promise<S3Server> {
    mkdirSync(dir, { recursive: true });
    const server = new S3Server(store, resolve(dir), await freeBlock(STORES[store].ports));
    await server.start();
    return server;
  }

  private constructor(store: S3Store, dir: string, port: number) {
    this.#store = store;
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
    const { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey } = this.env;
    const env = {
      ...this.env,
      MINIO_ROOT_USER: accessKeyId,
      MINIO_ROOT_PASSWORD: secretAccessKey,
      MINIO_BROWSER: "off",
      MINIO_UPDATE: "off",
      HOME: this.#dir,
    };
    const args = STORES[this.#store].args(this.#dir, this.port);
    const child = (this.#child = spawn(binaryOf(this.#store), args, { env, cwd: this.#dir, stdio: "ignore" }));
    const credentials = { accessKeyId, secretAccessKey };
    const s3 = new S3({ endpoint: this.endpoint, region: "us-east-1", forcePathStyle: true, credentials });
    // A server may listen before it can store anything.
    const write = async (): Promise<unknown> => {
      await s3.headBucket({ Bucket: "bucket" }).catch(() => s3.createBucket({ Bucket: "bucket" }));
      return s3.putObject({ Bucket: "bucket", Key: "ready", Body: "yes" });
    };
    while ((await write().catch(() => undefined)) === undefined) {
      if (child.exitCode !== null) throw new Error(`${this.#store} has exited with ${child.exitCode}`);
      await sleep(50);
    }
    s3.destroy();
  }

  async stop(): Promise<void> {
    const child = this.#child;
    this.#child = undefined;
    if (child?.kill("SIGKILL") === true) await once(child, "close");
    if (this.#store !== "seaweedfs") return;
    // No flag moves these.
    for (const [i, name] of SEAWEED_SERVICES.entries()) {
      rmSync(`/tmp/seaweedfs-${name}-grpc-${this.port + 2 * i + 1}.sock`, { force: true });
    }
  }
}
