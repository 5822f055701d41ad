import { badConfig } from "../base/errors.ts";
import { check, object } from "../base/validate.ts";
import { quotasOf } from "../platform/limits.ts";
import { parseRetention } from "./background/compactor.ts";
import { DEFAULTS, SERVER_FIELDS, type ServerOptions } from "./options.ts";

export type CheckedOptions = ServerOptions & typeof DEFAULTS;

const OPTIONS = object(SERVER_FIELDS);

/** Validates the options and adds the defaults. Throws `BAD_CONFIG`. */
export function checkedOptions(given: ServerOptions): CheckedOptions {
  const { name: _, bootstrap, ...options } = given;
  check(OPTIONS, options, "", "BAD_CONFIG");
  const set = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined));
  // Copy the list: if the application changes it later, that must not change the allowed origins.
  if (given.allowedOrigins !== undefined) set.allowedOrigins = [...given.allowedOrigins];
  const all = { ...DEFAULTS, ...set } as CheckedOptions;
  if (all.electionTimeoutMs < 5 * all.heartbeatIntervalMs || all.heartbeatIntervalMs < all.tickMs) {
    throw badConfig(`the election timeout must be at least 5 heartbeats, and a heartbeat at least ${all.tickMs} ms`);
  }
  if (all.backup?.url !== undefined) throw badConfig("a simulated member needs backup.target instead of backup.url");
  quotasOf({}, all.quotaBackendBytes);
  parseRetention(all.autoCompactionMode, all.autoCompactionRetention);
  if (bootstrap.kind === "static" && bootstrap.members.length > 1 && all.listenPeerUrl === undefined) {
    throw badConfig("a member of a cluster needs a peer address to listen on");
  }
  return all;
}
