/** Handlers for etcd's streaming gRPC methods, except watches. */

import { onceAborted } from "../../base/abort.ts";
import { StoreError } from "../../base/errors.ts";
import { createSha256 } from "../../platform/sha256.ts";
import type { ServedWatch } from "../../protocol/channel.ts";
import {
  HEALTH_WATCH,
  KEEP_ALIVE,
  OBSERVE,
  RANGE_STREAM,
  type RangeChunk,
  SNAPSHOT,
  type SnapshotBlob,
} from "../../protocol/etcd/messages.ts";
import { GRPC, GrpcError } from "../../protocol/etcd/status.ts";
import { ETCD_CLUSTER_VERSION } from "../../protocol/etcd/version.ts";
import { SYSTEM_USER } from "../../protocol/identity.ts";
import type { LeaseKeepAliveRequest, RangeRequest, SnapshotRequest } from "../../protocol/requests.ts";
import type { RangeResult, Response, ResultOf, SnapshotPartResult } from "../../protocol/responses.ts";
import { SNAPSHOT_PAGE_BYTES } from "../../storage/snapshot-file.ts";
import { WatchFlow } from "../../transport/channel/watch-flow.ts";
import { REQUEST_OVERHEAD } from "../../transport/memory-costs.ts";
import { pagesOf } from "../../transport/pagination.ts";
import type { Service } from "../service.ts";
import { type Caller, type GrpcHandler, type Streaming, serverStreaming } from "./handlers.ts";
import { healthOf } from "./unary.ts";

/** The limit for keep-alive requests in flight on one stream. */
const MAX_INFLIGHT_RENEWALS = 16_384;

/**
 * Calls `ended` when the member has been without a leader for too long, or stops. It opens a watch stream without
 * watchers, which ends in exactly these cases.
 */
function untilLeaderless(service: Service, ended: (error: StoreError) => void): ServedWatch {
  return service.watch({ writable: true, send() {}, ended }, { requireLeader: true }, SYSTEM_USER);
}

function keepAlive(service: Service): Streaming<LeaseKeepAliveRequest, Response> {
  return {
    method: KEEP_ALIVE,
    open(call) {
      let last: Promise<unknown> = Promise.resolve();
      let inFlight = 0;
      let hasEnded = false;
      const end = (error?: unknown): void => {
        // All requests behind a failed one fail in the same turn.
        if (hasEnded) return;
        hasEnded = true;
        leader?.close();
        call.end(error);
      };
      // This costs a watch stream. The stream of an unauthenticated caller fails on its first request anyway.
      const leader =
        call.requireLeader && service.isAuthenticated(call.identity) ? untilLeaderless(service, end) : undefined;
      return {
        receive(request) {
          inFlight += 1;
          if (inFlight > MAX_INFLIGHT_RENEWALS) {
            end(new StoreError("TOO_MANY_REQUESTS"));
            return;
          }
          const renew = () => service.handle(request, { timeoutMs: call.timeoutMs }, call.identity);
          // A rejection is expensive, and one read may bring hundreds of requests. The first one ends the stream.
          const renewing = call.account.isUnauthenticated ? last.then(renew) : renew();
          const release = (): void => call.account.hold(-REQUEST_OVERHEAD);
          call.account.hold(REQUEST_OVERHEAD);
          renewing.then(release, release);
          // Responses are sent in request order. The first error ends the stream.
          last = Promise.all([last, renewing]).then(([, response]) => {
            inFlight -= 1;
            call.send(response);
          });
          last.catch(end);
        },
        halfClosed: () => void last.then(() => end()).catch(() => {}),
        writable() {},
        cancelled: () => leader?.close(),
      };
    },
  };
}

async function* rangeChunks(
  service: Service,
  request: RangeRequest,
  { timeoutMs, identity }: Caller,
  signal: AbortSignal,
): AsyncGenerator<RangeChunk, void, undefined> {
  const { sortOrder, minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = request;
  const isByKey = (request.sortTarget ?? "key") === "key";
  if (sortOrder === "descend" || (sortOrder === "ascend" && !isByKey)) {
    throw new GrpcError(GRPC.UNIMPLEMENTED, "RangeStream does not support custom sort orders");
  }
  if (minModRevision ?? maxModRevision ?? minCreateRevision ?? maxCreateRevision) {
    throw new GrpcError(GRPC.UNIMPLEMENTED, "RangeStream does not support revision filters");
  }
  const read = async (part: RangeRequest): Promise<Response<RangeResult>> =>
    (await service.handle(part, { timeoutMs, signal }, identity)) as Response<RangeResult>;
  if (!isByKey) {
    // The next chunk would begin after the last key, which is not the highest key in this sort order. So there is only
    // one chunk. In this case, etcd duplicates some keys and omits others
    // (findings/etcd-stream-sorted-repeats-and-loses-keys.sh).
    const { header, result } = await read(request);
    const { kvs, more, count } = result;
    yield { header, kvs, more, count };
    return;
  }
  const { header, result } = await read({ ...request, countOnly: true });
  const { count } = result;
  if (request.countOnly === true) {
    yield { header, kvs: [], more: false, count };
    return;
  }
  const { limit = 0, revision = 0 } = request;
  const all = limit > 0 ? Math.min(limit, count) : count;
  let left = all;
  // All chunks are read at one revision. This member has applied it, so serializable reads are enough.
  const parts = { ...request, revision: revision > 0 ? revision : header.revision, serializable: true };
  for await (const { result } of pagesOf(parts, read)) {
    const { kvs } = result;
    left -= kvs.length;
    yield left > 0 ? { header: undefined, kvs, more: false, count: 0 } : { header, kvs, more: count > all, count };
  }
}

const BLOB_BYTES = 32 << 10;

async function* snapshotBlobs(
  service: Service,
  { timeoutMs, identity }: Caller,
  signal: AbortSignal,
): AsyncGenerator<SnapshotBlob, void, undefined> {
  const version = ETCD_CLUSTER_VERSION;
  const fetchPart = async (request: SnapshotRequest): Promise<SnapshotPartResult> =>
    ((await service.handle(request, { timeoutMs, signal }, identity)) as Response<ResultOf<SnapshotRequest>>).result;
  const digest = createSha256();
  let sent = 0;
  let part = await fetchPart({ kind: "snapshot" });
  const { session } = part;
  try {
    for (let number = 1; !part.isLast; number++) {
      const { bytes, estimatedBytes } = part;
      digest.update(bytes);
      for (let at = 0; at < bytes.length; at += BLOB_BYTES) {
        const blob = bytes.subarray(at, at + BLOB_BYTES);
        sent += blob.length;
        yield { remainingBytes: Math.max(1, estimatedBytes - sent), blob, version };
      }
      part = await fetchPart({ kind: "snapshot", session, part: number });
    }
  } finally {
    if (!part.isLast)
      service.handle({ kind: "snapshot", session, close: true }, { timeoutMs }, identity).catch(() => {});
  }
  const padding = new Uint8Array((SNAPSHOT_PAGE_BYTES - (sent % SNAPSHOT_PAGE_BYTES)) % SNAPSHOT_PAGE_BYTES);
  digest.update(padding);
  if (padding.length > 0) yield { remainingBytes: 1, blob: padding, version };
  yield { remainingBytes: 0, blob: digest.digest(), version };
}

function observe(service: Service): Streaming<{ readonly name: Uint8Array }, unknown> {
  return {
    method: OBSERVE,
    open(call) {
      const flow = new WatchFlow(
        {
          account: call.account,
          open: (sender) => service.watch(sender, { requireLeader: call.requireLeader }, call.identity),
          deliver({ header, events: [event] }) {
            if (event !== undefined) call.send({ header, kv: event.kv });
            return 0;
          },
          hasCapacity: () => call.writable,
          ended: (error) => call.end(error),
        },
        { windowBytes: 1 },
      );
      return {
        receive: ({ name }) => flow.request({ kind: "observe", name }),
        halfClosed() {},
        writable: () => flow.resume(),
        cancelled: () => flow.close(),
      };
    },
  };
}

export function streamHandlers(service: Service): readonly GrpcHandler[] {
  return [
    keepAlive(service),
    observe(service),
    serverStreaming(RANGE_STREAM, (request, caller, signal) => rangeChunks(service, request, caller, signal)),
    serverStreaming(SNAPSHOT, (_, caller, signal) => snapshotBlobs(service, caller, signal)),
    serverStreaming(HEALTH_WATCH, async function* ({ service: name }, _, signal) {
      yield { status: healthOf(service, name) };
      // Stay open until the caller cancels or the member stops.
      await new Promise<void>((resolve) => onceAborted(signal, resolve));
    }),
  ];
}
