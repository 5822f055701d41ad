import { restorable } from "../backup/chain.ts";
import { nameOf, urlOf } from "../backup/names.ts";
import { detachBuffer } from "../base/bytes.ts";
import { badConfig, StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { check, count, firstArgument, flag, func, object, type Schema, text } from "../base/validate.ts";
import type { Client } from "../client/client.ts";
import { SNAPSHOT } from "../client/client.ts";
import { warnOfIgnoredOptions } from "../client/ignored-options.ts";
import type { SnapshotOptions } from "../client/snapshot.ts";
import { checkBuildOutput } from "../platform/node/build-output.ts";
import { readFileChunks, writeFileAtomically } from "../platform/node/files.ts";
import { checkPath } from "../platform/node/stray-characters.ts";
import { checkNewDir, checkNewName } from "../platform/node/unexpanded-path.ts";
import { STATIC_MEMBERS, type StaticMember } from "../raft-host/options.ts";
import type { SnapshotSummary } from "../storage/snapshot-file.ts";
import type { OpenSnapshot } from "./open-snapshot.ts";
import { warnOnce } from "./warn-once.ts";

export type { SnapshotSummary } from "../storage/snapshot-file.ts";

const storage = () => import("./snapshot-storage.ts");

/** Options of `saveSnapshot()`. */
export interface SaveOptions extends SnapshotOptions {
  /** Called periodically with the bytes written so far, and the estimated total. */
  readonly onProgress?: ((bytes: number, estimatedBytes: number) => void) | undefined;
}

const SAVE_OPTIONS: Schema<SaveOptions> = object({ ...SNAPSHOT, onProgress: func() });
const RESTORE_OPTIONS: Schema<RestoreSnapshotOptions> = object(
  {
    file: text,
    dir: text,
    name: text,
    peers: STATIC_MEMBERS,
    clusterToken: text,
    bumpRevision: count,
    markCompacted: flag,
    withoutUsers: flag,
  },
  "file",
  "dir",
);

/**
 * Backs up a member's whole state to `file`. It writes `<file>.part`, reads that file back and verifies it, and only
 * then renames it. After an error, `file` is unchanged.
 *
 * Throws the errors of `client.snapshot()`, `DISK_FAILED`, `DISK_FULL`, and `SNAPSHOT_CORRUPT` if the bytes read back
 * differ from the bytes written.
 *
 * @example
 * const { revision } = await saveSnapshot(client, "backup.snap");
 */
export async function saveSnapshot(client: Client, file: string, options: SaveOptions = {}): Promise<SnapshotSummary> {
  check(firstArgument<Client>("a client", "snapshot"), client, "client");
  check(text, file, "file");
  check(SAVE_OPTIONS, options);
  checkPath("file", file);
  const { onProgress, ...taking } = options;
  await using stream = client.snapshot(taking);
  const { estimatedBytes } = await stream.opened();
  const summary = Promise.withResolvers<SnapshotSummary>();
  let written = 0;
  const counted = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
    for await (const bytes of stream) {
      yield bytes;
      written += bytes.length;
      detachBuffer(bytes);
      onProgress?.(written, Math.max(written, estimatedBytes));
    }
  };
  await writeFileAtomically(file, counted(), async (part) => {
    // Not `snapshotStatus`, which loads all code of a member.
    const [{ inspectSnapshot }, { nodeChecksum }] = await Promise.all([
      import("../storage/snapshot-file.ts"),
      import("../platform/node/checksum.ts"),
    ]);
    summary.resolve(printable(await inspectSnapshot(readFileChunks(part), nodeChecksum)));
  });
  return summary.promise;
}

/** An automatic backup: a snapshot, or the state at the end of a log object. */
export interface BackupInfo {
  /** Pass it to `snapshotStatus` or `restoreSnapshot` as the file. */
  readonly url: string;
  /** When it was taken, as Unix time in milliseconds. */
  readonly time: number;
  /** The generation of the cluster. */
  readonly generation: number;
  /** The store's revision. */
  readonly revision: number;
  /** Whether it was taken at a clean stop of the cluster, and so has all writes of its generation. */
  readonly isSealed: boolean;
}

/**
 * Lists the automatic backups at a `backup.url`, newest first. It leaves out log objects that come after a gap, and
 * verifies nothing. Throws `BAD_CONFIG`, `FORMAT_TOO_NEW`, and `UNAVAILABLE` if the target fails.
 */
export function listBackups(url: string): Promise<readonly BackupInfo[]>;
export async function listBackups(url: string, ignored?: unknown): Promise<readonly BackupInfo[]> {
  warnOfIgnoredOptions("listBackups", ignored, warnOnce);
  check(text, url, "url");
  checkPath("url", url);
  const { catalogAt } = await storage();
  const catalog = await catalogAt(url);
  const objects = await catalog.objects();
  catalog.requireKnownFormat();
  return restorable(objects).map((backup) => {
    const { time, generation, revision, isSealed } = backup;
    return { url: urlOf(url, nameOf(backup)), time, generation, revision, isSealed };
  });
}

/**
 * Reads a whole snapshot file, verifies it, and returns a summary of its contents. `file` may also be a URL from
 * `listBackups`, or a `backup.url` for its newest backup. Throws `SNAPSHOT_CORRUPT`, `FORMAT_TOO_NEW`, `FORMAT_TOO_OLD`, `DISK_FAILED`, and
 * the errors of `listBackups`.
 */
export function snapshotStatus(file: string): Promise<SnapshotSummary>;
export async function snapshotStatus(file: string, ignored?: unknown): Promise<SnapshotSummary> {
  warnOfIgnoredOptions("snapshotStatus", ignored, warnOnce);
  check(text, file, "file");
  const { openSnapshot, statusOf } = await storage();
  const snapshot = await openSnapshot(file);
  if (snapshot.corrupt.length === 0) return statusOf(snapshot).finally(snapshot.close);
  await snapshot.close();
  const message = `quorate: the backup is corrupt in ${snapshot.corrupt.join(", ")}. A restore can go around that`;
  throw new StoreError("SNAPSHOT_CORRUPT", { message });
}

/** Options of `restoreSnapshot()`. */
export interface RestoreSnapshotOptions {
  /** The snapshot file, or a URL as for `snapshotStatus`. */
  readonly file: string;
  /** The data directory to create. It must be absent or empty. */
  readonly dir: string;
  /** The name of the new member. Default "default". */
  readonly name?: string | undefined;
  /** All members of the new cluster. Restore a directory for each of them. Default: a single-member cluster. */
  readonly peers?: readonly StaticMember[] | undefined;
  /**
   * The cluster token, which distinguishes the new cluster from the old one. Required with `peers`. Pass the same one
   * to `Node.open()`.
   */
  readonly clusterToken?: string | undefined;
  /**
   * Added to the snapshot's revision, so that existing clients notice the restore, and fencing tokens do not go back.
   * With 0, the revision and the history are kept. By default, the new revision is the time since 2026, in units of 10 µs.
   *
   * With `peers`, all members need the same number, so the default is 1,000,000,000. A second restore would then repeat
   * the fencing tokens of the first: pass `(Date.now() - Date.UTC(2026, 0)) * 100 - revision`, computed once
   * for all members.
   */
  readonly bumpRevision?: number | undefined;
  /**
   * Whether all older revisions are marked as compacted. You can omit this: it must be true if `bumpRevision` is above
   * 0, and false otherwise.
   */
  readonly markCompacted?: boolean | undefined;
  /** Omits users and roles, so that every client has full access. Use it if the password of `root` is lost. */
  readonly withoutUsers?: boolean | undefined;
}

/** The result of `restoreSnapshot()`. */
export interface RestoredMember {
  readonly memberId: MemberId;
  /** The first revision of the new cluster. */
  readonly revision: number;
  /** A summary of the snapshot file. */
  readonly snapshot: SnapshotSummary;
  /** The names of the corrupt objects in a backup target that the restore has gone around. */
  readonly corrupt: readonly string[];
}

/**
 * Restores a backup: creates the data directory of a new member from a snapshot. For a multi-member cluster, call it
 * for each member with the same file and options. Then open the members as usual. If the process crashes midway, the
 * directory is either empty or complete.
 *
 * Throws `SNAPSHOT_CORRUPT`, `FORMAT_TOO_NEW`, `FORMAT_TOO_OLD`, `DATA_DIR_NOT_EMPTY`, `DATA_DIR_IN_USE`, `BAD_CONFIG`, `DISK_FAILED`.
 * After an error, nothing has changed.
 *
 * @example
 * for (const { name } of peers) {
 *   await restoreSnapshot({ file: "backup.snap", dir: `data/${name}`, name, peers, clusterToken: "second" });
 * }
 */
export async function restoreSnapshot(options: RestoreSnapshotOptions): Promise<RestoredMember> {
  check(RESTORE_OPTIONS, options, "", "BAD_CONFIG");
  if (options.peers !== undefined && options.clusterToken === undefined) {
    throw badConfig("a restored cluster needs its own cluster token (clusterToken)");
  }
  checkPath("dir", options.dir);
  await requireNewDir(options.dir);
  const { openSnapshot } = await storage();
  const snapshot = await openSnapshot(options.file);
  return restoreFrom(snapshot, options).finally(snapshot.close);
}

/** `restoreSnapshot`, with options that are valid. */
export async function restoreFrom(
  { read, knownRevision, time, corrupt }: OpenSnapshot,
  options: Omit<RestoreSnapshotOptions, "file">,
): Promise<RestoredMember> {
  const { dir, name = "default", peers, clusterToken, bumpRevision, markCompacted, withoutUsers } = options;
  checkNewName(options);
  const { nodeWorld, restoreDataDir } = await storage();
  const world = nodeWorld({ dir });
  const restored = await restoreDataDir(world, read, {
    knownRevision,
    time,
    wallNow: peers === undefined ? world.clock.wallNow() : undefined,
    name,
    bootstrap:
      peers === undefined ? { kind: "alone" } : { kind: "static", clusterToken: clusterToken!, members: peers },
    bumpRevision,
    markCompacted,
    withoutUsers,
  });
  return printable({ ...restored, snapshot: printable(restored.snapshot), corrupt });
}

/** Throws if `restoreSnapshot` would reject this directory. Check all directories before restoring the first. */
export async function requireNewDir(dir: string): Promise<void> {
  checkNewDir("dir", dir);
  checkBuildOutput("dir", dir);
  const { nodeWorld, requireEmpty } = await storage();
  return requireEmpty(nodeWorld({ dir }));
}
