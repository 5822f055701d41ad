/** A real etcd of one member, in a process and a directory of its own. */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { Agent, request as httpRequest } from "node:http";
import { connect } from "node:net";
import { join, resolve } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { WebSocket } from "ws";
import { fastDirectory } from "../../support/directory.ts";
import { Mailbox } from "./feed.ts";
import { bodyOf, parseGatewayResponse, pathOf, WATCH_PATH, watchBodyOf, watchMessageOfGateway } from "./gateway.ts";
import type { CallRequest, Side, StepResponse, WatchFeed } from "./response.ts";

/** The binary to run: `ETCD_BIN`, or Debian's (package etcd-server). `undefined` if it does not run. */
export function findEtcd(): string | undefined {
  const given = process.env.ETCD_BIN ?? "etcd";
  // etcd runs in another working directory.
  const binary = given.includes("/") ? resolve(given) : given;
  return spawnSync(binary, ["--version"], { stdio: "ignore" }).status === 0 ? binary : undefined;
}

/** A Unix socket in etcd's working directory, which avoids port collisions. */
const SOCKET = "etcd:0";
const ATTEMPTS_MAX = 3_000;
const CALL_TIMEOUT_MS = 60_000;
/** How much of etcd's log is kept for the error that reports its exit. */
const LOG_CHARS_MAX = 4_000;

/** The shell kills etcd and removes its data when its stdin closes, which happens however this process dies. */
const GUARD = '"$0" "$@" </dev/null & etcd=$!; read -r _; kill -9 "$etcd"; wait; rm -rf data etcd:0';
/** etcd requires peer addresses. It has no peers, so the advertised ones are dummies. */
const FLAGS = [
  ...["--data-dir", "data", "--logger", "zap", "--log-level", "error"],
  ...["--listen-client-urls", `unix://${SOCKET}`, "--advertise-client-urls", "http://127.0.0.1:1"],
  ...["--listen-peer-urls", "http://127.0.0.1:0", "--initial-advertise-peer-urls", "http://127.0.0.1:1"],
  ...["--initial-cluster", "default=http://127.0.0.1:1"],
];

export class Etcd implements Side {
  readonly #guard: ChildProcess;
  readonly #ended: Promise<void>;
  readonly #dir: string;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 1 });
  #log = "";
  #version = "";

  private constructor(binary: string, flags: readonly string[]) {
    // etcd preallocates its WAL in files of 64 MiB.
    this.#dir = mkdtempSync(join(fastDirectory(), "quorate-etcd-"));
    this.#guard = spawn("/bin/sh", ["-c", GUARD, binary, ...FLAGS, ...flags], {
      cwd: this.#dir,
      stdio: ["pipe", "pipe", "pipe"],
      env: {
        // Inherit no etcd settings from the environment.
        ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("ETCD_"))),
        // The load is small. Spinning threads and frequent garbage collection would cost a fifth.
        GOMAXPROCS: "1",
        GOGC: "800",
      },
    });
    this.#ended = new Promise((resolve) => this.#guard.once("close", () => resolve()));
    for (const output of [this.#guard.stdout, this.#guard.stderr]) {
      output?.on("data", (text) => (this.#log = (this.#log + text).slice(-LOG_CHARS_MAX)));
    }
  }

  /** Resolves once it serves. */
  static async start(binary: string, flags: readonly string[] = []): Promise<Etcd> {
    const etcd = new Etcd(binary, flags);
    try {
      for (let attempts = 1; ; attempts++) {
        const health = await etcd.#http("GET", "/health").catch((error: Error) => error.message);
        if (health.includes('"true"')) break;
        if (attempts >= ATTEMPTS_MAX) throw new Error(`etcd did not come up: ${health}`);
        // Polling is the only readiness check that works with every version of etcd.
        await pause(10);
      }
      etcd.#version = (JSON.parse(await etcd.#http("GET", "/version")) as { etcdserver: string }).etcdserver;
      return etcd;
    } catch (error) {
      await etcd[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Such as "3.4.23". */
  get version(): string {
    return this.#version;
  }

  async ask(request: CallRequest): Promise<StepResponse> {
    const answer = parseGatewayResponse(request, await this.#http("POST", pathOf(request), bodyOf(request)));
    if (answer.kind === "refused" && !REJECTION_CODES.includes(answer.code)) {
      throw new Error(`etcd is unhealthy: ${answer.message} (${answer.code})`);
    }
    return answer;
  }

  /**
   * The gateway takes streaming requests one by one only over a WebSocket, with one message per request or response.
   */
  async watch(): Promise<WatchFeed> {
    const mailbox = new Mailbox();
    const socket = new WebSocket(`ws://etcd${WATCH_PATH}`, {
      createConnection: () => connect(join(this.#dir, SOCKET)),
      perMessageDeflate: false,
      handshakeTimeout: CALL_TIMEOUT_MS,
    });
    socket.on("message", (line) => {
      try {
        mailbox.put(watchMessageOfGateway(String(line)));
      } catch (error) {
        mailbox.fail(error);
      }
    });
    const closed = (why: string): void => mailbox.fail(new Error(`etcd: the watch stream ended: ${why}\n${this.#log}`));
    await new Promise<void>((resolve, reject) => {
      socket.once("open", resolve);
      socket.on("error", (error) => {
        reject(error);
        closed(error.message);
      });
      socket.once("close", (code) => closed(`code ${code}`));
    });
    return {
      request: (request) => socket.send(JSON.stringify(watchBodyOf(request))),
      next: () => mailbox.take(),
      close: () => {
        mailbox.fail(new Error("closed"));
        socket.terminate();
      },
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#agent.destroy();
    this.#guard.stdin?.end();
    await this.#ended;
    rmSync(this.#dir, { recursive: true, force: true });
  }

  /** Sends a raw request and returns the response body. */
  post(path: string, body: object, headers: Readonly<Record<string, string>>): Promise<string> {
    return this.#http("POST", path, body, headers);
  }

  #http(method: string, path: string, body?: object, headers = {}): Promise<string> {
    return new Promise((resolve, reject) => {
      const failed = (error: Error): void =>
        reject(new Error(`etcd: ${method} ${path}: ${error.message}\n${this.#log}`, { cause: error }));
      const socketPath = join(this.#dir, SOCKET);
      const call = httpRequest(
        { agent: this.#agent, socketPath, method, path, headers, timeout: CALL_TIMEOUT_MS },
        (reply) => {
          let text = "";
          reply.setEncoding("utf8");
          reply.on("data", (part) => (text += part));
          reply.on("error", failed);
          reply.on("end", () => resolve(text));
        },
      );
      call.on("timeout", () => call.destroy(new Error("no response")));
      call.on("error", failed);
      call.end(body && JSON.stringify(body));
    });
  }
}

/**
 * INVALID_ARGUMENT, NOT_FOUND, FAILED_PRECONDITION, OUT_OF_RANGE: the request was certainly not applied (etcd-semantics
 * 9.5).
 */
const REJECTION_CODES: readonly number[] = [3, 5, 9, 11];
