/**
 * The entry point of the worker thread that runs a member (docs/internals/design/replicas.md#worker-thread). The build
 * makes it `dist/cjs/thread-worker.js`.
 */
import { type MessagePort, parentPort, workerData } from "node:worker_threads";
import { badConfig, messageOf, StoreError } from "../base/errors.ts";
import { VERSION } from "../base/version.ts";
import { limitsOf } from "../platform/limits.ts";
import { setImmediate, setTimeout } from "../platform/node/real-time.ts";
import type { ReplicaState, Stage } from "../replica/local-replica.ts";
import type { Recovery } from "../replica/status.ts";
import type { Server } from "../server/server.ts";
import { PortListener } from "../transport/channel/port-listener.ts";
import {
  type FromListener,
  fromPlainError,
  type PlainError,
  type Send,
  toPlainError,
} from "../transport/channel/port-messages.ts";
import {
  type Command,
  type FromWorker,
  forwardingLogger,
  type MemberView,
  Outbox,
  PHASE,
  type Plan,
  SLOT,
  type ThreadData,
  type ToWorker,
} from "./thread-messages.ts";

/**
 * The application's thread imports this module for its location, so that tools that trace imports deploy it too. That
 * thread must not load the member, so this module imports it only when it opens one.
 */
export const workerUrl: string = import.meta.url;

/** A member, or a replica with the autopilot. */
type Running = Pick<Stage, "stopped" | "close" | "stopNow" | "memberMetrics"> &
  Partial<Pick<Stage, "handover" | "setHasJobs" | "bootstrap" | "recover">>;

/** A discovery function may hang for ever, so the oldest of more calls is forgotten. */
const DISCOVERY_CALLS_MAX = 16;

const plain = (error: unknown): PlainError | undefined => (error === undefined ? undefined : toPlainError(error));

/** A stopped member sends its last responses and ends its watches in this iteration of the event loop, and in the next. */
async function lastMessages(): Promise<void> {
  for (let i = 0; i < 2; i++) await new Promise((resolve) => setImmediate(resolve));
}

class MemberWorker {
  readonly #port: MessagePort;
  readonly #data: ThreadData;
  readonly #outbox: Outbox<FromWorker>;
  readonly #opening = new AbortController();
  readonly #numbers = new WeakMap<Server, number>();
  readonly #listeners = new Map<number, PortListener>();
  /** The calls of the discovery function in flight, by number. */
  readonly #calls = new Map<number, PromiseWithResolvers<unknown>>();
  #last = 0;
  #running: Running | undefined;
  /** The first fatal error. */
  #error: StoreError | undefined;

  constructor(port: MessagePort, data: ThreadData) {
    this.#port = port;
    this.#data = data;
    this.#outbox = new Outbox((messages, transfers) => port.postMessage(messages, transfers));
  }

  async run(): Promise<void> {
    const { version, script, shared, plan } = this.#data;
    if (Atomics.compareExchange(shared, SLOT.phase, PHASE.starting, PHASE.running) !== PHASE.starting) {
      // The opening was cancelled, or the process is exiting.
      this.#outbox.send(["stopped", undefined]);
      return;
    }
    const done = (): void => {
      Atomics.store(shared, SLOT.phase, PHASE.done);
      Atomics.notify(shared, SLOT.phase);
    };
    process.on("exit", done);
    process.argv[1] = script;
    // The member closes its databases before its thread ends, also after a bug.
    process.on("uncaughtException", (cause) => {
      this.#fail(new StoreError("INTERNAL", { outcome: "unknown", cause, message: `quorate: ${messageOf(cause)}` }));
    });
    const receive = (messages: readonly ToWorker[]): void => {
      for (const message of messages) this.#receive(message);
    };
    this.#port.on("message", receive);
    let failure: unknown;
    try {
      if (version !== VERSION) {
        throw badConfig(`thread: the bundle contains quorate ${version}, but ${VERSION} is installed beside it`);
      }
      this.#running = await this.#open(plan);
      if (this.#opening.signal.aborted) this.#stopNow();
      failure = await this.#running.stopped;
    } catch (error) {
      failure = error;
    }
    done();
    await lastMessages();
    this.#outbox.send(["stopped", plain(this.#error ?? failure)]);
    this.#outbox.flush();
    // Nothing terminates this thread. It ends when its event loop is empty. On Deno, the port has no `close`.
    this.#port.off("message", receive);
  }

  async #open(plan: Plan): Promise<Running> {
    const log = forwardingLogger((message) => this.#outbox.send(message), this.#data.shared);
    const hooks = { log, memoryLimitBytes: this.#data.memoryLimitBytes, isInThread: true };
    if (plan.kind === "member") {
      const { openMember } = await import("./member.ts");
      const server = await openMember(plan.options, { ...hooks, signal: this.#opening.signal });
      server.onFailure(this.#fail);
      this.#sendState(undefined, server);
      return {
        stopped: server.stopped,
        memberMetrics: () => server.memberMetrics(),
        close: ({ transferLeadership = true }) => server.close({ transferLeadership }),
        stopNow: (error) =>
          error === undefined ? void server.close({ transferLeadership: false }) : server.fail(error),
      };
    }
    const { options, settings, hasDiscoveryFunction } = plan;
    const discovery = hasDiscoveryFunction ? () => this.#discover() : settings.discovery;
    const { openReplica } = await import("./autopilot.ts");
    const replica = await openReplica(options, { ...settings, discovery }, { ...hooks, onFailure: this.#fail });
    const send = (): void => this.#sendState(replica.state, replica.server);
    replica.onChange(send);
    send();
    return replica;
  }

  #sendState(state: ReplicaState | undefined, server: Server | undefined): void {
    this.#outbox.send(["state", state, server && (this.#numbers.get(server) ?? this.#serve(server))]);
  }

  /** Returns the member's number. */
  #serve(server: Server): number {
    const number = ++this.#last;
    const { portResultsBytes } = limitsOf({ memoryLimitBytes: this.#data.memoryLimitBytes });
    const send: Send<FromListener> = (message, transfer) => this.#outbox.send(["channel", number, message], transfer);
    const listener = new PortListener(server, send, { resultsBytes: portResultsBytes });
    this.#numbers.set(server, number);
    this.#listeners.set(number, listener);
    const view = (): MemberView => ({
      clusterId: server.clusterId,
      leader: server.leader(),
      members: server.members(),
      awaitsExpiry: server.awaitsExpiry,
    });
    // A change is sent before the response that caused it, so the caller sees the new view.
    const sendView = (): void => this.#outbox.send(["view", number, view()]);
    server.onLeader(sendView);
    server.onMembers(sendView);
    server.onExpiryEnded(sendView);
    const { id, name, clientUrl, peerUrl } = server;
    this.#outbox.send(["member", number, { id, name, clientUrl, peerUrl }, view()]);
    void server.stopped.then(async (error) => {
      await lastMessages();
      this.#outbox.send(["memberStopped", number, plain(error)]);
      this.#listeners.delete(number);
      listener.close();
    });
    return number;
  }

  /** The autopilot validates the result. */
  #discover(): Promise<readonly string[]> {
    const result = Promise.withResolvers<unknown>();
    this.#calls.set(++this.#last, result);
    if (this.#calls.size > DISCOVERY_CALLS_MAX) this.#calls.delete(this.#calls.keys().next().value!);
    this.#outbox.send(["discover", this.#last]);
    return result.promise as Promise<readonly string[]>;
  }

  /** Only an open replica gets commands. */
  async #runCommand(command: Command): Promise<Recovery | undefined> {
    if (command[0] === "recover") return this.#running!.recover!(command[1]);
    await this.#running!.bootstrap!();
    return undefined;
  }

  #receive(message: ToWorker): void {
    switch (message[0]) {
      case "channel":
        this.#listeners.get(message[1])?.receive(message[2]);
        break;
      case "discovered": {
        const [, number, value, error] = message;
        const call = this.#calls.get(number);
        this.#calls.delete(number);
        if (error === undefined) call?.resolve(value);
        else call?.reject(fromPlainError(error));
        break;
      }
      case "handover":
        this.#running?.handover?.(message[1]);
        break;
      case "jobs":
        this.#running?.setHasJobs?.(message[1]);
        break;
      case "command":
        this.#runCommand(message[2]).then(
          (result) => this.#outbox.send(["result", message[1], result, undefined]),
          (error) => this.#outbox.send(["result", message[1], undefined, plain(error)]),
        );
        break;
      case "metrics":
        this.#running!.memberMetrics().then(
          (text) => this.#outbox.send(["metrics", text, undefined]),
          (error) => this.#outbox.send(["metrics", undefined, plain(error)]),
        );
        break;
      case "close":
        void this.#running?.close(message[1]);
        break;
      case "stop":
        this.#stopNow();
        break;
    }
  }

  /** This thread may hang in its stop, so the application's thread hears of the error first. */
  readonly #fail = (error: StoreError): void => {
    if (this.#error !== undefined) return;
    this.#error = error;
    this.#outbox.send(["failed", toPlainError(error)]);
    this.#outbox.flush();
    // After an uncaught exception, Node.js may still be in the middle of the call that has thrown.
    setTimeout(() => this.#stopNow(), 0);
  };

  #stopNow(): void {
    this.#opening.abort();
    this.#running?.stopNow(this.#error);
  }
}

const data = (workerData as { readonly quorateMember?: ThreadData } | null | undefined)?.quorateMember;
if (data !== undefined && parentPort !== null) void new MemberWorker(parentPort, data).run();
