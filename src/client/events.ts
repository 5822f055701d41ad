/**
 * Client events: what a client reports about its connections and calls. They go to a logger, and in Node.js to a
 * diagnostics channel.
 */
import { messageOf } from "../base/errors.ts";
import type { Logger } from "../platform/log.ts";
import type { Request } from "../protocol/requests.ts";
import { type WarningThrottle, withOmitted } from "./warnings.ts";

/**
 * The kind of a request, such as "put", "range", "txn" or "leaseGrant".
 *
 * @useDeclaredType
 */
export type RequestType = Request["kind"];

/** An event in a client. In Node.js, `diagnostics_channel` publishes these events on the channel "quorate:client". */
export type ClientEvent =
  /** The client connected or reconnected to a member. */
  | { readonly kind: "connected"; readonly endpoint: string; readonly member: string | undefined }
  /** A connection was lost: the client did not close it. */
  | { readonly kind: "disconnected"; readonly endpoint: string }
  /** The leader changed. `undefined` means that the client currently knows no leader. */
  | { readonly kind: "leader"; readonly leader: string | undefined }
  /** An attempt failed, and the client retries the call. */
  | { readonly kind: "retry"; readonly request: RequestType; readonly attempts: number; readonly error: unknown }
  /** A problem that no call can report, such as a background task that has stopped. */
  | { readonly kind: "warning"; readonly message: string }
  /** A call failed, or took at least a second. `ms` includes all its attempts. */
  | {
      readonly kind: "call";
      readonly request: RequestType;
      readonly ms: number;
      readonly attempts: number;
      readonly error?: unknown;
    };

/**
 * One request of a client, with all its attempts. In Node.js, this is the context object of the tracing channel
 * "quorate:request". It contains no keys, values, passwords or tokens.
 */
export interface RequestTrace {
  /** The kind of request, such as "put", "range", "txn" or "leaseGrant". */
  readonly operation: RequestType;
  /** The endpoint of the latest attempt. Undefined before the first attempt, and for a client of an embedded member. */
  endpoint: string | undefined;
  /** How often the request has been sent so far. */
  attempts: number;
  /** Set when the request has failed. */
  error?: unknown;
}

interface RequestTracer {
  /** False while nobody subscribes. Requests then bypass `trace`. */
  readonly isActive: boolean;
  trace<T>(context: RequestTrace, send: () => Promise<T>): Promise<T>;
}

export interface ClientObserver {
  readonly tracer?: RequestTracer | undefined;
  notify(event: ClientEvent): void;
}

/** Calls that take at least this long are logged as slow. */
export const SLOW_MS = 1_000;

/**
 * Returns a listener that logs the events to `log`, except those of fast calls, and forwards all events to `other`. Each
 * call can cause a retry or be slow, so these warnings are throttled.
 */
export function withLog(
  log: Logger | undefined,
  warnings: WarningThrottle,
  other: ClientObserver | undefined,
): ClientObserver | undefined {
  if (log === undefined) return other;
  return {
    tracer: other?.tracer,
    notify(event) {
      other?.notify(event);
      if (event.kind === "call" && event.ms < SLOW_MS) return;
      const print = (omitted: number): void => {
        try {
          write(log, event, omitted);
        } catch {
          // Ignore errors of the logger. Otherwise an acknowledged write would appear to have failed.
        }
      };
      if (event.kind === "call" || event.kind === "retry") warnings.add(event.kind, print);
      else print(0);
    },
  };
}

function write(log: Logger, event: ClientEvent, omitted: number): void {
  const { kind, ...rest } = event;
  const fields = "error" in rest ? { ...rest, error: messageOf(rest.error) } : rest;
  if (event.kind === "connected") log.info(fields, "quorate: connected to a member");
  else if (event.kind === "disconnected") log.warn(fields, "quorate: a connection to a member was lost");
  else if (event.kind === "warning") log.warn({}, event.message);
  else if (event.kind === "retry") log.warn(fields, withOmitted("quorate: request failed, retrying", omitted));
  else if (event.kind === "call") log.warn(fields, withOmitted("quorate: slow request", omitted));
  else if (event.leader === undefined) log.warn(fields, "quorate: no leader is known");
  else log.info(fields, "quorate: the cluster has a leader");
}
