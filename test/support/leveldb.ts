import { ClassicLevel } from "classic-level";
import { expect } from "vitest";

/** The keys of a closed database that lie in two tables of one level above 0. A compaction may bring back their old versions. */
export async function splitKeys(directory: string): Promise<string[]> {
  const store = new ClassicLevel(directory, { createIfMissing: false, compression: false });
  await store.open();
  const [, , ...levels] = store.getProperty("leveldb.sstables").split(/--- level \d ---\n/);
  await store.close();
  const neighbours = levels.flatMap((level) => {
    const tables = [...level.matchAll(/\['(.*)' @ \d+ : \d \.\. '(.*)' @ \d+ : \d\]/g)];
    return tables.slice(1).map((table, i) => ({ last: tables[i]![2]!, first: table[1]! }));
  });
  expect(neighbours, "tables that have a neighbour").not.toEqual([]);
  return neighbours.filter(({ last, first }) => last === first).map(({ first }) => first);
}
