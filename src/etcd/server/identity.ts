import { StoreError } from "../../base/errors.ts";
import { type Identity, NOBODY, UNAUTHENTICATED_REQUEST_BYTES, unauthenticated } from "../../protocol/identity.ts";
import type { Service } from "../../server/service.ts";
import { REQUEST_OVERHEAD } from "../../transport/costs.ts";
import type { HttpExchange, HttpRequest } from "../../transport/exchange.ts";
import { timeoutOf } from "../framing.ts";
import type { Caller } from "./handlers.ts";

/** Reads the headers of a call. The gateway's clients write `grpc-metadata-` before the names. Throws if the call is rejected. */
export function callerOf({ request, account }: HttpExchange, service: Service, isGateway: boolean): Caller {
  const { headers } = request;
  const named = (name: string): string | undefined => headers[isGateway ? `grpc-metadata-${name}` : name];
  const caller: Caller = {
    timeoutMs: timeoutOf(headers["grpc-timeout"]),
    requireLeader: named("hasleader") === "true",
    isGateway,
    apiVersion: named("client-api-version") ?? "unknown",
    userAgent: headers["user-agent"] ?? "",
    identity: identityOf(named("token") ?? headers.authorization, request),
    remote: request.remote,
    account,
  };
  if (account.isUnauthenticated && service.isAuthenticated(caller.identity)) account.authenticate();
  if (!account.hasRoom(REQUEST_OVERHEAD)) throw new StoreError("TOO_MANY_REQUESTS");
  if (caller.requireLeader && service.isWithoutLeader) throw new StoreError("NO_LEADER");
  return caller;
}

/** Throws if the member takes no request of `length` bytes from this caller now. */
export function admitRequest(service: Service, { identity, account }: Caller, length: number): void {
  if (length > UNAUTHENTICATED_REQUEST_BYTES && !service.isAuthenticated(identity)) throw unauthenticated(identity);
  if (!account.hasRoom(REQUEST_OVERHEAD)) throw new StoreError("TOO_MANY_REQUESTS");
}

/** `token` is the header with the token, alone or after `Bearer`. The certificate counts only if there is no token. */
function identityOf(token: string | undefined, { certificateName: name }: HttpRequest): Identity {
  if (token !== undefined) return { token: token.replace(/^Bearer /, ""), isForOneCall: true };
  return name === undefined ? NOBODY : { name };
}
