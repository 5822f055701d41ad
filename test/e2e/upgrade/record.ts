/**
 * Records the on-disk fixtures of a release: `node test/e2e/upgrade/record.ts 0.1.0`. They are committed as that
 * release wrote them, and never regenerated.
 *
 * The data directory is that of a killed member. Its first run left a flushed state, and its second a WAL with every
 * kind of entry. A second directory is that of a replica with the autopilot, which has taken over another's vote. A third
 * is sealed, and has a checkpoint. Its backup target has one snapshot, and then a log of two generations.
 *
 * It takes five minutes, because it waits for the checkpoints of the leases.
 */
import { execFileSync, fork } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { type Client, compare, connect, listBackups, Node, op, saveSnapshot, withLock } from "../../../src/index.ts";
import { CHECKPOINT_INTERVAL_MS } from "../../../src/lease/expiry.ts";
import { enableUsers } from "../../support/users.ts";
import { contentsOf, REPLICA, ROOT, sealedOptions } from "./contents.ts";

const [release, dir] = process.argv.slice(2);
if (release === undefined) throw new Error("usage: node test/e2e/upgrade/record.ts RELEASE");
if (dir === undefined) await record(release);
else await live(dir);

async function record(name: string): Promise<void> {
  const made = mkdtempSync(join(tmpdir(), "quorate-record-"));
  try {
    const child = fork(fileURLToPath(import.meta.url), [name, made], { execArgv: process.execArgv });
    await new Promise((resolve) => child.once("exit", resolve));
    if (child.signalCode !== "SIGKILL") throw new Error(`the member ended with ${child.exitCode}`);
    const file = fileURLToPath(new URL(`${name}.tgz`, import.meta.url));
    execFileSync("tar", ["-czf", file, "-C", made, "."]);
  } finally {
    rmSync(made, { recursive: true, force: true });
  }
}

async function live(made: string): Promise<never> {
  const options = { dir: join(made, "data"), listenClientUrl: "ws://127.0.0.1:0", listenPeerUrl: "ws://127.0.0.1:0" };
  {
    await using node = await Node.open(options);
    await using client = await connect({ endpoints: node.clientUrl });
    await writeAll(client, "first/");
  }
  const node = await Node.open(options);
  const client = await connect({ endpoints: node.clientUrl });
  await writeAll(client, "second/");
  await Promise.all([shipAndSeal(made), leaseCheckpoints()]);
  await enableUsers(client, { reader: "first/" });
  const root = await connect({ endpoints: node.clientUrl, ...ROOT });
  await saveSnapshot(root, join(made, "backup.snap"));
  const { revision } = (await root.get("first/a")).header;
  const revisions = [revision - 1, revision];
  const contents = await contentsOf(root, revisions);
  writeFileSync(join(made, "contents.json"), JSON.stringify({ revisions, contents }, undefined, 1));
  await takeOverVote(join(made, "replica"));
  process.kill(process.pid, "SIGKILL");
  return await new Promise(() => {});
}

function leaseCheckpoints(): Promise<void> {
  return sleep(CHECKPOINT_INTERVAL_MS + 5_000);
}

async function shipAndSeal(made: string): Promise<void> {
  const options = sealedOptions(made);
  const { url } = options.backup;
  {
    await using node = await Node.open(options);
    await node.ready();
    // The first snapshot, and the object that says that it was verified.
    while ((await listBackups(url)).length < 2) await sleep(20);
    await using client = await connect({ endpoints: node.clientUrl });
    await writeAll(client, "first/");
  }
  {
    await using node = await Node.open(options);
    await node.ready();
    await using client = await connect({ endpoints: node.clientUrl });
    await writeAll(client, "second/");
    await leaseCheckpoints();
    // Only a store with many revisions gets a checkpoint.
    const puts = Array.from({ length: 20 }, (_, at) => op.put(`many/${at}`, ""));
    for (let i = 0; i < 600; i++)
      await client
        .txn()
        .then(...puts)
        .commit();
    await enableUsers(client, { reader: "first/" });
    await using root = await connect({ endpoints: node.clientUrl, ...ROOT });
    writeFileSync(join(made, "sealed.json"), JSON.stringify(await contentsOf(root, []), undefined, 1));
  }
  const snapshots = (await listBackups(url)).filter((backup) => backup.url.endsWith(".snap"));
  if (snapshots.length !== 1) throw new Error("the writes are not only in the log");
}

async function takeOverVote(dir: string): Promise<void> {
  const first = await Node.open({ ...REPLICA, name: "first" });
  await first.bootstrap();
  await first.client().put("written", "before the swap");
  const autopilot = { ...REPLICA.autopilot, discovery: [first.peerUrl!] };
  const second = await Node.open({ ...REPLICA, dir, autopilot });
  await second.ready();
  await first.close();
  await second.client().put("written", "after the swap");
}

/** Every kind of write except auth changes. */
async function writeAll(client: Client, prefix: string): Promise<void> {
  const key = (name: string): string => prefix + name;
  const lease = await client.lease.grant(1_000_000_000, { id: leaseId(BigInt(prefix.length)) });
  await client.put(key("a"), "1");
  await client.put(key("a"), "2");
  await client.put(key("long"), new Uint8Array(100_000).fill(7));
  await client.put(key("leased"), "3", { lease: lease.id });
  await client.put(key("gone"), "4");
  await client.delete(key("gone"));
  await client
    .txn()
    .if(compare.value(key("a"), "=", "2"))
    .then(op.put(key("b"), "5"), op.delete(key("none")))
    .commit();
  const short = await client.lease.grant(1_000_000);
  await client.put(key("revoked"), "6", { lease: short.id });
  await client.lease.revoke(short.id);
  // The second put revokes the lease of the first.
  await client.put(key("ttl"), "replaced", { ttl: 1_000_000_000 });
  await client
    .txn()
    .then(op.put(key("ttl"), "8", { ttl: 1_000_000_000 }))
    .commit();
  await withLock(client, key("lock"), () => {});
  await withLock(client, [key("lock"), key("other")], () => {});
  const added = await client.members.add(["ws://127.0.0.1:9"], { isLearner: true });
  await client.request({ kind: "memberUpdate", id: added.member.id, peerUrls: ["ws://127.0.0.1:10"] });
  await client.members.remove(added.member.id);
  await client.request({ kind: "alarm", action: "activate", alarm: "nospace" });
  await client.request({ kind: "alarm", action: "deactivate", alarm: "nospace" });
  const { header } = await client.put(key("bytes"), encodeUtf8("7"));
  await client.request({ kind: "compact", revision: header.revision - 8 });
}
