/** Loads the binding, and opens its stores. */

// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import type * as level from "level";
import { messageOf, StoreError } from "../../../base/errors.ts";
import { LARGEST_LIMITS } from "../../limits.ts";
import { pinLevelAddon } from "./pin-addon.ts";

/** Loads LevelDB lazily: no bundle can include its native code, and clients do not use it. */
export async function loadLevel(): Promise<typeof level> {
  try {
    return await import("level");
  } catch (cause) {
    try {
      // In a single executable application, `import` finds only what is embedded in the file.
      return requireFrom(import.meta.url)("level");
    } catch {
      const { code } = cause as NodeJS.ErrnoException;
      const advice =
        code === "ERR_ACCESS_DENIED" || code === "ERR_DLOPEN_DISABLED"
          ? "with node --permission: pass --allow-addons, and set the option thread"
          : 'in a bundle: install it beside the bundle; in Next.js: set serverExternalPackages: ["quorate"]';
      throw new StoreError("BAD_CONFIG", {
        cause,
        message: `quorate: a member with a directory needs the package "level", which cannot be loaded (${advice}): ${messageOf(cause)}`,
      });
    }
  }
}

/** Methods that `level` has in Node.js, but that its types omit. */
export type LevelStore = level.Level<Uint8Array, Uint8Array> & {
  approximateSize(start: Uint8Array, end: Uint8Array): Promise<number>;
  compactRange(start: Uint8Array, end: Uint8Array): Promise<void>;
};
interface StoreOptions {
  readonly createIfMissing: boolean;
  readonly multithreading?: boolean;
  readonly writeBufferBytes?: number | undefined;
}

export async function openStore(
  directory: string,
  { writeBufferBytes, ...options }: StoreOptions,
): Promise<LevelStore> {
  const { Level } = await loadLevel();
  pinLevelAddon();
  const store = new Level<Uint8Array, Uint8Array>(directory, {
    ...VIEW,
    ...options,
    compression: false,
    writeBufferSize: writeBufferBytes ?? LARGEST_LIMITS.writeBufferBytes,
  } as object) as LevelStore;
  // Open the database now. Otherwise the library does so in the next event loop iteration. If a database is opened
  // twice, its lock can get lost (directory-lock.ts).
  await store.open();
  return store;
}

export const VIEW = { keyEncoding: "view", valueEncoding: "view" } as const;
