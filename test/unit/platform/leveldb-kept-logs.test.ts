/** LevelDB skips a log that it cannot read, and deletes it. The writes in that log must survive. */
import { copyFile, readdir, rm, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { beforeEach, describe, expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { openKeepingLogs } from "../../../src/platform/node/leveldb/kept-logs.ts";
import { type LevelStore, openStore } from "../../../src/platform/node/leveldb/store.ts";
import { temporaryDir } from "../../support/directory.ts";

let root: string;
let disk: NodeDisk;
let directory: string;
beforeEach(async () => {
  root = temporaryDir();
  disk = new NodeDisk(root);
  directory = join(root, "d");
  await (await disk.openDatabase("d", { create: true })).close();
});

const named = async (suffix: string): Promise<string[]> =>
  (await readdir(directory)).filter((name) => name.endsWith(suffix)).sort();
const open = (): Promise<LevelStore> => openStore(directory, { createIfMissing: false });

/** One run, which leaves its writes in a log. `undefined` deletes a key. Returns the name of the log. */
async function write(values: Readonly<Record<string, string | undefined>>): Promise<string> {
  const store = await open();
  for (const [key, value] of Object.entries(values)) {
    await (value === undefined ? store.del(encodeUtf8(key)) : store.put(encodeUtf8(key), encodeUtf8(value)));
  }
  await store.close();
  return (await named(".log")).at(-1)!;
}

/** The values of "a", "b" and "c" after a member's opening. A scan and single reads must agree. */
async function read(): Promise<Record<string, string>> {
  const database = await disk.openDatabase("d", { create: false });
  const iterator = database.iterate({ isScan: true });
  const pairs = (await iterator.next(100)).map(([key, value]) => [decodeUtf8(key), decodeUtf8(value)]);
  await iterator.close();
  const single = ["a", "b", "c"].flatMap((key) => {
    const value = database.getSync(encodeUtf8(key));
    return value === undefined ? [] : [[key, decodeUtf8(value)]];
  });
  await database.close();
  expect(single).toEqual(pairs);
  expect(await named(".kept")).toEqual([]);
  return Object.fromEntries(pairs);
}

/** Opens the database while LevelDB cannot open this log. Root can read every file, so the log becomes a dangling link. */
async function openWithout(log: string): Promise<LevelStore> {
  await rm(join(directory, log));
  await symlink(join(root, "nothing"), join(directory, log));
  return open();
}

/** Runs `opening`, and then goes no further, as in a crash. */
function crashAfter(opening: () => Promise<LevelStore>): Promise<void> {
  return new Promise((crashed, failed) => {
    const hang = async (): Promise<LevelStore> => {
      await (await opening()).close();
      crashed();
      return new Promise(() => {});
    };
    openKeepingLogs(directory, hang).catch(failed);
  });
}

/** As after a crash in which LevelDB had begun a new log, and had not written the old one to a table yet. */
async function twoLogs(): Promise<readonly [string, string]> {
  const first = await write({ a: "old", b: "only", c: "deleted" });
  const files = await readdir(directory);
  for (const name of files) await copyFile(join(directory, name), join(root, name));
  const second = await write({ a: "new", c: undefined });
  for (const name of await readdir(directory)) if (name !== second) await rm(join(directory, name));
  for (const name of files) await copyFile(join(root, name), join(directory, name));
  return [first, second];
}

describe("if LevelDB skips a log", () => {
  test("the opening fails, and the next one has all writes", async () => {
    const log = await write({ a: "1" });
    await expect(openKeepingLogs(directory, () => openWithout(log))).rejects.toThrow(/skipped a log.*IO error/);
    expect(await read()).toEqual({ a: "1" });
  });

  test("a crash before the check loses no write", async () => {
    const log = await write({ a: "1" });
    await crashAfter(() => openWithout(log));
    expect(await named(".log")).not.toContain(log);
    expect(await read()).toEqual({ a: "1" });
  });

  test.each([0, 1])("of two, the writes keep their order (log %i)", async (index) => {
    const log = (await twoLogs())[index]!;
    await expect(openKeepingLogs(directory, () => openWithout(log))).rejects.toThrow("skipped a log");
    expect(await read()).toEqual({ a: "new", b: "only" });
  });

  test("an older log that it has failed to delete does not come back", async () => {
    const obsolete = await write({ a: "old" });
    await copyFile(join(directory, obsolete), join(root, obsolete));
    await write({ a: "new" });
    const log = await write({ b: "1" });
    await copyFile(join(root, obsolete), join(directory, obsolete));
    await crashAfter(() => openWithout(log));
    // A read would get the old value only until LevelDB's next compaction.
    expect(await named(".kept")).toEqual([log.replace(".log", ".kept")]);
    expect(await read()).toEqual({ a: "new", b: "1" });
  });
});

test.skipIf(process.platform === "win32")("an opening that could not write LOG proves nothing", async () => {
  const log = await write({ a: "1" });
  const opening = openKeepingLogs(directory, async () => {
    const store = await openWithout(log);
    await writeFile(join(directory, "LOG"), "");
    return store;
  });
  await expect(opening).rejects.toThrow("LOG could not be written");
  expect(await read()).toEqual({ a: "1" });
});

test("a kept log does not undo what an earlier release has written since a crash", async () => {
  await write({ a: "old" });
  await crashAfter(open);
  expect(await named(".kept")).toHaveLength(1);
  await write({ a: "new" });
  expect(await read()).toEqual({ a: "new" });
});

test("a failed opening leaves no kept log", async () => {
  await write({ a: "1" });
  await expect(openKeepingLogs(directory, () => Promise.reject(new Error("no space")))).rejects.toThrow("no space");
  expect(await named(".kept")).toEqual([]);
  expect(await read()).toEqual({ a: "1" });
});
