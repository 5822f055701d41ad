/** The error with which a job decides about its own retry, and the texts of a job's errors. */
import { errorChainOf, messageOf, stackOf } from "../../base/errors.ts";
import { escapeControls } from "../../base/printable.ts";
import { check, finite, flag, isObject, object, type Schema, schema } from "../../base/validate.ts";

/** A global symbol, because `quorate` and `quorate/client` each have their own copy of this file. */
const BRAND = Symbol.for("quorate.JobError");

/** Options of a `JobError`. Without `retry` and `retryAfterMs`, it costs an attempt like any other error. */
export interface JobErrorOptions {
  /** With false, the job moves to the failed jobs at once. Default true. */
  readonly retry?: boolean | undefined;
  /**
   * The job runs again after this many milliseconds. That uses up no attempt, and the job's group waits too. With 0 or less,
   * as from a missing header, the error costs an attempt and its backoff, like any other.
   */
  readonly retryAfterMs?: number | undefined;
  /** The job keeps the messages of its error's causes too. */
  readonly cause?: unknown;
}

const OPTIONS: Schema<JobErrorOptions> = object({
  retry: flag,
  retryAfterMs: finite,
  cause: schema("anything", () => true),
});

/**
 * Throw this in the function of `Queue.work`, to decide whether and when the job runs again. It also counts as the cause
 * of another error.
 *
 * @example
 * if (status === 429) throw new JobError("HTTP 429", { retryAfterMs: 30_000 });
 * if (status === 410) throw new JobError("HTTP 410", { retry: false });
 */
export class JobError extends Error {
  /** Always "JobError". */
  override readonly name: string = "JobError";
  /** False if the job fails at once. */
  readonly retry: boolean;
  /** When the job runs again, in milliseconds. Undefined for the usual backoff. */
  readonly retryAfterMs: number | undefined;

  /** Throws `INVALID_REQUEST` for an invalid option. */
  constructor(message: string, options: JobErrorOptions = {}) {
    check(OPTIONS, options);
    super(message, options);
    this.retry = options.retry ?? true;
    this.retryAfterMs = options.retryAfterMs;
    Object.defineProperty(this, BRAND, { value: true });
  }
}

/** The error itself, or the first of its causes. */
export function jobErrorIn(error: unknown): JobError | undefined {
  return errorChainOf(error).find((each): each is JobError => isObject(each) && BRAND in each);
}

/** The messages of an error and of its causes. No other fields, which may have credentials. */
export function reasonOf(error: unknown): string {
  const messages: string[] = [];
  for (const each of errorChainOf(error)) {
    // Some libraries throw plain objects.
    const message = String(messageOf(isObject(each) && typeof each.message === "string" ? each.message : each));
    if (!messages.some((earlier) => earlier.includes(message)) && message !== "") messages.push(message);
  }
  return messages.length > 0 ? messages.join(": ") : messageOf(isObject(error) ? error.name : error);
}

/** For a log. A message may quote a job's data, so only the frames of a stack begin a line, and that line is indented. */
export function escapedStackOf(error: unknown): string {
  const stack = isObject(error) && !("stack" in error) ? reasonOf(error) : stackOf(error);
  const messages = errorChainOf(error).map((each) => String(messageOf(each)));
  const escaped = messages.reduce((text, message) => text.replaceAll(message, () => escapeControls(message)), stack);
  return escaped.split(/\n */).map(escapeControls).join("\n    ");
}
