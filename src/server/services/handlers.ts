/** Shared code for all request handlers: they propose a command or read in slices, and then respond. */

import { unlessAborted } from "../../base/abort.ts";
import { type ErrorCode, malformedRequest, StoreError } from "../../base/errors.ts";
import { type Revision, revision, type Term } from "../../base/ids.ts";
import type { Waiter } from "../../base/waiter.ts";
import type { CallOptions } from "../../protocol/channel.ts";
import { Header, type ResponseHeader } from "../../protocol/key-value.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response, Result } from "../../protocol/responses.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { Command, PASSTHROUGH_KINDS } from "../../state-machine/command.ts";
import type { Applied } from "../../state-machine/state-machine.ts";
import { lostQuorum } from "./quorum-loss.ts";
import type { ReadCall, ReadScheduler, Steps } from "./read-scheduler.ts";

/** Errors that a lost quorum can cause. */
const LEADERLESS: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "TIMEOUT",
  "DEADLINE_EXCEEDED",
  "NO_LEADER",
  "UNHEALTHY",
]);

export interface Call extends CallOptions {
  /** The deadline for a proposal or a linearizable read: the caller's, or the member's own if that is earlier. */
  readonly deadline: number;
  /** The caller's own deadline. A long read may run until then, because a retry would start from scratch. */
  readonly callerDeadline: number;
  /**
   * The number of the caller's user, who is authorized for this request. If the response reveals keys that the request
   * does not name, the handler checks the permissions for these keys itself.
   */
  readonly user: number;
}

export type Handler<Q extends Request = Request> = (request: Q, call: Call) => Promise<Response> | Command;
type HandlersOf<K extends Request["kind"]> = { readonly [J in K]: Handler<Extract<Request, { readonly kind: J }>> };
type AsSentKind = (typeof PASSTHROUGH_KINDS)[number];

/**
 * A handler for each kind of request. It returns the response, or a command to propose, whose result is the response. A
 * request that goes into the log unchanged needs a handler only for its validation.
 */
export type Handlers = HandlersOf<Exclude<Request["kind"], AsSentKind>> & Partial<HandlersOf<AsSentKind>>;

export class Responder {
  /** The error for a write that the state machine has rejected with `NO_SPACE`. */
  readonly explainAlarm: () => StoreError;
  readonly #raftHost: RaftHost;
  readonly #reads: ReadScheduler;
  /** Between two writes, all responses share one header. */
  #header: ResponseHeader | undefined;

  constructor(raftHost: RaftHost, reads: ReadScheduler, explainAlarm: () => StoreError) {
    this.explainAlarm = explainAlarm;
    this.#raftHost = raftHost;
    this.#reads = reads;
  }

  /** The header's revision is `at`. Default: the result's revision, or else the current one. */
  respond<R extends Result>(
    result: R,
    at?: Revision,
    raftTerm: Term = this.#raftHost.machine.applied.term,
  ): Response<R> {
    // A slow range reports the revision at which its read started, so a caller that watches from there misses nothing.
    const stamp = at ?? ("revision" in result ? result.revision : this.#raftHost.machine.revision);
    let header = this.#header;
    if (header === undefined || header.revision !== stamp || header.raftTerm !== raftTerm) {
      header = new Header(this.#raftHost.machine.clusterId, this.#raftHost.id, stamp, raftTerm);
      this.#header = header;
    }
    return { header, result };
  }

  /** The header's revision is 0, because the response says nothing about keys. */
  respondWithoutRevision<R extends Result>(result: R): Response<R> {
    return this.respond(result, revision(0));
  }

  /** If the quorum is lost, adds the names of the missing members to the error. */
  explainError(error: unknown): unknown {
    if (!StoreError.is(error) || !LEADERLESS.has(error.code) || "missingMembers" in error.details) return error;
    const raftHost = this.#raftHost;
    const missing = lostQuorum(
      { members: raftHost.machine.members(), votersOutgoing: raftHost.conf.votersOutgoing },
      (id) => id === raftHost.id || raftHost.connectedSince(id) !== undefined,
    );
    if (missing === undefined) return error;
    const { code, outcome } = error;
    return new StoreError(code, {
      explanation: missing.text,
      outcome,
      cause: error,
      details: { missingMembers: missing.names.join(", ") },
    });
  }

  /**
   * Proposes a command, and responds with its result once it is applied. `encoded` has the command's bytes, if they are
   * known.
   */
  write(
    command: Command,
    call: Pick<Call, "deadline" | "signal" | "operation" | "user">,
    encoded?: Uint8Array,
  ): Promise<Response> {
    const { signal } = call;
    const writing = new Promise<Response>((resolve, reject) =>
      this.submit(command, call, { resolve, reject }, encoded),
    );
    // Cancelling does not withdraw the command.
    const cancelled = (): StoreError => new StoreError("CANCELLED", { outcome: "unknown", cause: signal?.reason });
    return signal === undefined ? writing : unlessAborted(writing, signal, cancelled);
  }

  /** Like `write`, but without a promise and a signal. Throws if the command is rejected immediately. */
  submit(
    command: Command,
    call: Pick<Call, "deadline" | "operation" | "user">,
    caller: Waiter<Response>,
    encoded?: Uint8Array,
  ): void {
    const { deadline, operation, user } = call;
    if (operation !== undefined) {
      const { clientId, sequence, lowestUnacknowledged: lowest } = operation;
      if (!(clientId > 0 && lowest > 0 && lowest <= sequence)) throw malformedRequest("invalid client id or sequence");
    }
    this.#raftHost.submit(command, deadline, new WriteWaiter(this, caller), { operation, encoded, user });
  }

  /**
   * Reads in slices, so that the event loop is not blocked. `prepare` returns the number of steps for the next slice.
   */
  inSlices<R>(steps: Steps<R>, call: ReadCall, prepare?: () => Promise<number>): Promise<R> {
    return this.#reads.run(steps, call, prepare);
  }
}

class WriteWaiter implements Waiter<Applied> {
  readonly #responder: Responder;
  readonly #caller: Waiter<Response>;

  constructor(responder: Responder, caller: Waiter<Response>) {
    this.#responder = responder;
    this.#caller = caller;
  }

  resolve({ outcome, term }: Applied): void {
    if (outcome.ok) this.#caller.resolve(this.#responder.respond(outcome.result, undefined, term));
    else this.#caller.reject(outcome.error.code === "NO_SPACE" ? this.#responder.explainAlarm() : outcome.error);
  }

  reject(error: unknown): void {
    this.#caller.reject(this.#responder.explainError(error));
  }
}
