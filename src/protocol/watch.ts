/** The messages of a watch stream, modeled on etcd's (etcd-semantics 4.1). */
import type { KeyValue, ResponseHeader } from "./key-value.ts";

/**
 * The id of a watcher on its stream: any int64. It is a bigint only if it is not a safe integer, so each id has one form
 * for `===` and for maps. Only etcd's API carries such ids: its C++ client takes the time in nanoseconds.
 * A small alias for each large id would need tracking, because queued requests and responses may still use an alias.
 */
export type WatchId = number | bigint;

/** etcd's WatchCreateRequest. */
export interface WatchCreate {
  /** An empty key stands for the key that is one zero byte. */
  readonly key: Uint8Array;
  readonly rangeEnd?: Uint8Array | undefined;
  /** 0 = the revision after the current one. */
  readonly startRevision?: number | undefined;
  /** 0 = the server chooses. */
  readonly watchId?: WatchId | undefined;
  readonly noPut?: boolean | undefined;
  readonly noDelete?: boolean | undefined;
  readonly prevKv?: boolean | undefined;
  readonly progressNotify?: boolean | undefined;
  readonly fragment?: boolean | undefined;
  /**
   * True if the client has seen all changes to these keys before `startRevision`. If that revision is compacted, the
   * watcher then still resumes, as long as no compacted revision from there on changed these keys. etcd does not have
   * this option.
   */
  readonly resumed?: boolean | undefined;
  /**
   * Filters out events for keys that the user has no permission to read. Without it, one such key gets the watcher
   * rejected. etcd does not have this option.
   */
  readonly onlyReadable?: boolean | undefined;
}

export type WatchRequest =
  | ({ readonly kind: "create" } & WatchCreate)
  | { readonly kind: "cancel"; readonly watchId: WatchId }
  | { readonly kind: "progress" };

/**
 * Observes an election, for etcd's election service. Each new leader, and each new value of a leader, arrives as a put.
 */
export interface ObserveRequest {
  readonly kind: "observe";
  readonly name: Uint8Array;
}

export interface WireEvent {
  readonly type: "put" | "delete";
  /** A deletion has only the key and its revision. */
  readonly kv: KeyValue;
  readonly prevKv?: KeyValue | undefined;
  /** Set if the key was deleted because its lease expired. etcd's events do not have this field. */
  readonly expired?: true;
}

/** A watch response without its header. */
export interface WatchUpdate {
  /** -1 for a rejected create request, or for a progress notification to all watchers of the stream. */
  readonly watchId: WatchId;
  readonly created: boolean;
  readonly canceled: boolean;
  readonly compactRevision: number;
  readonly cancelReason: string;
  /** True if the next response continues this one. */
  readonly fragment: boolean;
  readonly events: readonly WireEvent[];
}

/** etcd's WatchResponse. The header's revision is 0 if a compaction cancelled the watcher. */
export interface WireWatchResponse extends WatchUpdate {
  readonly header: ResponseHeader;
}

/** The bytes counted for each key-value, in addition to its key and value. */
const EVENT_OVERHEAD = 48;

export function weightOf({ kv, prevKv }: WireEvent): number {
  const weight = EVENT_OVERHEAD + kv.key.length + kv.value.length;
  return prevKv === undefined ? weight : weight + EVENT_OVERHEAD + prevKv.key.length + prevKv.value.length;
}
