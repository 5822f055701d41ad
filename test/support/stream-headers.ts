/**
 * When a gRPC stream gets its response headers. Rust's etcd-client takes them for success: its `watch()` returns when
 * they arrive, and it looks only there for an expired token.
 */
import { once } from "node:events";
import type { ClientHttp2Session, ClientHttp2Stream, IncomingHttpHeaders } from "node:http2";
import { expect } from "vitest";
import { concatBytes } from "../../src/base/bytes.ts";
import { FRAME_PREFIX_BYTES, framePrefix } from "../../src/protocol/etcd/framing.ts";
import { oracle } from "./etcd-proto.ts";

export interface RawStream {
  readonly stream: ClientHttp2Stream;
  /** The response headers. They have a `grpc-status` only in a Trailers-Only response. */
  readonly headers: Promise<IncomingHttpHeaders>;
}

/** Opens a gRPC call, and sends no request. */
export function openStream(session: ClientHttp2Session, path: string): RawStream {
  const stream = session.request({
    ":method": "POST",
    ":path": path,
    "content-type": "application/grpc",
    te: "trailers",
  });
  // The session is destroyed at the end of the test.
  stream.on("error", () => {});
  return { stream, headers: new Promise((resolve) => stream.once("response", resolve)) };
}

export function grpcMessage(bytes: Uint8Array): Uint8Array {
  return concatBytes([framePrefix(bytes.length), bytes]);
}

/** Returns whether the headers have arrived before the response to a later call. */
export async function hasHeaders(session: ClientHttp2Session, { headers }: RawStream): Promise<boolean> {
  const later = openStream(session, "/etcdserverpb.Maintenance/Status");
  later.stream.resume().end(framePrefix(0));
  return Promise.race([headers.then(() => true), once(later.stream, "end").then(() => false)]);
}

/** A watch whose request is late gets its headers only with `created`. */
export async function expectHeadersWithCreated(session: ClientHttp2Session): Promise<void> {
  const watch = openStream(session, "/etcdserverpb.Watch/Watch");
  expect(await hasHeaders(session, watch)).toBe(false);
  watch.stream.write(grpcMessage(oracle("WatchRequest").encode({ create_request: { key: "YQ==" } })));
  expect(await watch.headers).not.toHaveProperty("grpc-status");
  const [first] = (await once(watch.stream, "data")) as [Buffer];
  expect(oracle("WatchResponse").decode(first.subarray(FRAME_PREFIX_BYTES))).toMatchObject({ created: true });
  watch.stream.close();
}

/** A stream that fails before its first message gets the error in its headers, although the client has not ended it. */
export async function expectTrailersOnlyError(session: ClientHttp2Session): Promise<void> {
  const { stream, headers } = openStream(session, "/etcdserverpb.KV/RangeStream");
  stream.resume().write(grpcMessage(oracle("RangeRequest").encode({ key: "YQ==", revision: 1e9 })));
  expect(await headers).toMatchObject({ "grpc-status": "11", "grpc-message": expect.stringContaining("future") });
}
