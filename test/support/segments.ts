import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { Node } from "../../src/index.ts";
import { SEGMENT_BYTES } from "../../src/storage/wal-segments.ts";

const VALUE_BYTES = 1 << 20;
/** Only catches hangs. */
const WRITES_MAX = (10 * SEGMENT_BYTES) / VALUE_BYTES;

/** Overwrites a large value in a new store until its first WAL segment is removed. Then reads the value after a restart. */
export async function outgrowFirstSegment(dir: string): Promise<void> {
  const options = { dir, flushBytes: VALUE_BYTES, flushIntervalMs: 10, trailingEntries: 1, trailingBytes: VALUE_BYTES };
  let value = "";
  {
    await using node = await Node.open(options);
    const client = node.client();
    for (let writes = 0; readdirSync(join(dir, "wal")).some((name) => /^1(\.|$)/.test(name)); writes++) {
      assert.ok(writes < WRITES_MAX, "the first segment is still there");
      value = String(writes).padEnd(VALUE_BYTES, ".");
      const { header } = await client.put("large", value);
      // A read of an older value opens a file of its segment.
      if (writes > 0) await client.get("large", { revision: header.revision - 1 });
      await client.compact(header.revision, { physical: true });
    }
  }
  await using node = await Node.open(options);
  assert.ok((await node.client().getText("large")) === value, "the value has changed");
}
