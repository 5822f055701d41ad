import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Node, restoreSnapshot, saveSnapshot, snapshotStatus } from "quorate";

const dir = await mkdtemp(join(tmpdir(), "quorate-backup-"));
const file = join(dir, "backup.snap");

// Any client can save a snapshot: of a running cluster (`connect`), or of a member in this process.
await using node = await Node.open({});
const client = node.client();
await client.put("greeting", "hello");
await saveSnapshot(client, file);
console.log("saved revision", (await snapshotStatus(file)).revision);

// The new member gets a new directory, and much higher revisions than the old member had.
await restoreSnapshot({ file, dir: join(dir, "restored") });
await using restored = await Node.open({ dir: join(dir, "restored") });
const restoredClient = restored.client();
const { kvs } = await restoredClient.get("greeting");
console.log("restored", kvs[0]?.text());

await restored.close();
await rm(dir, { recursive: true });
