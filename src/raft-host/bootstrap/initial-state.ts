/**
 * Bootstrap: the identity of a member, and the initial state of a member without data
 * (docs/internals/spec/member.md#identity).
 */

import { InvariantError } from "../../base/assert.ts";
import { encodeUtf8, viewOf } from "../../base/bytes.ts";
import { badConfig, type ErrorDetails, StoreError } from "../../base/errors.ts";
import {
  type ClusterId,
  clusterId,
  compareIds,
  formatId,
  type LogIndex,
  logIndex,
  type MemberId,
  memberId,
  term,
} from "../../base/ids.ts";
import { shellWord } from "../../base/shell-word.ts";
import type { Random } from "../../platform/random.ts";
import type { World } from "../../platform/world.ts";
import type { Member } from "../../protocol/key-value.ts";
import type { EntryId } from "../../raft/entry.ts";
import type { ConfState } from "../../raft/membership-types.ts";
import { walCorrupt } from "../../storage/corruption.ts";
import type { MemberIdentity } from "../../storage/data-dir.ts";
import { isSameAddress } from "../../transport/address.ts";
import { type Bootstrap, DEFAULT_CLUSTER_TOKEN, type RaftHostOptions, type RaftHostWorld } from "../options.ts";

/**
 * The log of a new cluster begins after this entry, as if a snapshot had replaced the entry. A member that joins later
 * has an empty log, so it always gets a snapshot first.
 */
export const BOOTSTRAP_ENTRY: EntryId = { index: logIndex(1), term: term(1) };

export interface InitialState {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
  readonly conf: ConfState;
  /** The log begins after this entry. For a joining member the entry has index 0, so the leader sends a snapshot. */
  readonly base: EntryId;
  /** The initial members. A joining member uses the running cluster's list until it gets a snapshot. */
  readonly members: readonly Member[];
  /** The peers that must confirm that they never saw this member with data. */
  readonly peersToCheck: readonly { readonly id: MemberId; readonly urls: readonly string[] }[];
}

export const NO_CONF: ConfState = { voters: [], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };

function idFrom(world: Pick<World, "hmac">, clusterToken: string, text: string): bigint {
  // Members also use `hmac` to prove that they know the cluster secret. The prefix separates the two uses. 0 is not a
  // valid id.
  const digest = world.hmac(encodeUtf8(`quorate-id/${clusterToken}`), encodeUtf8(text));
  return viewOf(digest).getBigUint64(0) || 1n;
}

export function randomId(random: Random): bigint {
  return viewOf(random.bytes(8)).getBigUint64(0) || 1n;
}

/**
 * In a static cluster, the id of a member is derived from the cluster token and the member's name. The `clusterId`, by
 * which the members recognise each other, is derived from the cluster token and the ids of all members. Clients know
 * the cluster by another id, which comes from the log (docs/internals/design/replication.md#cluster-id).
 *
 * A cluster that bootstraps with one member has a random `clusterId`. If members were added later and the first one
 * loses its data, it has no peer to check with, and bootstraps a new cluster. The other members must not mistake it for
 * the old one.
 */
export function initialStateOf(
  world: Pick<World, "hmac" | "random">,
  options: Pick<RaftHostOptions, "name" | "bootstrap">,
  peerUrl: string | undefined,
): InitialState {
  const bootstrap: Bootstrap = options.bootstrap;
  const peerUrls = peerUrl === undefined ? [] : [peerUrl];
  switch (bootstrap.kind) {
    case "alone": {
      const id = memberId(randomId(world.random));
      return {
        memberId: id,
        clusterId: clusterId(randomId(world.random)),
        conf: { ...NO_CONF, voters: [id] },
        base: BOOTSTRAP_ENTRY,
        members: [{ id, name: options.name, peerUrls, clientUrls: [], isLearner: false }],
        peersToCheck: [],
      };
    }
    case "static": {
      const names = bootstrap.members.map(({ name }) => name);
      if (new Set(names).size !== names.length) {
        throw badConfig(`two members have the same name: ${names.join(", ")}`);
      }
      if (!names.includes(options.name)) {
        throw badConfig(
          `the member list (${names.join(", ")}) does not name this member, ${options.name}. If the cluster is already running, run \`quorate member add ${shellWord(options.name)}\` there first, and then add it to this list`,
        );
      }
      const members = bootstrap.members
        .map((member) => ({
          id: memberId(idFrom(world, bootstrap.clusterToken, member.name)),
          name: member.name,
          peerUrls: [member.peerUrl],
          clientUrls: member.clientUrl === undefined ? [] : [member.clientUrl],
          isLearner: false,
        }))
        .sort((a, b) => compareIds(a.id, b.id));
      const ids = members.map(({ id }) => id);
      const self = members.find(({ name }) => name === options.name)!;
      return {
        memberId: self.id,
        clusterId: clusterId(
          ids.length === 1
            ? randomId(world.random)
            : idFrom(world, bootstrap.clusterToken, ids.map(formatId).join(",")),
        ),
        conf: { ...NO_CONF, voters: ids },
        base: BOOTSTRAP_ENTRY,
        members,
        peersToCheck: members.filter(({ id }) => id !== self.id).map(({ id, peerUrls: urls }) => ({ id, urls })),
      };
    }
    case "join":
      return joinState(bootstrap);
  }
}

/**
 * The `clusterId` of a restored cluster also depends on the data. So members that were restored from different backups
 * reject each other. Otherwise they would give different responses.
 */
export function restoredClusterId(world: Pick<World, "hmac">, configured: ClusterId, data: string): ClusterId {
  return clusterId(idFrom(world, formatId(configured), data));
}

/** The initial state of a member that was added to a running cluster. */
export function joinState({
  id,
  clusterId,
  members,
}: Omit<Extract<Bootstrap, { kind: "join" }>, "kind">): InitialState {
  return {
    memberId: id,
    clusterId,
    conf: NO_CONF,
    base: { index: logIndex(0), term: term(0) },
    members,
    peersToCheck: members
      .filter((member) => member.id !== id && member.name !== "")
      .map((member) => ({ id: member.id, urls: member.peerUrls })),
  };
}

/**
 * The name of a marker directory in the data directory. It exists if this member's data diverged from that of most
 * members.
 */
export const DIVERGED_MARKER = "other-data";
/** The name of a file in the data directory. It names the cluster in which the autopilot has used this directory. */
export const CLUSTER_MARKER = "cluster";
const KEEP_DIR_HINT =
  "Keep this directory, because its data may be the newest. docs/reference/backups.md#stale-data-directories explains how to proceed";

export function divergedError(): StoreError {
  return mismatch(
    `has different data from a majority of the members. ${KEEP_DIR_HINT}. Until then, the member does not start`,
  );
}

/** Throws `DATA_DIR_MISMATCH` if the directory belongs to another member. */
export function requireOwnDataDir(
  world: Pick<World, "hmac">,
  { name, bootstrap }: Pick<RaftHostOptions, "name" | "bootstrap">,
  identity: MemberIdentity,
  recorded: {
    readonly applied: LogIndex;
    readonly members: readonly Member[];
    readonly removed: ReadonlySet<MemberId>;
  },
): void {
  if (bootstrap.kind === "join" || (bootstrap.kind === "alone" && bootstrap.hasJoined !== true)) return;
  const { clusterToken, members } =
    bootstrap.kind === "static" ? bootstrap : { clusterToken: DEFAULT_CLUSTER_TOKEN, members: [] };
  // If each member of the list were restored like this, each would serve clients as a cluster of its own.
  if (recorded.applied === BOOTSTRAP_ENTRY.index && recorded.members.length === 1 && members.length > 1) {
    throw mismatch(
      `was restored as a cluster of one member, but ${members.length} members are configured. Delete it. Then restore ` +
        "the same backup for each member, with --initial-cluster. " +
        `If the other members still have data, run \`quorate member replace ${shellWord(name)}\` instead, and start ${name} again`,
    );
  }
  const { memberId: id, clusterId } = identity;
  if (bootstrap.kind === "static" && id === idFrom(world, clusterToken, name)) return;
  const owner = `member ${formatId(id)} of cluster ${formatId(clusterId)}`;
  // The id is not derived from this cluster token and name. The member may have been added later, so compare the
  // recorded name.
  const was = recorded.members.find((member) => member.id === id)?.name;
  if (was !== undefined && was !== "" && was !== name) {
    throw mismatch(
      `belongs to ${owner}, which is ${was}, not ${name}. To keep using its data, start it as ${was}, even if its machine has a new name. Otherwise give ${name} its own directory`,
    );
  }
  const ids = new Set([...recorded.members.map(({ id }) => id), ...recorded.removed]);
  const names = [...recorded.members, ...members].map((member) => member.name);
  // Check that the cluster token belongs to this cluster. Only the ids of the initial members are derived from it, so
  // one match is enough.
  if (
    clusterToken === DEFAULT_CLUSTER_TOKEN ||
    names.some((each) => ids.has(memberId(idFrom(world, clusterToken, each))))
  )
    return;
  throw mismatch(
    `belongs to ${owner}, which does not have the cluster token "${clusterToken}": use another directory, or omit the cluster token`,
  );
}

function mismatch(why: string, cause?: unknown): StoreError {
  return new StoreError("DATA_DIR_MISMATCH", { message: `quorate: the data directory ${why}`, cause });
}

/**
 * Finds this member in the list of a running cluster, by its address or else by its name. Throws `MEMBER_DATA_LOST` if
 * the member has run before. If it is not in the list, throws `MEMBER_REMOVED` if `isRemoved` is set, and otherwise
 * `BAD_CONFIG`.
 */
export function findSelfIn(
  name: string,
  peerUrl: string | undefined,
  members: readonly Member[],
  isRemoved: boolean = false,
): Member {
  const found =
    members.find(({ peerUrls }) => peerUrls.some((url) => peerUrl !== undefined && isSameAddress(url, peerUrl))) ??
    members.find((member) => member.name === name);
  if (found === undefined) {
    const why = isRemoved
      ? `quorate: member ${name} was removed from the cluster`
      : `quorate: the cluster has no member with the peer address ${peerUrl}`;
    const command = `quorate member add ${shellWord(name)} --peer-urls ${shellWord(String(peerUrl))}${endpoints(members)}`;
    throw new StoreError(isRemoved ? "MEMBER_REMOVED" : "BAD_CONFIG", {
      message: `${why}${isRemoved ? ". To add it again" : ""}: ${runHint(command)}`,
      details: { why, command },
    });
  }
  if (found.name === "") return found;
  throw dataLost(
    `member ${found.name} (${formatId(found.id)}) has run before, but its directory is empty`,
    found.name,
    members,
  );
}

export function dataLost(
  reason: string,
  name: string,
  members: readonly Member[],
  details: ErrorDetails = {},
): StoreError {
  const why = `quorate: ${reason}. If its disk is not mounted, mount it, and start the member again. If its data is lost`;
  const command = replaceCommand(name, members);
  const message = `${why}: ${replaceHint(name, command)}, then start it as before`;
  return new StoreError("MEMBER_DATA_LOST", { message, details: { ...details, why, command } });
}

/** The error's `details` have the command too, so that `quorate server` can print it on a line of its own. */
const runHint = (command: string): string => `run \`${command}\`, then start it as before`;

/** Embedded members may have no client port, and then the command cannot reach them. */
function replaceHint(name: string, command: string): string {
  const call = `call \`client.members.replace(${JSON.stringify(name)})\` on another member`;
  return command.includes(" --endpoints ") ? `${call}, or run \`${command}\`` : call;
}

/** The command that replaces a member which has lost data. */
function replaceCommand(name: string, members: readonly Member[]): string {
  const others = members.filter((member) => member.name !== name);
  return `quorate member replace ${shellWord(name)}${endpoints(others)}`;
}

/**
 * Translates the invariant violations that reveal a stale copy of a data directory. With A14, this member lacks entries
 * that it has acknowledged to the leader. With A3 and N11, the leader lacks committed entries that this member has.
 */
function asDataLossError(error: unknown): unknown {
  if (!(error instanceof InvariantError)) return error;
  const { rule, what } = error;
  if (rule === "A14") {
    return walCorrupt(`${what}. Its directory may be an old copy, or its disk has lost writes`, {}, error);
  }
  if (rule !== "A3" && rule !== "N11") return error;
  return mismatch(`has writes that the other members have lost: ${what}. ${KEEP_DIR_HINT}`, error);
}

/** Adds recovery instructions to an error about lost or corrupt data. */
export function withRecoveryHint(
  reason: unknown,
  name: string,
  members: readonly Member[],
  { hasBackupTarget }: Pick<RaftHostWorld, "hasBackupTarget">,
): unknown {
  const error = asDataLossError(reason);
  if (!StoreError.is(error, "WAL_CORRUPT") && !StoreError.is(error, "STATE_CORRUPT")) return error;
  const { code, outcome, details } = error;
  const problem = `${error.message}. This member must not run without data that it has acknowledged`;
  if (hasBackupTarget === true) {
    // A restored snapshot would be a new cluster, which the target rejects. The directory may have the only copy of the last writes.
    const message = `${problem}: move its directory away, keep it, and start the replica again, or give it a new volume. It then gets the data from the other replicas, or from the backup target. Without a quorum or a clean stop, it waits, and says how to recover`;
    return new StoreError(code, { message, outcome, details, cause: error });
  }
  // In a cluster of one member, this is the only copy of the data. If the member was started without a member list,
  // `members` is empty, and it is unknown whether the cluster has other members.
  const alone = `${problem}: restore a snapshot into another directory, and keep this one until then`;
  if (members.length === 1) return new StoreError(code, { message: alone, outcome, details, cause: error });
  const why = members.length > 1 ? problem : `${alone}. If it has other members`;
  const command = replaceCommand(name, members);
  // Replace the member first. Without a quorum that fails, and this directory may be the last copy of the data.
  const message = `${why}: ${replaceHint(name, command)}. If that succeeds, delete its data directory, then start it as before`;
  return new StoreError(code, { message, outcome, details: { ...details, why, command }, cause: error });
}

function endpoints(members: readonly Member[]): string {
  const urls = members.flatMap(({ clientUrls }) => clientUrls.slice(0, 1)).map((url) => url.replace(/^ws:\/\//, ""));
  return urls.length === 0 ? "" : ` --endpoints ${shellWord(urls.join())}`;
}
