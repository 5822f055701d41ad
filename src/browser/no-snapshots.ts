/**
 * Replaces src/client/snapshot.ts in the browser build (scripts/build.mjs), to make it smaller. A browser has no file
 * to save a snapshot to.
 */
import { badConfig } from "../base/errors.ts";

export class SnapshotStream {
  constructor() {
    throw badConfig('for a snapshot, import `connect` from "quorate"');
  }
}
