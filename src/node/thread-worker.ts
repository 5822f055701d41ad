/** The entry point of the worker thread that runs a member (decision 49). The build makes it `dist/cjs/thread-worker.js`. */
import { type MessagePort, parentPort, workerData } from "node:worker_threads";
import type { CloseOptions, ReplicaState } from "../autopilot/local-replica.ts";
import type { RecoverOptions, Recovery } from "../autopilot/status.ts";
import { type Deferred, deferred } from "../base/deferred.ts";
import { badConfig, messageOf, StoreError } from "../base/errors.ts";
import { VERSION } from "../base/version.ts";
import { setImmediate } from "../platform/node/real-time.ts";
import type { Server } from "../server/server.ts";
import { fromPlainError, type PlainError, PortListener, toPlainError } from "../transport/port-channel.ts";
import { startReplica } from "./autopilot.ts";
import { openMember } from "./member.ts";
import {
  type FromWorker,
  forwardingLogger,
  type Hook,
  type MemberView,
  Outbox,
  PHASE,
  type Plan,
  SLOT,
  type ThreadData,
  type ToWorker,
} from "./thread-messages.ts";

/** The application's thread imports this module for its location. So tools that trace imports deploy it too. */
export const workerUrl: string = import.meta.url;

/** A member, or a replica with the autopilot. */
interface Running {
  readonly stopped: Promise<StoreError | undefined>;
  handover?(options: CloseOptions): void;
  recover?(options: RecoverOptions): Promise<Recovery>;
  close(options: CloseOptions): Promise<void>;
  stopNow(error?: StoreError): void;
}

/** A hook may hang for ever, so the oldest of more calls is forgotten. */
const HOOK_CALLS_MAX = 16;

const plain = (error: unknown): PlainError | undefined => (error === undefined ? undefined : toPlainError(error));

/** A stopped member sends its last responses and ends its watches in this iteration of the event loop, and in the next. */
async function lastMessages(): Promise<void> {
  for (let i = 0; i < 2; i++) await new Promise((resolve) => setImmediate(resolve));
}

class MemberWorker {
  readonly #port: MessagePort;
  readonly #data: ThreadData;
  readonly #outbox: Outbox<FromWorker>;
  /** Undefined if the worker must stop before it has a plan. */
  readonly #plan = deferred<Plan | undefined>();
  readonly #opening = new AbortController();
  readonly #numbers = new WeakMap<Server, number>();
  readonly #listeners = new Map<number, PortListener>();
  /** The calls of hooks in flight, by number. */
  readonly #calls = new Map<number, Deferred<unknown>>();
  #last = 0;
  #running: Running | undefined;
  #crash: StoreError | undefined;

  constructor(port: MessagePort, data: ThreadData) {
    this.#port = port;
    this.#data = data;
    this.#outbox = new Outbox((messages) => port.postMessage(messages));
  }

  async run(): Promise<void> {
    const { version, script, shared } = this.#data;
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
      this.#crash ??= new StoreError("INTERNAL", {
        outcome: "unknown",
        cause,
        message: `quorate: ${messageOf(cause)}`,
      });
      this.#stopNow();
    });
    this.#port.on("message", (messages: readonly ToWorker[]) => {
      for (const message of messages) this.#receive(message);
    });
    let failure: unknown;
    try {
      if (version !== VERSION) {
        throw badConfig(`thread: the bundle contains quorate ${version}, but ${VERSION} is installed beside it`);
      }
      this.#outbox.send(["loaded"]);
      const plan = await this.#plan.promise;
      if (plan !== undefined) this.#running = await this.#open(plan);
      if (this.#opening.signal.aborted) this.#stopNow();
      failure = await this.#running?.stopped;
    } catch (error) {
      failure = error;
    }
    done();
    await lastMessages();
    this.#outbox.send(["stopped", plain(this.#crash ?? failure)]);
    this.#outbox.flush();
    // Nothing terminates this thread. It ends when its event loop is empty.
    this.#port.close();
  }

  async #open({ options, autopilot }: Plan): Promise<Running> {
    const log = forwardingLogger((message) => this.#outbox.send(message), this.#data.shared);
    if (autopilot === undefined) {
      const server = await openMember(options, { log, signal: this.#opening.signal });
      this.#sendState(undefined, server);
      return {
        stopped: server.stopped,
        close: ({ transferLeadership = true }) => server.close({ transferLeadership }),
        stopNow: (error) =>
          error === undefined ? void server.close({ transferLeadership: false }) : server.fail(error),
      };
    }
    const { settings, hooks, resumes } = autopilot;
    const forwarded = Object.fromEntries(
      hooks.map((name) => [name, (...args: unknown[]) => this.#callHook(name, args)]),
    );
    const replica = await startReplica(options, { ...settings, ...forwarded }, { log, resumes });
    const send = (): void => this.#sendState(replica.state, replica.server && replica.member);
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
    const listener = new PortListener(
      (identity) => server.channel(identity),
      (message) => this.#outbox.send(["channel", number, message]),
    );
    this.#numbers.set(server, number);
    this.#listeners.set(number, listener);
    const view = (): MemberView => ({
      clusterId: server.clusterId,
      leader: server.leader(),
      members: server.members(),
    });
    // A change is sent before the response that caused it, so the caller sees the new view.
    const sendView = (): void => this.#outbox.send(["view", number, view()]);
    server.onLeader(sendView);
    server.onMembers(sendView);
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

  #callHook(name: Hook, args: readonly unknown[]): Promise<unknown> {
    const result = deferred<unknown>();
    this.#calls.set(++this.#last, result);
    if (this.#calls.size > HOOK_CALLS_MAX) this.#calls.delete(this.#calls.keys().next().value!);
    this.#outbox.send(["hook", this.#last, name, args]);
    return result.promise;
  }

  #receive(message: ToWorker): void {
    switch (message[0]) {
      case "channel":
        this.#listeners.get(message[1])?.receive(message[2]);
        break;
      case "open":
        this.#plan.resolve(message[1]);
        break;
      case "result": {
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
      case "recover":
        this.#running?.recover?.(message[2]).then(
          (recovery) => this.#outbox.send(["recovered", message[1], recovery, undefined]),
          (error) => this.#outbox.send(["recovered", message[1], undefined, plain(error)]),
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

  #stopNow(): void {
    this.#plan.resolve(undefined);
    this.#opening.abort();
    this.#running?.stopNow(this.#crash);
  }
}

const data = (workerData as { readonly quorateMember?: ThreadData } | null | undefined)?.quorateMember;
if (data !== undefined && parentPort !== null) void new MemberWorker(parentPort, data).run();
