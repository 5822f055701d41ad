import { StoreError } from "../../base/errors.ts";
import { type Identity, NOBODY } from "../../protocol/identity.ts";
import type { Service } from "../../server/service.ts";
import type { HttpRequest } from "../../transport/exchange.ts";
import { timeoutOf } from "../framing.ts";
import type { Caller } from "./handlers.ts";

/** Reads the headers of a call. The gateway's clients write `grpc-metadata-` before the names. */
export function callerOf(request: HttpRequest, service: Service, isGateway: boolean): Caller {
  const { headers } = request;
  const named = (name: string): string | undefined => headers[isGateway ? `grpc-metadata-${name}` : name];
  const caller: Caller = {
    timeoutMs: timeoutOf(headers["grpc-timeout"]),
    requireLeader: named("hasleader") === "true",
    isGateway,
    apiVersion: named("client-api-version") ?? "unknown",
    userAgent: headers["user-agent"] ?? "",
    identity: identityOf(named("token") ?? headers.authorization, request),
  };
  if (caller.requireLeader && service.isWithoutLeader) throw new StoreError("NO_LEADER");
  return caller;
}

/** `token` is the header with the token, alone or after `Bearer`. The certificate counts only if there is no token. */
function identityOf(token: string | undefined, { certificateName: name }: HttpRequest): Identity {
  if (token !== undefined) return { token: token.replace(/^Bearer /, ""), isForOneCall: true };
  return name === undefined ? NOBODY : { name };
}
