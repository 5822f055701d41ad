/** Handlers for etcd's unary gRPC methods. Most of them map directly to a quorate request. */

import { StoreError } from "../../base/errors.ts";
import type { Clock } from "../../platform/clock.ts";
import {
  CALLS,
  DEFRAGMENT,
  DOWNGRADE,
  HASH,
  HEALTH_CHECK,
  isLargeRange,
  type Method,
  rangeInChunks,
  rangeJsonInChunks,
} from "../../protocol/etcd/messages.ts";
import { GRPC, GrpcError, neverProposed } from "../../protocol/etcd/status.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../../protocol/etcd/version.ts";
import { keyValueOf, type ResultRecord, recordsIn } from "../../protocol/fast-path.ts";
import { copyKeyValue, type KeyValue } from "../../protocol/key-value.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { RangeResult, Response, Result } from "../../protocol/responses.ts";
import { convertInSlices } from "../../transport/long-results.ts";
import { rangeCost } from "../../transport/memory-costs.ts";
import type { Service } from "../service.ts";
import type { Caller, ChunkedResponse, GrpcHandler, Unary } from "./handlers.ts";

/**
 * Key-values are views of the store's slabs, and a few can keep the whole value cache alive. So a result up to this cost
 * is copied before it waits for a client. A larger one is charged for a good part of what it can keep alive.
 */
const COPIED_COST_MAX = 8 << 20;

/** Requests that could keep running long after their caller has cancelled. */
function isLongRunning(request: Request): boolean {
  return (
    ruleOf(request, "waits") ||
    (request.kind === "range" && request.rangeEnd !== undefined) ||
    request.kind === "hashKv"
  );
}

/**
 * Reports etcd's version instead of quorate's, because clients use it for feature detection. `/version` shows both
 * versions.
 */
function asEtcd(response: Response): Response {
  const { header, result } = response;
  if (result.kind !== "status") return response;
  const more = { storageVersion: ETCD_CLUSTER_VERSION, downgradeInfo: { enabled: false, targetVersion: "" } };
  return { header, result: { ...result, version: ETCD_VERSION, ...more } };
}

function inChunks(clock: Clock, { header, result }: Response): ChunkedResponse | undefined {
  if (result.kind !== "range" || !isLargeRange(result)) return undefined;
  const [range, cost] = [{ header, result }, rangeCost(recordsIn(result))];
  return { result, cost, protobuf: () => rangeInChunks(range), json: () => jsonChunks(clock, range, cost) };
}

async function jsonChunks(
  clock: Clock,
  { header, result }: Response<RangeResult>,
  cost: number,
): Promise<Iterable<string>> {
  const copy = (record: ResultRecord): KeyValue => copyKeyValue(keyValueOf(record));
  const kept = cost <= COPIED_COST_MAX ? await convertInSlices(clock, result, recordsIn(result), copy) : result;
  return { [Symbol.iterator]: () => rangeJsonInChunks({ header, result: kept }) };
}

function unaryHandler(service: Service, method: Method<Request, Response>): Unary<Request, Response> {
  return {
    method,
    isLongRunning: (request) => isLongRunning(request) || service.isDelayed(request),
    handleNow: (request, { identity }) => (request.kind === "range" ? service.handleNow(request, identity) : undefined),
    async handle(request, { timeoutMs, identity }, signal) {
      // `callerOf` has checked this, but the request may have arrived later than its headers.
      if (service.isUnavailable) throw neverProposed();
      try {
        return asEtcd(await service.handle(request, { timeoutMs, signal, asEtcd: true }, identity));
      } catch (error) {
        // A waiter that fails deletes its key from the queue, and that could hit the key of its retry. A held one has no key.
        const mayRetry = !ruleOf(request, "waits") || service.isDelayed(request);
        // The member is closing, or the write came after the seal. Go's client then asks another member, instead of giving up.
        throw mayRetry && StoreError.is(error, "STOPPED") && error.outcome === "rejected" ? neverProposed() : error;
      }
    },
    inChunks: (response) => inChunks(service.clock, response),
    nativeRequest: (request) => request,
  };
}

export function unaryHandlers(service: Service): readonly GrpcHandler[] {
  const forward = async (request: Request, { timeoutMs, identity }: Caller): Promise<Response<Result>> =>
    service.handle(request, { timeoutMs }, identity);
  const alwaysReject = (method: Method<object, object>, code: number, message: string): Unary<object, object> => ({
    method,
    handle: async () => {
      throw new GrpcError(code, message);
    },
  });
  const hash: Unary<object, unknown> = {
    method: HASH,
    handle: async (_, caller) => {
      const { header, result } = await forward({ kind: "hashKv" }, caller);
      if (result.kind !== "hashKv") throw new StoreError("INTERNAL");
      return { header, hash: result.hash };
    },
  };
  const health: Unary<{ readonly service: string }, unknown> = {
    method: HEALTH_CHECK,
    handle: async ({ service: name }) => ({ status: healthOf(service, name) }),
  };
  const defragment: Unary<object, object> = {
    method: DEFRAGMENT,
    handle: async (_, { identity }) => {
      await service.reclaim(identity);
      return {};
    },
  };
  return [
    ...Object.values(CALLS).map((method) => unaryHandler(service, method as unknown as Method<Request, Response>)),
    defragment,
    hash,
    health,
    alwaysReject(DOWNGRADE, GRPC.UNIMPLEMENTED, "quorate: the cluster version cannot be downgraded"),
  ];
}

export function healthOf(service: Service, name: string): "serving" | "notServing" {
  if (name !== "") throw new GrpcError(GRPC.NOT_FOUND, "unknown service");
  return service.isRunning ? "serving" : "notServing";
}
