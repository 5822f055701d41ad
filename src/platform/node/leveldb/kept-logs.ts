/**
 * Protects a database's log files while LevelDB opens it. LevelDB skips a log that it cannot read, and then deletes it
 * (findings/leveldb-deletes-a-log-that-it-cannot-open.sh). So each log gets a second name, `<number>.kept`, until LevelDB's own
 * file `LOG` shows that it has read them all. Otherwise the kept files become the newest logs, and the next opening reads them.
 *
 * To read a log twice is harmless if all later logs follow, and nothing was written in between. So at each step, the kept files
 * are the newest logs without a gap. And they are gone before the first write.
 */
import { link, readdir, readFile, stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { exists, move, removeTree } from "../data-files.ts";
import { readFileChunks, syncDirectory, writeFileAtomically } from "../files.ts";
import { isWindows } from "../windows.ts";
import type { LevelStore } from "./store.ts";
import { fileName, readLogNumber } from "./tables.ts";

/** Calls `open`. If LevelDB has skipped a log, this rejects, and the next call has all writes again. */
export async function openKeepingLogs(directory: string, open: () => Promise<LevelStore>): Promise<LevelStore> {
  // An earlier opening may have been interrupted.
  await settleKept(directory);
  let store: LevelStore;
  try {
    await keepLogs(directory);
    store = await open();
  } catch (error) {
    // LevelDB deletes no log unless it opens.
    await removeKept(directory);
    throw error;
  }
  try {
    const failure = await settleKept(directory);
    if (failure !== undefined) throw new Error(`LevelDB has skipped a log, which the next start reads: ${failure}`);
  } catch (error) {
    await store.close();
    throw error;
  }
  return store;
}

async function keepLogs(directory: string): Promise<void> {
  // A log below this number is in the tables already.
  const first = await readLogNumber(directory);
  for (const number of (await numbersOf(directory, ".log")).reverse()) {
    if (number < first) break;
    const log = join(directory, fileName(number, "log"));
    await keep(log, join(directory, fileName(number, "kept"))).catch(async (error) => {
      // If the log file is gone, another process uses the database, and LevelDB reports that.
      if (await exists(log)) throw error;
    });
  }
}

async function keep(log: string, kept: string): Promise<void> {
  if ((await stat(log)).size === 0) return;
  // A hard link needs no free space, but some file systems have no links.
  await link(log, kept).catch(() => writeFileAtomically(kept, readFileChunks(log), async () => {}));
  await syncDirectory(dirname(kept));
}

/** Removes the kept files if LevelDB has read its logs. Otherwise turns them into logs, and returns what has failed. */
async function settleKept(directory: string): Promise<string | undefined> {
  const kept = await numbersOf(directory, ".kept");
  if (kept.length === 0) return undefined;
  const failure = await readFailure(directory);
  if (failure === undefined) {
    await removeKept(directory);
    return undefined;
  }
  // LevelDB would take the old numbers for those of logs that it has read.
  let next = Math.max(...(await numbersOf(directory, ""))) + 1;
  for (const number of kept) {
    await move(join(directory, fileName(number, "kept")), join(directory, fileName(next++, "log")));
    await syncDirectory(directory);
  }
  return failure;
}

async function removeKept(directory: string): Promise<void> {
  for (const number of await numbersOf(directory, ".kept")) {
    await removeTree(join(directory, fileName(number, "kept")));
    await syncDirectory(directory);
  }
}

/** Why the last opening may have skipped a log. Undefined if it has read them all. Each opening begins a new `LOG`. */
async function readFailure(directory: string): Promise<string | undefined> {
  const text = await readFile(join(directory, "LOG"), "utf8").catch((error: NodeJS.ErrnoException) => {
    if (error.code === "ENOENT") return "";
    throw error;
  });
  const ignored = /ignoring error.*?(IO error: .*)/i.exec(text)?.[1];
  // LevelDB goes on without its `LOG` if it cannot create that. On Windows, it never can below a path that is not ASCII.
  return ignored ?? (isWindows || text.includes("Recovering log") ? undefined : "its file LOG could not be written");
}

/** The numbers of the files whose names end in `suffix`, in ascending order. */
async function numbersOf(directory: string, suffix: string): Promise<number[]> {
  const names = (await readdir(directory)).filter((name) => /^\d+\./.test(name) && name.endsWith(suffix));
  return names.map((name) => Number.parseInt(name, 10)).sort((a, b) => a - b);
}
