/**
 * The environment variables of flags. `--log-level` is `QUORATE_LOG_LEVEL`, or else etcd's `ETCD_LOG_LEVEL`. Global flags
 * have etcdctl's prefix `ETCDCTL_` instead. A variable of a flag that only etcd has is refused, unless ignoring it is harmless.
 */
import type { Command } from "commander";
import { constantCase, variablesOf } from "../embed/environment.ts";
import { fail } from "./exit.ts";

/** The first of these variables that is set, or else the one that the help names. */
function firstSet(...names: readonly [string, ...string[]]): string {
  return names.find((name) => process.env[name] !== undefined) ?? names[0];
}

/** The variable of a global flag: `QUORATE_<NAME>`, or `ETCDCTL_<NAME>` if only that one is set. */
export function envName(name: string): string {
  return firstSet(`QUORATE_${name}`, `ETCDCTL_${name}`);
}

/** The variable of a command's own flag. Only `quorate server` stands in for etcd, so only it reads etcd's. */
export function settingEnvName(command: Command, flag: string): string {
  const names = variablesOf(flag);
  return firstSet(...names, ...(command.name() === "server" ? [names[0].replace("QUORATE", "ETCD")] : []));
}

/** The variable that an option got its value from. Undefined for a flag, or without a value. */
export function variableOf(command: Command, attribute: string): string | undefined {
  if (command.getOptionValueSource(attribute) !== "env") return undefined;
  return command.options.find((option) => option.attributeName() === attribute)?.envVar;
}

const FALSE = /^(0|f|false)$/i;
const TRUE = /^(1|t|true)$/i;
const NEVER = /(?!)/;
const ZERO = /^0+(ns|us|ms|s|m|h)?$/;

/** The values of etcd's variables that the flag of the same name would reject or misread, and ours for them. Without one: unset. */
const TRANSLATIONS: readonly (readonly [names: RegExp, values: RegExp, ours?: string])[] = [
  // etcd's default. With a CA, etcd requires certificates all the same.
  [/^ETCD_PEER_CLIENT_CERT_AUTH$/, FALSE],
  [/^ETCD_(WATCH_PROGRESS_NOTIFY_INTERVAL|AUTH_TOKEN_TTL)$/, ZERO],
  [/^ETCD_LOG_LEVEL$/, /^(d?panic|fatal)$/, "error"],
];

/** Call this before the flags of `quorate server` are declared. */
export function translateEtcdEnv(): void {
  for (const [name, value = ""] of Object.entries(process.env)) {
    const row = TRANSLATIONS.find(([names, values]) => names.test(name) && values.test(value));
    if (row?.[2] !== undefined) process.env[name] = row[2];
    else if (row !== undefined) delete process.env[name];
  }
}

/**
 * The options of `quorate server`, with etcd's meaning of its variables for client certificates. On etcd, a CA alone demands a
 * certificate, and only `--client-cert-auth` lets its name log in.
 */
export function withEtcdCertAuth(command: Command): Record<string, unknown> {
  const options = command.opts();
  const isEtcds = (attribute: string): boolean => variableOf(command, attribute)?.startsWith("ETCD_") === true;
  const isOff =
    options.clientCertAuth === undefined
      ? isEtcds("trustedCaFile")
      : !options.clientCertAuth && isEtcds("clientCertAuth");
  return isOff ? { ...options, clientCertAuth: undefined, commonNameAuth: options.commonNameAuth ?? false } : options;
}

/**
 * The flags of etcd 3.4 to 3.7 that quorate lacks, and that choose data, members, addresses or protections. Each has the values
 * that are etcd's default or ask for nothing else than quorate does, and the nearest setting. etcd's other flags tune its internals.
 */
const ETCD_ONLY: readonly (readonly [names: RegExp, harmless: RegExp, advice?: string])[] = [
  [/^CONFIG_FILE$/, NEVER, "pass its settings as flags or variables"],
  [/^WAL_DIR$/, NEVER, "the WAL is always in the data directory"],
  [/^FORCE_NEW_CLUSTER$/, FALSE, "see docs/operations/deployment.md#recover-from-quorum-loss"],
  [/^INITIAL_CLUSTER_STATE$/, /^(new|existing)$/, 'it can be "new" or "existing"'],
  [/^DISCOVERY_(SRV|SRV_NAME|TOKEN|ENDPOINTS)$/, NEVER, "use --initial-cluster, or --autopilot with --discovery"],
  [/^LISTEN_(METRICS|CLIENT_HTTP)_URLS$/, NEVER, "the client port serves /metrics, /health and the JSON API"],
  [/^(CORS|HOST_WHITELIST)$/, /^\*$/, "use --allowed-origins"],
  [/^AUTH_TOKEN$/, /^simple$/, "use --jwt-key-file and --auth-token-ttl"],
  [/^(PEER_)?CA_FILE$/, NEVER, "use --trusted-ca-file"],
  [/^(PEER_)?CLIENT_(CERT|KEY)_FILE$/, NEVER, "a member connects with --peer-cert-file"],
  [/^(CLIENT|PEER)_(CRL_FILE|CERT_ALLOWED_(CN|HOSTNAME))$/, NEVER, "only the CA decides who may connect"],
  [/^CIPHER_SUITES$/, NEVER, "Node.js has options for that"],
  [/^TLS_MAX_VERSION$/, /^TLS1\.3$/, "Node.js has options for that"],
  [/^TLS_MIN_VERSION$/, /^TLS1\.2$/, "Node.js has options for that"],
  [/^BCRYPT_COST$/, /^([0-9]|10)$/],
  [/^ENABLE_GRPC_GATEWAY$/, TRUE, "--etcd-api=false turns off both of etcd's APIs"],
  [/^STRICT_RECONFIG_CHECK$/, TRUE],
  [/^EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL$/, /^(0s?|10m(0s)?)$/, "use --watch-progress-notify-interval"],
  [/^LOG_OUTPUTS?$/, /^((default|stderr|stdout)(,|$))+$/, "a member logs to stderr"],
  [/^PROXY$/, /^off$/],
  [/^(ENABLE_V2|(EXPERIMENTAL_)?ENABLE_DISTRIBUTED_TRACING)$/, FALSE],
  [/^EXPERIMENTAL_ENABLE_V2V3$/, NEVER],
];

/** For `quorate server`. Variables that are no flag of etcd pass, such as those that Kubernetes sets for a Service "etcd". */
export function checkEtcdEnv(): void {
  const refused = Object.entries(process.env).flatMap(([name, value = ""]) => {
    const row = name.startsWith("ETCD_") ? ETCD_ONLY.find(([names]) => names.test(name.slice(5))) : undefined;
    if (row === undefined || row[1].test(value)) return [];
    return row[2] === undefined ? name : `${name} (${row[2]})`;
  });
  if (refused.length > 0)
    fail("badArguments", `quorate cannot do what these variables ask. Unset them: ${refused.join(", ")}`);
}

/** The variables that belong to no global flag, and that quorate reads or can safely ignore. */
const OTHER_ETCDCTL_ENV = /^ETCDCTL_(WATCH_KEY|WATCH_RANGE_END|API|DEBUG|INSECURE_DISCOVERY)$/;

/** For client commands. `program` has the global flags. */
export function checkEtcdctlEnv(program: Command): void {
  const read = program.options.map((option) => `ETCDCTL_${constantCase(option.name())}`);
  for (const [name, value] of Object.entries(process.env)) {
    if (!name.startsWith("ETCDCTL_") || value === "" || read.includes(name) || OTHER_ETCDCTL_ENV.test(name)) continue;
    // quorate has no DNS discovery. If it ignored this variable, a command could write to the wrong cluster.
    if (/^ETCDCTL_DISCOVERY_SRV(_NAME)?$/.test(name)) {
      fail("badArguments", `${name} is set, but the members must be given with --endpoints; unset it`);
    }
    process.stderr.write(`warning: ${name} is set, but quorate does not read it\n`);
  }
}

/** Reads a boolean as Go does. Undefined for any other text. */
export function booleanOf(text: string): boolean | undefined {
  return TRUE.test(text) || (FALSE.test(text) ? false : undefined);
}
