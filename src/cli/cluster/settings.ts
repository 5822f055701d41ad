/**
 * The settings that flags, environment variables and `cluster.config.json` have in common: `heartbeatIntervalMs` in the file is
 * `--heartbeat-interval` and QUORATE_HEARTBEAT_INTERVAL.
 */
import { InvalidArgumentError } from "commander";
import type { MemberTls } from "../../embed/tls.ts";
import { UI_MODES, type UiMode } from "../../protocol/request-table.ts";
import { AUTO_COMPACTION_MODES, type AutoCompactionMode } from "../../server/background/compactor.ts";
import type { QuorateCommand } from "../command.ts";
import { commaList, parseDuration, wholeNumber } from "../flags.ts";

export const LOG_LEVELS = ["debug", "info", "warn", "error", "silent"] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

export const NUMERIC_SETTINGS = {
  heartbeatIntervalMs: "heartbeat interval of the leader, in milliseconds (100)",
  electionTimeoutMs: "election timeout: milliseconds without a leader until a member campaigns (1000)",
  maxRequestBytes: "maximum request size in bytes (1572864)",
  maxTxnOps: "maximum number of operations in a transaction (128)",
  maxTxnKeys: "maximum number of keys that a write transaction may visit (100000)",
  flushIntervalMs: "milliseconds between flushes of the state to disk (1000)",
  trailingEntries: "log entries kept after log compaction, so that slow followers can catch up (5000)",
  maxWatchers: "maximum number of watchers per member; more are rejected with TOO_MANY_REQUESTS (262144)",
  maxClientMemoryBytes: "memory limit in bytes for all client connections together (1073741824)",
  authTokenTtlMs: "milliseconds for which a user's login is valid (until the password changes)",
  watchProgressIntervalMs: "milliseconds between two progress notifications of a watch without events (600000)",
  quotaBackendBytes:
    "backend quota: DB size in bytes above which writes are rejected with NO_SPACE (0: 2 GiB, or less on a small volume; -1: no quota)",
} as const;
/** Only our tests set these. They are left out of the help and of the published schema. */
export const INTERNAL_SETTINGS: readonly string[] = ["flushIntervalMs", "trailingEntries"];
/** The minimum of each setting, if it is not 1. */
export const MINIMUMS: Readonly<Record<string, number>> = { quotaBackendBytes: -1, watchProgressIntervalMs: 100 };
/** PEM files, under etcd's names. */
export const TLS_FILES = {
  certFile: "TLS certificate for wss:// and https:// URLs",
  keyFile: "private key of the TLS certificate",
  trustedCaFile: "CA bundle to verify client and peer certificates",
  peerCertFile: "TLS certificate for peer connections (the value of certFile)",
  peerKeyFile: "private key of the peer certificate (the value of keyFile)",
  peerTrustedCaFile: "CA bundle to verify peer certificates (the value of trustedCaFile)",
} as const;
export const TLS_FLAGS = {
  clientCertAuth: "require client certificates, for mutual TLS (true if a trusted CA is set)",
  commonNameAuth:
    "let a client certificate log in as the user with its common name (true; with etcd's variables: as on etcd)",
  peerClientCertAuth: "require peer certificates, for mutual TLS (true if a trusted CA is set for peers)",
} as const;

/** The server applies the defaults for settings that are missing here. */
export interface ClusterSettings extends Readonly<Partial<Record<keyof typeof NUMERIC_SETTINGS, number | undefined>>> {
  readonly clusterToken?: string | undefined;
  readonly dir?: string | undefined;
  readonly secretFile?: string | undefined;
  readonly jwtKeyFile?: string | undefined;
  readonly jwtAudience?: string | undefined;
  readonly jwtIssuer?: string | undefined;
  readonly tls?: MemberTls | undefined;
  readonly insecure?: boolean | undefined;
  readonly allowedOrigins?: readonly string[] | undefined;
  readonly logLevel?: LogLevel | undefined;
  readonly etcdApi?: boolean | undefined;
  readonly ui?: UiMode | undefined;
  readonly autoCompactionMode?: AutoCompactionMode | undefined;
  readonly autoCompactionRetention?: string | number | undefined;
}

export interface ClusterOverrides extends ClusterSettings {
  readonly config?: string | undefined;
  readonly nodes?: number | undefined;
  /** Never 0: the launcher has already replaced 0 by a free port. */
  readonly basePort?: number | undefined;
}

interface Flag {
  readonly flag: string;
  readonly value: string;
  readonly description?: string;
  /** Converts to the unit of the setting. */
  readonly parse?: (text: string) => number;
}

/** The numeric settings whose flags have etcd's name and etcd's unit. */
const ETCD_FLAGS: Readonly<Record<string, Flag>> = {
  heartbeatIntervalMs: { flag: "heartbeat-interval", value: "<ms>" },
  electionTimeoutMs: { flag: "election-timeout", value: "<ms>" },
  authTokenTtlMs: {
    flag: "auth-token-ttl",
    value: "<seconds>",
    description: "seconds for which an auth token is valid (until the password changes)",
    parse: (text) => wholeNumber(1, Math.floor(Number.MAX_SAFE_INTEGER / 1_000))(text) * 1_000,
  },
  watchProgressIntervalMs: {
    flag: "watch-progress-notify-interval",
    value: "<duration>",
    description: "time between two progress notifications of a watch without events (10m)",
    parse: (text) => {
      const [ms, least] = [Math.round(parseDuration(text)), MINIMUMS.watchProgressIntervalMs!];
      if (ms < least) throw new InvalidArgumentError(`Expected a duration of at least ${least}ms.`);
      return ms;
    },
  },
};

const camel = (flag: string): string => flag.replace(/-(.)/g, (_, letter: string) => letter.toUpperCase());
const kebab = (name: string): string => name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);

export function addSettings(command: QuorateCommand): QuorateCommand {
  command
    .setting("config", "<file>", "cluster.config.json to read; flags and environment override it")
    .setting(
      "initial-cluster-token",
      "<text>",
      'cluster token; the ids of cluster and members depend on it ("quorate-cluster")',
    )
    .setting("secret-file", "<file>", "file that holds the cluster secret (the value of QUORATE_SECRET)")
    .setting("jwt-key-file", "<file>", "public keys (PEM) or secret, for JSON Web Tokens of users")
    .setting("jwt-audience", "<text>", "aud claim that JSON Web Tokens must have (not checked)")
    .setting("jwt-issuer", "<text>", "iss claim that JSON Web Tokens must have (not checked)")
    .switch(
      "insecure",
      "allow clients on other machines without certificates; anyone who can reach the port has full access",
    )
    .setting("allowed-origins", "<list>", "origins from which browsers may connect, for CORS (none)", commaList)
    .choice("ui", "<mode>", "what the web UI at /ui/ may do (edit on loopback, else read)", UI_MODES)
    .switch("etcd-api", "serve etcd's gRPC and JSON API; --etcd-api=false turns it off (true)")
    .choice("log-level", "<level>", "debug, info, warn, error or silent (warn)", LOG_LEVELS);
  for (const [name, what] of Object.entries(TLS_FILES)) command.setting(kebab(name), "<file>", what);
  for (const [name, what] of Object.entries(TLS_FLAGS)) command.switch(kebab(name), what);
  for (const [name, what] of Object.entries(NUMERIC_SETTINGS)) {
    const { flag = kebab(name), value = "<n>", description = what, parse } = ETCD_FLAGS[name] ?? {};
    command.setting(flag, value, description, parse ?? wholeNumber(MINIMUMS[name] ?? 1));
    if (INTERNAL_SETTINGS.includes(name)) command.options.at(-1)!.hideHelp();
  }
  return command
    .choice(
      "auto-compaction-mode",
      "<mode>",
      "keep history by time or by number of revisions (periodic)",
      AUTO_COMPACTION_MODES,
    )
    .setting(
      "auto-compaction-retention",
      "<n>",
      'history to keep: hours, "10m", or in mode revision a number of revisions; 0: compact on request only (1, or less if room is short)',
    );
}

/** Returns the flags in the shape of the configuration file. */
export function settingsOf(options: Record<string, unknown>): ClusterOverrides {
  const tls = Object.fromEntries(Object.keys({ ...TLS_FILES, ...TLS_FLAGS }).map((name) => [name, options[name]]));
  const renamed = Object.fromEntries(
    Object.entries(ETCD_FLAGS).map(([name, { flag }]) => [name, options[camel(flag)]]),
  );
  const clusterToken = options.initialClusterToken as string | undefined;
  // `--dir` means something else in each command, so the command reads it itself.
  return { ...options, ...renamed, clusterToken, dir: undefined, tls };
}
