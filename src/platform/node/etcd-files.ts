/** Recognises etcd's files. quorate cannot read them, so an error names the command that copies the keys. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { StoreError } from "../../base/errors.ts";

const COPY =
  "Run etcd on it, and copy the keys to a member with a new directory: `quorate mirror` (docs/operations/migration.md)";

/** Throws `DATA_DIR_MISMATCH` if the directory has etcd's data, and none of ours. A member would start there without keys and users. */
export function refuseEtcdDir(dir: string | undefined): void {
  if (dir === undefined) return;
  const has = (name: string): boolean => existsSync(join(dir, name));
  // etcd keeps everything in `member`. That folder has a `wal` too, so only `tail` proves that the data is ours there.
  const isEtcds = (has("member/snap") && !has("wal")) || has("snap/db");
  if (!isEtcds || has("tail")) return;
  const message = `quorate: ${dir} has the data of etcd, which quorate cannot read. Nothing was changed. ${COPY}`;
  throw new StoreError("DATA_DIR_MISMATCH", { message });
}

/** A snapshot of etcd is a bbolt database, which has this number after the 16 bytes of its first page's header. */
const BBOLT_MAGIC = 0xed0cdaed;
const MAGIC_AT = 16;

/** Passes on the pieces of a file. Throws `SNAPSHOT_CORRUPT` if it is a snapshot of etcd. */
export async function* refusingEtcdSnapshot(
  pieces: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array, void, undefined> {
  let isFirst = true;
  for await (const piece of pieces) {
    if (isFirst && piece.length >= MAGIC_AT + 4 && Buffer.from(piece).readUInt32LE(MAGIC_AT) === BBOLT_MAGIC) {
      const message = `quorate: the file is a snapshot of etcd, which quorate cannot read. Restore it with etcdutl. ${COPY}`;
      throw new StoreError("SNAPSHOT_CORRUPT", { message });
    }
    isFirst = false;
    yield piece;
  }
}
