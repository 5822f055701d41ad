/** Maps the gRPC status of a call to a real etcd to a `StoreError`. */
import { messageOf, outcomeWithoutResponse, StoreError } from "../../base/errors.ts";
import { percentDecoded } from "../../protocol/etcd/framing.ts";
import { errorOf, GRPC, GrpcError } from "../../protocol/etcd/status.ts";
import type { Headers } from "../../transport/http-exchange.ts";

/** The error of a completed call, or `undefined` if it succeeded. */
export function errorOfCall(status: number, fields: Headers): StoreError | undefined {
  const code = fields["grpc-status"];
  if (code === undefined) {
    // A proxy responded, or the response was truncated.
    const message = `quorate: the connection was lost: the response is not gRPC (HTTP status ${status})`;
    return new StoreError("CONNECTION_LOST", { outcome: "unknown", message });
  }
  return Number(code) === GRPC.OK ? undefined : errorOf(Number(code), percentDecoded(fields["grpc-message"] ?? ""));
}

/**
 * The error for a response that is too large, or that this client cannot decode, perhaps because etcd is newer. A write
 * with such a response was applied. `error` comes from decoding. Catch it inside the data callback, because an error
 * thrown out of that callback crashes the process.
 */
export function undecodableResponse(error: unknown, isRead: boolean): StoreError {
  const outcome = outcomeWithoutResponse(isRead, "responded");
  if (error instanceof GrpcError && error.code === GRPC.RESOURCE_EXHAUSTED) {
    return new StoreError("RESPONSE_TOO_LARGE", { outcome, cause: error });
  }
  const message = `quorate: etcd's response cannot be decoded: ${messageOf(error)}`;
  return new StoreError("INTERNAL", { outcome, message, cause: error });
}
