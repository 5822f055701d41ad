/** A scan of LevelDB's table files must give the same records as LevelDB's iterator. */
import { readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { EMPTY, encodeUtf8, toByteString } from "../../../src/base/bytes.ts";
import type { Database, DatabaseIterator, DatabaseOp } from "../../../src/platform/disk.ts";
import { NodeDisk } from "../../../src/platform/node/disk.ts";
import { TableScan } from "../../../src/platform/node/leveldb/scan.ts";
import { readTables } from "../../../src/platform/node/leveldb/tables.ts";
import { temporaryDir } from "../../support/directory.ts";
import { seededRandom } from "../../support/random.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();
let disk: NodeDisk;
let directory: string;
beforeEach(() => {
  const root = temporaryDir();
  disk = new NodeDisk(root);
  directory = join(root, "d");
});

/** Each open turns the log of the last run into a table. */
async function afterRuns(...runs: ((database: Database) => Promise<void>)[]): Promise<Database> {
  for (const [at, run] of runs.entries()) {
    const database = await disk.openDatabase("d", { create: at === 0 });
    await run(database);
    await database.close();
  }
  const database = await disk.openDatabase("d", { create: false });
  onTestFinished(() => database.close());
  return database;
}

async function rest(iterator: DatabaseIterator): Promise<string[]> {
  const found: string[] = [];
  for (let pairs = await iterator.next(100); pairs.length > 0; pairs = await iterator.next(100)) {
    for (const [key, value] of pairs) found.push(`${toByteString(key)}=${toByteString(value)}`);
  }
  await iterator.close();
  return found;
}

const put = (key: string, value: string): DatabaseOp => ({
  kind: "put",
  key: encodeUtf8(key),
  value: encodeUtf8(value),
});
const write =
  (...ops: DatabaseOp[]) =>
  (database: Database) =>
    database.batch(ops, { sync: false });

describe("a scan of the tables", () => {
  test(`has the newest version of each record, and no deleted one (seed ${seed})`, async () => {
    const random = seededRandom(seed);
    const below = (limit: number): number => random.bytes(2).reduce((high, low) => 256 * high + low) % limit;
    // Keys are prefixes of others, and the ranges of the tables overlap in part.
    const change = (lowest: number): DatabaseOp => {
      const key = String(lowest + below(300)) + "k".repeat(below(3) * below(30));
      if (below(4) === 0) return { kind: "del", key: encodeUtf8(key) };
      return put(key, String(below(10)).repeat(below(500) === 0 ? 300_000 : below(60)));
    };
    const changes = (lowest: number) => write(...Array.from({ length: 1_500 }, () => change(lowest)));
    const compacted = async (database: Database): Promise<void> => {
      await changes(0)(database);
      await database.compact(EMPTY, Uint8Array.of(0xff));
    };
    const database = await afterRuns(compacted, changes(100), changes(300));
    const tables = await readTables(directory);
    expect(tables.length).toBeGreaterThanOrEqual(3);
    for (const gte of ["", "2", "250", "599k", "a"].map(encodeUtf8)) {
      const scan = new TableScan(directory, tables, gte);
      const found = await rest({ next: (count) => scan.next(count, 1_000), close: () => scan.close() });
      expect(found).toEqual(await rest(database.iterate({ gte })));
    }
  });

  test.each(["batch", "writer"])("is not used after a write with a %s", async (kind) => {
    const database = await afterRuns(write(put("a", "old")));
    const before = database.snapshot();
    if (kind === "batch") await write(put("a", "new"))(database);
    else {
      const writer = database.writer();
      writer.put(encodeUtf8("a"), encodeUtf8("new"));
      await writer.write({ sync: false });
    }
    expect(await rest(database.iterate({ isScan: true }))).toEqual(["a=new"]);
    await database.compact(EMPTY, Uint8Array.of(0xff));
    expect(await rest(before.iterate({ isScan: true }))).toEqual(["a=old"]);
    await before.close();
  });

  test("rejects a key that is longer than its block", async () => {
    await (await afterRuns(write(put("a", "1")))).close();
    const tables = await readTables(directory);
    const path = join(directory, tables[0]!.name);
    // The first byte says how much of the previous key the first key shares.
    await writeFile(path, (await readFile(path)).fill(100, 0, 1));
    const scan = new TableScan(directory, tables, EMPTY);
    onTestFinished(() => scan.close());
    await expect(scan.next(1, 1_000)).rejects.toThrow("a malformed entry");
  });

  test("continues with LevelDB's iterator if a table is gone", async () => {
    const database = await afterRuns(write(put("a", "1"), put("b", "2")), write(put("c", "3"), put("d", "4")));
    const iterator = database.iterate({ isScan: true });
    expect(await iterator.next(1)).toEqual([[encodeUtf8("a"), encodeUtf8("1")]]);
    // LevelDB has the file open.
    expect(database.getSync(encodeUtf8("c"))).toBeDefined();
    await rm(join(directory, (await readTables(directory)).at(-1)!.name));
    expect(await rest(iterator)).toEqual(["b=2", "c=3", "d=4"]);
  });
});
