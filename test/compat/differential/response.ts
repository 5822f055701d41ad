/**
 * The common form of both stores' responses: plain values for every field that does not depend on the member or on
 * timing. Keys and values are byte strings (one character per byte), so that responses compare deeply and print
 * readably.
 */
import { toByteString } from "../../../src/base/bytes.ts";
import type { KeyValue } from "../../../src/protocol/key-value.ts";
import type { OfKind, RequestOp, Requests } from "../../../src/protocol/requests.ts";
import type { OpResult, Response, ResultOf } from "../../../src/protocol/responses.ts";
import type { WatchId, WatchRequest, WireWatchResponse } from "../../../src/protocol/watch.ts";

export type LeaseRequest = OfKind<
  Requests,
  "leaseGrant" | "leaseRevoke" | "leaseKeepAlive" | "leaseTimeToLive" | "leaseList"
>;

/** The unary requests that both stores support. */
export type CallRequest = RequestOp | OfKind<Requests, "compact"> | LeaseRequest;

/** One of the two stores under comparison, with its resources. */
export interface Side extends AsyncDisposable {
  /** Throws if there is no definite response: a lost connection, a timeout, or an error whose outcome is unknown. */
  ask(request: CallRequest): Promise<StepResponse>;
  /** Opens a watch stream. */
  watch(): Promise<WatchFeed>;
}

/** One side's watch stream: requests in, messages out. */
export interface WatchFeed {
  request(request: WatchRequest): void;
  /** The next message. Throws if the stream has ended, or if none comes for long. */
  next(): Promise<WatchMessage>;
  close(): void;
}

export interface PlainEvent {
  readonly type: "put" | "delete";
  readonly kv: PlainKv;
  readonly prevKv: PlainKv | undefined;
}

/** etcd's WireWatchResponse. */
export interface WatchMessage {
  /** The revision in the header. */
  readonly revision: number;
  readonly watchId: WatchId;
  readonly created: boolean;
  readonly canceled: boolean;
  readonly compactRevision: number;
  readonly cancelReason: string;
  readonly fragment: boolean;
  readonly events: readonly PlainEvent[];
}

/**
 * A step of a program: a call, a request on the program's watch stream, or a look (a comparison of the events
 * received).
 */
export type Step = CallRequest | WatchStep | LookStep;

interface WatchStep {
  readonly kind: "watch";
  readonly request: WatchRequest;
  /** Whether the stream has watchers and all of them are synced. Only then does etcd respond to a progress request. */
  readonly inStep: boolean;
}

/** Taken when each watcher has received all events up to the current revision. */
export interface LookStep {
  readonly kind: "look";
  readonly watchers: readonly Watcher[];
}

export interface Watcher {
  readonly id: WatchId;
  /** First revision of its events. */
  readonly from: number;
  /** The compact revision when it was created. */
  readonly compacted: number;
  /** The watcher filters out puts or deletes. */
  readonly filtered?: boolean;
}

export type StepResponse = Rejection | Accepted | WatchMessages;

/** The messages of a watch stream. For a look: each watcher's messages, in the order of the watchers. */
export interface WatchMessages {
  readonly kind: "told";
  readonly messages: readonly WatchMessage[];
}

export interface Rejection {
  readonly kind: "refused";
  /** The gRPC status code. */
  readonly code: number;
  readonly message: string;
}

export interface Accepted {
  readonly kind: "granted";
  /** The revision in the header. */
  readonly revision: number;
  readonly result: PlainResult;
}

export interface PlainKv {
  readonly key: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly value: string;
  readonly lease: string;
}

export interface PlainRange {
  readonly kind: "range";
  readonly kvs: readonly PlainKv[];
  readonly more: boolean;
  readonly count: number;
}

export interface PlainPut {
  readonly kind: "put";
  readonly prevKv: PlainKv | undefined;
}

export interface PlainDeleteRange {
  readonly kind: "deleteRange";
  readonly deleted: number;
  readonly prevKvs: readonly PlainKv[];
}

export interface PlainTxn {
  readonly kind: "txn";
  readonly succeeded: boolean;
  /** Each with the revision of its own header. */
  readonly results: readonly { readonly revision: number; readonly result: PlainOpResult }[];
}

export type PlainOpResult = PlainRange | PlainPut | PlainDeleteRange | PlainTxn;

export type LeaseGrantResponse =
  | { readonly kind: "leaseGrant"; readonly id: string; readonly ttl: number }
  | { readonly kind: "leaseRevoke" }
  | { readonly kind: "leaseKeepAlive"; readonly id: string; readonly ttl: number }
  | {
      readonly kind: "leaseTimeToLive";
      readonly id: string;
      readonly ttl: number;
      readonly grantedTtl: number;
      readonly keys: readonly string[];
    }
  | { readonly kind: "leaseList"; readonly leases: readonly string[] };

export type PlainResult = PlainOpResult | LeaseGrantResponse | { readonly kind: "compact" };

export function answerOf({ header, result }: Response<ResultOf<CallRequest>>): Accepted {
  return { kind: "granted", revision: header.revision, result: resultAnswer(result) };
}

function resultAnswer(result: ResultOf<CallRequest>): PlainResult {
  switch (result.kind) {
    case "compact":
    case "leaseRevoke":
      return { kind: result.kind };
    case "leaseGrant":
    case "leaseKeepAlive":
      return { kind: result.kind, id: result.id.toString(), ttl: result.ttl };
    case "leaseTimeToLive": {
      const { kind, id, ttl, grantedTtl, keys } = result;
      return { kind, id: id.toString(), ttl, grantedTtl, keys: keys.map(toByteString) };
    }
    case "leaseList":
      return { kind: "leaseList", leases: result.leases.map(String) };
    default:
      return opAnswer(result);
  }
}

function opAnswer(result: OpResult): PlainOpResult {
  switch (result.kind) {
    case "range":
      return { kind: "range", kvs: result.kvs.map(kvAnswer), more: result.more, count: result.count };
    case "put":
      return { kind: "put", prevKv: result.prevKv && kvAnswer(result.prevKv) };
    case "deleteRange":
      return { kind: "deleteRange", deleted: result.deleted, prevKvs: result.prevKvs.map(kvAnswer) };
    case "txn": {
      const results = result.results.map((each) => ({ revision: each.revision, result: opAnswer(each) }));
      return { kind: "txn", succeeded: result.succeeded, results };
    }
  }
}

export function watchMessageOf(response: WireWatchResponse): WatchMessage {
  const { header, watchId, created, canceled, compactRevision, cancelReason, fragment } = response;
  return {
    revision: header.revision,
    watchId,
    created,
    canceled,
    compactRevision,
    cancelReason,
    fragment,
    events: response.events.map(({ type, kv, prevKv }) => ({
      type,
      kv: kvAnswer(kv),
      prevKv: prevKv && kvAnswer(prevKv),
    })),
  };
}

function kvAnswer(kv: KeyValue): PlainKv {
  return {
    key: toByteString(kv.key),
    createRevision: kv.createRevision,
    modRevision: kv.modRevision,
    version: kv.version,
    value: toByteString(kv.value),
    lease: kv.lease.toString(),
  };
}
