/** Single files outside data directories, such as snapshots. Also the helpers for fsync and for reading text files. */

import { createReadStream, fsync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { mkdtemp, open, rename, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { promisify } from "node:util";
import { detachBuffer } from "../../base/bytes.ts";
import { badConfig, isError, StoreError } from "../../base/errors.ts";
import { isWindows, retryWhileInUse } from "./windows.ts";

const READ_BYTES = 256 << 10;
/** Only the owner may read the file, because a snapshot contains every key. */
const PRIVATE_FILE_MODE = 0o600;

/**
 * Fsyncs an open file. Do not call `sync` or `datasync` of a `FileHandle`: Yarn Plug'n'Play replaces
 * `node:fs/promises`, and its handles throw "Method not implemented" (findings/yarn-pnp-file-handles-cannot-sync.sh).
 */
const sync: (descriptor: number) => Promise<void> = promisify(fsync);

/** The errors with which a Windows file system reports that it cannot sync a directory, or that this user may not. */
const NO_DIRECTORY_SYNC: ReadonlySet<string | undefined> = new Set([
  "EISDIR",
  "EPERM",
  "EACCES",
  "EBUSY",
  "EINVAL",
  "ENOTSUP",
]);

/**
 * Makes a directory's entries durable. Windows does not document this for directories, and not every file system there
 * supports it. So on Windows, only a disk failure is an error.
 */
export async function syncDirectory(path: string): Promise<void> {
  try {
    await syncFile(path);
  } catch (error) {
    if (!isWindows || !NO_DIRECTORY_SYNC.has((error as NodeJS.ErrnoException).code)) throw error;
  }
}

export async function syncFile(path: string): Promise<void> {
  // Windows syncs only a writable handle. Other systems open a directory only for reading.
  const file = await open(path, isWindows ? "r+" : "r");
  try {
    await sync(file.fd);
  } finally {
    await file.close();
  }
}

/**
 * Decodes a hand-written text file. Editors on Windows prepend a byte order mark, and PowerShell's `>` writes UTF-16.
 */
export function textOf(bytes: Uint8Array): string {
  const isUtf16 = bytes[0] === 0xff && bytes[1] === 0xfe;
  return new TextDecoder(isUtf16 ? "utf-16le" : "utf-8").decode(bytes);
}

export function readText(file: string): string {
  return textOf(readFileSync(file));
}

/** A piece is valid only until the caller takes the next one. Throws `DISK_FAILED`. */
export async function* readFileChunks(path: string): AsyncGenerator<Uint8Array, void, undefined> {
  try {
    for await (const piece of createReadStream(path, { highWaterMark: READ_BYTES })) {
      const { buffer, byteOffset, byteLength } = piece as Buffer;
      yield new Uint8Array(buffer, byteOffset, byteLength);
      detachBuffer(piece);
    }
  } catch (error) {
    throw fileError(error, "reading", path);
  }
}

/**
 * Writes a file atomically: writes `<path>.part`, fsyncs it, calls `check`, and only then renames it to `path`. If one
 * of these steps fails, an older file at `path` stays as it was. Throws `DISK_FAILED`, also if `path` is a device or a
 * pipe: the new file would replace `/dev/stdout` for the whole host.
 */
export async function writeFileAtomically(
  path: string,
  pieces: AsyncIterable<Uint8Array>,
  check: (part: string) => Promise<void>,
): Promise<void> {
  const old = await stat(path).catch(() => undefined);
  // `/dev/stdout` may be a link to a regular file.
  if (old?.isFile() === false || dirname(resolve(path)) === "/dev") {
    const message = `quorate: writing ${path} failed: it is not a regular file`;
    throw new StoreError("DISK_FAILED", { message, details: { path } });
  }
  const part = `${path}.part`;
  try {
    const file = await open(part, "w", PRIVATE_FILE_MODE);
    try {
      // If an earlier attempt left the file behind, it may have another mode.
      await file.chmod(PRIVATE_FILE_MODE);
      for await (const piece of pieces) await file.writeFile(piece);
      await sync(file.fd);
    } finally {
      await file.close();
    }
    await check(part);
    await retryWhileInUse(() => rename(part, path));
  } catch (error) {
    await rm(part, { force: true }).catch(() => {});
    throw fileError(error, "writing", path);
  }
  await syncDirectory(dirname(resolve(path)));
}

function fileError(error: unknown, what: string, path: string): unknown {
  const { code, message } = error as NodeJS.ErrnoException;
  if (!isError(error) || StoreError.is(error) || code === undefined) return error;
  return new StoreError(code === "ENOSPC" || code === "EDQUOT" ? "DISK_FULL" : "DISK_FAILED", {
    cause: error,
    message: `quorate: ${what} ${path} failed: ${message}`,
    details: { path },
  });
}

/** Replaces a small file that only its owner may read. Readers see the old text or the new one. It does not fsync. */
export function replaceText(file: string, text: string): void {
  writeFileSync(`${file}.new`, text, { mode: 0o600 });
  renameSync(`${file}.new`, file);
}

/** The id of the user that owns the path. 0, like root's, if it cannot be read. */
export async function ownerOf(path: string): Promise<number> {
  return (await stat(path).catch(() => undefined))?.uid ?? 0;
}

/**
 * Throws `BAD_CONFIG` if this process is root's, and `path` belongs to another user. That user could not read the files that
 * root writes beside it. To give them away would be unsafe: the user can put links there.
 */
export async function requireOwner(path: string): Promise<void> {
  if (process.geteuid?.() !== 0) return;
  const uid = await ownerOf(path);
  if (uid === 0) return;
  throw badConfig(
    `the data in ${dirname(path)} belongs to the user ${uid}, who could not read what root writes there. Nothing was changed. Run the command as that user, for example with \`sudo -u '#${uid}'\``,
  );
}

export function absolutePath(...parts: readonly string[]): string {
  return resolve(...parts);
}

/** A new directory below the system's temporary one. Only its owner can read it. */
export async function temporaryDirectory(prefix: string): Promise<{ dir: string; remove: () => Promise<void> }> {
  const dir = await mkdtemp(join(tmpdir(), prefix));
  return { dir, remove: () => rm(dir, { recursive: true, force: true }) };
}
