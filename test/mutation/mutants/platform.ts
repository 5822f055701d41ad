import type { Edit } from "../../support/mutate.ts";
import { descriptors, type Mutant, REAL_SHORTAGE, target } from "../mutant.ts";

/** Breaks a rule by which a client counts the time for which its machine was suspended. */
const suspend = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `suspend-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/integration/suspend.test.ts", name },
});

const tableScan = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `scan-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/platform/leveldb-scan.test.ts", name },
});

export const PLATFORM_MUTANTS: readonly Mutant[] = [
  tableScan(
    "oldest-version",
    "a scan of the tables returns a record that was overwritten",
    { in: "compareEntries", find: "b.sequence - a.sequence", replace: "a.sequence - b.sequence" },
    "has the newest version",
  ),
  tableScan(
    "after-write",
    "a scan reads the tables although they lack a write",
    { in: "NodeDatabase.#withScan", find: "this.#isWritten ?", replace: "false ?" },
    "is not used after a write",
  ),
  tableScan(
    "repeats-records",
    "after a failed scan of the tables, LevelDB's iterator begins again",
    {
      in: "ScanIterator.#next",
      find: "this.#fallback.seek(concatBytes([this.#lastKey, Uint8Array.of(0)]));",
      replace: ";",
    },
    "if a table is gone",
  ),
  descriptors(
    "any-file",
    "a write is retried although LevelDB keeps its error",
    { in: "writeError", find: "path, isUnwritten", replace: "path, true" },
    REAL_SHORTAGE,
    "background compaction",
  ),
  descriptors(
    "skips",
    "a read that has skipped a table succeeds",
    { in: "NodeIterator.requireNoSkips", find: "throw this.#shortage", replace: "return" },
    REAL_SHORTAGE,
    "skipped table",
  ),
  descriptors(
    "unverified",
    "tables that cannot be listed count as verified",
    { in: "readManifest", find: "isOutOfDescriptors(error)", replace: "false" },
    REAL_SHORTAGE,
    "skipped table",
  ),
  descriptors(
    "no-reserve",
    "a synchronous read gets no descriptor",
    { in: "NodeDisk.lock", find: "this.#reserve.open();", replace: "" },
    REAL_SHORTAGE,
    "stay readable",
  ),
  descriptors(
    "compacts",
    "a manual compaction begins without descriptors",
    { in: "NodeDatabase.compact", find: "!canOpen(COMPACTION_FDS)", replace: "false" },
    REAL_SHORTAGE,
    "no manual compaction",
  ),
  {
    id: "leveldb-snapshot-is-held",
    what: "LevelDB compacts under the snapshot of a reader",
    edits: [{ in: "withBriefSnapshot", find: "void snapshot.close();", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "splits no key during.*a scrub" },
  },
  {
    id: "leveldb-implicit-snapshot",
    what: "an iterator gets a snapshot of its own from the binding",
    edits: [{ in: "NodeIterator.constructor", find: "{ ...options, snapshot }", replace: "options" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "during.*a plain iterator" },
  },
  {
    id: "leveldb-reader-does-not-seek",
    what: "a reader of a snapshot continues where another reader has stopped",
    edits: [{ in: "IteratorSnapshot.#takeTurns", find: "this.#shared.seek(position);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "share the pin of a flush" },
  },
  {
    id: "leveldb-readers-overlap",
    what: "the readers of a snapshot do not take turns",
    edits: [{ in: "IteratorSnapshot.#takeTurns", find: "this.#inTurn(() => read(count))", replace: "read(count)" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "share the pin of a flush" },
  },
  {
    id: "d-log",
    what: "LevelDB gets a log that it cannot read",
    edits: [{ in: "openVerified", find: "await requireReadableLogs(directory);", replace: ";" }],
    probe: { kind: "rule", file: "test/unit/platform/node-disk.test.ts", name: "log cannot be read" },
  },
  suspend(
    "not-counted",
    "a holder keeps its lock through a suspend",
    { in: "ClientClock.now", find: "monotonic + this.#suspendedMs", replace: "monotonic" },
    "loses its lock in a suspend",
  ),
  suspend(
    "trusts-wall-clock",
    "a step of the wall clock counts as a suspend",
    { in: "ClientClock.#countSuspend", find: "Math.min(wallGap, ahead.least - before)", replace: "wallGap" },
    "smaller of both gaps",
  ),
  suspend(
    "timers-stay",
    "timers do not count a suspend, so a signal aborts late",
    { in: "ClientClock.after", find: "ms <= CHECK_MS", replace: "true" },
    "due fires before a new one",
  ),
  suspend(
    "late-deadlines",
    "after a suspend, a deadline is later than performance.now() allows",
    { in: "suspendedMsOf", find: "clock.suspendedMs?.() ?? 0", replace: "0" },
    "still gives deadlines",
  ),
  target(
    "copy-fails-request",
    "the rejection of a copy fails a request that is only slow",
    { in: "hedged", find: "copy === 0 && reject(error)", replace: "reject(error)" },
    "s3-faults",
    "although its copy is rejected",
  ),
  target(
    "keeps-credentials",
    "rotated credentials are never read",
    { in: "s3Target", find: "ignoreCache: true", replace: "ignoreCache: false" },
    "s3-faults",
    "the credentials are read again",
  ),
  target(
    "unmounted-target",
    "the directory below a mount point is used as the backup target",
    { in: "fileTarget", find: "why !== undefined", replace: "false" },
    "targets",
    "while the volume is not mounted",
  ),
  target(
    "nfs-cached-miss",
    "a cached miss hides an object",
    { in: "ifExists", find: "found !== undefined || parent === path", replace: "true" },
    "nfs",
    "a cached miss",
  ),
  target(
    "nfs-cached-directory",
    "a cached miss hides a directory",
    { in: "ifExists", find: "ifExists(root, parent, opendir)", replace: 'opendir(parent).catch(unless("ENOENT"))' },
    "nfs",
    "a cached miss",
  ),
  target(
    "nfs-unchecked-miss",
    "a miss counts although its directory cannot be opened",
    { in: "ifExists", find: "!isAboveRoot ||", replace: "" },
    "nfs",
    "cannot be opened",
  ),
  target(
    "nfs-all-threads",
    "a silent server blocks all file threads",
    { in: "fileTarget", find: "threads = new Semaphore(THREADS)", replace: "threads = new Semaphore(Infinity)" },
    "nfs",
    "two file calls",
  ),
  target(
    "nfs-poll-behind-chain",
    "a poll waits behind all reads of a chain",
    { in: "fileTarget", find: "?? new Semaphore(THREADS)", replace: "?? new Semaphore(Infinity)" },
    "nfs",
    "a poll",
  ),
  target(
    "upload-age-by-own-clock",
    "a machine whose clock is ahead deletes uploads in progress",
    { in: "removeAbandoned", find: "(await stat(dir)).mtimeMs", replace: "Date.now()" },
    "targets",
    "hours behind",
  ),
  {
    id: "timer-error-uncaught",
    what: "an error in a timer of a member ends the process",
    edits: [{ in: "OwnedClock.#call", find: "this.onError(error)", replace: "throw error" }],
    probe: { kind: "rule", file: "test/unit/server/timer-errors.test.ts", name: "an interval.*stops the member" },
  },
  {
    id: "mount-trusts-subvolume-line",
    what: "a sandbox hides a missing btrfs subvolume",
    edits: [{ in: "isSubvolumeOf", find: "|| !isWholeSubvolume", replace: "" }],
    probe: { kind: "rule", file: "test/unit/platform/mounts.test.ts", name: "only its own mount" },
  },
  {
    id: "mount-ignores-stacked-line",
    what: "a missing file system that is stacked on its own directory goes unnoticed",
    edits: [{ in: "bindsOntoItself", find: "isBind &&", replace: "" }],
    probe: { kind: "rule", file: "test/unit/platform/mounts.test.ts", name: "only its own mount" },
  },
  {
    id: "foreign-message-is-a-match",
    what: "a message of Node.js from the worker for passwords counts as a match",
    edits: [{ in: "startBcrypt", find: 'typeof result === "boolean"', replace: 'typeof result !== "string"' }],
    probe: { kind: "rule", file: "test/integration/thread.test.ts", name: "messages that Node.js sends" },
  },
  {
    id: "level-is-unloaded",
    what: "Node.js unloads LevelDB's code while its thread for compactions still exists",
    edits: [{ in: "pinLevelAddon", find: "addon !== undefined", replace: "false" }],
    probe: { kind: "rule", file: "test/integration/thread.test.ts", name: "stays loaded" },
  },
];
