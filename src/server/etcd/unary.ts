/** Handlers for etcd's unary gRPC methods. Most of them map directly to a quorate request. */

import { StoreError } from "../../base/errors.ts";
import {
  CALLS,
  DEFRAGMENT,
  DOWNGRADE,
  HASH,
  HEALTH_CHECK,
  isLongRange,
  type Method,
  rangeInParts,
  rangeJsonInParts,
} from "../../protocol/etcd/messages.ts";
import { GRPC, GrpcError } from "../../protocol/etcd/status.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../../protocol/etcd/version.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response, Result } from "../../protocol/responses.ts";
import { rangeCost } from "../../transport/memory-costs.ts";
import type { Service } from "../service.ts";
import type { AnswerParts, Caller, GrpcHandler, Unary } from "./handlers.ts";

/** Requests that could keep running long after their caller has cancelled. */
function isLong(request: Request): boolean {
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

function inParts({ header, result }: Response): AnswerParts | undefined {
  if (result.kind !== "range" || !isLongRange(result)) return undefined;
  const range = { header, result };
  return { cost: rangeCost(result.kvs), protobuf: () => rangeInParts(range), json: () => rangeJsonInParts(range) };
}

function called(service: Service, method: Method<Request, Response>): Unary<Request, Response> {
  return {
    method,
    isLong,
    answerNow: (request, { identity }) =>
      request.kind === "range" ? service.answerNow(request, identity, false) : undefined,
    async answer(request, { timeoutMs, identity, remote }, signal) {
      return asEtcd(await service.handle(request, { timeoutMs, signal, remote }, identity));
    },
    inParts,
    own: (request) => request,
  };
}

export function callHandlers(service: Service): readonly GrpcHandler[] {
  const ask = async (request: Request, { timeoutMs, identity }: Caller): Promise<Response<Result>> =>
    service.handle(request, { timeoutMs }, identity);
  const refused = (method: Method<object, object>, code: number, message: string): Unary<object, object> => ({
    method,
    answer: async () => {
      throw new GrpcError(code, message);
    },
  });
  const hash: Unary<object, unknown> = {
    method: HASH,
    answer: async (_, caller) => {
      const { header, result } = await ask({ kind: "hashKv" }, caller);
      if (result.kind !== "hashKv") throw new StoreError("INTERNAL");
      return { header, hash: result.hash };
    },
  };
  const health: Unary<{ readonly service: string }, unknown> = {
    method: HEALTH_CHECK,
    answer: async ({ service: name }) => ({ status: healthOf(service, name) }),
  };
  const defragment: Unary<object, object> = {
    method: DEFRAGMENT,
    answer: async (_, { identity }) => {
      await service.reclaim(identity);
      return {};
    },
  };
  return [
    ...Object.values(CALLS).map((method) => called(service, method as unknown as Method<Request, Response>)),
    defragment,
    hash,
    health,
    refused(DOWNGRADE, GRPC.UNIMPLEMENTED, "quorate: a cluster's version cannot be lowered"),
  ];
}

export function healthOf(service: Service, name: string): "serving" | "notServing" {
  if (name !== "") throw new GrpcError(GRPC.NOT_FOUND, "unknown service");
  return service.isRunning ? "serving" : "notServing";
}
