import { accessSync, constants, lstatSync, mkdtempSync, readdirSync, rmSync, statfsSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { onTestFinished } from "vitest";

const SPACE_MIN = 2 ** 31;

/** Makes an empty directory. It is removed when the test ends. With `afterAll`: after the last test of the file. */
export function temporaryDir(atEnd: (remove: () => void) => void = onTestFinished, parent: string = tmpdir()): string {
  const dir = mkdtempSync(join(parent, "quorate-test-"));
  atEnd(() => removeDir(dir));
  return dir;
}

/**
 * A node that closes does not wait for its last call of a backup target, which may hang. So a rename may still complete
 * during the removal. The retries of `rmSync` miss the new name, because they do not list the directory again.
 */
function removeDir(dir: string): void {
  const options = { recursive: true, force: true, maxRetries: 5 };
  try {
    rmSync(dir, options);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOTEMPTY") throw error;
    rmSync(dir, options);
  }
}

/**
 * A directory in memory, if there is enough space. It speeds up tests that write many files but do not test the disk.
 */
export function fastDirectory(): string {
  try {
    accessSync("/dev/shm", constants.W_OK);
    const { bavail, bsize } = statfsSync("/dev/shm");
    return bavail * bsize >= SPACE_MIN ? "/dev/shm" : tmpdir();
  } catch {
    return tmpdir();
  }
}

/** Everything at and below `path` that another user could read, list or change. */
export function exposedPaths(path: string, from: string = path): string[] {
  try {
    const { mode } = lstatSync(path);
    const own = (mode & 0o077) === 0 ? [] : [`${relative(from, path) || "."} ${(mode & 0o777).toString(8)}`];
    const isDirectory = (mode & 0o040000) !== 0;
    return own.concat(isDirectory ? readdirSync(path).flatMap((name) => exposedPaths(join(path, name), from)) : []);
  } catch (error) {
    // A running member renames and deletes files.
    if (path !== from && (error as NodeJS.ErrnoException).code === "ENOENT") return [];
    throw error;
  }
}
