import { deferred } from "../base/deferred.ts";
import { badConfig } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { check, count, flag, func, leading, object, type Shape, text } from "../base/validate.ts";
import type { Client } from "../client/client.ts";
import { SNAPSHOT, type SnapshotOptions } from "../client/snapshot.ts";
import { nodeChecksum } from "../platform/node/checksum.ts";
import { readFilePieces, writeFileWhole } from "../platform/node/files.ts";
import { nodeWorld } from "../platform/node/world.ts";
import type { World } from "../platform/world.ts";
import { STATIC_MEMBERS, type StaticMember } from "../replica/options.ts";
import { requireEmpty, restoreDataDir } from "../replica/restore.ts";
import { decodeMember, memberKey } from "../state-machine/records.ts";
import { openDataDir, probeDataDir } from "../storage/data-dir.ts";
import { inspectSnapshot, type SnapshotSummary } from "../storage/snapshot-file.ts";
import { Node } from "./node.ts";

export type { SnapshotSummary } from "../storage/snapshot-file.ts";

/** Options of `saveSnapshot()`. */
export interface SaveOptions extends SnapshotOptions {
  /** Called now and then with the bytes written so far, and an estimate of the whole. */
  readonly onProgress?: ((bytes: number, aboutBytes: number) => void) | undefined;
}

const SAVE_OPTIONS: Shape<SaveOptions> = object({ ...SNAPSHOT, onProgress: func() });
const RESTORE_OPTIONS: Shape<RestoreSnapshotOptions> = object(
  {
    file: text,
    dir: text,
    name: text,
    peers: STATIC_MEMBERS,
    token: text,
    bumpRevision: count,
    markCompacted: flag,
    withoutUsers: flag,
  },
  "file",
  "dir",
);

/**
 * Saves a member's whole state to `file`. First writes `<file>.part`, reads that file back and verifies it, and only
 * then renames it. After an error, `file` is as it was before.
 *
 * Throws the errors of `client.snapshot()`, `SNAPSHOT_CORRUPT` if the disk returned other bytes than were written,
 * `DISK_FAILED`, `DISK_FULL`.
 *
 * @example
 * const { revision } = await saveSnapshot(client, "backup.snap");
 */
export async function saveSnapshot(client: Client, file: string, options: SaveOptions = {}): Promise<SnapshotSummary> {
  check(leading<Client>("a client", "snapshot"), client, "client");
  check(text, file, "file");
  check(SAVE_OPTIONS, options);
  const { onProgress, ...taking } = options;
  await using stream = client.snapshot(taking);
  const { aboutBytes } = await stream.opened();
  const summary = deferred<SnapshotSummary>();
  let written = 0;
  const counted = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
    for await (const bytes of stream) {
      yield bytes;
      written += bytes.length;
      onProgress?.(written, Math.max(written, aboutBytes));
    }
  };
  await writeFileWhole(file, counted(), async (part) => {
    summary.resolve(await snapshotStatus(part));
  });
  return summary.promise;
}

/**
 * Saves the state of a stopped member from its data directory, for a cluster that has lost its majority. Throws as
 * `saveSnapshot` and `Node.open` do, and `BAD_CONFIG` if the directory has no member's data.
 */
export async function saveStoppedSnapshot(dir: string, file: string, options: SaveOptions = {}): Promise<void> {
  const world = nodeWorld({ dir });
  if ((await probeDataDir(world.disk)) === "empty") {
    throw badConfig(`there is no member in ${dir}`);
  }
  // This node has no address, so it cannot reach other members. If the cluster has several, it commits nothing.
  await using node = await Node.open({ dir, name: await nameIn(world) });
  await saveSnapshot(node.client(), file, options);
}

/** Reads the name that the member has recorded. Without the name, `Node.open` would rename the member. */
async function nameIn({ disk, checksum }: World): Promise<string | undefined> {
  const { identity, state, close } = await openDataDir(disk, { checksum });
  try {
    const key = memberKey(identity.memberId);
    const found = state.read(key);
    const record = found === undefined ? undefined : decodeMember(key, found);
    return record?.kind === "member" && record.member.name !== "" ? record.member.name : undefined;
  } finally {
    await close();
  }
}

/**
 * Reads a snapshot file to the end, verifies it, and says what it holds. Throws `SNAPSHOT_CORRUPT`, `FORMAT_TOO_NEW`,
 * `DISK_FAILED`.
 */
export async function snapshotStatus(file: string): Promise<SnapshotSummary> {
  check(text, file, "file");
  return printable(await inspectSnapshot(readFilePieces(file), nodeChecksum));
}

/** Options of `restoreSnapshot()`. */
export interface RestoreSnapshotOptions {
  /** The snapshot file. */
  readonly file: string;
  /** The data directory to make. It must be absent or empty. */
  readonly dir: string;
  /** The name of the new member. Default "default". */
  readonly name?: string | undefined;
  /**
   * All members of the new cluster. Restore a directory for each of them. Default: the new member is a cluster of its
   * own.
   */
  readonly peers?: readonly StaticMember[] | undefined;
  /**
   * Distinguishes the new cluster from the old one. It is required with `peers`, and `Node.open()` needs the same one.
   */
  readonly token?: string | undefined;
  /**
   * Added to the snapshot's revision, so that old clients notice the restore. Default 1,000,000,000. With 0 the
   * revision and the history stay.
   */
  readonly bumpRevision?: number | undefined;
  /**
   * Whether all older revisions are marked as compacted. You can leave this out: it must be true if `bumpRevision` is
   * above 0, and false otherwise.
   */
  readonly markCompacted?: boolean | undefined;
  /** Leaves out users and roles, so that everybody may do everything. Use it if the password of `root` is lost. */
  readonly withoutUsers?: boolean | undefined;
}

/** The result of `restoreSnapshot()`. */
export interface RestoredMember {
  readonly memberId: MemberId;
  /** The first revision of the new cluster. */
  readonly revision: number;
  /** The content of the snapshot file. */
  readonly snapshot: SnapshotSummary;
}

/**
 * Makes the data directory of a new member from a snapshot. For a cluster of several, call it for each member with the
 * same file and options. Then open the members as usual. If the process dies half-way, the directory is either empty or
 * complete.
 *
 * Throws `SNAPSHOT_CORRUPT`, `FORMAT_TOO_NEW`, `DATA_DIR_NOT_EMPTY`, `DATA_DIR_IN_USE`, `BAD_CONFIG`, `DISK_FAILED`;
 * nothing has changed then.
 *
 * @example
 * for (const { name } of peers) {
 *   await restoreSnapshot({ file: "backup.snap", dir: `data/${name}`, name, peers, token: "second" });
 * }
 */
export async function restoreSnapshot(options: RestoreSnapshotOptions): Promise<RestoredMember> {
  check(RESTORE_OPTIONS, options, "", "BAD_CONFIG");
  const { file, dir, name = "default", peers, token, bumpRevision, markCompacted, withoutUsers } = options;
  if (peers !== undefined && token === undefined) {
    throw badConfig("a restored cluster needs a token of its own");
  }
  const restored = await restoreDataDir(nodeWorld({ dir }), () => readFilePieces(file), {
    name,
    bootstrap: peers === undefined ? { kind: "alone" } : { kind: "static", token: token!, members: peers },
    bumpRevision,
    markCompacted,
    withoutUsers,
  });
  return printable({ ...restored, snapshot: printable(restored.snapshot) });
}

/** Throws if `restoreSnapshot` would refuse this directory. Check all directories before you restore the first. */
export function requireNewDir(dir: string): Promise<void> {
  return requireEmpty(nodeWorld({ dir }));
}
