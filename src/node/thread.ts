/** `thread: true`: runs a member in a worker thread, and stands in for it in the application's thread (decision 49). */
import { readFileSync } from "node:fs";
// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { Worker } from "node:worker_threads";
import { onceAborted } from "../base/abort.ts";
import { deferred } from "../base/deferred.ts";
import { badConfig, messageOf, StoreError } from "../base/errors.ts";
import { VERSION } from "../base/version.ts";
import { NodeClock } from "../platform/node/clock.ts";
import { now } from "../platform/node/real-time.ts";
import { fromPlainError, PortChannels } from "../transport/port-channel.ts";
import type { LocalMember, MemberHooks, MemberOptions } from "./member.ts";
import {
  type FromWorker,
  type MemberFacts,
  type MemberView,
  Outbox,
  PHASE,
  SLOT,
  type ThreadData,
  type ToWorker,
} from "./thread-messages.ts";

/** How long an exiting process waits for its members to close their databases. Only a hanging disk takes this long. */
const EXIT_WAIT_MS = 10_000;

/** The threads whose members have not stopped. */
const running = new Set<MemberThread>();

/**
 * When the process exits, Node.js terminates its workers. If LevelDB is writing in one of them, that can abort the
 * process. An exit handler cannot await, so this one blocks.
 */
function closeBeforeExit(): void {
  const deadline = now() + EXIT_WAIT_MS;
  for (const thread of running) thread.closeNow();
  for (const { shared } of running) Atomics.wait(shared, SLOT.phase, PHASE.running, Math.max(0, deadline - now()));
}

/** Whether the file belongs to the package, or to a clone. All modules that ask are two levels below its root. */
function isInPackage(file: string): boolean {
  try {
    return JSON.parse(readFileSync(join(dirname(file), "../../package.json"), "utf8")).name === "quorate";
  } catch {
    return false;
  }
}

/** A worker must not run a bundle, because that would start the application again. So it runs the installed package. */
async function workerFile(): Promise<string> {
  const { workerUrl } = await import("./thread-worker.ts");
  const file = fileURLToPath(workerUrl);
  if (/[\\/]thread-worker\.[jt]s$/.test(file) && isInPackage(file)) return file;
  try {
    // Bundlers must not follow this name.
    const manifest = requireFrom(workerUrl).resolve(["quorate", "package.json"].join("/"));
    return join(dirname(manifest), "dist/cjs/thread-worker.js");
  } catch (cause) {
    const advice = 'install it beside the bundle; in Next.js: set serverExternalPackages: ["quorate"]';
    throw badConfig(
      `thread: a bundled application needs the package "quorate", which cannot be found (${advice})`,
      cause,
    );
  }
}

function startWorker(file: string, quorateMember: ThreadData): Worker {
  // The worker does not inherit the application's flags, which may preload its code. Only a clone runs TypeScript.
  const execArgv = file.endsWith(".ts") ? ["--require", join(dirname(file), "../../scripts/run-ts.cjs")] : [];
  try {
    return new Worker(file, { name: "quorate", execArgv, workerData: { quorateMember } });
  } catch (cause) {
    throw badConfig(`thread: cannot start a worker thread: ${messageOf(cause)}`, cause);
  }
}

/** Opens a member in a new worker thread. Throws the errors of `Node.open`. */
export async function openInThread(options: MemberOptions, hooks: MemberHooks): Promise<LocalMember> {
  const { signal } = hooks;
  const file = await workerFile();
  const cancelled = (): StoreError => new StoreError("CANCELLED", { cause: signal?.reason });
  const isAborted = (): boolean => signal?.aborted === true;
  if (isAborted()) throw cancelled();
  const thread = new MemberThread(file, options, hooks);
  const unsubscribe = onceAborted(signal, () => thread.closeNow());
  try {
    const facts = await thread.opened.promise;
    if (!isAborted()) return thread.member(facts);
    await thread.stopped.promise;
    throw cancelled();
  } catch (error) {
    throw isAborted() ? cancelled() : error;
  } finally {
    unsubscribe();
  }
}

class MemberThread {
  readonly shared: Int32Array = new Int32Array(new SharedArrayBuffer(8));
  readonly opened = deferred<MemberFacts>();
  readonly stopped = deferred<StoreError | undefined>();
  readonly #hooks: MemberHooks;
  readonly #outbox: Outbox<ToWorker>;
  readonly #channels: PortChannels;
  readonly #listeners = new Set<() => void>();
  #view!: MemberView;

  constructor(file: string, options: MemberOptions, hooks: MemberHooks) {
    this.#hooks = hooks;
    const worker = startWorker(file, { options, version: VERSION, script: process.argv[1] ?? "", shared: this.shared });
    this.#outbox = new Outbox((messages) => {
      if (running.has(this)) worker.postMessage(messages);
    });
    this.#channels = new PortChannels({
      clock: new NodeClock(),
      send: (message) => this.#outbox.send(["channel", message]),
    });
    if (running.add(this).size === 1) process.on("exit", closeBeforeExit);
    worker.on("message", (messages: readonly FromWorker[]) => {
      for (const message of messages) this.#receive(message);
    });
    // On Deno, an idle worker would keep the process alive.
    void this.stopped.promise.then(() => worker.unref());
    let cause: unknown;
    worker.on("error", (error) => {
      cause = error;
    });
    worker.on("exit", (code) => {
      if (!running.has(this)) return;
      const why = cause === undefined ? `it exited with code ${code}` : messageOf(cause);
      const message = `quorate: the member's thread has crashed: ${why}`;
      this.#stop(new StoreError("INTERNAL", { outcome: "unknown", message, cause }));
      hooks.log.error({ code: "INTERNAL", error: message }, "the member is stopping");
    });
  }

  member(facts: MemberFacts): LocalMember {
    const view = (): MemberView => this.#view;
    return {
      ...facts,
      get clusterId() {
        return view().clusterId;
      },
      onLeader: (changed) => void this.#listeners.add(changed),
      onMembers: (changed) => void this.#listeners.add(changed),
      stopped: this.stopped.promise,
      leader: () => this.#view.leader,
      members: () => this.#view.members,
      channel: (identity) => this.#channels.open(identity),
      close: async (options) => {
        this.#outbox.send(["close", options]);
        await this.stopped.promise;
      },
    };
  }

  /** Closes the member or cancels its opening, without another iteration of this thread's event loop. */
  closeNow(): void {
    // A worker that has not started yet then opens nothing.
    Atomics.compareExchange(this.shared, SLOT.phase, PHASE.starting, PHASE.done);
    this.#outbox.send(["close", { transferLeadership: false }]);
    this.#outbox.flush();
  }

  #receive(message: FromWorker): void {
    switch (message[0]) {
      case "channel":
        this.#channels.receive(message[1]);
        break;
      case "view":
        this.#view = message[1];
        for (const changed of this.#listeners) changed();
        break;
      case "opened":
        this.opened.resolve(message[1]);
        break;
      case "log":
        Atomics.sub(this.shared, SLOT.unreadLogs, 1);
        // If the logger throws, the other messages of this batch must still be handled.
        void Promise.resolve().then(() => this.#hooks.log[message[1]](message[2], message[3]));
        break;
      case "stopped":
        this.#stop(message[1] && fromPlainError(message[1]));
        break;
    }
  }

  #stop(error: Error | undefined): void {
    running.delete(this);
    if (running.size === 0) process.off("exit", closeBeforeExit);
    this.#channels.stop();
    // This has no effect on a member that was open. Only a `StoreError` stops such a member.
    this.opened.reject(error);
    this.stopped.resolve(error as StoreError | undefined);
  }
}
