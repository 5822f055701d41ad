/**
 * A stub that replaces "@noble/hashes/sha2.js" in the browser build (scripts/build.mjs), to make it smaller. Only
 * snapshots need this library, and a browser has no file to save them to.
 */
import { badConfig } from "../base/errors.ts";

export const sha256 = {
  create(): never {
    throw badConfig('for a snapshot, import `connect` from "quorate"');
  },
};
