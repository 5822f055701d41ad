/**
 * Members started with etcd's flags: a real `etcd`, or quorate behind the same flags (`as-etcd.mjs`). Each is a child
 * process that dies with this one.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { built } from "./build.ts";
import { freeBlock } from "./ports.ts";

built();
export const QUORATE = fileURLToPath(new URL("../compat/etcd-clients/as-etcd.mjs", import.meta.url));

const READY = "ready to serve client requests";
const READY_MS = 60_000;
const LOG_CHARS_MAX = 4_000;
/** Kills the given process when its stdin closes, which happens when this process dies. */
const GUARD = 'read -r _; kill -9 "$0"';

/** Kills the child when this process exits, for whatever reason. */
export function endTogether(child: ChildProcess): void {
  const guard = spawn("/bin/sh", ["-c", GUARD, String(child.pid)], { stdio: ["pipe", "ignore", "ignore"] });
  child.once("exit", () => guard.kill("SIGKILL"));
}

interface Member {
  readonly flags: readonly string[];
  readonly endpoint: string;
  process: ChildProcess | undefined;
}

export interface MemberOptions {
  /** The files for mutual TLS on the client port. */
  readonly tls?: Readonly<Record<"certFile" | "keyFile" | "trustedCaFile", string>>;
  /** Additional flags for each member. */
  readonly flags?: readonly string[];
}

export class EtcdCluster {
  readonly #binary: string;
  readonly #dir: string = mkdtempSync(join(tmpdir(), "quorate-clients-"));
  readonly #members: readonly Member[];

  private constructor(binary: string, size: number, port: number, { tls, flags = [] }: MemberOptions) {
    this.#binary = binary.includes("/") ? resolve(binary) : binary;
    const clients = (i: number): string => `${tls === undefined ? "http" : "https"}://127.0.0.1:${port + 2 * i}`;
    const peers = (i: number): string => `http://127.0.0.1:${port + 2 * i + 1}`;
    const secure =
      tls === undefined
        ? []
        : [
            ...[`--cert-file=${tls.certFile}`, `--key-file=${tls.keyFile}`],
            ...[`--trusted-ca-file=${tls.trustedCaFile}`, "--client-cert-auth"],
          ];
    const numbers = Array.from({ length: size }, (_, i) => i);
    this.#members = numbers.map((i) => ({
      endpoint: new URL(clients(i)).host,
      process: undefined,
      flags: [
        ...[`--name=n${i + 1}`, `--data-dir=${join(this.#dir, `n${i + 1}`)}`],
        ...[`--listen-client-urls=${clients(i)}`, `--advertise-client-urls=${clients(i)}`],
        ...[`--listen-peer-urls=${peers(i)}`, `--initial-advertise-peer-urls=${peers(i)}`],
        `--initial-cluster=${numbers.map((each) => `n${each + 1}=${peers(each)}`).join()}`,
        ...secure,
        ...flags,
      ],
    }));
  }

  /** Resolves once every member serves. */
  static async start(binary: string, size = 1, options: MemberOptions = {}): Promise<EtcdCluster> {
    const cluster = new EtcdCluster(binary, size, await freeBlock(2 * size), options);
    try {
      await Promise.all(cluster.#members.map((_, i) => cluster.restart(i)));
      return cluster;
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** `host:port` of each member. */
  get endpoints(): readonly string[] {
    return this.#members.map(({ endpoint }) => endpoint);
  }

  get pids(): readonly (number | undefined)[] {
    return this.#members.map(({ process }) => process?.pid);
  }

  /** Starts a member that does not run. Resolves once it serves. */
  async restart(index: number): Promise<void> {
    const member = this.#members[index]!;
    const child = spawn(this.#binary, member.flags, { cwd: this.#dir, stdio: ["ignore", "pipe", "pipe"] });
    member.process = child;
    endTogether(child);
    let log = "";
    let timer: NodeJS.Timeout | undefined;
    await new Promise<void>((resolve, reject) => {
      const failed = (why: string): void => reject(new Error(`${this.#binary} ${why}:\n${log}`));
      timer = setTimeout(() => failed("did not come up"), READY_MS);
      child.once("error", (error) => failed(error.message));
      child.once("exit", (code) => failed(`ended with ${code}`));
      for (const output of [child.stdout, child.stderr]) {
        output.on("data", (text) => {
          log = (log + text).slice(-LOG_CHARS_MAX);
          if (log.includes(READY)) resolve();
        });
      }
    }).finally(() => clearTimeout(timer));
  }

  /** SIGKILL is a crash, SIGTERM a graceful shutdown. Resolves once the process has exited. */
  async end(index: number, signal: "SIGKILL" | "SIGTERM"): Promise<void> {
    const member = this.#members[index]!;
    const child = member.process;
    member.process = undefined;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const gone = once(child, "exit");
    child.kill(signal);
    await gone;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#members.map((_, i) => this.end(i, "SIGKILL")));
    rmSync(this.#dir, { recursive: true, force: true });
  }
}
