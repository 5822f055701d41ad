import { StoreError } from "../../base/errors.ts";
import { NO_CLUSTER } from "../../base/ids.ts";
import { timeoutOf } from "../../protocol/etcd/framing.ts";
import { KEEP_ALIVE, SNAPSHOT } from "../../protocol/etcd/messages.ts";
import { neverProposed } from "../../protocol/etcd/status.ts";
import { ANONYMOUS, type Identity, UNAUTHENTICATED_REQUEST_BYTES, unauthenticated } from "../../protocol/identity.ts";
import type { HttpExchange, HttpRequest } from "../../transport/http-exchange.ts";
import { KEEP_ALIVE_BYTES, REQUEST_OVERHEAD } from "../../transport/memory-costs.ts";
import type { Service } from "../service.ts";
import type { Caller, GrpcHandler } from "./handlers.ts";

/**
 * The most bytes of incomplete requests on an unauthenticated connection. One read can complete them all, and they are
 * then decoded in one event loop iteration.
 */
const INCOMPLETE_BYTES_MAX = 64 << 10;

/**
 * Builds the `Caller` from a call's headers. Gateway clients prefix the header names with `grpc-metadata-`. Throws if
 * the call is rejected.
 */
export function callerOf(
  exchange: HttpExchange,
  service: Service,
  { method }: GrpcHandler,
  isGateway: boolean,
): Caller {
  // This comes first, because "no leader" would end a watch of Go's client for good.
  requireAvailable(exchange, service, method.path);
  const { request, account } = exchange;
  const { headers } = request;
  const named = (name: string): string | undefined => headers[isGateway ? `grpc-metadata-${name}` : name];
  const caller: Caller = {
    timeoutMs: timeoutOf(headers["grpc-timeout"]),
    requireLeader: named("hasleader") === "true",
    isGateway,
    apiVersion: named("client-api-version") ?? "unknown",
    userAgent: headers["user-agent"] ?? "",
    identity: identityOf(named("token") ?? headers.authorization, request),
    account,
    isKeepAlive: method.path === KEEP_ALIVE.path,
  };
  if (account.isUnauthenticated && service.isAuthenticated(caller.identity)) account.authenticate();
  admitRequest(service, caller, 0);
  if (caller.requireLeader && service.isWithoutLeader) throw new StoreError("NO_LEADER");
  return caller;
}

/**
 * Sends the caller to another replica if this one cannot serve. The call's request has not been read yet, so it was
 * never proposed, and a client may retry even a write.
 */
function requireAvailable(exchange: HttpExchange, service: Service, path: string): void {
  if (!service.isUnavailable) return;
  // The state of a removed or sealed member may be the last copy.
  if (path === SNAPSHOT.path && service.clusterId !== NO_CLUSTER) return;
  // Behind one address, only a new connection can reach another replica.
  exchange.goAway?.("this replica serves no clients now");
  throw neverProposed();
}

/** Admission control: throws if the member cannot accept a request of `length` bytes from this caller now. */
export function admitRequest(service: Service, { identity, account, isKeepAlive }: Caller, length: number): void {
  if (length > UNAUTHENTICATED_REQUEST_BYTES && !service.isAuthenticated(identity)) throw unauthenticated(identity);
  if (isKeepAlive && length <= KEEP_ALIVE_BYTES && !account.isUnauthenticated) return;
  const hasTooMany = account.isUnauthenticated && account.incomplete.bytes > INCOMPLETE_BYTES_MAX;
  if (hasTooMany || !account.hasCapacity(REQUEST_OVERHEAD)) throw new StoreError("TOO_MANY_REQUESTS");
}

/**
 * `token` is the header with the auth token, alone or after `Bearer`. The client certificate counts only if there is no
 * token.
 */
function identityOf(token: string | undefined, { certificateName: name }: HttpRequest): Identity {
  if (token !== undefined) return { token: token.replace(/^Bearer /, ""), isForOneCall: true };
  return name === undefined ? ANONYMOUS : { name };
}
