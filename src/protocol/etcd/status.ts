/**
 * The mapping between quorate's errors and gRPC statuses. etcd's clients depend on the status codes, and on etcd's
 * error messages.
 */
import { ERRORS, type ErrorCode, type Status, StoreError } from "../../base/errors.ts";
import { INVALID_AUTH_TOKEN, OLD_AUTH_REVISION, USER_EMPTY } from "../identity.ts";
import { ruleOf } from "../request-table.ts";
import type { QueueRequest, Request } from "../requests.ts";

export const GRPC: Readonly<Record<Status | "OK" | "ALREADY_EXISTS" | "UNIMPLEMENTED", number>> = {
  OK: 0,
  CANCELLED: 1,
  UNKNOWN: 2,
  INVALID_ARGUMENT: 3,
  DEADLINE_EXCEEDED: 4,
  NOT_FOUND: 5,
  ALREADY_EXISTS: 6,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  ABORTED: 10,
  OUT_OF_RANGE: 11,
  UNIMPLEMENTED: 12,
  INTERNAL: 13,
  UNAVAILABLE: 14,
  DATA_LOSS: 15,
  UNAUTHENTICATED: 16,
};

/** The gRPC status with which a call fails. */
export class GrpcError extends Error {
  readonly code: number;

  constructor(code: number, message: string) {
    super(message);
    this.name = "GrpcError";
    this.code = code;
  }
}

/**
 * Errors whose gRPC status differs from the one in `ERRORS`. After some statuses, a client retries automatically:
 * etcd's Go client after 1 and 4, npm's `etcd3` also after 8 and 13.
 */
const STATUS_OVERRIDES: Partial<Record<ErrorCode, number>> = {
  // The write was applied, so no client may retry it.
  RESULT_TOO_LARGE: GRPC.FAILED_PRECONDITION,
  // The other members still serve, so the client should try them.
  MEMBER_REMOVED: GRPC.UNAVAILABLE,
};

const NEVER_PROPOSED = "there is no connection available";

/**
 * etcd's Go client takes this status with this exact text as proof that a write was never sent, and retries the write.
 * So use it for no request that may have been applied, or may still be.
 */
export function neverProposed(): GrpcError {
  return new GrpcError(GRPC.UNAVAILABLE, NEVER_PROPOSED);
}

/** Quorate has one error code for these errors, and etcd has several statuses. */
const STATUS_BY_MESSAGE: Readonly<Record<string, number>> = {
  "etcdserver: user name is empty": GRPC.INVALID_ARGUMENT,
  "etcdserver: authentication failed, invalid user ID or password": GRPC.INVALID_ARGUMENT,
  "auth: authentication failed, password was given for no password user": GRPC.UNKNOWN,
  "bcrypt: password length exceeds 72 bytes": GRPC.UNKNOWN,
};

/** etcd's lock and election services forward only the message of an error, and lose its status. */
const STATUS_LOSING_KINDS: ReadonlySet<Request["kind"]> = new Set<QueueRequest["kind"]>([
  ...(["lock", "unlock", "campaign", "proclaim", "resign", "leader"] as const),
]);

/** Go's message for `DEADLINE_EXCEEDED`. etcd's clients and etcdctl's scripts look for it. */
export const GO_DEADLINE = "context deadline exceeded";

/**
 * The gRPC status for an error. `request` is the request that failed. If its write may have been applied, the error is
 * a timeout with the status `UNAVAILABLE`, after which etcd's Go client does not retry a write.
 */
export function grpcErrorOf(error: unknown, request?: Request): GrpcError {
  if (error instanceof GrpcError) return error;
  if (!StoreError.is(error)) return new GrpcError(GRPC.INTERNAL, ERRORS.INTERNAL.message);
  // etcd's clients match these errors by their exact message, so omit the details that members append.
  const hasAppendedDetails =
    "missingMembers" in error.details ||
    "lack" in error.details ||
    error.code === "REQUEST_TOO_LARGE" ||
    error.code === "NO_SPACE";
  const own = hasAppendedDetails ? ERRORS[error.code].message : error.message;
  const message = error.code === "DEADLINE_EXCEEDED" ? GO_DEADLINE : own;
  const isAuthError = error.code === "UNAUTHENTICATED" || error.code === "PERMISSION_DENIED";
  if (isAuthError && request !== undefined && STATUS_LOSING_KINDS.has(request.kind))
    return new GrpcError(GRPC.UNKNOWN, message);
  const code = STATUS_BY_MESSAGE[message] ?? STATUS_OVERRIDES[error.code] ?? GRPC[error.status];
  const isRetriedByClients = code === GRPC.CANCELLED || code === GRPC.DEADLINE_EXCEEDED;
  // etcd says this only to reads. There, a write that a deposed leader has lost times out.
  const isLeaderChange = message === ERRORS.LEADER_CHANGED.message;
  if (
    request !== undefined &&
    ruleOf(request, "changes") !== "nothing" &&
    (error.outcome === "unknown" || isRetriedByClients || isLeaderChange)
  ) {
    return new GrpcError(GRPC.UNAVAILABLE, ERRORS.TIMEOUT.message);
  }
  return new GrpcError(code, message);
}

const TOKEN_ERRORS: readonly string[] = [INVALID_AUTH_TOKEN, OLD_AUTH_REVISION, USER_EMPTY];

/** Whether the client must authenticate again. */
export function isTokenExpired(error: unknown): boolean {
  return StoreError.is(error, "UNAUTHENTICATED") && TOKEN_ERRORS.includes(error.message);
}

/** Some errors have the same message. The first one wins. */
const codeByMessage = new Map<string, ErrorCode>();
for (const [code, { message }] of Object.entries(ERRORS) as [ErrorCode, { readonly message: string }][]) {
  if (!codeByMessage.has(message)) codeByMessage.set(message, code);
}

const codeByStatus: Readonly<Record<number, ErrorCode>> = {
  [GRPC.CANCELLED]: "CANCELLED",
  [GRPC.DEADLINE_EXCEEDED]: "DEADLINE_EXCEEDED",
  [GRPC.INVALID_ARGUMENT]: "INVALID_REQUEST",
  [GRPC.UNAVAILABLE]: "UNAVAILABLE",
  [GRPC.UNAUTHENTICATED]: "UNAUTHENTICATED",
  [GRPC.PERMISSION_DENIED]: "PERMISSION_DENIED",
  [GRPC.UNIMPLEMENTED]: "NOT_SUPPORTED_BY_ETCD",
};

/** etcd's Raft has not taken the write, usually because the leader is transferring its leadership. The status is `UNKNOWN`. */
const PROPOSAL_DROPPED = "raft proposal dropped";

/** etcd 3.4 sends this internal text for `OLD_AUTH_REVISION`, with the status `UNKNOWN`. */
const INTERNAL_OLD_AUTH_REVISION = "auth: revision in header is old";

/** Error codes by message prefix, for errors whose full message is not known here. */
const CODE_BY_PREFIX: readonly (readonly [string, ErrorCode])[] = [
  [ERRORS.TIMEOUT.message, "TIMEOUT"],
  [ERRORS.TLS_FAILED.message, "TLS_FAILED"],
  [PROPOSAL_DROPPED, "LEADER_CHANGED"],
  ["etcdserver: authentication failed", "UNAUTHENTICATED"],
  ...TOKEN_ERRORS.map((text) => [text, "UNAUTHENTICATED"] as const),
  // gRPC itself rejects a request that is far above the limit.
  ["grpc: received message larger than max", "REQUEST_TOO_LARGE"],
  ["grpc: trying to send message larger than max", "RESPONSE_TOO_LARGE"],
  // A quorate member appends its own limit.
  ["quorate: the response is larger than", "RESPONSE_TOO_LARGE"],
  [ERRORS.TOO_MANY_KEYS.message, "TOO_MANY_KEYS"],
];

/** If etcd responds with one of these statuses, it has certainly changed nothing. */
const REJECTED_STATUSES: readonly number[] = [
  GRPC.INVALID_ARGUMENT,
  GRPC.NOT_FOUND,
  GRPC.ALREADY_EXISTS,
  GRPC.PERMISSION_DENIED,
  GRPC.FAILED_PRECONDITION,
  GRPC.OUT_OF_RANGE,
  GRPC.UNIMPLEMENTED,
  GRPC.UNAUTHENTICATED,
];

/**
 * If etcd responds with one of these errors, it has changed nothing either, whatever the status. `NO_SPACE` is not
 * listed, because etcd also returns it for a write that was applied.
 */
const REJECTED_CODES: ReadonlySet<ErrorCode | undefined> = new Set<ErrorCode>([
  "TOO_MANY_REQUESTS",
  "MEMBER_NOT_ENOUGH_STARTED",
  "UNHEALTHY",
  "NO_LEADER",
  "REQUEST_TOO_LARGE",
]);

/** The message takes precedence over the status, because some of etcd's errors have the wrong status. */
export function errorOf(code: number, received: string): StoreError {
  if (received === INTERNAL_OLD_AUTH_REVISION) return errorOf(GRPC.INVALID_ARGUMENT, OLD_AUTH_REVISION);
  const message = received === GO_DEADLINE ? ERRORS.DEADLINE_EXCEEDED.message : received;
  const known = codeByMessage.get(message) ?? CODE_BY_PREFIX.find(([beginning]) => message.startsWith(beginning))?.[1];
  const isUnproposed = message === NEVER_PROPOSED || message === PROPOSAL_DROPPED;
  const isRejected = REJECTED_STATUSES.includes(code) || REJECTED_CODES.has(known) || isUnproposed;
  const outcome = known === "RESULT_TOO_LARGE" ? "applied" : isRejected ? "rejected" : "unknown";
  return new StoreError(known ?? codeByStatus[code] ?? "INTERNAL", { message, outcome });
}
