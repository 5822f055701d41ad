/** Modes and operations for the files of a data directory. */

import { access, rename, rm } from "node:fs/promises";
import { isWindows, retryWhileInUse } from "./windows.ts";

/** Only the user that runs the member may read or list its data. */
export const PRIVATE_DIR_MODE = 0o700;
export const PRIVATE_FILE_MODE = 0o600;
const GROUP_AND_OTHERS_MASK = 0o077;

/** Windows controls access with ACLs, not with modes. Node.js reports every file there as open to all users. */
export const isOpenToOthers = (mode: number): boolean => !isWindows && (mode & GROUP_AND_OTHERS_MASK) !== 0;

export const removeTree = (path: string): Promise<void> =>
  retryWhileInUse(() => rm(path, { recursive: true, force: true }));
export const move = (from: string, to: string): Promise<void> => retryWhileInUse(() => rename(from, to));

/** Throws if the path is inaccessible, because it may exist. */
export const exists = (path: string): Promise<boolean> =>
  access(path).then(
    () => true,
    (error: NodeJS.ErrnoException) => {
      if (error.code === "ENOENT" || error.code === "ENOTDIR") return false;
      throw error;
    },
  );
