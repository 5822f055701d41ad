/** What snapshot.ts needs of the member. It loads this at its first call, so that `import "quorate"` loads only the client. */
export { nodeWorld } from "../platform/node/world.ts";
export { requireEmpty, restoreDataDir } from "../raft-host/data-dir/restore.ts";
export { catalogAt, openSnapshot, statusOf } from "./open-snapshot.ts";
