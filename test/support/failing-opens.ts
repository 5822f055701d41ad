/**
 * Runs every failing `Node.open`, closes some busy members, and reports what each case leaks as one JSON line. Runs as
 * a separate process, which must exit by itself.
 */
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect, Node, type NodeOptions, Session, StoreError } from "../../src/index.ts";

const root = mkdtempSync(join(tmpdir(), "quorate-opens-"));
const foreign = createServer();
const port = await listen(foreign);
const taken = `ws://127.0.0.1:${port}`;
const ANY = "ws://127.0.0.1:0";

function listen(server: Server): Promise<number> {
  return new Promise((resolve) => {
    server.listen(0, "127.0.0.1", () => {
      const address = server.address();
      resolve(typeof address === "object" && address !== null ? address.port : 0);
    });
  });
}

/** A directory that a member has used. */
async function lived(name: string): Promise<string> {
  const dir = join(root, name);
  const node = await Node.open({ dir });
  await node.client().put("a", "1");
  await node.close();
  return dir;
}

const holder = await Node.open({ dir: join(root, "held") });
const peers = ["n1", "n2", "n3"].map((name, i) => ({ name, peerUrl: i === 0 ? taken : `ws://127.0.0.1:${i}` }));
const file = join(root, "file");
writeFileSync(file, "");

const WAYS: Readonly<Record<string, () => Promise<NodeOptions>>> = {
  "the peer port is taken": async () => ({ dir: join(root, "peer"), listenPeerUrl: taken }),
  "the peer port is taken, in memory": async () => ({ listenPeerUrl: taken }),
  "the peer port is taken, later": async () => ({ dir: await lived("later"), listenPeerUrl: taken }),
  "the client port is taken": async () => ({ dir: join(root, "client"), listenClientUrl: taken, listenPeerUrl: ANY }),
  "the peer port of a new cluster is taken": async () => ({ dir: join(root, "static"), name: "n1", peers }),
  "its wait for the others is ended": async () => ({
    dir: join(root, "waits"),
    name: "n1",
    peers: peers.map((peer) => (peer.name === "n1" ? { ...peer, peerUrl: ANY } : peer)),
    signal: AbortSignal.timeout(200),
  }),
  "the directory is in use": async () => ({ dir: join(root, "held") }),
  "the directory is a file": async () => ({ dir: file }),
  "the directory is another member's": async () => ({
    dir: await lived("other"),
    name: "n1",
    peers: [{ name: "n1", peerUrl: ANY }],
  }),
  "the log's end is missing": async () => {
    const dir = await lived("tail");
    rmSync(join(dir, "tail"));
    return { dir };
  },
  "the state is missing": async () => {
    const dir = await lived("state");
    for (const name of readdirSync(dir)) if (name.startsWith("state-")) rmSync(join(dir, name), { recursive: true });
    return { dir };
  },
  "the state is corrupt": async () => {
    const dir = await lived("damaged");
    const state = readdirSync(dir).find((name) => name.startsWith("state-"))!;
    for (const name of readdirSync(join(dir, state))) {
      if (/\.(ldb|log)$/.test(name)) writeFileSync(join(dir, state, name), "nonsense");
    }
    return { dir };
  },
  "the options are wrong": async () => ({ dir: join(root, "options"), heartbeatIntervalMs: 900 }),
  "the retention is wrong": async () => ({ dir: join(root, "retention"), autoCompactionRetention: "soon" }),
  "the member to join does not respond": async () => ({
    dir: join(root, "joins"),
    join: { endpoints: ["127.0.0.1:1"] },
    listenPeerUrl: ANY,
  }),
};

// Node.js creates the stderr stream on first use and keeps it. That must not count as a leak.
process.stderr.write("");

const counted = (): Map<string, number> => {
  const counts = new Map<string, number>();
  for (const kind of process.getActiveResourcesInfo()) counts.set(kind, (counts.get(kind) ?? 0) + 1);
  return counts;
};

/** The resources added since `before`, after closing ones have had time to go. */
async function leftSince(before: ReadonlyMap<string, number>): Promise<readonly string[]> {
  for (let turns = 0; ; turns++) {
    const left = [...counted()].filter(([kind, count]) => count > (before.get(kind) ?? 0)).map(([kind]) => kind);
    if (left.length === 0 || turns >= 5_000) return left;
    await new Promise<void>((resolve) => setImmediate(resolve));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
  }
}

/** Ways to close a member that opened successfully. */
const ENDS: Readonly<Record<string, (node: Node) => Promise<void>>> = {
  "closed at once": async (node) => node.close(),
  "closed twice at a time": async (node) => {
    await Promise.all([node.close(), node.close()]);
  },
  "closed under calls, watches and a session": async (node) => {
    const client = await connect({ endpoints: [node.clientUrl!] });
    const inside = node.client();
    const watches = [client.watch("a"), inside.watch("a")];
    await Session.open(inside, { ttl: 10 });
    await client.put("a", "1");
    const calls = Array.from({ length: 100 }, (_, i) => client.put("a", String(i), { timeoutMs: 500 }));
    // Some of them end while the member closes.
    const settled = Promise.allSettled([...calls, ...watches.map((watch) => watch.next())]);
    await node.close();
    await settled;
    await client.close();
  },
};

for (const [way, optionsOf] of Object.entries(WAYS)) {
  const options = await optionsOf();
  const before = counted();
  let error: unknown;
  try {
    await (await Node.open(options)).close();
  } catch (thrown) {
    error = thrown;
  }
  const left = await leftSince(before);
  // A leaked lock would block the next open, after the cause is fixed.
  const { dir } = options;
  let again = "opens";
  if (dir !== undefined && StoreError.is(error, "ADDRESS_IN_USE") && options.peers === undefined) {
    await Node.open({ dir }).then(
      (node) => node.close(),
      (thrown: unknown) => {
        again = String(thrown);
      },
    );
  }
  const code = StoreError.is(error) ? error.code : String(error);
  process.stdout.write(`${JSON.stringify({ way, code, left, again })}\n`);
}

for (const [way, end] of Object.entries(ENDS)) {
  const before = counted();
  await end(await Node.open({ dir: join(root, way), listenPeerUrl: ANY, listenClientUrl: ANY }));
  process.stdout.write(`${JSON.stringify({ way, code: "", left: await leftSince(before), again: "opens" })}\n`);
}

await holder.close();
await new Promise<void>((resolve) => foreign.close(() => resolve()));
rmSync(root, { recursive: true, force: true });
process.stdout.write(`${JSON.stringify({ way: "over", code: "", left: [], again: "opens" })}\n`);
