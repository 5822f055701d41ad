/**
 * When a worker ends, Node.js unloads the native addons that no other thread has loaded. But LevelDB's thread for
 * compactions never ends, and would crash the process if it ran without its code.
 */
// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import { constants } from "node:os";
import { isMainThread } from "node:worker_threads";

/** The flag of dlopen(3) that keeps a library loaded until the process exits. `os.constants` lacks it. */
const RTLD_NODELETE: Partial<Record<NodeJS.Platform, number>> = { linux: 0x1000, darwin: 0x80 };

let isPinned = false;

/** Call this after `level` is loaded. */
export function pinLevelAddon(): void {
  const noDelete = RTLD_NODELETE[process.platform];
  const isNode = process.versions.bun === undefined && process.versions.deno === undefined;
  if (isPinned || isMainThread || noDelete === undefined || !isNode) return;
  isPinned = true;
  const addon = Object.keys(requireFrom(process.execPath).cache).find((file) => /classic.level.*\.node$/.test(file));
  if (addon !== undefined) process.dlopen({ exports: {} }, addon, constants.dlopen.RTLD_LAZY | noDelete);
}
