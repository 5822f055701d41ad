import { accessSync, constants, mkdtempSync, rmSync, statfsSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { onTestFinished } from "vitest";

const SPACE_MIN = 2 ** 31;

/** Makes an empty directory. It is removed when the test ends. With `afterAll`: after the last test of the file. */
export function temporaryDir(atEnd: (remove: () => void) => void = onTestFinished, parent: string = tmpdir()): string {
  const dir = mkdtempSync(join(parent, "quorate-test-"));
  atEnd(() => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }));
  return dir;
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
