/** What the application's thread (thread.ts) and the member's thread (thread-worker.ts) exchange. */

import type { AutopilotOptions } from "../autopilot/options.ts";
import type { Logger } from "../platform/log.ts";
import type { CloseOptions, ReplicaState } from "../replica/local-replica.ts";
import type { Recovery, RecoveryRequest } from "../replica/status.ts";
import type { FromListener, PlainError, ToListener } from "../transport/channel/port-messages.ts";
import type { LocalMember, MemberOptions } from "./member.ts";
import type { ResolvedOptions } from "./resolved-options.ts";

/** The worker's `workerData.quorateMember`. */
export interface ThreadData {
  /** The application's release of quorate. The worker of a bundled application may come from another installation. */
  readonly version: string;
  /** The application's `process.argv[1]`, from which messages derive how to run the command line. */
  readonly script: string;
  /** The memory limit of the process. */
  readonly memoryLimitBytes: number;
  /** Shared memory, which works while a thread is blocked. Indexed by `SLOT`. */
  readonly shared: Int32Array;
  readonly plan: Plan;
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
  readonly awaitsExpiry: boolean;
}

/** What the worker runs: a member, or a whole replica with the autopilot, which may have several members in turn. */
export type Plan =
  | { readonly kind: "member"; readonly options: MemberOptions }
  | {
      readonly kind: "replica";
      readonly options: ResolvedOptions;
      /** Without a discovery function, which stays in the application's thread. */
      readonly settings: AutopilotOptions;
      readonly hasDiscoveryFunction: boolean;
    };

/** A call of the application that the worker's replica responds to. */
export type Command = readonly ["bootstrap"] | readonly ["recover", RecoveryRequest];

/** `member` numbers the members of the worker. */
export type ToWorker =
  | readonly ["channel", member: number, ToListener]
  | readonly ["discovered", call: number, addresses: unknown, PlainError | undefined]
  | readonly ["handover" | "close", CloseOptions]
  | readonly ["jobs", hasJobs: boolean]
  | readonly ["command", call: number, Command]
  | readonly ["metrics"]
  /** Closes as fast as possible, or cancels the opening. */
  | readonly ["stop"];

export type FromWorker =
  | readonly ["member", member: number, MemberFacts, MemberView]
  | readonly ["view", member: number, MemberView]
  | readonly ["channel", member: number, FromListener]
  | readonly ["memberStopped", member: number, PlainError | undefined]
  /** The first of these messages says that the plan is open. Only the autopilot has a state. */
  | readonly ["state", ReplicaState | undefined, member: number | undefined]
  | readonly ["discover", call: number]
  | readonly ["result", call: number, Recovery | undefined, PlainError | undefined]
  | readonly ["metrics", text: string | undefined, PlainError | undefined]
  | readonly ["log", keyof Logger, fields: object, message: string]
  /** A fatal error. The worker begins its stop only after it has sent this. */
  | readonly ["failed", PlainError]
  /** The last message: the databases are closed. The error stopped the worker, or prevented its opening. */
  | readonly ["stopped", PlainError | undefined];

type Post<Message> = (messages: readonly Message[], transfers: ArrayBuffer[]) => void;

/**
 * Sends the messages of one run of microtasks together, because each `postMessage` wakes the other thread. They leave
 * before the event loop continues, so other work of this thread does not delay them.
 */
export class Outbox<Message> {
  readonly #post: Post<Message>;
  #messages: Message[] = [];
  #transfers: ArrayBuffer[] = [];

  constructor(post: Post<Message>) {
    this.#post = post;
  }

  /** `transfer` is a buffer in the message. It is detached when the messages leave, so give each buffer only once. */
  send(message: Message, transfer?: ArrayBuffer): void {
    if (transfer !== undefined) this.#transfers.push(transfer);
    // Not `queueMicrotask`, which fake timers may replace.
    if (this.#messages.push(message) === 1) void Promise.resolve().then(() => this.flush());
  }

  flush(): void {
    const messages = this.#messages;
    const transfers = this.#transfers;
    this.#messages = [];
    this.#transfers = [];
    if (messages.length > 0) this.#post(messages, transfers);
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
