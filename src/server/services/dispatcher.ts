/** The dispatcher: routes each request to the handler of its kind. Enforces deadlines, signals and permissions. */

import { StoreError } from "../../base/errors.ts";
import type { Waiter } from "../../base/waiter.ts";
import { checkKey } from "../../kv/validate.ts";
import type { Clock } from "../../platform/clock.ts";
import type { CallOptions } from "../../protocol/channel.ts";
import type { Identity } from "../../protocol/identity.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response } from "../../protocol/responses.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { type Command, PASSTHROUGH_KINDS } from "../../state-machine/command.ts";
import type { Authorizer } from "../auth/authorizer.ts";
import type { Call, Handler, Handlers, Responder } from "./handlers.ts";
import type { Delay } from "./held-requests.ts";

const propose: Handler = (request) => {
  if ("key" in request) checkKey(request.key);
  return request as Command;
};

export class Dispatcher {
  readonly #raftHost: Pick<RaftHost, "machine">;
  readonly #authorizer: Authorizer;
  readonly #delays: readonly Delay[];
  readonly #responder: Responder;
  readonly #clock: Clock;
  readonly #requestTimeoutMs: number;
  /** A map rather than an object, because an untyped caller may send a request of the kind "constructor". */
  readonly #handlers: ReadonlyMap<string, Handler>;

  constructor(
    raftHost: Pick<RaftHost, "machine">,
    authorizer: Authorizer,
    delays: readonly Delay[],
    responder: Responder,
    clock: Clock,
    requestTimeoutMs: number,
    handlers: Handlers,
  ) {
    this.#raftHost = raftHost;
    this.#authorizer = authorizer;
    this.#delays = delays;
    this.#responder = responder;
    this.#clock = clock;
    this.#requestTimeoutMs = requestTimeoutMs;
    const all = { ...Object.fromEntries(PASSTHROUGH_KINDS.map((kind) => [kind, propose])), ...handlers };
    this.#handlers = new Map(Object.entries(all) as [string, Handler][]);
  }

  handle(request: Request, options: CallOptions, identity: Identity): Promise<Response> {
    return new Promise((resolve, reject) => this.dispatch(request, options, identity, { resolve, reject }));
  }

  /** Like `handle`, but without a promise. */
  dispatch(request: Request, options: CallOptions, identity: Identity, caller: Waiter<Response>): void {
    try {
      const { timeoutMs, signal, operation, encoded, asEtcd, isUrgent } = options;
      if (signal?.aborted === true) throw signal.reason;
      const handler = this.#handlers.get(request.kind);
      if (handler === undefined) throw new StoreError("INVALID_REQUEST");
      const now = this.#clock.now();
      const deadline = now + Math.min(timeoutMs, this.#requestTimeoutMs);
      const admitted = this.#authorizer.admit(request, identity);
      if (typeof admitted !== "number") {
        // `encoded` is left out, because it is valid only in this iteration of the event loop.
        const later = { timeoutMs, signal, operation, asEtcd, isUrgent, deadline, callerDeadline: now + timeoutMs };
        this.#authorizer.admitAfterRead(request, identity, admitted, deadline).then(
          (user) => this.#run(handler, request, { ...later, user }, caller),
          (error) => caller.reject(this.#responder.explainError(error)),
        );
        return;
      }
      // Copy field by field: a spread takes longer than all other work for a simple read.
      const call = {
        timeoutMs,
        signal,
        operation,
        encoded,
        asEtcd,
        isUrgent,
        deadline,
        callerDeadline: now + timeoutMs,
        user: admitted,
      };
      this.#run(handler, request, call, caller);
    } catch (error) {
      caller.reject(error);
    }
  }

  /**
   * `permissions` are those that have admitted the request, also if it was held since. Each change of users or roles creates
   * a new such object, and `recheck` then checks the request again.
   */
  #run(
    handler: Handler,
    request: Request,
    call: Call,
    caller: Waiter<Response>,
    permissions: object = this.#raftHost.machine.users.permissions,
  ): void {
    try {
      for (const delay of this.#delays) {
        if (!delay.delays(request)) continue;
        this.#runAfter(delay, handler, request, call, caller, permissions);
        return;
      }
      const dispatch = handler(request, call);
      // A request that is proposed unchanged need not be encoded again.
      const encoded = dispatch === request ? call.encoded : undefined;
      if ("kind" in dispatch && call.signal === undefined) {
        this.#responder.submit(dispatch, call, caller, encoded);
        return;
      }
      ("kind" in dispatch ? this.#responder.write(dispatch, call, encoded) : dispatch).then(
        (response) => {
          const denial = this.#authorizer.recheck(permissions, request, call.user);
          if (denial === undefined) caller.resolve(response);
          else caller.reject(denial);
        },
        (error) => caller.reject(this.#responder.explainError(error)),
      );
    } catch (error) {
      caller.reject(error);
    }
  }

  #runAfter(
    delay: Delay,
    handler: Handler,
    request: Request,
    call: Call,
    caller: Waiter<Response>,
    permissions: object,
  ): void {
    delay.hold(request, call, {
      resolve: () => {
        // The member's own timeout begins only now. `encoded` is no longer valid.
        const now = this.#clock.now();
        const deadline = Math.min(call.callerDeadline, now + this.#requestTimeoutMs);
        const timeoutMs = call.callerDeadline - now;
        this.#run(handler, request, { ...call, timeoutMs, deadline, encoded: undefined }, caller, permissions);
      },
      reject: (error) => caller.reject(this.#responder.explainError(error)),
    });
  }
}
