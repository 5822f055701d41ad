import { expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { prng } from "../../../src/base/prng.ts";
import { compareClusters } from "../../../src/cli/mirror/diff.ts";
import { mirror, type SyncCounts } from "../../../src/cli/mirror/mirror.ts";
import { Client } from "../../../src/client/client.ts";
import { op } from "../../../src/client/txn.ts";
import { Queue } from "../../../src/concurrency/queue/queue.ts";
import type { Node } from "../../../src/embed/node.ts";
import { silent } from "../../../src/platform/log.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { NodeRandom } from "../../../src/platform/node/random.ts";
import { connectChannel } from "../../../src/transport/channel/client-channel.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { cutting } from "../../support/breaking-connection.ts";
import { quorate, start } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { testSeed } from "../../support/seed.ts";

async function fill(client: Client, keys: number): Promise<void> {
  for (let i = 0; i < keys; i += 100) {
    const puts = Array.from({ length: 100 }, (_, j) => op.put(`key/${i + j}`, `${i + j}`));
    await client
      .txn()
      .then(...puts)
      .commit();
  }
}

test("mirror copies all keys, then each change, until Ctrl-C", async () => {
  const [one, two] = [await openNode(), await openNode()];
  const [from, to] = [one.client(), two.client()];
  const clusterFlags = ["--from", one.clientUrl!, "--to", two.clientUrl!];
  await fill(from, 500);
  const { id: lease } = await from.lease.grant(600, { id: leaseId(0xan) });
  await from.put("lock/a", "held", { lease });
  await to.put("old", "1");

  const refused = await quorate(["mirror", ...clusterFlags]);
  expect(refused).toMatchObject({
    code: 1,
    stdout: "",
    stderr: expect.stringMatching(/^Error: --to already holds keys\. .*--replace/),
  });
  expect((await to.get("", { prefix: true })).kvs.map((kv) => kv.keyText())).toEqual(["old"]);

  const running = start(["mirror", ...clusterFlags, "--replace"]);
  await running.until(({ stdout }) => stdout.includes("\n"));
  expect(running.stdout).toBe(
    "copied 500 keys, deleted 1, left out 1 of locks and elections. Now replicating each change, until Ctrl-C\n",
  );
  await from.put("key/7", "new");
  await from.delete("key/8");
  await from.put("key/9", "9", { lease });
  // Only the key of the lock differs, and it is listed.
  const watch = to.watch("end");
  await from.put("end", "1");
  await watch.next();
  expect((await quorate(["diff", ...clusterFlags])).stdout).toMatch(
    /^! lock\/a\n--from: 501 keys, 2 with leases; --to: 500 keys, 1 with leases/,
  );
  await from.lease.revoke(lease);
  expect(await quorate(["diff", ...clusterFlags])).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/\nno difference\n$/),
  });

  running.kill("SIGINT");
  expect(await running.ended).toMatchObject({ code: 0, stderr: "" });
  expect((await to.get("quorate/", { prefix: true })).count).toBe(0);
});

test("mirror --once copies, says what it has skipped, and ends", async () => {
  const [one, two] = [await openNode(), await openNode()];
  const command = ["mirror", "--from", one.clientUrl!, "--to", two.clientUrl!, "--once"];
  for (const key of ["a", "b"]) await one.client().put(key, "restored");
  await two.client().put("b", "newer", { ttl: 600 });
  const stdout = "copied 1 keys, skipped 1 with a lease, left out 0 of locks and elections\n";
  expect(await quorate(command)).toEqual({ code: 0, stdout, stderr: "" });
  expect(await quorate([...command, "--replace"])).toMatchObject({ code: 128, stdout: "" });

  await two.client().put("a", "newer");
  expect((await quorate(command)).stdout).toMatch(/^copied 0 keys.*\nkept 1 keys that differ.*--overwrite/);
  expect(await two.client().getText("a")).toBe("newer");
  expect(await quorate([...command, "--overwrite"])).toEqual({ code: 0, stdout, stderr: "" });
  expect(await two.client().getText("a")).toBe("restored");
});

test("mirror --once names each queue that it leaves out, copies all else, and exits with 1", async () => {
  const [one, two] = [await openNode(), await openNode()];
  for (const node of [one, two]) {
    for (const name of ["hooks", "mail"]) await new Queue(node.client(), name).add(0, { group: "ada" });
    await new Queue(node.client(), "plain").add(0, { id: "same" });
  }
  await one.client().put("key", "restored");
  const { code, stdout, stderr } = await quorate([
    "mirror",
    "--from",
    one.clientUrl!,
    "--to",
    two.clientUrl!,
    "--once",
  ]);
  expect([code, stdout]).toEqual([1, expect.stringMatching(/^copied 1 keys/)]);
  expect(stderr.trim().split("\n")).toEqual([
    expect.stringMatching(/^warning: 1 jobs were not copied/),
    expect.stringMatching(/^Error: left out the queue "hooks" and the queue "mail".*run a worker on the restored/),
  ]);
});

test("a mirror that loses its source says that the copy is incomplete, at once and at Ctrl-C", {
  tags: ["nightly"],
}, async () => {
  const [one, two] = [await openNode(), await openNode()];
  const running = start(["mirror", "--from", one.clientUrl!, "--to", two.clientUrl!]);
  await running.until(({ stdout }) => stdout.includes("\n"));
  await one.close();
  await running.until(({ stderr }) => /^retrying: .*The copy is incomplete/.test(stderr));
  running.kill("SIGINT");
  expect(await running.ended).toMatchObject({ code: 1, stderr: expect.stringMatching(/^Error: .*is incomplete/m) });
});

test("a mirror that is stopped before its first copy says that the copy is incomplete", async () => {
  const [one, two] = [await openNode(), await openNode()];
  await two.client().put("quorate/mirror", "", { ttl: 600 });
  const running = start(["mirror", "--from", one.clientUrl!, "--to", two.clientUrl!]);
  await running.until(({ stderr }) => stderr.includes("another mirror"));
  running.kill("SIGINT");
  expect(await running.ended).toMatchObject({ code: 5, stderr: expect.stringMatching(/^The copy is incomplete/m) });
});

test("after Ctrl-C, mirror says if it could not ask the source for the last renewals", async () => {
  const [one, two] = [await openNode(), await openNode()];
  await one.client().put("a", "1", { ttl: 600 });
  const running = start(["mirror", "--from", one.clientUrl!, "--to", two.clientUrl!]);
  await running.until(({ stdout }) => stdout.includes("\n"));
  await one.close();
  running.kill("SIGINT");
  expect(await running.ended).toMatchObject({ code: 1, stderr: expect.stringContaining("may expire earlier") });
});

test("mirror rejects copying a cluster to itself, and leaves its locks intact", async () => {
  const node = await openNode();
  const client = node.client();
  const { id: lease } = await client.lease.grant(60);
  await client.put("lock/a", "held", { lease });
  const ran = await quorate(["mirror", "--from", node.clientUrl!, "--to", node.clientUrl!, "--replace"]);
  expect(ran).toEqual({ code: 128, stdout: "", stderr: "Error: --from and --to are the same cluster\n" });
  expect((await client.get("", { prefix: true })).kvs.map((kv) => kv.keyText())).toEqual(["lock/a"]);
});

test("dropped connections and responses lost in leader changes leave no difference", async () => {
  const [one, two] = [await openNode(), await openNode()];
  const [original, copy] = [one.client(), two.client()];
  const chance = prng(testSeed());
  const clock = new NodeClock();
  const network = new WebSocketNetwork();
  let cuts = 0;
  let elections = 0;
  const unsteady = async (node: Node): Promise<Client> => {
    const client = await Client.open({
      clock,
      random: new NodeRandom(),
      endpoints: [node.clientUrl!],
      exactlyOnce: false,
      dial: async (endpoint, timeoutMs) => {
        const connection = await network.dial(endpoint, { maxFrameBytes: 1 << 24, timeoutMs });
        const cut = (): boolean => chance() < 0.05 && ++cuts > 0;
        const channel = await connectChannel(cutting(connection, cut), { clock, log: silent, timeoutMs });
        const call = channel.call.bind(channel);
        channel.call = async (request, options) => {
          const answer = await call(request, options);
          if (chance() < 0.05 && ++elections > 0) throw new StoreError("LEADER_CHANGED", { outcome: "unknown" });
          return answer;
        };
        return channel;
      },
    });
    onTestFinished(() => client.close());
    return client;
  };
  await fill(original, 500);
  const over = new AbortController();
  const options = { prefix: encodeUtf8(""), call: { signal: over.signal, timeoutMs: 5_000 }, onProgress() {} };
  const copied = Promise.withResolvers<void>();
  const mirroring = mirror(await unsteady(one), await unsteady(two), {
    ...options,
    mode: "replace",
    onRetry() {},
    onCopied: () => copied.resolve(),
  });
  await Promise.race([copied.promise, mirroring]);
  // Rewrite the same keys, so that a late change would be noticed.
  for (let i = 0; i < 300; i++) await original.put(`key/${i % 10}`, `${i}`);
  const compared = await compareClusters(original, copy, { ...options, settleMs: 60_000 });
  expect(compared).toMatchObject({ found: [], to: { keys: 500 } });
  expect(Math.min(cuts, elections)).toBeGreaterThan(1);
  over.abort();
  await mirroring;
});

test("mirror copies the largest values, and splits batches for a member with a small request limit", async () => {
  const [one, two] = [await openNode(), await openNode({ maxRequestBytes: 10_000 })];
  const [from, to] = [one.client(), two.client()];
  let longest = 10_000;
  while (
    !(await to.put("a", "x".repeat(longest)).then(
      () => true,
      () => false,
    ))
  )
    longest -= 1;
  await to.delete("a");
  for (let i = 0; i < 20; i++) await from.put(`key/${i}`, "x".repeat(i % 10 === 0 ? longest - 5 : 2_000));
  const over = new AbortController();
  const options = { prefix: encodeUtf8(""), call: { signal: over.signal, timeoutMs: 5_000 }, onProgress() {} };
  const copied = Promise.withResolvers<SyncCounts>();
  const mirroring = mirror(from, to, { ...options, mode: "empty", onRetry() {}, onCopied: copied.resolve });
  expect(await Promise.race([copied.promise, mirroring])).toMatchObject({ copied: 20 });
  await from.put("key/0", "y".repeat(longest - 4));
  const copies = to.watch("kk", { prefix: true });
  await copies.opened();
  const name = "k".repeat(longest - 4);
  await from.put(name, "");
  await copies.next();
  await from.delete(name);
  await copies.next();
  await copies.close();
  const compared = await compareClusters(from, to, { ...options, settleMs: 60_000 });
  expect(compared).toMatchObject({ found: [], to: { keys: 20 } });
  over.abort();
  await mirroring;
});
