/**
 * Formats responses as etcdctl does (etcd-semantics 14.2 and 14.3). Scripts parse this output, so the tests compare
 * every byte.
 */

import Table from "cli-table3";
import { EMPTY, equalBytes } from "../../base/bytes.ts";
import type { StoreError } from "../../base/errors.ts";
import { alarmText, formatId, type LeaseId, type MemberId } from "../../base/ids.ts";
import type { HashKvResponse, StatusResponse } from "../../client/client.ts";
import type { WatchEvent, WatchResponse } from "../../client/watch.ts";
import type { LockQueueEntry, LockStatus } from "../../concurrency/locks/status.ts";
import type { BackupInfo } from "../../embed/snapshot.ts";
import { autopilotOf } from "../../health/autopilot.ts";
import { describeBackups } from "../../health/backup.ts";
import type { HealthIssue } from "../../health/checks.ts";
import type { MemberStats, Sample } from "../../health/stats.ts";
import { keyValue, memberInfo } from "../../protocol/common-messages.ts";
import type { KeyValue, Member, ResponseHeader } from "../../protocol/key-value.ts";
import type { Permission, PermissionType } from "../../protocol/permission.ts";
import { FOLDER_COUNT_MAX, prefixEnd } from "../../protocol/range.ts";
import type { ChildEntry, MembersResult, Response } from "../../protocol/responses.ts";
import type { SnapshotSummary } from "../../storage/snapshot-file.ts";
import { fail } from "../exit.ts";
import { autopilotText, backupText } from "./autopilot-text.ts";
import type { Format } from "./formats.ts";
import { fieldJson, goJson, headerJson, type Json, omitEmpty, responseJson } from "./go-json.ts";
import { quote, quoteText } from "./go-quote.ts";

export interface OutputOptions {
  readonly format: Format;
  readonly hex: boolean;
}

/** Details that the output shows but the response does not contain. */
export interface OutputDetails {
  readonly countOnly?: boolean;
  readonly valueOnly?: boolean;
  readonly revision?: number;
  /** The subcommand of `member`. */
  readonly verb?: "list" | "add" | "replace" | "remove" | "promote" | "update";
  /** The name of a member, a user or a role. */
  readonly name?: string;
  readonly id?: MemberId;
  readonly lease?: LeaseId;
  /** True for `lease timetolive --keys`. */
  readonly keys?: boolean;
  /** The confirmation message after a change to users or roles. */
  readonly done?: string;
}

export type ResponseOptions = OutputOptions & OutputDetails;

export interface EndpointResponse<T> {
  readonly endpoint: string;
  readonly response: T;
}

export interface EndpointHealth {
  readonly endpoint: string;
  readonly health: boolean;
  readonly tookMs: number;
  readonly error?: string;
  /** The original error, if its message says more than `error`. */
  readonly cause?: StoreError;
  /** The name of the member, if only its peers could reach it. */
  readonly relayedName?: string;
}

export function formatResponse(response: Response, options: ResponseOptions): string | Uint8Array {
  const { result } = response;
  const simple = (): Uint8Array => bytesOf(linesOf(response, options), options.hex);
  // etcdctl prints the same text in every format.
  if (result.kind === "compact") return simple();
  return formatted(options, {
    simple,
    json: () => shownJson(response, options.hex),
    ...(result.kind === "members" &&
      options.verb === "list" && { table: () => [MEMBER_HEAD, ...result.members.map(memberRow)] }),
  });
}

/** For leases, etcdctl inlines the header's fields, and some fields have other names. */
function shownJson(response: Response, hex: boolean): Json {
  const { header, result } = response;
  switch (result.kind) {
    case "members": {
      const { member } = result;
      const added = member === undefined ? undefined : fieldJson(memberInfo, member, hex);
      const { header, members } = responseJson(response, hex);
      return { header, member: added, members };
    }
    case "leaseGrant":
      return { ...headerJson(header), ID: result.id, TTL: result.ttl, Error: "" };
    case "leaseKeepAlive":
      return { ...headerJson(header), ID: result.id, TTL: result.ttl };
    case "leaseTimeToLive": {
      const { id, ttl, grantedTtl, keys } = result;
      // Go prints an absent list as null.
      return {
        ...headerJson(header),
        id,
        ttl,
        "granted-ttl": grantedTtl,
        keys: omitEmpty(keys.map((key) => key.toBase64())) ?? null,
      };
    }
    case "leaseList":
      return { ...headerJson(header), leases: result.leases.map((id) => ({ id })) };
    default:
      return responseJson(response);
  }
}

/** In the simple format, a batch without events prints nothing. */
export function formatWatch({ header, events }: WatchResponse, options: OutputOptions): string | Uint8Array {
  return formatted(options, {
    simple: () => bytesOf(events.flatMap(eventLines), options.hex),
    // Go's field names. Go also prints the empty fields of this object (etcd-semantics 14.3).
    json: () => ({
      Header: headerJson(header),
      Events: events.map(({ type, kv, prevKv }) => ({
        type: type === "delete" ? 1 : undefined,
        kv: fieldJson(keyValue, kv),
        prev_kv: prevKv === undefined ? undefined : fieldJson(keyValue, prevKv),
      })),
      CompactRevision: 0,
      Canceled: false,
      Created: false,
      CancelReason: "",
    }),
  });
}

type Row = readonly (string | number | boolean)[];

/** One response in each format that it supports. */
interface Formatters<T> {
  readonly json: () => Json;
  /** The rows of the table. The first one is the heading. */
  readonly table?: () => readonly [head: readonly string[], ...rows: readonly Row[]];
  /** Default: the rows of the table. */
  readonly simple?: () => T;
}

function formatted<T = string>({ format }: OutputOptions, formatters: Formatters<T>): T | string {
  if (format === "json") return `${goJson(formatters.json())}\n`;
  if (format === "simple" && formatters.simple !== undefined) return formatters.simple();
  if (formatters.table === undefined) return fail("badFeature", `${format} not supported as output format`);
  const [head, ...rows] = formatters.table();
  return format === "table" ? table(head, rows) : rows.map((row) => `${row.join(", ")}\n`).join("");
}

type Line = string | Uint8Array;

/** Without `hex`, keys and values are printed as they are. */
function bytesOf(lines: readonly Line[], hex: boolean): Uint8Array {
  return Buffer.concat(
    lines.flatMap((line) => [
      typeof line !== "string" && !hex ? line : Buffer.from(typeof line === "string" ? line : escapedHex(line)),
      NEWLINE,
    ]),
  );
}

function linesOf({ header, result }: Response, options: ResponseOptions): readonly Line[] {
  const pairs = (kvs: readonly KeyValue[]): readonly Line[] =>
    kvs.flatMap(({ key, value }) => (options.valueOnly === true ? [value] : [key, value]));
  switch (result.kind) {
    case "range":
      return options.countOnly === true ? [String(result.count)] : pairs(result.kvs);
    case "put":
      return ["OK", ...pairs(result.prevKv === undefined ? [] : [result.prevKv])];
    case "deleteRange":
      return [String(result.deleted), ...pairs(result.prevKvs)];
    case "txn": {
      const nested = result.results.flatMap((each) => ["", ...linesOf({ header, result: each }, options)]);
      return [result.succeeded ? "SUCCESS" : "FAILURE", ...nested];
    }
    case "compact":
      return [`compacted revision ${options.revision}`];
    case "leaseGrant":
      return [`lease ${leaseText(result.id)} granted with TTL(${result.ttl}s)`];
    case "leaseRevoke":
      return [`lease ${leaseText(options.lease!)} revoked`];
    case "leaseKeepAlive":
      return [`lease ${leaseText(result.id)} keepalived with TTL(${result.ttl})`];
    case "leaseTimeToLive": {
      const { ttl, grantedTtl, keys } = result;
      if (grantedTtl === 0) return [`lease ${leaseText(result.id)} already expired`];
      const attached = options.keys === true ? `, attached keys([${keys.map(plainText).join(" ")}])` : "";
      return [`lease ${leaseText(result.id)} granted with TTL(${grantedTtl}s), remaining(${ttl}s)${attached}`];
    }
    case "leaseList":
      return [`found ${result.leases.length} leases`, ...result.leases.map(leaseText)];
    case "alarm":
      return result.alarms.map(alarmText);
    case "members":
      return memberLines(header, result, options);
    case "users":
      return [options.done ?? ""];
    case "authStatus":
      return [`Authentication Status: ${result.enabled}`, `AuthRevision: ${result.authRevision}`];
    case "userGet":
      return [`User: ${options.name}`, ["Roles:", ...result.roles].join(" ")];
    case "userList":
      return result.users;
    case "roleList":
      return result.roles;
    case "roleGet": {
      const allBut = (other: PermissionType): string[] =>
        result.permissions.filter(({ type }) => type !== other).map((one) => `\t${rangeText(one)}`);
      return [`Role ${options.name}`, "KV Read:", ...allBut("write"), "KV Write:", ...allBut("read")];
    }
    // Commands such as `move-leader` print their own message.
    default:
      return [];
  }
}

const leaseText = (id: LeaseId): string => formatId(id).padStart(16, "0");
const plainText = (bytes: Uint8Array): string => Buffer.from(bytes).toString("utf8");

function eventLines({ type, kv, prevKv }: WatchEvent): Line[] {
  const previous = prevKv === undefined ? [] : [prevKv.key, prevKv.value];
  return [type === "put" ? "PUT" : "DELETE", ...previous, kv.key, kv.value];
}

const NEWLINE = Buffer.from("\n");

/** `\x61\x62` */
function escapedHex(bytes: Uint8Array): string {
  let text = "";
  for (const byte of bytes) text += `\\x${byte.toString(16).padStart(2, "0")}`;
  return text;
}

/** `a`, `[a, c)`, `[a/, a0) (prefix a/)` or `[x, <open ended>`. */
function rangeText({ key, rangeEnd = EMPTY }: Pick<Permission, "key" | "rangeEnd">): string {
  const [from, to] = [plainText(key), plainText(rangeEnd)];
  if (to === "") return from;
  const range = to === "\0" ? `[${from}, <open ended>` : `[${from}, ${to})`;
  return key.length > 0 && equalBytes(prefixEnd(key), rangeEnd) ? `${range} (prefix ${from})` : range;
}

const MEMBER_HEAD = ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"];

function memberRow(member: Member): Row {
  return [
    formatId(member.id),
    member.name === "" ? "unstarted" : "started",
    member.name,
    member.peerUrls.join(","),
    member.clientUrls.join(","),
    member.isLearner,
  ];
}

function memberLines(
  { clusterId }: ResponseHeader,
  { member, members }: MembersResult,
  { verb = "list", name = "", id = member?.id }: ResponseOptions,
): readonly string[] {
  if (verb === "list") return members.map((each) => memberRow(each).join(", "));
  const wide = (id: bigint): string => formatId(id).padStart(16, " ");
  const added = `added ${member?.isLearner === true ? "as learner " : ""}to`;
  const done = { add: added, replace: added, remove: "removed from", update: "updated in", promote: "promoted in" };
  const line = `Member ${wide(id ?? 0n)} ${done[verb]} cluster ${wide(clusterId)}`;
  // A member that replaces another one has the same settings.
  if (verb !== "add") return [line];
  const initial = members.flatMap((each) => each.peerUrls.map((url) => `${each.id === id ? name : each.name}=${url}`));
  return [
    ...[line, "", `ETCD_NAME=${quoteText(name)}`, `ETCD_INITIAL_CLUSTER=${quoteText(initial.join(","))}`],
    `ETCD_INITIAL_ADVERTISE_PEER_URLS=${quoteText(member?.peerUrls.join(",") ?? "")}`,
    'ETCD_INITIAL_CLUSTER_STATE="existing"',
  ];
}

const STATUS_HEAD = [
  ...["endpoint", "ID", "version", "storage version", "db size", "in use", "percentage not in use", "quota"],
  ...["is leader", "is learner", "raft term", "raft index", "raft applied index", "errors"],
  ...["downgrade target version", "downgrade enabled"],
];

function statusRow({ endpoint, response }: EndpointResponse<StatusResponse>): Row {
  return [
    endpoint,
    formatId(response.header.memberId),
    response.version,
    "", // Quorate has no separate storage version.
    humanBytes(response.dbSize),
    humanBytes(response.dbSizeInUse),
    `${100 - Math.floor((response.dbSizeInUse * 100) / Math.max(1, response.dbSize))}%`,
    humanBytes(response.dbSizeQuota),
    response.leader === response.header.memberId,
    response.isLearner,
    response.raftTerm,
    response.raftIndex,
    response.raftAppliedIndex,
    response.errors.join(", "),
    "",
    "false",
  ];
}

export function formatStatuses(rows: readonly EndpointResponse<StatusResponse>[], options: OutputOptions): string {
  return formatted(options, {
    table: () => [STATUS_HEAD, ...rows.map(statusRow)],
    json: () =>
      rows.map(({ endpoint, response }) => ({
        Endpoint: endpoint,
        Status: { ...responseJson({ header: response.header, result: response }), downgradeInfo: {} },
      })),
  });
}

export function formatHashes(rows: readonly EndpointResponse<HashKvResponse>[], options: OutputOptions): string {
  return formatted(options, {
    table: () => [
      ["endpoint", "hash", "hash_revision"],
      ...rows.map(({ endpoint, response }) => [endpoint, response.hash, response.hashRevision]),
    ],
    json: () =>
      rows.map(({ endpoint, response }) => ({
        Endpoint: endpoint,
        HashKV: responseJson({ header: response.header, result: response }),
      })),
  });
}

export function formatHealth(rows: readonly EndpointHealth[], options: OutputOptions): string {
  return formatted(options, {
    table: () => [
      ["endpoint", "health", "took", "error"],
      ...rows.map((row) => [row.endpoint, row.health, goDuration(row.tookMs), row.error ?? ""]),
    ],
    json: () =>
      rows.map(({ endpoint, health, tookMs, error = "" }) => ({
        endpoint,
        health,
        took: goDuration(tookMs),
        error: omitEmpty(error),
      })),
  });
}

export function formatLockStatus({ holders, waiters, freePermits }: LockStatus, options: OutputOptions): string {
  const modeOf = (permits: number | undefined): string =>
    permits === undefined ? "exclusive" : permits === Infinity ? "read" : `semaphore ${permits}`;
  const lineOf = (role: string, { kv, pid, host, fencingToken, permits, weight = 1 }: LockQueueEntry): string => {
    const who = host === undefined ? quote(kv.value) : quoteText(`${pid}@${host}`);
    const token = fencingToken === undefined ? "" : `, token ${fencingToken}`;
    return `${role}: ${who}, ${modeOf(permits)}${weight > 1 ? `, weight ${weight}` : ""}${token}, lease ${formatId(kv.lease)}\n`;
  };
  const jsonOf = ({ kv, pid, host, fencingToken, permits, weight }: LockQueueEntry): Json => {
    return { mode: modeOf(permits), weight, pid, host, fencingToken, lease: formatId(kv.lease), value: kv.text() };
  };
  // Readers have no limit, and an exclusive lock has no permits.
  const free = Number.isFinite(holders[0]?.permits) ? freePermits : undefined;
  return formatted(options, {
    simple: () =>
      [
        ...(holders.length === 0 ? ["no holder\n"] : holders.map((entry) => lineOf("holder", entry))),
        ...waiters.map((entry) => lineOf("waiter", entry)),
        free === undefined ? "" : `free permits: ${free}\n`,
      ].join(""),
    json: () => ({ holders: holders.map(jsonOf), waiters: waiters.map(jsonOf), freePermits: free }),
  });
}

// --- health ---

export function formatHealthIssues(
  found: readonly HealthIssue[],
  members: readonly MemberStats[],
  options: OutputOptions,
): string {
  const autopilot = autopilotOf(members);
  return formatted(options, {
    simple: () =>
      (found.length === 0 ? `no health issues: ${summary(members)}\n` : healthIssueLines(found)) +
      backupText(members) +
      autopilotText(members),
    json: () => ({
      healthy: found.length === 0,
      issues: found.map(({ id, severity, member, text, action, command, on }) => ({
        id,
        severity,
        member,
        text,
        action,
        command,
        on,
      })),
      backups: describeBackups(members),
      autopilot: autopilot && {
        voters: autopilot.voters,
        pending: autopilot.pending,
        spares: autopilot.spares,
        standbys: autopilot.standbys,
        failureTolerance: autopilot.failureTolerance,
        zoneFailureTolerance: autopilot.zoneFailureTolerance,
        steps: autopilot.steps.map((step) => ({ ...step })),
        otherClusters: autopilot.otherClusters.map(({ name, clusterId }) => ({ name, clusterId: formatId(clusterId) })),
      },
    }),
    table: () => [
      ["severity", "member", "issue", "command", "on"],
      ...found.map(({ severity, member = "", text, command, on = "" }) => [severity, member, text, command, on]),
    ],
  });
}

/** Groups health issues of the same kind, and prints their advice only once. */
function healthIssueLines(found: readonly HealthIssue[]): string {
  return [...new Set(found.map(({ id }) => id))]
    .map((id) => {
      const same = found.filter((issue) => issue.id === id);
      const commands = [...new Set(same.map(({ command }) => command))].map((command) => {
        const on = same.flatMap((issue) => (issue.command === command ? (issue.on ?? []) : []));
        return `  ${on.length === 0 ? "" : `on ${on.join(", ")}: `}${command}\n`;
      });
      const texts = same.map(({ severity, text }) => `${severity}: ${text}\n`);
      return [...texts, `  ${same[0]!.action}\n`, ...commands].join("");
    })
    .join("");
}

function summary(members: readonly MemberStats[]): string {
  const leader = members.find(({ now }) => now?.isLeader === 1);
  const count = members.length === 1 ? "1 member" : `${members.length} members`;
  const leads = leader === undefined ? "leader election in progress" : `leader ${leader.member.name}`;
  return `${count}, ${leads}, revision ${newestOf(members)}`;
}

const newestOf = (members: readonly MemberStats[]): number =>
  Math.max(0, ...members.map(({ now }) => now?.revision ?? 0));

/** Shown in place of a value that is not measured yet. */
const NO_VALUE = "-";

const TOP_HEAD = [
  ...["member", "role", "revision", "lag", "writes/s", "p99 write"],
  ...["p99 fsync", "p99 loop", "cpu", "memory", "db size", "fds"],
];

/** A table of the members, with the health issues below it. `columns` is the width of the terminal. */
export function formatTop(
  members: readonly MemberStats[],
  found: readonly HealthIssue[],
  columns: number = Infinity,
): string {
  const newest = newestOf(members);
  const byName = members.toSorted((a, b) => (a.member.name < b.member.name ? -1 : 1));
  const rows = byName.map(({ member, now, samples, error = "" }) => {
    const name = member.name || (member.peerUrls[0] ?? "");
    if (now === undefined) return [name, "down", error, ...TOP_HEAD.slice(3).map(() => "")];
    const [first, last] = [samples[0], samples.at(-1)];
    const seconds = first === undefined || last === undefined ? 0 : (last.time - first.time) / 1_000;
    const each = (count: (sample: Sample) => number, unit = ""): string =>
      seconds > 0 ? `${(Math.max(0, count(last!) - count(first!)) / seconds).toFixed(0)}${unit}` : NO_VALUE;
    const ms = (us: number): string => `${(us / 1_000).toFixed(1)} ms`;
    return [
      name,
      now.isLeader === 1 ? "leader" : member.isLearner ? "learner" : "follower",
      String(now.revision),
      String(newest - now.revision),
      each(({ revision }) => revision),
      // A latency of 0 means that there were no writes to measure.
      ...[now.writeP99Us, now.fsyncP99Us].map((us) => (us === 0 ? NO_VALUE : ms(us))),
      last === undefined ? NO_VALUE : ms(now.eventLoopDelayP99Us),
      each(({ cpuMs }) => cpuMs / 10, " %"),
      humanBytes(now.memoryBytes),
      humanBytes(now.dbSizeBytes),
      now.openFds === 0 ? NO_VALUE : String(now.openFds),
    ];
  });
  const wide = table(TOP_HEAD, rows);
  const shown = wide.indexOf("\n") <= columns ? wide : transposedTable(rows, columns);
  return `${shown}${found.length === 0 ? "no health issues\n" : healthIssueLines(found)}`;
}

/** The transposed table: one column per member, as many as fit into the terminal. The other members follow below. */
function transposedTable(rows: readonly (readonly string[])[], columns: number): string {
  // The error of a member that is down is too long. The health issues already report that it does not respond.
  const cells = rows.map((row) => (row[1] === "down" ? row.with(2, "") : row));
  const [first, width] = [TOP_HEAD, cells.flat()].map((texts) => Math.max(...texts.map(({ length }) => length)) + 2);
  const fitting = Math.max(1, Math.floor((columns - first!) / width!));
  const lines = TOP_HEAD.map(
    (name, i) =>
      `${[name.padEnd(first!), ...cells.slice(0, fitting).map((row) => row[i]!.padStart(width!))].join("")}\n`,
  );
  const others = rows.slice(fitting);
  return `${lines.join("")}\n${others.length === 0 ? "" : transposedTable(others, columns)}`;
}

// --- key tree ---

/** A folder or a key, with the folders and keys below it. */
export interface TreeNode extends ChildEntry {
  readonly below: readonly TreeNode[];
  /** True if `below` is truncated. */
  readonly more: boolean;
}

type Subtree = Pick<TreeNode, "below" | "more">;

export function formatTree(prefix: Uint8Array, tree: Subtree, options: OutputOptions): string {
  return formatted(options, {
    simple: () => treeLines(prefix, tree, "", options.hex).join(""),
    json: () => treeJson(tree),
  });
}

function treeLines(prefix: Uint8Array, { below, more }: Subtree, indent: string, hex: boolean): string[] {
  const lines = below.flatMap((branch) => {
    const rest = branch.key.subarray(prefix.length);
    const name = hex ? escapedHex(rest) : quote(rest).slice(1, -1);
    const count = branch.count > FOLDER_COUNT_MAX ? `${FOLDER_COUNT_MAX}+` : branch.count;
    const line = `${indent}${name}${branch.isFolder ? `  ${count}` : ""}\n`;
    return [line, ...treeLines(branch.key, branch, `${indent}  `, hex)];
  });
  return more ? [...lines, `${indent}...\n`] : lines;
}

function treeJson({ below, more }: Subtree): Json {
  return {
    entries: below.map((branch) => ({
      key: branch.key.toBase64(),
      isFolder: omitEmpty(branch.isFolder),
      count: branch.count,
      mod_revision: omitEmpty(branch.modRevision),
      below: branch.below.length === 0 ? undefined : treeJson(branch),
    })),
    more: omitEmpty(more),
  };
}

/** The columns are etcdutl's. */
export function formatSnapshot(summary: SnapshotSummary, options: OutputOptions): string {
  const { hash, revision, records, bytes, serverVersion } = summary;
  return formatted(options, {
    table: () => [
      ["hash", "revision", "total keys", "total size", "version"],
      [hash.toString(16), revision, String(records), humanBytes(bytes), serverVersion],
    ],
    json: () => ({ hash, revision, totalKey: records, totalSize: bytes, version: serverVersion }),
  });
}

export function formatBackups(backups: readonly BackupInfo[], options: OutputOptions): string {
  const rows = backups.map(({ time, generation, revision, isSealed, url }) => ({
    time: new Date(time).toISOString(),
    generation,
    revision,
    sealed: isSealed,
    url,
  }));
  return formatted(options, {
    table: () => [
      ["time", "generation", "revision", "sealed", "url"],
      ...rows.map((row) => Object.values(row).map(String)),
    ],
    json: () => rows,
  });
}

/** Formats a duration as Go does: `1.9ms`, `350.2µs`, `2.5s`. */
function goDuration(ms: number): string {
  const nanoseconds = Math.round(ms * 1e6);
  if (nanoseconds === 0) return "0s";
  if (nanoseconds < 1_000) return `${nanoseconds}ns`;
  if (nanoseconds < 1_000_000) return `${nanoseconds / 1_000}µs`;
  if (nanoseconds < 1_000_000_000) return `${nanoseconds / 1_000_000}ms`;
  const minutes = Math.floor(nanoseconds / 60_000_000_000);
  const seconds = (nanoseconds - minutes * 60_000_000_000) / 1_000_000_000;
  return minutes === 0 ? `${seconds}s` : `${minutes}m${seconds}s`;
}

const UNITS = ["B", "kB", "MB", "GB", "TB", "PB"];

/** `20 kB`: powers of 1,000, and one decimal below ten. */
export function humanBytes(bytes: number): string {
  if (bytes < 10) return `${bytes} B`;
  const power = Math.min(Math.floor((String(bytes).length - 1) / 3), UNITS.length - 1);
  const value = Math.floor((bytes / 1_000 ** power) * 10 + 0.5) / 10;
  return `${value < 10 ? value.toFixed(1) : halfToEven(value)} ${UNITS[power]}`;
}

/** Go rounds half to even, so 20.5 becomes 20. */
function halfToEven(value: number): number {
  const floor = Math.floor(value);
  return value - floor === 0.5 ? floor + (floor % 2) : Math.round(value);
}

/** Headings are in capitals and centred, cells are aligned to the right. */
function table(head: readonly string[], rows: readonly Row[]): string {
  const built = new Table({
    head: head.map((name) => name.replace(/[_.]/g, " ").toUpperCase()),
    chars: {
      top: "-",
      "top-mid": "+",
      "top-left": "+",
      "top-right": "+",
      bottom: "-",
      "bottom-mid": "+",
      "bottom-left": "+",
      "bottom-right": "+",
      mid: "-",
      "mid-mid": "+",
      "left-mid": "+",
      "right-mid": "+",
      left: "|",
      middle: "|",
      right: "|",
    },
    style: { head: [], border: [], compact: true },
    colAligns: head.map(() => "center"),
  });
  for (const row of rows) built.push(row.map((cell) => ({ content: String(cell), hAlign: "right" })));
  return `${built.toString()}\n`;
}
