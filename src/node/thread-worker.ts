/** The entry point of the worker thread that runs a member (decision 49). The build makes it `dist/cjs/thread-worker.js`. */
import { type MessagePort, parentPort, workerData } from "node:worker_threads";
import { badConfig } from "../base/errors.ts";
import { VERSION } from "../base/version.ts";
import { setImmediate } from "../platform/node/real-time.ts";
import type { Server } from "../server/server.ts";
import { PortListener, toPlainError } from "../transport/port-channel.ts";
import { openMember } from "./member.ts";
import {
  type FromWorker,
  forwardingLogger,
  Outbox,
  PHASE,
  SLOT,
  type ThreadData,
  type ToWorker,
} from "./thread-messages.ts";

/** The application's thread imports this module for its location. So tools that trace imports deploy it too. */
export const workerUrl: string = import.meta.url;

async function run(port: MessagePort, { options, version, script, shared }: ThreadData): Promise<void> {
  const outbox = new Outbox<FromWorker>((messages) => port.postMessage(messages));
  if (Atomics.compareExchange(shared, SLOT.phase, PHASE.starting, PHASE.running) !== PHASE.starting) {
    // The opening was cancelled, or the process is exiting.
    outbox.send(["stopped", undefined]);
    return;
  }
  const done = (): void => {
    Atomics.store(shared, SLOT.phase, PHASE.done);
    Atomics.notify(shared, SLOT.phase);
  };
  process.on("exit", done);
  process.argv[1] = script;
  const opening = new AbortController();
  let server: Server | undefined;
  let crash: unknown;
  const listener = new PortListener(
    (identity) => server!.channel(identity),
    (message) => outbox.send(["channel", message]),
  );
  // Without this handler, Node.js would end the thread while LevelDB may be writing, which can abort the process.
  process.on("uncaughtException", (error) => {
    crash ??= error;
    if (server === undefined) opening.abort();
    else server.fail(error);
  });
  port.on("message", (messages: readonly ToWorker[]) => {
    for (const message of messages) {
      if (message[0] === "channel") listener.receive(message[1]);
      else if (server === undefined) opening.abort();
      else void server.close(message[1]);
    }
  });

  let failure: unknown;
  try {
    if (version !== VERSION) {
      throw badConfig(`thread: the bundle contains quorate ${version}, but ${VERSION} is installed beside it`);
    }
    const log = forwardingLogger((message) => outbox.send(message), shared);
    const member = await openMember(options, { log, signal: opening.signal });
    server = member;
    // A change is sent before the response that caused it, so the caller sees the new view.
    const sendView = (): void =>
      outbox.send(["view", { clusterId: member.clusterId, leader: member.leader(), members: member.members() }]);
    member.onLeader(sendView);
    member.onMembers(sendView);
    sendView();
    const { id, name, clientUrl, peerUrl } = member;
    outbox.send(["opened", { id, name, clientUrl, peerUrl }]);
    failure = await member.stopped;
  } catch (error) {
    failure = crash ?? error;
  }
  done();
  // The last responses and the ends of the watches are sent in this iteration of the event loop, and in the next one.
  for (let i = 0; i < 2; i++) await new Promise((resolve) => setImmediate(resolve));
  outbox.send(["stopped", failure === undefined ? undefined : toPlainError(failure)]);
  outbox.flush();
  listener.close();
  // Nothing terminates this thread. It ends when its event loop is empty.
  port.close();
}

const data = (workerData as { readonly quorateMember?: ThreadData } | null | undefined)?.quorateMember;
if (data !== undefined && parentPort !== null) void run(parentPort, data);
