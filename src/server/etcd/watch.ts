/** The handler for etcd's `Watch` gRPC stream. */
import { revision } from "../../base/ids.ts";
import { type EtcdWatchRequest, WATCH } from "../../protocol/etcd/messages.ts";
import type { WatchId, WireWatchResponse } from "../../protocol/watch.ts";
import { WatchFlow } from "../../transport/channel/watch-flow.ts";
import type { Service } from "../service.ts";
import type { Caller, Streaming } from "./handlers.ts";

/**
 * After a lost connection, some clients resume from the revision in the last header. So the header must have the
 * revision of the last event, or the client would miss later ones.
 */
function withLastEventRevision(response: WireWatchResponse): WireWatchResponse {
  const { header, events } = response;
  const last = events.at(-1)?.kv.modRevision ?? header.revision;
  return last < header.revision ? { ...response, header: { ...header, revision: revision(last) } } : response;
}

/**
 * `watch_once()` and the locks of Python's etcd3 raise an error if a response has no events. That client never resumes
 * a watch by itself, so it does not need progress notifications.
 */
function acceptsEmptyResponses({ userAgent }: Caller): boolean {
  return !userAgent.includes("grpc-python");
}

export function watchHandler(service: Service): Streaming<EtcdWatchRequest, WireWatchResponse> {
  return {
    method: WATCH,
    open(call) {
      /** The number of watchers that were requested and are not yet cancelled. */
      let activeWatchers = 0;
      /**
       * Watchers that a compaction has cancelled. If the client cancels one too, it gets a second `canceled` response.
       */
      const compacted = new Set<WatchId>();
      let isHalfClosed = false;
      // A half-closed stream gets no more watchers. Some gateway clients ignore `canceled`, and wait for the end of the
      // stream.
      const endIfIdle = (): void => {
        if (!call.isGateway || !isHalfClosed || activeWatchers > 0) return;
        flow.close();
        call.end();
      };
      const flow: WatchFlow = new WatchFlow(
        {
          account: call.account,
          open: (sender) => {
            const options = {
              requireLeader: call.requireLeader,
              asEtcd: true,
              unrequestedProgress: acceptsEmptyResponses(call),
            };
            return service.watch(sender, options, call.identity);
          },
          deliver(response) {
            call.send(withLastEventRevision(response));
            // A rejection has the id -1, which a compacted watcher may have too.
            if (response.canceled && (response.created || !compacted.delete(response.watchId))) {
              if (response.compactRevision > 0) compacted.add(response.watchId);
              activeWatchers -= 1;
              endIfIdle();
            }
            return 0;
          },
          hasCapacity: () => call.writable,
          ended: (error) => call.end(error),
        },
        { windowBytes: 1 },
      );
      return {
        receive(request) {
          if (request.kind === "ignored") return;
          if (request.kind === "create") activeWatchers += 1;
          flow.request(request);
        },
        halfClosed() {
          isHalfClosed = true;
          endIfIdle();
        },
        writable: () => flow.resume(),
        cancelled: () => flow.close(),
      };
    },
  };
}
