/** A mirror outlasts the outages of both clusters. */
import { setTimeout as delay } from "node:timers/promises";
import type { Client } from "../../client/client.ts";
import { isRetryable } from "../../concurrency/call-context.ts";
import type { CallLimits } from "../connection.ts";
import { textOf } from "../exit.ts";

export const RETRY_DELAY_MS = 500;

export interface RetryOptions {
  readonly call: CallLimits;
  /** Called after a transient error. The mirror then retries, unless this function throws. */
  readonly onRetry: (why: string) => void;
}

/** Retries while the cluster is unreachable. */
export async function withRetry<T>(
  client: Client,
  { call, onRetry }: RetryOptions,
  attempt: (call: CallLimits) => Promise<T>,
): Promise<T> {
  for (;;) {
    try {
      return await attempt(call);
    } catch (error) {
      if (call.signal.aborted || !isRetryable(error, client)) throw error;
      onRetry(textOf(error));
      await delay(RETRY_DELAY_MS, undefined, call);
    }
  }
}
