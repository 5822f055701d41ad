import { statfs } from "node:fs/promises";
import { totalmem } from "node:os";
import { dirname, resolve } from "node:path";
import { getHeapStatistics } from "node:v8";
import { type Limits, limitsOf } from "../limits.ts";
import type { Resources } from "../world.ts";

const MIB = 1024 ** 2;

/** The memory of this process, and the heap of this thread. */
export function processResources(): Resources {
  return {
    memoryLimitBytes: memoryLimit(),
    heapLimitBytes: heapLimit(process.execArgv, process.env.NODE_OPTIONS ?? ""),
  };
}

/** The limits for the clients in this thread. */
export function processLimits(): Limits {
  return limitsOf(processResources());
}

/** The host's memory, or the container's limit. Without a limit, Node.js returns 0 or a huge number. */
export function memoryLimit(): number {
  const limit = process.constrainedMemory();
  return limit > 0 ? Math.min(limit, totalmem()) : totalmem();
}

/**
 * V8's limit for the heap of this thread. It includes the young generation, which holds nothing for long, and can be three
 * times as large as a small `--max-old-space-size`. So that flag counts if it is set, or the same in per cent.
 */
export function heapLimit(execArgv: readonly string[], nodeOptions: string): number | undefined {
  const flags = [nodeOptions, ...execArgv].join(" ").replaceAll("_", "-").replaceAll('"', "");
  const last = (flag: RegExp): number => Number([...flags.matchAll(flag)].at(-1)?.[1]);
  const percentage = last(/--max-old-space-size-percentage(?:=| +)(\S+)/g);
  // The percentage takes precedence, and 0 means the default.
  const mebibytes = Math.floor((memoryLimit() / MIB) * (percentage / 100)) || last(/--max-old-space-size=(\d+)/g);
  const oldBytes = mebibytes * MIB || Infinity;
  return Math.min(oldBytes, getHeapStatistics().heap_size_limit) || undefined;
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
