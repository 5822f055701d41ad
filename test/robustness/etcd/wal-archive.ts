/**
 * Collects the whole Raft log of a run from the WALs of its members. No single WAL has it: a member removes old segments,
 * skips entries when it installs a snapshot, and may lose its disk.
 */
import assert from "node:assert/strict";
import { closeSync, fstatSync, mkdtempSync, openSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ClassicLevel } from "classic-level";
import type { MemberId } from "../../../src/base/ids.ts";
import { nodeChecksum } from "../../../src/platform/node/checksum.ts";
import type { Entry } from "../../../src/raft/entry.ts";
import { BOOTSTRAP_ENTRY } from "../../../src/raft-host/bootstrap/initial-state.ts";
import { decodeRecord, readRecordKey, type WalRecord } from "../../../src/storage/wal-record.ts";

/** The records of one member, by their numbers. */
export type Records = ReadonlyMap<number, Pick<WalRecord, "hardState" | "install" | "truncateFrom" | "entries">>;

/** Much less than a process needs to start, so no log file comes and goes unseen. */
const SCAN_MS = 100;

/**
 * LevelDB first appends each record to a file `*.log`. The archive keeps these files open, so it can still read them after
 * the member has removed them.
 */
export class WalArchive {
  readonly #dir: string;
  /** File descriptors, by device and inode. */
  readonly #files = new Map<string, number>();
  readonly #timer = setInterval(() => this.#scan(), SCAN_MS);

  /** `dir` has a directory `NAME/data` for each member. */
  constructor(dir: string) {
    this.#dir = dir;
  }

  /** All committed entries, in order. Call it once, after the members have stopped. */
  async committed(): Promise<readonly Entry[]> {
    clearInterval(this.#timer);
    this.#scan();
    const members = new Map<MemberId, Map<number, WalRecord>>();
    for (const file of this.#files.values()) {
      for (const [key, value] of await pairsOf(readFileSync(file))) {
        const decoded = decodeRecord(key, value, nodeChecksum);
        if (decoded.kind !== "record") continue; // The fault "bit flip" has hit it.
        const { memberId } = decoded.record.identity;
        members.set(memberId, (members.get(memberId) ?? new Map()).set(readRecordKey(key), decoded.record));
      }
    }
    return committedEntries(members.values());
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
    for (const file of this.#files.values()) closeSync(file);
  }

  #scan(): void {
    const wals = pathsIn(this.#dir).map((member) => join(member, "data/wal"));
    for (const path of wals.flatMap(pathsIn).flatMap(pathsIn)) {
      const file = path.endsWith(".log") ? unlessGone(() => openSync(path, "r")) : undefined;
      if (file === undefined) continue;
      const { dev, ino } = fstatSync(file, { bigint: true });
      if (this.#files.has(`${dev} ${ino}`)) closeSync(file);
      else this.#files.set(`${dev} ${ino}`, file);
    }
  }
}

/** Merges what each member knew to be committed. Throws if two members disagree, or if no member has some entry. */
export function committedEntries(members: Iterable<Records>): readonly Entry[] {
  const committed = new Map<number, Entry>();
  for (const entry of [...members].flatMap(committedBy)) {
    assert.deepEqual(entry, committed.get(entry.index) ?? entry, `members disagree about entry ${entry.index}`);
    committed.set(entry.index, entry);
  }
  const indexes = Array.from({ length: committed.size }, (_, i) => BOOTSTRAP_ENTRY.index + 1 + i);
  return indexes.map((index) => committed.get(index) ?? assert.fail(`no entry ${index}`));
}

function committedBy(records: Records): readonly Entry[] {
  const committed: Entry[] = [];
  let uncommitted: readonly Entry[] = [];
  for (const [number, { hardState, install, truncateFrom, entries }] of [...records].sort(([a], [b]) => a - b)) {
    // A snapshot replaces the log. A record that is missing here may have replaced entries too.
    if (install !== undefined || !records.has(number - 1)) uncommitted = [];
    const replacedFrom = Math.min(truncateFrom ?? Infinity, entries[0]?.index ?? Infinity);
    const log = [...uncommitted.filter(({ index }) => index < replacedFrom), ...entries];
    committed.push(...log.filter(({ index }) => index <= hardState.commit));
    uncommitted = log.filter(({ index }) => index > hardState.commit);
  }
  return committed;
}

/** The keys and values in a log file of LevelDB. A repair makes a database from whatever files it finds. */
async function pairsOf(log: Uint8Array): Promise<readonly (readonly [Uint8Array, Uint8Array])[]> {
  const dir = mkdtempSync(join(tmpdir(), "quorate-wal-"));
  try {
    writeFileSync(join(dir, "000001.log"), log);
    await ClassicLevel.repair(dir);
    const database = new ClassicLevel<Uint8Array, Uint8Array>(dir, { keyEncoding: "view", valueEncoding: "view" });
    return await database
      .iterator()
      .all()
      .finally(() => database.close());
  } finally {
    rmSync(dir, { recursive: true });
  }
}

function pathsIn(dir: string): readonly string[] {
  return unlessGone(() => readdirSync(dir).map((name) => join(dir, name))) ?? [];
}

/** The members create and remove files meanwhile. */
function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (["ENOENT", "ENOTDIR"].includes((error as NodeJS.ErrnoException).code ?? "")) return undefined;
    throw error;
  }
}
