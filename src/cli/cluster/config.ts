/**
 * The configuration file `cluster.config.json`: its type, its schema, and how it is merged with flags, environment
 * variables and defaults.
 */
import { basename, dirname, isAbsolute, join, resolve } from "node:path";
import * as v from "valibot";
import { bareMessageOf, StoreError } from "../../base/errors.ts";
import type { MemberTls } from "../../embed/tls.ts";
import { quoted, runnableAnywhere } from "../../platform/node/own-command.ts";
import { checkPath } from "../../platform/node/stray-characters.ts";
import { UI_MODES } from "../../protocol/request-table.ts";
import { DEFAULT_CLUSTER_TOKEN, type StaticMember } from "../../raft-host/options.ts";
import { AUTO_COMPACTION_MODES, parseRetention } from "../../server/background/compactor.ts";
import { DEFAULTS } from "../../server/options.ts";
import { formatAddress, isUnspecified, parseAddress, parseReachableAddress } from "../../transport/address.ts";
import { readFile, replaceFile } from "../files.ts";
import {
  type ClusterOverrides,
  type ClusterSettings,
  LOG_LEVELS,
  type LogLevel,
  MINIMUMS,
  NUMERIC_SETTINGS,
  TLS_FILES,
  TLS_FLAGS,
} from "./settings.ts";

/** A member's name is also the name of its directory, so it must not contain path components. */
const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
const WS_URL = /^(?:ws|http)s?:\/\/(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9.-]+):[0-9]{1,5}$/;

/** Builds a schema for each setting in a table of settings.ts. */
function schemasOf<K extends string, T>(
  table: Readonly<Record<K, string>>,
  schemaOf: (what: string, name: K) => T,
): Record<K, T> {
  const entries = Object.entries<string>(table).map(([name, what]) => [name, schemaOf(what, name as K)]);
  return Object.fromEntries(entries) as Record<K, T>;
}
const text = v.string("must be a string");
const count = (what: string, name: string) => {
  const least = MINIMUMS[name] ?? 1;
  return v.optional(
    v.pipe(
      v.number(`must be a number (${what})`),
      v.integer(`must be an integer (${what})`),
      v.minValue(least, `must be at least ${least} (${what})`),
      v.description(what),
    ),
  );
};
const optionalBoolean = (what: string) => v.optional(v.pipe(v.boolean("must be true or false"), v.description(what)));
/** An advertise URL may have a path, because it may point to a proxy. */
const ADVERTISE_URL = /^(?:ws|http)s?:\/\/[^/?#@\s]+(\/[^?#\s]*)?$/;
const url = (what: string) => v.pipe(text, v.regex(WS_URL, "must look like ws://127.0.0.1:7400"), v.description(what));
const advertiseUrl = (what: string) =>
  v.optional(v.pipe(text, v.regex(ADVERTISE_URL, "must look like ws://n1.example:7400"), v.description(what)));
const nonEmptyString = (what: string) => v.optional(v.pipe(text, v.nonEmpty("must not be empty"), v.description(what)));
const oneOf = <const W extends readonly string[]>(words: W, what: string) =>
  v.optional(v.pipe(v.picklist(words, `must be one of ${words.join(", ")}`), v.description(what)));

const MemberSchema = v.strictObject({
  name: v.pipe(
    text,
    v.regex(NAME, "must be 1 to 64 letters, digits, dots, dashes or underscores"),
    v.description("Unique in the cluster. The member's id is computed from it."),
  ),
  clientUrl: url("Where this member listens for clients."),
  peerUrl: url("Where this member listens for the other members."),
  advertiseClientUrl: advertiseUrl("Where clients reach this member, if not at clientUrl."),
  advertisePeerUrl: advertiseUrl("Where the other members reach this member, if not at peerUrl."),
  dir: nonEmptyString("This member's data directory. Default: <dir>/<name>."),
});

/** The paths are the same on every host, and each host has its own files there. */
const TlsSchema = v.strictObject({
  ...schemasOf(TLS_FILES, nonEmptyString),
  ...schemasOf(TLS_FLAGS, optionalBoolean),
});

export interface MemberConfig {
  readonly name: string;
  readonly clientUrl: string;
  readonly peerUrl: string;
  readonly advertiseClientUrl?: string | undefined;
  readonly advertisePeerUrl?: string | undefined;
  readonly dir?: string | undefined;
}

/** The content of `cluster.config.json`. The compiler checks this type against the schema below. */
export interface ClusterConfig extends ClusterSettings {
  readonly $schema?: string | undefined;
  readonly members: readonly MemberConfig[];
}

export const ClusterConfigSchema: v.GenericSchema<unknown, ClusterConfig> = v.pipe(
  v.strictObject({
    $schema: v.optional(v.pipe(text, v.description("Where editors find this schema."))),
    clusterToken: nonEmptyString(
      'The cluster token. The ids of the cluster and of its members are computed from it, so each cluster needs its own. Default: "quorate-cluster".',
    ),
    dir: nonEmptyString('Data directory; each member uses a subdirectory. Default: "quorate-data".'),
    members: v.pipe(
      v.array(MemberSchema, "must be a list of members"),
      v.minLength(1, "must name at least one member"),
      v.description("Every member of the cluster. All members start with the same list."),
    ),
    secretFile: nonEmptyString(
      "File that holds the cluster secret; members without certificates need it to listen for peers on non-loopback addresses.",
    ),
    jwtKeyFile: nonEmptyString(
      "File with public keys (PEM) or a secret, for JSON Web Tokens that an external issuer has signed.",
    ),
    jwtAudience: nonEmptyString("The aud claim that JSON Web Tokens must have. Default: it is not checked."),
    jwtIssuer: nonEmptyString("The iss claim that JSON Web Tokens must have. Default: it is not checked."),
    tls: v.optional(v.pipe(TlsSchema, v.description("TLS certificates for wss:// and https:// URLs, as PEM files."))),
    insecure: optionalBoolean(
      "Allows clients on other machines without certificates. Anyone who can reach a client port has full read and write access. Default: false.",
    ),
    allowedOrigins: v.optional(
      v.pipe(
        v.array(text, "must be a list of origins"),
        v.description("Origins from which browsers may connect (CORS). Default: none."),
      ),
    ),
    logLevel: oneOf(LOG_LEVELS, 'Default: "warn".'),
    ui: oneOf(UI_MODES, 'What the web UI at /ui/ may do. Default: "edit" on loopback addresses, else "read".'),
    etcdApi: optionalBoolean("Whether members serve etcd's gRPC and JSON API. Default: true."),
    autoCompactionMode: oneOf(
      AUTO_COMPACTION_MODES,
      'Whether auto-compaction keeps history by time or by number of revisions. Default: "periodic".',
    ),
    autoCompactionRetention: v.optional(
      v.pipe(
        v.union([v.string(), v.number()], "must be a number or a string"),
        v.description(
          'How much history to keep: hours, or a period such as "10m". In mode "revision": a number of revisions. 0: compact on request only. Default: 1 hour, or less if room is short.',
        ),
      ),
    ),
    ...schemasOf(NUMERIC_SETTINGS, count),
  }),
  v.title("quorate cluster configuration"),
);

/** The file in the cluster's directory from which its members read their settings. */
export const RUN_CONFIG = "cluster.config.json";
const DEFAULT_DIR = "quorate-data";
export const DEFAULT_BASE_PORT = 7400;
const DEFAULT_NODES = 3;

/** The settings after merging. All paths are absolute. */
export interface ResolvedCluster {
  readonly clusterToken: string;
  readonly dir: string;
  readonly members: readonly (MemberConfig & { readonly dir: string })[];
  readonly secretFile: string | undefined;
  readonly jwtKeyFile: string | undefined;
  readonly jwtAudience: string | undefined;
  readonly jwtIssuer: string | undefined;
  readonly tls: MemberTls | undefined;
  readonly insecure: boolean;
  readonly allowedOrigins: readonly string[] | undefined;
  readonly logLevel: LogLevel;
  /** Member options, without defaults applied. */
  readonly options: Pick<ClusterSettings, MemberSetting>;
}

type MemberSetting =
  keyof typeof NUMERIC_SETTINGS | "ui" | "etcdApi" | "autoCompactionMode" | "autoCompactionRetention";
const MEMBER_SETTINGS = [
  ...Object.keys(NUMERIC_SETTINGS),
  "ui",
  "etcdApi",
  "autoCompactionMode",
  "autoCompactionRetention",
] as MemberSetting[];

function throwBadConfig(file: string, what: string): never {
  throw new StoreError("BAD_CONFIG", { message: `${file}: ${what}` });
}

/** The path of the invalid field as a user would write it, such as `members[1].peerUrl`. */
function fieldName(issue: v.BaseIssue<unknown>): string {
  let name = "";
  for (const item of issue.path ?? []) {
    name += typeof item.key === "number" ? `[${item.key}]` : name === "" ? String(item.key) : `.${String(item.key)}`;
  }
  return name;
}

/** Throws `BAD_CONFIG`, naming the first invalid field. `file` is used in the error message. */
export function parseClusterConfig(input: unknown, file: string): ClusterConfig {
  const parsed = v.safeParse(ClusterConfigSchema, input, { abortEarly: true });
  if (!parsed.success) {
    const issue = parsed.issues[0];
    const field = fieldName(issue);
    if (field === "") return throwBadConfig(file, "must be a JSON object");
    if (issue.type === "strict_object") {
      if (issue.expected === "never") return throwBadConfig(file, `unknown field "${field}"`);
      return throwBadConfig(
        file,
        issue.received === "undefined" ? `field "${field}" is missing` : `field "${field}" must be an object`,
      );
    }
    return throwBadConfig(file, `field "${field}" ${issue.message}`);
  }
  checkCrossFieldRules(parsed.output, file);
  return parsed.output;
}

/** Validates the rules that span several fields. */
function checkCrossFieldRules(config: ClusterConfig, file: string): void {
  const seen = new Map<string, string>();
  checkPath(`the field "dir" of ${file}`, config.dir);
  for (const [i, member] of config.members.entries()) {
    checkPath(`the field "members[${i}].dir" of ${file}`, member.dir);
    for (const field of ["name", "clientUrl", "peerUrl"] as const) {
      const where = `members[${i}].${field}`;
      const key = `${field === "name" ? "name" : "url"} ${member[field]}`;
      const first = seen.get(key);
      if (first !== undefined) throwBadConfig(file, `field "${where}" repeats "${first}" (${member[field]})`);
      seen.set(key, where);
      if (field !== "name") checkPort(member[field], where, file);
    }
  }
  for (const [i, { advertiseClientUrl, advertisePeerUrl, peerUrl }] of config.members.entries()) {
    if (advertiseClientUrl !== undefined)
      checkAdvertiseUrl(advertiseClientUrl, `members[${i}].advertiseClientUrl`, file);
    if (advertisePeerUrl !== undefined) checkAdvertiseUrl(advertisePeerUrl, `members[${i}].advertisePeerUrl`, file);
    else if (config.members.length > 1 && isUnspecified(parseAddress(peerUrl).host)) {
      throwBadConfig(
        file,
        `field "members[${i}].advertisePeerUrl" is missing: ${peerUrl} is not an address that peers can reach`,
      );
    }
  }
  checkTimeouts(config, file);
}

function checkPort(text: string, where: string, file: string): void {
  const port = Number(text.slice(text.lastIndexOf(":") + 1));
  if (port < 1 || port > 65_535) throwBadConfig(file, `field "${where}" has no valid port (1 to 65535): ${text}`);
}

function checkAdvertiseUrl(url: string, where: string, file: string): void {
  try {
    parseReachableAddress(url);
  } catch (error) {
    throwBadConfig(file, `field "${where}": ${bareMessageOf(error)}`);
  }
}

function checkTimeouts({ heartbeatIntervalMs, electionTimeoutMs }: ClusterSettings, file: string): void {
  const heartbeat = heartbeatIntervalMs ?? DEFAULTS.heartbeatIntervalMs;
  const election = electionTimeoutMs ?? DEFAULTS.electionTimeoutMs;
  if (heartbeat < DEFAULTS.tickMs) {
    throwBadConfig(file, `field "heartbeatIntervalMs" (${heartbeat}) must be at least ${DEFAULTS.tickMs}`);
  }
  if (election < 5 * heartbeat)
    throwBadConfig(
      file,
      `field "electionTimeoutMs" (${election}) must be at least 5 times "heartbeatIntervalMs" (${heartbeat})`,
    );
}

function checkAutoCompaction({ autoCompactionMode, autoCompactionRetention }: ClusterSettings, file: string): void {
  try {
    parseRetention(autoCompactionMode ?? DEFAULTS.autoCompactionMode, autoCompactionRetention);
  } catch (error) {
    if (StoreError.is(error)) throwBadConfig(file, bareMessageOf(error));
    throw error;
  }
}

export function readClusterConfig(file: string): ClusterConfig {
  const text = readFile(file);
  let json: unknown;
  try {
    json = JSON.parse(text);
  } catch (error) {
    return throwBadConfig(basename(file), `not valid JSON: ${(error as Error).message.split("\n")[0]}`);
  }
  return parseClusterConfig(json, basename(file));
}

/** Member i (from 1) listens for clients on port base + 2(i-1), and for peers on the next one. */
export function memberUrls(
  basePort: number,
  index: number,
  secure = false,
): { readonly clientUrl: string; readonly peerUrl: string } {
  const port = basePort + 2 * (index - 1);
  const [clientUrl, peerUrl] = [port, port + 1].map((each) => formatAddress("127.0.0.1", each, secure));
  return { clientUrl: clientUrl!, peerUrl: peerUrl! };
}

/** The members with their advertise URLs. */
export function advertisedMembers(members: readonly MemberConfig[]): readonly StaticMember[] {
  return members.map(({ name, clientUrl, peerUrl, advertiseClientUrl, advertisePeerUrl }) => ({
    name,
    peerUrl: advertisePeerUrl ?? peerUrl,
    clientUrl: advertiseClientUrl ?? clientUrl,
  }));
}

/** Precedence: flag, then file, then defaults. */
export function memberNames(file: ClusterConfig | undefined, nodes: number | undefined): readonly string[] {
  const named = file?.members.map((member) => member.name) ?? [];
  const length = nodes ?? (named.length > 0 ? named.length : DEFAULT_NODES);
  return Array.from({ length }, (_, i) => named[i] ?? `n${i + 1}`);
}

/** Precedence: flags and environment variables, then file, then defaults. */
export function resolveCluster(overrides: ClusterOverrides, file: ClusterConfig | undefined): ResolvedCluster {
  // Relative paths in the file are resolved against the file's directory, and those in flags against the working
  // directory.
  const base = overrides.config === undefined ? process.cwd() : dirname(resolve(overrides.config));
  const fromFile = (p: string | undefined) => (p === undefined ? undefined : isAbsolute(p) ? p : resolve(base, p));
  const fromFlag = (p: string | undefined) => (p === undefined ? undefined : resolve(p));

  const dir = fromFlag(overrides.dir) ?? fromFile(file?.dir) ?? resolve(DEFAULT_DIR);
  const laidOut = overrides.nodes !== undefined || overrides.basePort !== undefined || file === undefined;
  const names = memberNames(file, overrides.nodes);
  const tls = mergeTls(overrides.tls, fromFlag, file?.tls, fromFile);
  const members = names.map((name, i) => {
    const given = file?.members[i];
    const addresses =
      laidOut || given === undefined
        ? memberUrls(overrides.basePort ?? DEFAULT_BASE_PORT, i + 1, tls?.certFile !== undefined)
        : given;
    // A directory given on the command line moves the whole cluster, even if the file names directories for single
    // members.
    const own = overrides.dir === undefined ? fromFile(given?.dir) : undefined;
    return { ...addresses, name, dir: own ?? join(dir, name) };
  });

  const given = MEMBER_SETTINGS.map((name) => [name, overrides[name] ?? file?.[name]] as const);
  const options: ClusterSettings = Object.fromEntries(given.filter(([, value]) => value !== undefined));
  const where = overrides.config === undefined ? "settings" : basename(overrides.config);
  checkTimeouts(options, where);
  checkAutoCompaction(options, where);

  return {
    clusterToken: overrides.clusterToken ?? file?.clusterToken ?? DEFAULT_CLUSTER_TOKEN,
    dir,
    members,
    secretFile: fromFlag(overrides.secretFile) ?? fromFile(file?.secretFile),
    jwtKeyFile: fromFlag(overrides.jwtKeyFile) ?? fromFile(file?.jwtKeyFile),
    jwtAudience: overrides.jwtAudience ?? file?.jwtAudience,
    jwtIssuer: overrides.jwtIssuer ?? file?.jwtIssuer,
    tls,
    insecure: overrides.insecure ?? file?.insecure ?? false,
    allowedOrigins: overrides.allowedOrigins ?? file?.allowedOrigins,
    logLevel: overrides.logLevel ?? file?.logLevel ?? "warn",
    options,
  };
}

type Resolve = (path: string | undefined) => string | undefined;

/** Flags override the file. Paths become absolute. */
function mergeTls(
  flags: MemberTls = {},
  fromFlag: Resolve,
  file: MemberTls = {},
  fromFile: Resolve,
): MemberTls | undefined {
  const merged: Record<string, string | boolean> = {};
  for (const name of Object.keys(TlsSchema.entries) as (keyof MemberTls)[]) {
    const [given, listed] = [flags[name], file[name]];
    const value =
      typeof (given ?? listed) === "boolean"
        ? (given ?? listed)
        : (fromFlag(given as string) ?? fromFile(listed as string));
    if (value !== undefined) merged[name] = value;
  }
  return Object.keys(merged).length === 0 ? undefined : merged;
}

export function toClusterConfig({ options, ...shared }: ResolvedCluster): ClusterConfig {
  return { ...shared, insecure: shared.insecure || undefined, ...options };
}

/** The command that starts one member of the file, from any working directory. */
export function startCommand(name: string, file: string): string {
  return runnableAnywhere(`quorate server --name ${quoted(name)} --config ${quoted(resolve(file))}`);
}

/**
 * Writes the settings into the cluster's directory. `quorate server --name n1 --config <this file>` starts a single
 * member by hand.
 */
export function writeRunConfig(cluster: ResolvedCluster): string {
  const file = join(cluster.dir, RUN_CONFIG);
  replaceFile(file, `${JSON.stringify(toClusterConfig(cluster), null, 2)}\n`, 0o600);
  return file;
}

/**
 * The cluster secret. A file's comes without the trailing newline that editors add. The variable's comes unchanged, as
 * an application passes it to `Node.open`. It has no flag, because other users can see a command line.
 */
export function secretOf(file: string | undefined): string | undefined {
  if (file === undefined) return process.env.QUORATE_SECRET;
  const text = readFile(file, `the secret file ${file}`).trim();
  if (text === "") throw new StoreError("BAD_CONFIG", { message: `the secret file ${file} is empty` });
  return text;
}
