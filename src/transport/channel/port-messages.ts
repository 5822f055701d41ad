/**
 * Channels between two threads, over one message port. The application's thread has `PortChannels`, and the member's
 * thread has `PortListener`, which passes each call to the member. Requests and responses cross the port in
 * their wire encoding. A port neither loses nor delays messages, so there is no handshake, no keep-alive and no
 * reconnect: a blocked application keeps its channels.
 *
 * A port queues without limit, and in order. So the events of all watches share one window (shared-window.ts), and the
 * results of reads have three (result-window.ts). A response is never behind more bytes than these hold.
 */

import { isError, StoreError } from "../../base/errors.ts";
import { type MemberId, NO_CLUSTER } from "../../base/ids.ts";
import type { OperationId, WatchStreamOptions } from "../../protocol/channel.ts";
import type { Stamp } from "../../protocol/codec.ts";
import type { Identity } from "../../protocol/identity.ts";

/** Smaller buffers are cheaper to copy than to transfer. */
const TRANSFER_BYTES_MIN = 16 << 10;

/** Sends a message. `transfer` is a buffer in it that moves to the other thread, and is then detached in this one. */
export type Send<Message> = (message: Message, transfer?: ArrayBuffer) => void;

/**
 * The results of large reads are in the member's budget of reads. They have a window of their own, so that small reads
 * and reads of one key do not wait behind them. The reads of locks wait behind neither. The window of writes has no limit.
 */
export type WindowName = "small" | "large" | "lock" | "write";

/** A chunk of a result. `list` is the index in `listsOf`. */
export interface Part {
  readonly list: number;
  readonly count: number;
  readonly bytes: Uint8Array<ArrayBuffer>;
}

/** "read" is a read of the application, and "lock read" one that a lock depends on. */
export type CallKind = "read" | "lock read" | "other";

export type CallMessage = readonly [
  "call",
  number,
  number,
  request: Uint8Array,
  timeoutMs: number,
  operation: OperationId | undefined,
  CallKind,
];

/** The first two numbers are the channel, and the call or the watch stream. */
export type ToListener =
  | readonly ["open", channel: number, identity: Identity | undefined]
  | readonly ["close", channel: number]
  | CallMessage
  | readonly ["cancel", number, number]
  | readonly ["watch", number, number, WatchStreamOptions]
  | readonly ["watchRequest", number, number, request: Uint8Array]
  | readonly ["consumed", number, number, bytes: number]
  | readonly ["unwatch", number, number]
  /** Credit for the shared window: events have arrived, whether or not they are read. */
  | readonly ["arrived", bytes: number]
  /** Credit for a window of results, also if the caller has given up. */
  | readonly ["partArrived", WindowName, bytes: number];

export type FromListener =
  | readonly ["response", number, number, requestBytes: number, response: Uint8Array, CallKind]
  | readonly ["part", number, number, WindowName, Part]
  | readonly ["error", number, number, requestBytes: number, PlainError, CallKind]
  | readonly ["events", number, number, windowBytes: number, response: Uint8Array]
  | readonly ["ended", number, number, PlainError];

/** An error as plain data. A structured clone would lose its class, and properties such as `code`. */
export interface PlainError {
  readonly store?: Pick<StoreError, "code" | "outcome" | "message" | "details">;
  /** A built-in error, which keeps its class and stack trace in a structured clone. */
  readonly other?: Error;
  readonly properties?: object;
  readonly cause?: PlainError | undefined;
}

export function toPlainError(error: unknown): PlainError {
  if (!isError(error)) return { other: new Error(String(error)) };
  if (StoreError.is(error)) {
    const { code, outcome, message, details, cause } = error;
    return { store: { code, outcome, message, details }, cause: cause === undefined ? cause : toPlainError(cause) };
  }
  const isPlain = ([, value]: [string, unknown]): boolean => typeof value !== "object" && typeof value !== "function";
  return { other: error, properties: Object.fromEntries(Object.entries(error).filter(isPlain)) };
}

export function fromPlainError({ store, other, properties, cause }: PlainError): Error {
  if (store === undefined) return Object.assign(other!, properties);
  return new StoreError(store.code, { ...store, cause: cause && fromPlainError(cause) });
}

/** Encoded bytes are a view of a large shared buffer, and a port would copy all of that buffer. */
export const own = (bytes: Uint8Array): Uint8Array<ArrayBuffer> => new Uint8Array(bytes);

/** The buffer of bytes from `own`, if it is worth a transfer. */
export function transferOf(bytes: Uint8Array<ArrayBuffer>): ArrayBuffer | undefined {
  return bytes.length >= TRANSFER_BYTES_MIN ? bytes.buffer : undefined;
}

/** A member serves some requests before its cluster has an id. Only a stamp can stand for such a header. */
export const stampOf = (memberId: MemberId): Stamp => ({ clusterId: NO_CLUSTER, memberId });
