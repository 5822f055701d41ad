/** Runs the commands of docs/operations/migration.md: to a real etcd and back, while an application writes. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, onTestFinished, test } from "vitest";
import { acquireLock, type Client, initializeOnce, type Node, op, putEphemeral, withLock } from "../../../src/index.ts";
import { quorate, start, temporaryDir } from "../../support/cli.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { openClient, openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { realEtcd } from "../../support/real-etcd.ts";

const DAY = 86_400;
const BLOCKS = [...readFileSync("docs/operations/migration.md", "utf8").matchAll(/^```sh\n([\s\S]*?)^```$/gm)];
const blocksWith = (text: string): string[] => BLOCKS.map(([, code]) => code!).filter((code) => code.includes(text));

interface Clusters {
  readonly OLD: string;
  readonly NEW: string;
}

/** The arguments of a block's command. */
const argsOf = (block: string | undefined, { OLD, NEW }: Clusters): string[] =>
  block!.trim().replace("$OLD", OLD).replace("$NEW", NEW).split(" ").slice(1);

/** Holds a lock, is registered, and makes transfers under a second lock until it is stopped. */
async function startApplication(client: Client) {
  const lock = await acquireLock(client, "locks/singleton", { ttl: 600 });
  const registration = await putEphemeral(client, "services/web", "10.0.0.7", { ttl: 600 });
  let isRunning = true;
  const writing = (async () => {
    while (isRunning) {
      await withLock(client, "locks/transfers", async () => {
        const count = Number((await client.getText("credit")) ?? 0) + 1;
        const writes = [
          op.put("credit", `${count}`),
          op.put("debit", `${-count}`),
          op.put(`receipts/${count % 5}`, "", { ttl: DAY }),
        ];
        await client
          .txn()
          .then(...writes)
          .commit();
      });
    }
  })();
  /** Returns the number of all transfers so far. */
  const stop = async (): Promise<string | undefined> => {
    isRunning = false;
    await writing;
    await registration.close();
    await lock.release();
    return client.getText("credit");
  };
  return { stop };
}

/** Steps 1 to 5. Returns the last fencing token of the old cluster. */
async function migrate(mirrorBlock: string | undefined, clusters: Clusters): Promise<number> {
  const [old, fresh] = [await openClient({ endpoints: clusters.OLD }), await openClient({ endpoints: clusters.NEW })];
  const [compare, compareAgain] = blocksWith("quorate diff --from $OLD");
  const application = await startApplication(old);

  const mirror = start(argsOf(mirrorBlock, clusters));
  await mirror.until(({ stdout }) => stdout.includes("\n"));
  expect(mirror.stdout).toMatch(/left out [12] of locks/);

  // With a short wait, the writer's keys may be listed too.
  const { stdout } = await quorate([...argsOf(compare, clusters), "--settle", "500ms"]);
  expect(stdout).toMatch(/^! locks\/singleton\//m);
  expect(stdout).not.toMatch(/services|revoked|invoices/);
  const { kvs } = await fresh.get("credit", { rangeEnd: "debit\0" });
  expect(kvs.reduce((sum, kv) => sum + Number(kv.text()), 0)).toBe(0);

  const transfers = await application.stop();
  const compared = await quorate(argsOf(compareAgain, clusters));
  expect(compared).toMatchObject({ code: 0, stdout: expect.stringMatching(/\nno difference\n$/) });

  mirror.kill("SIGINT");
  expect(await mirror.ended).toMatchObject({ code: 0 });
  expect(await fresh.getText("credit")).toBe(transfers);
  const [revoked] = (await fresh.get("revoked/17")).kvs;
  expect((await fresh.lease.timeToLive(revoked!.lease)).ttl / DAY).toBeCloseTo(30, 1);
  expect(await initializeOnce(fresh, "invoices/december", () => expect.fail("the job has run twice"))).toBe(false);
  return withLock(old, "locks/singleton", ({ fencingToken }) => fencingToken);
}

test("the guide's steps lead to etcd and back, and end in no difference", {
  tags: ["nightly"],
  timeout: 900_000,
}, async ({ skip }) => {
  const binary = realEtcd();
  if (binary === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
  const etcd = await EtcdCluster.start(binary);
  onTestFinished(() => etcd[Symbol.asyncDispose]());
  const node = await openNode();
  const [ours, theirs] = [node.clientUrl!, etcd.endpoints[0]!];
  const client = node.client();
  await client.put("revoked/17", "stolen", { ttl: 30 * DAY });
  await client.put("deleted-on-etcd", "1");
  await initializeOnce(client, "invoices/december", () => {}, { expireAfter: 40 * DAY });

  const [there, back] = blocksWith("quorate mirror");
  await migrate(there, { OLD: ours, NEW: theirs });
  await (await openClient({ endpoints: theirs })).delete("deleted-on-etcd");

  // "Start above the old revisions". Only the way back can do it here: etcd's own tool for it is not installed.
  const cwd = temporaryDir();
  const script = [...blocksWith("BUMP="), ...blocksWith("quorate snapshot")].join("");
  await promisify(execFile)("sh", ["-ec", script], { cwd, env: { ...process.env, OLD: theirs, NEW: ours } });
  await node.close();
  const restored = await openNode({ dir: join(cwd, "new-data") });
  const lastToken = await migrate(back, { OLD: theirs, NEW: restored.clientUrl! });
  expect(await restored.client().getText("deleted-on-etcd")).toBeUndefined();
  expect(await withLock(restored.client(), "locks/singleton", (lock) => lock.fencingToken)).toBeGreaterThan(
    lastToken + 1e8,
  );
});

test.for(["keep their nodes open", "have stopped too early"])(
  "the steps lose no key with embedded replicas that %s",
  { timeout: 300_000 },
  async (what, { skip }) => {
    const binary = realEtcd();
    if (binary === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
    const etcd = await EtcdCluster.start(binary);
    onTestFinished(() => etcd[Symbol.asyncDispose]());
    const [dir, port] = [temporaryDir(), await freeBlock(6)];
    const url = (offset: number): string => `ws://127.0.0.1:${port + offset}`;
    const peers = [0, 1, 2].map((i) => ({ name: `r${i}`, peerUrl: url(3 + i) }));
    const openReplicas = async (): Promise<readonly Node[]> => {
      const shared = { peers, autopilot: true, backup: { url: `file:${join(dir, "backups")}` } };
      const nodes = await Promise.all(
        peers.map(({ name }, i) => openNode({ ...shared, name, dir: join(dir, name), listenClientUrl: url(i) })),
      );
      await Promise.all(nodes.map((node) => node.ready()));
      return nodes;
    };
    const clusters = { OLD: [0, 1, 2].map(url).join(), NEW: etcd.endpoints[0]! };
    const replicas = await openReplicas();
    const mirror = start(argsOf(blocksWith("quorate mirror")[0], clusters));
    await mirror.until(({ stdout }) => stdout.includes("\n"));

    // The mirror lags: it has read none of these writes when the work stops.
    mirror.kill("SIGSTOP");
    onTestFinished(() => mirror.kill("SIGCONT"));
    const client = replicas[0]!.client();
    await Promise.all(Array.from({ length: 200 }, (_, i) => client.put(`receipts/${i}`, "paid", { ttl: DAY })));
    const hasStopped = what === "have stopped too early";
    if (hasStopped) await Promise.all(replicas.map((node) => node.close()));
    mirror.kill("SIGCONT");
    if (hasStopped) {
      await mirror.until(({ stderr }) => stderr.includes("The copy is incomplete"));
      await openReplicas();
    }

    const compared = await quorate(argsOf(blocksWith("quorate diff --from $OLD")[1], clusters));
    expect(compared).toMatchObject({ code: 0, stdout: expect.stringMatching(/\nno difference\n$/) });
    mirror.kill("SIGINT");
    expect(await mirror.ended).toMatchObject({ code: 0 });
    const fresh = await openClient({ endpoints: clusters.NEW });
    expect((await fresh.get("receipts/", { prefix: true, countOnly: true })).count).toBe(200);
  },
);
