/** HTTP between the machines of a run: host names, connections on the simulated network, and their moments. */
import { toByteString } from "../../base/bytes.ts";
import type { RandomSource } from "../../base/prng.ts";
import type { Connection } from "../../transport/network.ts";
import { MAX_FRAME_BYTES } from "../cluster.ts";
import type { HttpHost, Listening, Sink } from "../sandbox/http.ts";
import { delayOf, type Moment } from "./faults.ts";
import type { Process, ProcessOwner } from "./process.ts";
import type { Declared } from "./scenario.ts";

/** As in Node's `fetch`. */
const CONNECT_TIMEOUT_MS = 10_000;
/** Users come when a service is deployed. So up to this time, a request waits for the first start of its server. */
const STARTUP_MS = 10_000;
const RETRY_MS = 20;
const RESUMES_SOON_MS = 2_000;
const FIRST_FREE_PORT = 32_768;
const OWN_HOST = /^(localhost|127\.0\.0\.1|0\.0\.0\.0|::1?)$/;

interface Server extends Listening {
  readonly process: Process;
  /** Its address on the simulated network. */
  readonly url: string;
  isOpen: boolean;
}

export interface HttpOwner extends Pick<ProcessOwner, "journal" | "reach"> {
  readonly declared: { readonly machines: readonly Declared[] };
  /** Called for each request. Throws if the process cannot reach any machine now. */
  onRequest(process: Process, targets: readonly string[]): void;
}

export class HttpNetwork {
  readonly #owner: HttpOwner;
  readonly #random: RandomSource;
  /** Every server of the run, also the closed ones. */
  readonly #servers: Server[] = [];
  /** For each group, a request to a port on which it did not listen. */
  readonly #refused = new Map<string, string>();
  /** The groups that have got a request. */
  readonly #called = new Set<string>();

  constructor(owner: HttpOwner, random: RandomSource) {
    this.#owner = owner;
    this.#random = random;
  }

  hostOf(process: Process): HttpHost {
    return {
      listen: (port, accept) => this.#listen(process, port, accept),
      isMachine: (hostname) => this.#targetsOf(process, hostname.toLowerCase()).length > 0,
      dial: (hostname, port, socket) => this.#dial(process, hostname.toLowerCase(), port, socket),
    };
  }

  hasListened(machine: string): boolean {
    return this.#servers.some(({ process }) => process.name === machine);
  }

  /** Says why, if a service was called, and no request has reached its real work. */
  get unreached(): string | undefined {
    for (const { group, faults } of this.#owner.declared.machines) {
      const own = Object.entries(this.#owner.journal.servers).filter(([name]) => name.startsWith(`${group}:`));
      const statuses = own.flatMap(([, counts]) => Object.keys(counts));
      const ports = own.map(([name]) => name).join(" and ");
      if (statuses.length === 0 && this.#refused.has(group) && !this.#called.has(group))
        return `${this.#refused.get(group)}, but ${own.length > 0 ? `the server listens on ${ports}` : `${group} never listens`}`;
      // The test's own server may stand for a broken API.
      if (faults === false || !this.#called.has(group)) continue;
      if (statuses.length === 0) return `${group} never responds`;
      if (statuses.every((status) => /^[45]/.test(status)))
        return `each response of ${group} has the status ${statuses.join(" or ")}`;
    }
    return undefined;
  }

  #openOn(machines: readonly string[], port: number): Server[] {
    return this.#servers.filter(
      (each) => each.isOpen && each.port === port && !each.process.isStopped && machines.includes(each.process.name),
    );
  }

  /**
   * A load balancer may choose any server, also a paused or a partitioned one. This one avoids the paused holder of a lock
   * until shortly before it resumes. Otherwise all callers would soon wait for it, and no other machine would take over.
   */
  #choose(open: readonly Server[]): Server | undefined {
    const { strikes, now } = this.#owner.journal;
    const isAvoided = ({ process }: Server): boolean =>
      process.tenures.length > 0 &&
      strikes.some(
        ({ fault, machines, endsAtMs }) =>
          fault.kind === "pause" && machines.includes(process.name) && endsAtMs > now() + RESUMES_SOON_MS,
      );
    const choices = open.every(isAvoided) ? open : open.filter((server) => !isAvoided(server));
    return choices[Math.floor(this.#random() * choices.length)];
  }

  #listen(process: Process, wanted: number, accept: (out: Sink, from: string) => Sink): Listening {
    process.requireEvent();
    const { journal } = this.#owner;
    const port = wanted === 0 ? FIRST_FREE_PORT + this.#servers.length : wanted;
    if (this.#openOn([process.name], port).length > 0)
      throw Object.assign(new Error(`listen EADDRINUSE: address already in use :::${port}`), { code: "EADDRINUSE" });
    const url = `ws://http${this.#servers.length}:80`;
    const close = (): void => {
      server.isOpen = false;
    };
    const server: Server = { process, port, url, hasRef: true, isOpen: true, close };
    this.#servers.push(server);
    process.keepAlive(() => server.isOpen && server.hasRef);
    const statuses = (journal.servers[`${process.identity.group}:${wanted}`] ??= {});
    const onConnection = (connection: Connection): void => {
      if (!server.isOpen || process.isStopped) {
        connection.close("refused");
        return;
      }
      let key = "";
      const end = new End(process, {
        onFirstIn: (bytes) => {
          key = requestOf(bytes);
          this.#called.add(process.identity.group);
          journal.add(process.name, "request", `gets ${key} from ${connection.remote}`);
          return this.#reach(process, "request", key);
        },
        onFirstOut: (bytes) => {
          statuses[statusOf(bytes)] = (statuses[statusOf(bytes)] ?? 0) + 1;
          return this.#reach(process, "before response", key);
        },
      });
      end.socket = accept(end, connection.remote);
      end.open(connection);
    };
    void process.booted.network.listen({ url, maxFrameBytes: MAX_FRAME_BYTES, allowedOrigins: [], onConnection });
    return server;
  }

  #targetsOf(process: Process, hostname: string): readonly { readonly name: string; readonly group: string }[] {
    return this.#owner.declared.machines.filter(({ name, group }) =>
      OWN_HOST.test(hostname) ? name === process.name : [name, group].some((each) => each.toLowerCase() === hostname),
    );
  }

  #dial(process: Process, hostname: string, port: number, socket: Sink): Sink | undefined {
    const { journal } = this.#owner;
    const { clock, network } = process.booted;
    const targets = this.#targetsOf(process, hostname);
    if (targets.length === 0) return undefined;
    const names = targets.map(({ name }) => name);
    this.#owner.onRequest(process, names);
    let key = "";
    const note = (result: string): unknown =>
      journal.add(process.name, "request", `sends ${key} to ${hostname}${result}`);
    const connect = (): void => {
      const server = this.#choose(this.#openOn(names, port));
      if (server !== undefined) {
        network.dial(server.url, { maxFrameBytes: MAX_FRAME_BYTES, timeoutMs: CONNECT_TIMEOUT_MS }).then(
          (connection) => end.open(connection),
          (error: Error) => end.fail(error.message.includes("refused") ? "ECONNREFUSED" : "ETIMEDOUT"),
        );
      } else if (journal.now() < STARTUP_MS && !names.some((name) => this.hasListened(name)))
        clock.after(RETRY_MS, connect);
      else {
        this.#refused.set(targets[0]!.group, `${process.name} calls ${hostname}:${port}`);
        clock.after(RETRY_MS, () => end.fail("ECONNREFUSED"));
      }
    };
    const end = new End(process, {
      onFirstOut: (bytes) => {
        key = requestOf(bytes);
        process.noteRequest(hostname, key);
        process.noteOutsideCall();
        const effect = this.#reach(process, "before request", key);
        if (effect !== "reset") clock.defer(connect);
        return effect;
      },
      onFirstIn: (bytes) => {
        note(`: ${statusOf(bytes)}`);
        journal.operations += 1;
        return this.#reach(process, "after response", key);
      },
      onNoInput: (why) => key !== "" && note(`, ${why}`),
    });
    end.socket = socket;
    return end;
  }

  #reach(process: Process, moment: Moment, key: string): Effect {
    const fault = this.#owner.reach(process, moment, key);
    return fault?.kind === "reset" ? "reset" : delayOf(fault);
  }
}

const firstWords = (bytes: Uint8Array): string[] => toByteString(bytes.subarray(0, 200)).split(/[ ?]/, 2);
/** Such as "POST /orders/7". */
const requestOf = (bytes: Uint8Array): string => firstWords(bytes).join(" ");
const statusOf = (bytes: Uint8Array): string => firstWords(bytes)[1] ?? "";

/** What a fault does to a message: a reset, or a delay in milliseconds. */
type Effect = "reset" | number;

interface EndHooks {
  onFirstIn(bytes: Uint8Array): Effect;
  onFirstOut(bytes: Uint8Array): Effect;
  /** The connection has ended before anything has arrived. */
  onNoInput?(why: string): void;
}

/** One end of a connection. As a sink, it takes the bytes of the application's socket. */
class End implements Sink {
  socket!: Sink;
  readonly #process: Process;
  readonly #hooks: EndHooks;
  readonly #in: Queue;
  readonly #out: Queue;
  readonly #release: () => void;
  readonly #onStop = (): void => this.#connection?.close("the process has exited");
  #connection: Connection | undefined;
  #hasInput = false;
  #hasOutput = false;
  #isOver = false;

  constructor(process: Process, hooks: EndHooks) {
    this.#process = process;
    this.#hooks = hooks;
    this.#in = new Queue(process);
    this.#out = new Queue(process);
    this.#out.holds += 1;
    this.#release = process.keepAlive();
    process.cleanUps.add(this.#onStop);
  }

  open(connection: Connection): void {
    this.#connection = connection;
    connection.onFrame = (bytes) => {
      if (this.#isOver) return;
      const effect = this.#hasInput ? 0 : this.#hooks.onFirstIn(bytes);
      this.#hasInput = true;
      if (effect === "reset") this.fail("ECONNRESET");
      else this.#in.push(() => this.socket.write(bytes), effect);
    };
    connection.onClose = () => {
      if (this.#end("which fails: the connection is lost")) this.#in.push(() => this.socket.close());
    };
    this.#out.release();
  }

  write(bytes: Uint8Array): void {
    this.#process.requireEvent();
    if (this.#isOver) return;
    const effect = this.#hasOutput ? 0 : this.#hooks.onFirstOut(bytes);
    this.#hasOutput = true;
    if (effect === "reset") this.fail("ECONNRESET");
    else this.#out.push(() => this.#connection!.send(bytes), effect);
  }

  /** What the socket has sent still arrives, however late. */
  close(): void {
    if (this.#end("and gives up on it")) this.#out.push(() => this.#connection!.close("closed"));
  }

  fail(code: string): void {
    if (!this.#end(`which fails: ${code}`)) return;
    this.#connection?.close(code);
    this.#process.booted.clock.defer(() => this.#in.push(() => this.socket.close(code)));
  }

  /** Returns true the first time. */
  #end(why: string): boolean {
    if (this.#isOver) return false;
    this.#isOver = true;
    this.#release();
    this.#process.cleanUps.delete(this.#onStop);
    if (!this.#hasInput) this.#hooks.onNoInput?.(why);
    return true;
  }
}

/** Runs steps in their order, whatever delays and pauses come between them. */
class Queue {
  /** While this is above 0, the steps wait. */
  holds = 0;
  readonly #steps: (() => void)[] = [];
  readonly #process: Process;
  readonly #resume: (callback: () => void) => void;

  constructor(process: Process) {
    this.#process = process;
    this.#resume = process.continuation();
  }

  push(step: () => void, delayMs = 0): void {
    this.#steps.push(step);
    if (delayMs > 0) {
      this.holds += 1;
      this.#process.booted.clock.after(delayMs, () => this.release());
    }
    if (this.holds === 0) this.#resume(() => this.#steps.shift()!());
  }

  release(): void {
    if (--this.holds > 0) return;
    for (const step of this.#steps.splice(0)) this.push(step);
  }
}
