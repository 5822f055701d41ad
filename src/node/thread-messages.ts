/** What the application's thread (thread.ts) and the member's thread (thread-worker.ts) exchange. */
import type { Logger } from "../platform/log.ts";
import type { FromListener, PlainError, ToListener } from "../transport/port-channel.ts";
import type { LocalMember, MemberOptions } from "./member.ts";

/** The worker's `workerData.quorateMember`. */
export interface ThreadData {
  readonly options: MemberOptions;
  /** The application's release of quorate. The worker of a bundled application may come from another installation. */
  readonly version: string;
  /** The application's `process.argv[1]`, from which messages derive how to run the command line. */
  readonly script: string;
  /** Shared memory, which works while a thread is blocked. Indexed by `SLOT`. */
  readonly shared: Int32Array;
}

export const SLOT = { phase: 0, unreadLogs: 1 } as const;
/** Only a running worker may have a database open. */
export const PHASE = { starting: 0, running: 1, done: 2 } as const;

/** The properties of the member that never change. */
export type MemberFacts = Pick<LocalMember, "id" | "name" | "clientUrl" | "peerUrl">;

/** The properties of the member that change. The application's thread keeps a copy. */
export interface MemberView {
  readonly clusterId: LocalMember["clusterId"];
  readonly leader: ReturnType<LocalMember["leader"]>;
  readonly members: ReturnType<LocalMember["members"]>;
}

export type ToWorker =
  | readonly ["channel", ToListener]
  /** Closes the member, or cancels its opening. */
  | readonly ["close", Parameters<LocalMember["close"]>[0]];

export type FromWorker =
  | readonly ["channel", FromListener]
  | readonly ["view", MemberView]
  | readonly ["opened", MemberFacts]
  | readonly ["log", keyof Logger, fields: object, message: string]
  /** The last message: the database is closed. The error stopped the member, or prevented its opening. */
  | readonly ["stopped", PlainError | undefined];

/**
 * Sends the messages of one run of microtasks together, because each `postMessage` wakes the other thread. They leave
 * before the event loop continues, so other work of this thread does not delay them.
 */
export class Outbox<Message> {
  readonly #post: (messages: readonly Message[]) => void;
  #messages: Message[] = [];

  constructor(post: (messages: readonly Message[]) => void) {
    this.#post = post;
  }

  send(message: Message): void {
    // Not `queueMicrotask`, which fake timers may replace.
    if (this.#messages.push(message) === 1) void Promise.resolve().then(() => this.flush());
  }

  flush(): void {
    const messages = this.#messages;
    this.#messages = [];
    if (messages.length > 0) this.#post(messages);
  }
}

/** While the application's thread is blocked, this many log records may wait for it. */
const UNREAD_LOGS_MAX = 1_000;

/** A field that cannot be cloned must not fail the whole batch of messages. */
function copyOf(fields: object): object {
  try {
    return structuredClone(fields);
  } catch {
    return Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, String(value)]));
  }
}

/** Forwards log records to the application's logger. If too many are unread, it drops records and says so later. */
export function forwardingLogger(send: (message: FromWorker) => void, shared: Int32Array): Logger {
  let dropped = 0;
  const forward = (level: keyof Logger, fields: object, message: string): void => {
    Atomics.add(shared, SLOT.unreadLogs, 1);
    send(["log", level, copyOf(fields), message]);
  };
  const at = (level: keyof Logger) => (fields: object, message: string) => {
    // Errors have a reserve, because one of them may say why the member stops.
    if (Atomics.load(shared, SLOT.unreadLogs) >= UNREAD_LOGS_MAX * (level === "error" ? 2 : 1)) {
      dropped += 1;
      return;
    }
    if (dropped > 0) forward("warn", { dropped }, "dropped log records while the application's thread was blocked");
    dropped = 0;
    forward(level, fields, message);
  };
  return { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") };
}
