import { descriptors, KV_CRASH, type Mutant, pinned, REAL_SHORTAGE, SIMULATED_SHORTAGE } from "../mutant.ts";

export const STORAGE_MUTANTS: readonly Mutant[] = [
  {
    id: "target-stale-part-tag",
    what: "an upload completes with the tag of a part that its copy has replaced",
    edits: [{ in: "storePart", find: "copies === 1", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/backup/object-stores.test.ts", name: "copy is stored last" },
  },
  {
    id: "target-download-not-resumed",
    what: "a download that breaks before its first byte fails",
    edits: [{ in: "download", find: "++breaks > RETRIES_MAX", replace: "offset === 0" }],
    probe: { kind: "rule", file: "test/unit/backup/object-stores.test.ts", name: "before its first byte" },
  },
  {
    id: "target-request-not-withdrawn",
    what: "a request of recover counts as withdrawn, although its blob stays",
    edits: [{ in: "azureStore", find: "key.startsWith(", replace: "false && key.startsWith(" }],
    probe: { kind: "rule", file: "test/unit/backup/object-stores.test.ts", name: "has a snapshot stays" },
  },
  {
    id: "thread-runs-preloads",
    what: "a thread runs the application's preloads again",
    edits: [{ in: "inheritedOptions", find: 'PNP_FILE.test(value ?? "")', replace: "true" }],
    probe: { kind: "rule", file: "test/unit/platform/worker-options.test.ts", name: "a thread gets" },
  },
  {
    id: "s-sole-voter-before-tail",
    what: "a sole voter acknowledges a record that tail does not name yet",
    edits: [{ in: "Driver.#persist", find: "raft.conf.voters.length === 1", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/raft-host/driver.test.ts", name: "delays a sole voter" },
  },
  {
    id: "s-cluster-waits-for-tail",
    what: "each write of a cluster waits for tail",
    edits: [{ in: "Driver.#persist", find: "raft.conf.voters.length === 1", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/raft-host/driver.test.ts", name: "does not delay an acknowledgement" },
  },
  {
    id: "s-pause-is-a-slow-write",
    what: "a blocked event loop counts as a slow fsync",
    edits: [{ in: "Driver.#withoutPauses", find: "Math.min(now, this.#tickerLateAt)", replace: "now" }],
    probe: { kind: "rule", file: "test/unit/raft-host/driver.test.ts", name: "is no slow write" },
  },
  {
    id: "s-skipped-log-not-kept",
    what: "a log that LevelDB has skipped is lost after a crash",
    edits: [
      {
        in: "openKeepingLogs",
        find: "await settleKept(directory);\n  let store",
        replace: "await removeKept(directory);\n  let store",
      },
    ],
    probe: { kind: "rule", file: "test/unit/platform/leveldb-kept-logs.test.ts", name: "a crash before the check" },
  },
  {
    id: "s-obsolete-log-kept",
    what: "a log that is in the tables already is read again, over newer writes",
    edits: [{ in: "keepLogs", find: "number < first", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/platform/leveldb-kept-logs.test.ts", name: "does not come back" },
  },
  {
    id: "s-index-in-its-own-batch",
    catalogue: ["B45"],
    what: "the applied index is written in a batch of its own, behind the data",
    edits: [
      {
        in: "StateBackend.#flush",
        find: "encodeMeta(meta, this.#checksum)",
        replace: "encodeMeta({ ...meta, index: this.#meta.index, term: this.#meta.term }, this.#checksum)",
      },
      {
        in: "StateBackend.#flush",
        find: "this.#meta = meta;",
        replace:
          'await this.#database.batch([{ kind: "put", key: META_KEY, value: encodeMeta(meta, this.#checksum) }], { sync: false });\n    this.#meta = meta;',
      },
    ],
    probe: KV_CRASH,
  },
  {
    id: "s-snapshot-forgets-a-failed-batch",
    what: "a snapshot install continues after a batch that could not be written",
    edits: [{ in: "SnapshotReceiver.#write", find: "await this.#writing;", replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/failed-writes.test.ts",
      name: "a snapshot is rejected whichever of its batches fails, and leaves",
    },
  },
  {
    id: "s-needed-segment-removed",
    what: "a segment of the log is removed although its last record is still needed",
    edits: [{ in: "Segments.mayRelease", find: ".last < oldest", replace: ".last <= oldest" }],
    probe: { kind: "rule", file: "test/unit/storage/segment-order.test.ts", name: "more than ten segments" },
  },
  {
    id: "s-segments-by-name",
    what: "the tenth segment is read before the second",
    edits: [{ in: "openSegments", find: "names.sort((a, b) => b - a)", replace: "names.sort().reverse()" }],
    probe: { kind: "rule", file: "test/unit/storage/segment-order.test.ts", name: "more than ten segments" },
  },
  {
    id: "s-dropped-comes-back",
    what: "a run is read without its note, and a restart finds revisions again that a compaction dropped",
    edits: [{ in: "Unpacker.take", find: "(dropped !== undefined && isSet(dropped, slot))", replace: "false" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/blocks.test.ts",
      name: "packed revisions can be found and iterated, except for dropped ones",
    },
  },
  {
    id: "s-run-out-of-step",
    what: "a run that is written again leaves no place for what was dropped, so later revisions are read at the wrong position",
    edits: [
      { in: "Block.rewritten", find: "put32(record, to, REMOVED);\n        to += RECORD_CRC_BYTES;", replace: "" },
    ],
    probe: { kind: "rule", file: "test/unit/storage/blocks.test.ts", name: "golden bytes" },
  },
  {
    id: "s-block-hides-its-successor",
    what: "the last revision of a block counts as complete, although its other records follow in the next block",
    edits: [{ in: "Block.skips", find: "this.count - 1", replace: "this.count" }],
    probe: { kind: "rule", file: "test/unit/storage/blocks.test.ts", name: "reads in any order" },
  },
  {
    id: "s-scan-fills-the-cache",
    what: "records that are read only once evict those that are read often",
    edits: [{ in: "ValueCache.admits", find: "return false;", replace: "return true;" }],
    probe: { kind: "rule", file: "test/unit/storage/value-cache.test.ts", name: "a scan" },
  },
  {
    id: "s-note-outlives-its-run",
    what: "the state's checksums omit the note of a run, and the next start reports corruption",
    edits: [
      {
        in: "Flush.#persistDrops",
        find: "if (block.noteCrc !== undefined) tally.subtractByCrc(noteKey, block.noteCrc);",
        replace: "",
      },
    ],
    probe: { kind: "rule", file: "test/unit/storage/blocks.test.ts", name: "a state drops the revisions of a run" },
  },
  {
    id: "s-checkpoint-outlives-a-drop",
    what: "a checkpoint is completed although a compaction has dropped revisions meanwhile",
    edits: [{ in: "StateBackend.dropRevision", find: "this.rewrites += 1;", replace: "" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "gives up if a compaction begins" },
  },
  {
    id: "s-stale-checkpoint-loads",
    what: "a start trusts a checkpoint from before a compaction",
    edits: [
      {
        in: "StateScan.run",
        find: "difference !== undefined",
        replace: "difference !== undefined && this.upTo === undefined",
      },
    ],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "from before a compaction" },
  },
  {
    id: "s-values-go-uncounted",
    what: "a start removes a segment of the log before it has counted the values in it that are in use",
    edits: [{ in: "ValueLog.onReleased", find: "this.#isCounted && segment.last < 0", replace: "segment.last < 0" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "are counted before" },
  },
  {
    id: "s-replaced-during-a-flush",
    what: "a received snapshot replaces a state whose flush still changes the value log",
    edits: [{ in: "StateBackend.replaces", find: "old.#flushing !== undefined", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "is not replaced during a flush" },
  },
  {
    id: "s-segment-goes-before-the-flush",
    what: "a segment is removed while the flush that moves its values is not on the disk yet",
    edits: [{ in: "StateBackend.sweep", find: "this.#flushing !== undefined ||", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "survive a crash" },
  },
  {
    id: "s-segment-goes-under-a-snapshot",
    what: "a segment is removed although an open snapshot refers to it",
    edits: [{ in: "StateBackend.sweep", find: "if (this.hasReaders)", replace: "if (false)" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/value-log.test.ts",
      name: "are all in a snapshot, however many segments are collected meanwhile",
    },
  },
  {
    id: "s-dead-value-moves",
    what: "values that were dropped move with the others, and their space never comes back",
    edits: [{ in: "ValueUpkeep.#relocate", find: "|| block.isDropped(slot)", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "dead ones take no more space" },
  },
  {
    id: "s-value-moves-twice",
    what: "a value that has moved moves again with its neighbours, and is written over and over",
    edits: [{ in: "ValueUpkeep.#relocate", find: "pointerIn(record).segment === from.name", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "a quarter as often" },
  },
  {
    id: "s-moved-value-keeps-its-place",
    what: "a value that moves while its neighbours are dropped is looked for at its old place",
    edits: [{ in: "Flush.build", find: "moved.get(block)", replace: "undefined" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "survive a crash" },
  },
  {
    id: "s-segment-goes-too-early",
    what: "a segment is removed as soon as half of it is dead",
    edits: [{ in: "isEmpty", find: "segment.liveBytes === 0 &&", replace: "2 * segment.liveBytes < segment.bytes &&" }],
    probe: KV_CRASH,
  },
  {
    id: "s-value-in-a-cut-log",
    what: "the state refers to the record that an entry had before it was truncated and rewritten",
    edits: [{ in: "ValueLog.onEntryWritten", find: "=== from ? 1 : 0", replace: "=== from ? 0 : 0" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/value-log.test.ts",
      name: "one whose entry was rewritten after a truncation is found at its",
    },
  },
  {
    id: "s-lost-end-unnoticed",
    what: "a start accepts a log whose last acknowledged record is gone",
    edits: [{ in: "recover", find: "mark.number > newest.number", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/storage/torn-writes.test.ts", name: "a last record of.*400.*bytes" },
  },
  {
    id: "ttl-replace-known",
    what: "a flush trusts a record's value that was never flushed",
    edits: [{ in: "StateBackend.replace", find: "buffered === undefined", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "replace has the effect" },
  },
  {
    id: "f-forgets-before-compaction",
    what: "the WAL forgets a seen member although a restart may begin with a state in which it is still a member",
    edits: [
      {
        in: "Wal.#next",
        find: "(this.#forgetAt.get(id) ?? Infinity) <= state.base.index",
        replace: "this.#forgetAt.has(id)",
      },
    ],
    probe: { kind: "rule", file: "test/unit/conformance/wal.test.ts", name: "only when its removal is compacted" },
  },
  {
    id: "format-older-directory",
    what: "a start opens the databases of an older format",
    edits: [{ in: "decodeSlot", find: "version !== SLOT_VERSION", replace: "version > SLOT_VERSION" }],
    probe: { kind: "rule", file: "test/e2e/upgrade/older-formats.test.ts", name: "a killed member" },
  },
  {
    id: "format-older-snapshot",
    what: "a snapshot file of an older format is read",
    edits: [{ in: "readSnapshotFile", find: "next[0] !== VERSION", replace: "next[0]! > VERSION" }],
    probe: { kind: "rule", file: "test/e2e/upgrade/older-formats.test.ts", name: "a snapshot file" },
  },
  // Each mutant "f-*" still reads its own output. Only the recorded bytes detect them.
  {
    id: "f-log",
    what: "records of the log have the term and the commit index in another order",
    edits: [
      {
        in: "encodeRecord",
        find: "writeCounter(bytes, 68, hardState.term);",
        replace: "writeCounter(bytes, 84, hardState.term);",
      },
      {
        in: "encodeRecord",
        find: "writeCounter(bytes, 84, hardState.commit);",
        replace: "writeCounter(bytes, 68, hardState.commit);",
      },
    ],
    probe: { kind: "rule", file: "test/unit/storage/wal-record.test.ts", name: "golden bytes" },
  },
  {
    id: "f-backup",
    what: "the parts of a backup have another version",
    edits: [{ in: "encodeChunk", find: "CHUNK_VERSION", replace: "0" }],
    probe: { kind: "rule", file: "test/unit/storage/snapshot-format.test.ts", name: "golden bytes" },
  },
  descriptors(
    "any-error",
    "any failed write is retried",
    { in: "DescriptorRetry.run", find: " || !isDescriptorShortage(error)", replace: "" },
    SIMULATED_SHORTAGE,
    "any other error",
  ),
  descriptors(
    "for-ever",
    "the retries never end",
    { in: "DescriptorRetry.run", find: "clock.now() >= deadline", replace: "false" },
    SIMULATED_SHORTAGE,
    "after a minute",
  ),
  descriptors(
    "no-deletes",
    "a batch is sent again without its deletes",
    { in: "RecordingWriter.writeAgain", find: "writer.del(key)", replace: "void key" },
    SIMULATED_SHORTAGE,
    "same batch again",
  ),
  descriptors(
    "stream",
    "a stream reports a skipped table as corruption",
    { in: "streamOf", find: "await iterator.close();", replace: "" },
    REAL_SHORTAGE,
    "skipped table",
  ),
  descriptors(
    "scan",
    "a scan reports a skipped table as corruption",
    { in: "StateScan.run", find: "await iterator.close();", replace: "" },
    REAL_SHORTAGE,
    "skipped table",
  ),
  {
    id: "leveldb-iterator-during-a-write",
    what: "a prefetch creates an iterator while a flush is in flight",
    edits: [{ in: "StateBackend.readAhead", find: "pin?.snapshot ?? ", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "no reader creates an iterator" },
  },
  {
    id: "prefetch-outlives-a-flush",
    what: "a prefetched block is read after a flush has rewritten it",
    edits: [{ in: "StateReader.forgetBlocks", find: "this.prefetched.clear();", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "have moved .*after.* a prefetch" },
  },
  {
    id: "prefetch-spans-a-flush",
    what: "a prefetch keeps blocks that a flush has rewritten meanwhile",
    edits: [{ in: "StateBackend.readAhead", find: "meta === this.#meta", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "have moved .*during.* a prefetch" },
  },
  {
    id: "reclaim-writes-a-record",
    what: "space reclamation writes to the state, although the member survives its errors",
    edits: [
      {
        in: "SpaceTracker.reclaim",
        find: "this.#mergeRanges();",
        replace: 'await database.batch([{ kind: "del", key: revisionKey(0, 0) }], { sync: false });',
      },
    ],
    probe: { kind: "rule", file: "test/unit/storage/reclaim.test.ts", name: "writes no record" },
  },
  {
    id: "overflow-stale-read",
    what: "a read misses the changes after very many others",
    edits: [{ in: "BufferedWrites.get", find: "this.overflow.get(key) ?? ", replace: "" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "after very many others" },
  },
  {
    id: "overflow-stale-cache",
    what: "the cache keeps a record that was changed after very many others",
    edits: [{ in: "StateBackend.#flush", find: " || !overflow.isEmpty", replace: "" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "after very many others" },
  },
  {
    id: "sn-lost",
    what: "a received state with a lost write becomes the live one",
    edits: [
      { in: "SnapshotReceiver.#requireAllWrites", find: "this.#firstKeys.every", replace: "this.#firstKeys.some" },
    ],
    probe: {
      kind: "rule",
      file: "test/unit/storage/failed-writes.test.ts",
      name: "a received state is rejected if the disk has lost one of its pages",
    },
  },
  {
    id: "sn-order",
    what: "a block that is sent whole overtakes the revisions before it",
    edits: [{ in: "Packer.addBlock", find: "this.end();", replace: "" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "keeps the order of blocks" },
  },
  {
    id: "sn-dropped",
    what: "a block is sent whole although revisions in it are dropped",
    edits: [{ in: "Unpacker.isWhole", find: "this.#notes.size === 0", replace: "true" }],
    probe: {
      kind: "rule",
      file: "test/unit/conformance/state.test.ts",
      name: "transfers records, position and checksums",
    },
  },
  {
    id: "sn-refers",
    what: "a block is sent whole although its values are elsewhere",
    edits: [{ in: "Unpacker.isWhole", find: "> HAS_POINTERS", replace: "> 255" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/value-log.test.ts",
      name: "are all in a snapshot, however many segments are collected meanwhile",
    },
  },
  pinned(
    "records",
    "dead records in the database do not count as pinned",
    { in: "StateBackend.#flush", find: "if (this.hasReaders)", replace: "if (false)" },
    "pins records of the database",
  ),
  {
    id: "stale-cached-block",
    what: "the block cache serves a block whose large values have moved",
    edits: [{ in: "currentOf", find: "cached?.crc === (crc | 0)", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/storage/block-cache.test.ts", name: "finds the values that have moved" },
  },
];
