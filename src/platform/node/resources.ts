import { statfs } from "node:fs/promises";
import { totalmem } from "node:os";
import { dirname, resolve } from "node:path";

/** The host's memory, or the container's limit. Without a limit, Node.js returns 0 or a huge number. */
export function memoryLimit(): number {
  const limit = process.constrainedMemory();
  return limit > 0 ? Math.min(limit, totalmem()) : totalmem();
}

/** The size of the volume on which `dir` is, or will be created. Undefined if the file system does not report one. */
export async function volumeSize(dir: string): Promise<number | undefined> {
  const path = resolve(dir);
  try {
    const { blocks, bsize } = await statfs(path);
    return blocks > 0 && bsize > 0 ? blocks * bsize : undefined;
  } catch (error) {
    const isMissing = (error as NodeJS.ErrnoException).code === "ENOENT" && dirname(path) !== path;
    return isMissing ? volumeSize(dirname(path)) : undefined;
  }
}
