/** Client endpoints, in the forms that applications and CLI commands accept. */
import { badConfig } from "../base/errors.ts";

/** The members that `quorate cluster` starts. */
export const DEFAULT_ENDPOINTS = "127.0.0.1:7400,127.0.0.1:7402,127.0.0.1:7404";

/** Converts an endpoint to a URL. The default port is 7400. Throws `BAD_CONFIG` for a port alone. */
export function endpointUrl(endpoint: string, secure = false): string {
  if (/^[a-z]+:\/\//i.test(endpoint)) return endpoint;
  // A URL would take the number for an IP address.
  if (/^\d+$/.test(endpoint)) throw badConfig(`the endpoint ${endpoint} has no host: write 127.0.0.1:${endpoint}`);
  const isHost = /^([^:/]+|\[[^\]]+\])$/.test(endpoint);
  return `${secure ? "wss" : "ws"}://${endpoint}${isHost ? ":7400" : ""}`;
}
