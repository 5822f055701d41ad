/** The environment variables of `quorate server`, and what the option `env` of `Node.open` does with each. */
import { badConfig } from "../base/errors.ts";
import type { NodeOptions } from "./options.ts";

export const constantCase = (flag: string): string => flag.toUpperCase().replaceAll("-", "_");

/** The variables of a flag. The first one wins. */
export function variablesOf(flag: string): readonly [string, ...string[]] {
  return flag === "dir" ? ["QUORATE_DATA_DIR", "QUORATE_DIR"] : [`QUORATE_${constantCase(flag)}`];
}

/** By flag: the options that differ from one deployment to the next. The secret has only a variable. */
export const READ = {
  dir: "dir",
  name: "name",
  secret: "secret",
  "initial-cluster-token": "clusterToken",
  "listen-client-urls": "listenClientUrl",
  "listen-peer-urls": "listenPeerUrl",
  "advertise-client-urls": "advertiseClientUrl",
  "initial-advertise-peer-urls": "advertisePeerUrl",
  discovery: "discovery",
  zone: "zone",
  "backup-url": "url",
} as const;

const flags = (...lines: readonly string[]): readonly string[] => lines.join(" ").split(" ");

/** To ignore one of these would change the members, drop a protection, or keep less data. */
export const REFUSED: readonly string[] = flags(
  "config initial-cluster join autopilot voters standbys manual-bootstrap reroute",
  "secret-file jwt-key-file jwt-audience jwt-issuer auth-token-ttl ui etcd-api",
  "auto-tls cert-file key-file trusted-ca-file client-cert-auth common-name-auth",
  "peer-auto-tls peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-auth",
  "backup-interval auto-compaction-mode auto-compaction-retention",
);

/** These only tune a member, or would allow more. They cause a warning. */
export const IGNORED: readonly string[] = flags(
  "log-level json insecure allowed-origins swap-after heartbeat-interval election-timeout flush-interval-ms trailing-entries",
  "max-request-bytes max-txn-ops max-txn-keys max-watchers max-client-memory-bytes quota-backend-bytes",
  "watch-progress-notify-interval",
);

export const isDnsName = (discovery: string): boolean => /^(dns|srv):/.test(discovery);

/** A variable overrides its option. The caller checks the result. Throws `BAD_CONFIG`. */
export function withEnvironment({ env = {}, ...options }: NodeOptions): NodeOptions {
  const setOf = (flags: readonly string[]): string =>
    flags
      .flatMap(variablesOf)
      .filter((name) => env[name])
      .join(", ");
  const [refused, ignored] = [setOf(REFUSED), setOf(IGNORED)];
  if (refused !== "")
    throw badConfig(`Node.open does not read ${refused}. Pass an option instead, and unset the variable`);
  if (ignored !== "") process.emitWarning(`quorate: Node.open ignores ${ignored}. Pass an option instead`);

  const read: Partial<Record<(typeof READ)[keyof typeof READ], string>> = {};
  for (const [flag, option] of Object.entries(READ)) {
    const names = variablesOf(flag);
    const [name] = names;
    if (flag.endsWith("urls") && env[name.slice(0, -1)] !== undefined)
      throw badConfig(`${name.slice(0, -1)} is unknown: did you mean ${name}?`);
    const [value, other] = new Set(names.flatMap((each) => env[each] ?? []));
    if (other !== undefined) throw badConfig(`${names.join(" and ")} differ: unset the one without the data`);
    // To ignore it could make each replica a cluster of its own, only because a manifest has lost a value.
    if (value === "" && option !== "zone") throw badConfig(`${name} is empty: give it a value, or unset it`);
    if (flag.endsWith("urls") && value?.includes(",")) throw badConfig(`${name} must have only one URL`);
    if (value) read[option] = value;
  }

  const { discovery, zone, url, ...rest } = read;
  const { autopilot, backup } = options;
  if (!autopilot && (discovery ?? zone) !== undefined)
    throw badConfig(`${setOf(["discovery", "zone"])} needs the option autopilot`);
  const placement = { ...(discovery && { discovery }), ...(zone && { zone }) };
  return {
    ...options,
    ...rest,
    autopilot: autopilot && { ...(autopilot === true ? {} : autopilot), ...placement },
    backup: url === undefined ? backup : { ...backup, url },
  };
}
