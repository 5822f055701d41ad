import { ERRORS, isError, StoreError } from "../../base/errors.ts";
import { GRPC, GrpcError, grpcErrorOf } from "../../protocol/etcd/status.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { HttpExchange } from "../../transport/http-exchange.ts";
import { REQUEST_OVERHEAD } from "../../transport/memory-costs.ts";
import type { Service } from "../service.ts";

/**
 * Maps an error to the gRPC error for the caller. An error that is neither a `GrpcError` nor a `StoreError` is a bug in
 * quorate: it is logged, and the caller gets no details.
 */
export function grpcErrorForCaller(
  service: Service,
  exchange: HttpExchange,
  error: unknown,
  request?: Request,
): GrpcError {
  if (error instanceof GrpcError || StoreError.is(error)) return grpcErrorOf(error, request);
  const stack = isError(error) ? error.stack : undefined;
  const { remote, path } = exchange.request;
  service.log.error({ remote, path, error: String(error), stack }, "a request failed with an unexpected error");
  return new GrpcError(GRPC.INTERNAL, ERRORS.INTERNAL.message);
}

/**
 * Throws if the response to a read exceeds the memory budget. Writes are exempt, because the client must get their
 * result.
 */
export function admitResponse({ account }: HttpExchange, request: Request | undefined, bytes: number): void {
  if (bytes <= REQUEST_OVERHEAD || request === undefined || account.hasCapacity(bytes)) return;
  if (ruleOf(request, "changes") === "nothing") throw new StoreError("TOO_MANY_REQUESTS");
}
