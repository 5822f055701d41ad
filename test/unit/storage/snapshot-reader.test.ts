/** The reader of a snapshot's chunks, with a caller that reuses their memory. */
import { expect, test } from "vitest";
import type { DatabaseSnapshot } from "../../../src/platform/disk.ts";
import { CHUNK_BYTES, streamOf } from "../../../src/storage/snapshot-format.ts";
import { SnapshotReader } from "../../../src/storage/snapshot-reader.ts";
import { withRecordCrc } from "../../../src/storage/state-record.ts";
import { checksum } from "../../support/storage.ts";

type NamedRecord = readonly [name: number, bytes: number];

/** Streams the records, and zeroes each chunk once it is read. Returns the records that have arrived. */
async function transfer(records: readonly NamedRecord[]): Promise<NamedRecord[]> {
  const pairs = records.map(([name, bytes]) => {
    const key = Uint8Array.of(2, name);
    return [key, withRecordCrc(key, new Uint8Array(bytes).fill(name), checksum)] as const;
  });
  const snapshot: DatabaseSnapshot = {
    iterate: () => ({ next: async (count) => pairs.splice(0, count), close: async () => {} }),
    close: async () => {},
  };
  const arrived: NamedRecord[] = [];
  const reader = new SnapshotReader({
    session: 0,
    path: "state",
    checksum,
    onRecord: (key, _, value) => arrived.push([key[1]!, value.length]),
  });
  for await (const chunk of streamOf(snapshot, "state", 0, checksum, (record) => record)) {
    reader.chunk(chunk);
    chunk.fill(0);
  }
  return arrived;
}

test("reads a record that spans several chunks", async () => {
  const records: NamedRecord[] = [
    [1, 10],
    [2, 4 * CHUNK_BYTES],
    [3, 10],
  ];
  expect(await transfer(records)).toEqual(records);
});

test("rejects a key that is below the last key of the chunk before", async () => {
  const records: NamedRecord[] = [
    [2, 10],
    [1, CHUNK_BYTES],
  ];
  await expect(transfer(records)).rejects.toThrow("its records are not in order");
});
