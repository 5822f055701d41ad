import { escapeControls, jsonOf } from "./printable.ts";

/** `instanceof` is not enough: under jest, errors from Node.js extend an `Error` from another realm. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || /^\[object (Error|DOMException)\]$/.test(Object.prototype.toString.call(value));
}

/** Whether the operation took effect. "rejected": no. "applied": yes. "unknown": it may have, so read to find out. */
export type Outcome = "rejected" | "unknown" | "applied";

/**
 * The outcome of a call whose caller gets no response. Clients and members all use this table, because a wrong outcome
 * causes a lost or duplicated write.
 *
 *    the request is    unsent      sent        responded
 *    a read            rejected    rejected    rejected
 *    a write           rejected    unknown     applied
 */
export function outcomeWithoutResponse(isReadOnly: boolean, request: "unsent" | "sent" | "responded"): Outcome {
  if (isReadOnly || request === "unsent") return "rejected";
  return request === "sent" ? "unknown" : "applied";
}

/** The gRPC status code that etcd uses for this error. */
export type Status =
  | "CANCELLED"
  | "UNKNOWN"
  | "INVALID_ARGUMENT"
  | "DEADLINE_EXCEEDED"
  | "NOT_FOUND"
  | "RESOURCE_EXHAUSTED"
  | "FAILED_PRECONDITION"
  | "ABORTED"
  | "OUT_OF_RANGE"
  | "UNAVAILABLE"
  | "DATA_LOSS"
  | "UNAUTHENTICATED"
  | "PERMISSION_DENIED"
  | "INTERNAL";

interface ErrorDefinition {
  readonly status: Status;
  /** etcd's message, if etcd has this error. */
  readonly message: string;
}

/**
 * Append new errors at the end, because the order is part of the protocol. Add them to docs/reference/errors.md too.
 */
export const ERRORS = {
  EMPTY_KEY: { status: "INVALID_ARGUMENT", message: "etcdserver: key is not provided" },
  KEY_NOT_FOUND: { status: "INVALID_ARGUMENT", message: "etcdserver: key not found" },
  VALUE_PROVIDED: { status: "INVALID_ARGUMENT", message: "etcdserver: value is provided" },
  LEASE_PROVIDED: { status: "INVALID_ARGUMENT", message: "etcdserver: lease is provided" },
  TOO_MANY_OPS: { status: "INVALID_ARGUMENT", message: "etcdserver: too many operations in txn request" },
  DUPLICATE_KEY: { status: "INVALID_ARGUMENT", message: "etcdserver: duplicate key given in txn request" },
  INVALID_SORT_OPTION: { status: "INVALID_ARGUMENT", message: "etcdserver: invalid sort option" },
  MEMBER_BAD_URLS: { status: "INVALID_ARGUMENT", message: "etcdserver: given member URLs are invalid" },
  REQUEST_TOO_LARGE: { status: "INVALID_ARGUMENT", message: "etcdserver: request is too large" },
  COMPACTED: { status: "OUT_OF_RANGE", message: "etcdserver: mvcc: required revision has been compacted" },
  FUTURE_REVISION: { status: "OUT_OF_RANGE", message: "etcdserver: mvcc: required revision is a future revision" },
  NO_SPACE: { status: "RESOURCE_EXHAUSTED", message: "etcdserver: mvcc: database space exceeded" },
  TOO_MANY_REQUESTS: { status: "RESOURCE_EXHAUSTED", message: "etcdserver: too many requests" },
  LEASE_NOT_FOUND: { status: "NOT_FOUND", message: "etcdserver: requested lease not found" },
  MEMBER_NOT_FOUND: { status: "NOT_FOUND", message: "etcdserver: member not found" },
  MEMBER_EXISTS: { status: "FAILED_PRECONDITION", message: "etcdserver: member ID already exist" },
  PEER_URL_EXISTS: { status: "FAILED_PRECONDITION", message: "etcdserver: Peer URLs already exists" },
  MEMBER_NOT_ENOUGH_STARTED: {
    status: "FAILED_PRECONDITION",
    message: "etcdserver: re-configuration failed due to not enough started members",
  },
  MEMBER_NOT_LEARNER: { status: "FAILED_PRECONDITION", message: "etcdserver: can only promote a learner member" },
  MEMBER_LEARNER_NOT_READY: {
    status: "FAILED_PRECONDITION",
    message: "etcdserver: can only promote a learner member which is in sync with leader",
  },
  TOO_MANY_LEARNERS: {
    status: "FAILED_PRECONDITION",
    message: "etcdserver: too many learner members in cluster",
  },
  NOT_LEADER: { status: "FAILED_PRECONDITION", message: "etcdserver: not leader" },
  NOT_SUPPORTED_FOR_LEARNER: {
    status: "FAILED_PRECONDITION",
    message: "etcdserver: rpc not supported for learner",
  },
  BAD_LEADER_TRANSFEREE: { status: "FAILED_PRECONDITION", message: "etcdserver: bad leader transferee" },
  UNHEALTHY: { status: "UNAVAILABLE", message: "etcdserver: unhealthy cluster" },
  NO_LEADER: { status: "UNAVAILABLE", message: "etcdserver: no leader" },
  LEADER_CHANGED: { status: "UNAVAILABLE", message: "etcdserver: leader changed" },
  STOPPED: { status: "UNAVAILABLE", message: "etcdserver: server stopped" },
  TIMEOUT: { status: "UNAVAILABLE", message: "etcdserver: request timed out" },
  DEADLINE_EXCEEDED: { status: "DEADLINE_EXCEEDED", message: "quorate: the call has timed out" },
  CANCELLED: { status: "CANCELLED", message: "etcdserver: request canceled" },
  LEADER_TRANSFER_TIMEOUT: {
    status: "UNKNOWN",
    message: "etcdserver: request timed out, leader transfer took too long",
  },
  INVALID_REQUEST: { status: "INVALID_ARGUMENT", message: "quorate: the request is malformed" },
  UNAVAILABLE: { status: "UNAVAILABLE", message: "quorate: no endpoint could be reached" },
  CONNECTION_LOST: { status: "UNAVAILABLE", message: "quorate: the connection was lost" },
  CLUSTER_MISMATCH: { status: "FAILED_PRECONDITION", message: "etcdserver: cluster ID mismatch" },
  MEMBER_MISMATCH: { status: "FAILED_PRECONDITION", message: "quorate: a different member responded at this address" },
  PROTOCOL_VERSION: { status: "FAILED_PRECONDITION", message: "quorate: the peer uses a different protocol version" },
  UNAUTHENTICATED: { status: "UNAUTHENTICATED", message: "quorate: wrong or missing cluster secret" },
  FORBIDDEN_ORIGIN: { status: "UNAUTHENTICATED", message: "quorate: this origin is not allowed" },
  ADDRESS_IN_USE: { status: "FAILED_PRECONDITION", message: "quorate: the address is in use" },
  BAD_CONFIG: { status: "INVALID_ARGUMENT", message: "quorate: the configuration is invalid" },
  DATA_DIR_IN_USE: { status: "FAILED_PRECONDITION", message: "quorate: the data directory is in use" },
  DATA_DIR_MISMATCH: {
    status: "FAILED_PRECONDITION",
    message: "quorate: the data directory belongs to another member or cluster",
  },
  FORMAT_TOO_NEW: {
    status: "FAILED_PRECONDITION",
    message: "quorate: the data was written by a newer version",
  },
  WAL_CORRUPT: { status: "DATA_LOSS", message: "quorate: the write-ahead log is corrupt" },
  STATE_CORRUPT: { status: "DATA_LOSS", message: "quorate: the state database is corrupt" },
  MEMBER_DATA_LOST: { status: "DATA_LOSS", message: "quorate: this member's data was lost" },
  MEMBER_REMOVED: { status: "FAILED_PRECONDITION", message: "quorate: this member was removed from the cluster" },
  DISK_FAILED: { status: "UNAVAILABLE", message: "quorate: a write to disk failed" },
  DISK_FULL: { status: "UNAVAILABLE", message: "quorate: the disk is full" },
  INTERNAL: { status: "INTERNAL", message: "quorate: an invariant was violated" },
  LEASE_EXISTS: { status: "FAILED_PRECONDITION", message: "etcdserver: lease already exists" },
  LEASE_TTL_TOO_LARGE: { status: "OUT_OF_RANGE", message: "etcdserver: too large lease TTL" },
  RESULT_TOO_LARGE: {
    status: "RESOURCE_EXHAUSTED",
    message: "quorate: the request was applied, but its result is too large to return",
  },
  SNAPSHOT_CORRUPT: { status: "DATA_LOSS", message: "quorate: the snapshot cannot be used" },
  DATA_DIR_NOT_EMPTY: { status: "FAILED_PRECONDITION", message: "quorate: the data directory is not empty" },
  CLIENT_SESSION_EXPIRED: { status: "NOT_FOUND", message: "quorate: the client session has expired" },
  DUPLICATE_SEQUENCE: {
    status: "FAILED_PRECONDITION",
    message: "quorate: the client has already acknowledged this sequence number",
  },
  TOO_MANY_INFLIGHT_WRITES: {
    status: "RESOURCE_EXHAUSTED",
    message: "quorate: too many writes in flight since the client's lowest unacknowledged one",
  },
  RESULT_EVICTED: {
    status: "RESOURCE_EXHAUSTED",
    message: "quorate: the write was applied, but its result was evicted before the retry",
  },
  SESSION_LOST: { status: "FAILED_PRECONDITION", message: "quorate: the session has ended" },
  LOCK_RELEASED: { status: "FAILED_PRECONDITION", message: "mutex: lock has already been released" },
  ELECTION_NOT_LEADER: { status: "UNKNOWN", message: "election: not leader" },
  ELECTION_NO_LEADER: { status: "UNKNOWN", message: "election: no leader" },
  INVALID_VALUE: { status: "INVALID_ARGUMENT", message: "quorate: the value is invalid" },
  ELECTION_LEADER_MISSING: { status: "UNKNOWN", message: '"leader" field must be provided' },
  RESPONSE_TOO_LARGE: {
    status: "RESOURCE_EXHAUSTED",
    message: "quorate: the response exceeds maxReceiveBytes",
  },
  TOO_MANY_CONNECTIONS: {
    status: "RESOURCE_EXHAUSTED",
    message: "quorate: the member has reached its connection limit",
  },
  TLS_FAILED: { status: "UNAUTHENTICATED", message: "quorate: TLS handshake failed" },
  PERMISSION_DENIED: { status: "PERMISSION_DENIED", message: "etcdserver: permission denied" },
  NOT_SUPPORTED_BY_ETCD: { status: "FAILED_PRECONDITION", message: "quorate: etcd does not support this operation" },
  AUTH_NOT_ENABLED: { status: "FAILED_PRECONDITION", message: "etcdserver: authentication is not enabled" },
  ROOT_USER_MISSING: { status: "FAILED_PRECONDITION", message: "etcdserver: root user does not exist" },
  ROOT_ROLE_MISSING: { status: "FAILED_PRECONDITION", message: "etcdserver: root user does not have root role" },
  USER_NOT_FOUND: { status: "FAILED_PRECONDITION", message: "etcdserver: user name not found" },
  USER_EXISTS: { status: "FAILED_PRECONDITION", message: "etcdserver: user name already exists" },
  ROLE_NOT_FOUND: { status: "FAILED_PRECONDITION", message: "etcdserver: role name not found" },
  ROLE_EXISTS: { status: "FAILED_PRECONDITION", message: "etcdserver: role name already exists" },
  ROLE_NOT_GRANTED: { status: "FAILED_PRECONDITION", message: "etcdserver: role is not granted to the user" },
  PERMISSION_NOT_GRANTED: {
    status: "FAILED_PRECONDITION",
    message: "etcdserver: permission is not granted to the role",
  },
  INVALID_AUTH_MANAGEMENT: { status: "INVALID_ARGUMENT", message: "etcdserver: invalid auth management" },
  TOO_MANY_KEYS: { status: "FAILED_PRECONDITION", message: "quorate: the transaction visits too many keys" },
  TOO_MANY_CONFLICTS: { status: "ABORTED", message: "quorate: the STM transaction could not commit" },
  BACKUP_INCOMPLETE: { status: "UNAVAILABLE", message: "quorate: the last writes are in no backup" },
  FORMAT_TOO_OLD: { status: "FAILED_PRECONDITION", message: "quorate: the data was written by an older version" },
} as const;

/**
 * The error code. docs/reference/errors.md lists all codes.
 *
 * @useDeclaredType
 */
export type ErrorCode = keyof typeof ERRORS;

/** Structured details of the error, for example `{ compactRevision: 7 }`. */
export type ErrorDetails = Readonly<Record<string, string | number | bigint | boolean>>;

export interface StoreErrorOptions extends ErrorOptions {
  /** Whether the operation may have taken effect. Default "rejected". */
  readonly outcome?: Outcome;
  /** Structured details. Default: none. */
  readonly details?: ErrorDetails | undefined;
  /** Overrides the default message. Keep etcd's messages intact, because clients compare them. */
  readonly message?: string | undefined;
  /** @internal Text to append to the default message, after a colon. Ignored if `message` is given. */
  readonly explanation?: string | undefined;
}

/**
 * The error that calls fail with. `code` says what went wrong, and `outcome` says whether the operation took effect.
 * One code can have different outcomes: a `TIMEOUT` before the write was proposed is "rejected", and a later one is
 * "unknown".
 *
 * @example
 * try {
 *   await client.put("greeting", "hello");
 * } catch (error) {
 *   if (StoreError.is(error, "NO_SPACE")) console.error("the store is full");
 *   else throw error;
 * }
 */
export class StoreError extends Error {
  override readonly name = "StoreError";
  /**
   * The error code. docs/reference/errors.md explains each code and its remedy.
   *
   * @useDeclaredType
   */
  readonly code: ErrorCode;
  /** The gRPC status code that etcd uses for this error. */
  readonly status: Status;
  /** Whether the operation took effect. */
  readonly outcome: Outcome;
  /** Structured details of the error, for example `compactRevision`. */
  readonly details: ErrorDetails;
  /** @internal The text after the default message and a colon. Undefined if the message has another form. */
  declare readonly explanation?: string;

  /** Applications need the constructor only to test their error handling. */
  constructor(code: ErrorCode, options: StoreErrorOptions = {}) {
    // A message may quote a user's key or name, and reaches logs and terminals.
    const message = options.message === undefined ? undefined : escapeControls(options.message);
    const explanation =
      message === undefined ? options.explanation && escapeControls(options.explanation) : explanationIn(message, code);
    // Node.js would print an own `cause` that is undefined.
    super(message ?? explained(ERRORS[code].message, explanation), options.cause === undefined ? {} : options);
    this.code = code;
    this.status = (ERRORS[code] satisfies ErrorDefinition).status;
    this.outcome = options.outcome ?? "rejected";
    this.details = options.details ?? {};
    // Not enumerable, because it repeats the message. A `#private` field would make the types of two copies of this
    // package incompatible.
    if (explanation !== undefined) Object.defineProperty(this, "explanation", { value: explanation });
  }

  /** Returns the name, code, status, outcome, message and details, for `JSON.stringify`. */
  toJSON(): unknown {
    const { name, code, status, outcome, message, details } = this;
    return jsonOf({ name, code, status, outcome, message, details });
  }

  /** Whether `error` is a `StoreError`. If `code` is given, the error must also have that code. */
  static is(error: unknown, code?: ErrorCode): error is StoreError {
    // An application may load several copies of this package, each with its own class.
    const isOurs = error instanceof StoreError || (isError(error) && error.name === "StoreError" && "outcome" in error);
    return isOurs && (code === undefined || (error as StoreError).code === code);
  }
}

/** Joins the two parts of a message. */
export function explained(summary: string, explanation: string | undefined): string {
  return explanation === undefined ? summary : `${summary}: ${explanation}`;
}

/** Splits a whole message. Errors from the wire or from a worker thread have only that, and so do copies of errors. */
function explanationIn(message: string, code: ErrorCode): string | undefined {
  const summary = ERRORS[code].message;
  const end = summary.length;
  return message.startsWith(": ", end) && message.startsWith(summary) ? message.slice(end + 2) : undefined;
}

/**
 * Copies the error for one caller. The original was created in a message handler or a timer, so its stack trace does
 * not show the caller's code. Make the copy in an `async` function, after its `await`: V8 then adds the async stack
 * frames.
 */
export function forCaller(error: unknown, outcome?: Outcome): unknown {
  if (!StoreError.is(error)) return error;
  const { code, message, details, cause } = error;
  return new StoreError(code, { outcome: outcome ?? error.outcome, message, details, cause });
}

export function throwForCaller(error: unknown): never {
  throw forCaller(error);
}

export function messageOf(error: unknown): string {
  try {
    return isError(error) ? error.message : String(error);
  } catch {
    // An application can throw an object without `toString`.
    return "a value that has no text";
  }
}

/** The direct causes of an error, also those of an `AggregateError`, and of the `SuppressedError` of `await using`. */
export function causesOf(error: Error): readonly unknown[] {
  const { errors, suppressed } = error as { readonly errors?: unknown; readonly suppressed?: unknown };
  return Array.isArray(errors) ? errors : [suppressed ?? error.cause];
}

/** Causes can form a cycle, and an `AggregateError` can have thousands. */
const CHAIN_MAX = 8;

/** An error, and then those of its direct and indirect causes that are errors or strings. */
export function errorChainOf(error: unknown): readonly unknown[] {
  const chain = new Set([error]);
  for (const each of chain) {
    for (const cause of isError(each) ? causesOf(each) : [])
      if ((isError(cause) || typeof cause === "string") && chain.size < CHAIN_MAX) chain.add(cause);
  }
  return [...chain];
}

/** The message and the stack of an error and of its causes, for a log. No other fields, which may have credentials. */
export function stackOf(error: unknown): string {
  const textOf = (each: unknown): string => {
    const [message, stack] = [messageOf(each), isError(each) ? each.stack : undefined];
    if (typeof stack !== "string") return message;
    // Only V8 begins a stack with the message, and the message may have changed since.
    return stack.includes(message) ? stack : `${message}\n${stack}`;
  };
  try {
    return errorChainOf(error).map(textOf).join("\nCaused by: ");
  } catch {
    // An application's error can have a getter that throws.
    return messageOf(error);
  }
}

/**
 * The message of an error without its prefix `quorate: `, for use inside another message. `error` may also be the message
 * itself. Errors cross the wire as a code and a whole message, so this is the one place that takes the prefix off.
 */
export function bareMessageOf(error: unknown, prefixes: readonly string[] = ["quorate: "]): string {
  const message = messageOf(error);
  return message.slice(prefixes.find((prefix) => message.startsWith(prefix))?.length);
}

/** For `bareMessageOf`: also takes off the prefix of the messages that are etcd's. */
export const ALL_PREFIXES: readonly string[] = ["quorate: ", "etcdserver: "];

/** The error for a request that exceeds `limit` bytes. */
export function tooLarge(bytes: number, limit: number): StoreError {
  const explanation = `it has ${bytes} bytes, and at most ${limit} are allowed`;
  return new StoreError("REQUEST_TOO_LARGE", { explanation, details: { bytes, limit } });
}

/** The message of a `DEADLINE_EXCEEDED`. `what` is the call, such as `the put of "a"`. */
export function timedOut(what: string, ms: number): string {
  return `quorate: ${what} has timed out after ${Math.round(ms)} ms`;
}

/** The error for an invalid option, flag or file. */
export function badConfig(what: string, cause?: unknown): StoreError {
  return new StoreError("BAD_CONFIG", { message: `quorate: ${what}`, cause });
}

/** `why` is a message, or the error thrown while decoding the request. A `StoreError` is returned unchanged. */
export function malformedRequest(why: unknown): StoreError {
  if (StoreError.is(why)) return why;
  const [explanation, cause] = isError(why) ? [why.message, why] : [String(why), undefined];
  return new StoreError("INVALID_REQUEST", { explanation, cause });
}
