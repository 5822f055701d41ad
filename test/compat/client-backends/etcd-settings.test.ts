/**
 * quorate's client against a real etcd with a non-default configuration.
 *
 * @module-tag nightly
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { expect, onTestFinished, test } from "vitest";
import { connect, Session } from "../../../src/index.ts";
import { quorate, start, temporaryDir } from "../../support/cli.ts";
import { EtcdUsers } from "../../support/etcd-users.ts";
import { freeBlock } from "../../support/ports.ts";
import { realEtcd } from "../../support/real-etcd.ts";

const ETCD = realEtcd();
if (ETCD === undefined) console.warn("skipped: there is no etcd in PATH, and ETCD_BIN names none");
const onEtcd = test.skipIf(ETCD === undefined);

/** Resolves with the port for clients. The next one is for JSON over HTTP. */
async function etcd(): Promise<number> {
  const dir = temporaryDir();
  const port = await freeBlock(3);
  const [client, json, peer] = [0, 1, 2].map((i) => `http://127.0.0.1:${port + i}`);
  const child = spawn(
    ETCD!,
    [
      ...["--data-dir", dir, "--listen-client-urls", client!, "--advertise-client-urls", client!],
      ...["--listen-client-http-urls", json!, "--listen-peer-urls", peer!, "--initial-advertise-peer-urls", peer!],
      ...["--initial-cluster", `default=${peer}`],
    ],
    { stdio: ["ignore", "ignore", "pipe"] },
  );
  const closed = once(child, "close");
  onTestFinished(async () => {
    child.kill("SIGKILL");
    await closed;
  });
  let said = "";
  await new Promise((resolve, reject) => {
    child.stderr.on("data", (data) => (said += data).includes("ready to serve client requests") && resolve(undefined));
    void closed.then(() => reject(new Error(`etcd has exited, perhaps because it is too old:\n${said.slice(0, 500)}`)));
  });
  return port;
}

onEtcd("an etcd whose client port speaks gRPC alone is found out, by the client and by the command", async () => {
  const endpoints = `127.0.0.1:${await etcd()}`;
  await using client = await connect({ endpoints, timeoutMs: 60_000 });
  await client.put("a", "1");
  expect((await quorate(["get", "a", "--print-value-only", "--endpoints", endpoints])).stdout).toBe("1\n");
});

onEtcd("a client and its session live on when an etcd turns its users on", async () => {
  const port = await etcd();
  const users = new EtcdUsers(`http://127.0.0.1:${port + 1}`);
  await users.add("root", "s3cret");
  await using client = await connect({
    endpoints: `http://127.0.0.1:${port}`,
    username: "root",
    password: "s3cret",
  });
  await using session = await Session.open(client, { ttl: 60 });
  const watch = client.watch("a");
  await watch.opened();
  await users.enable("s3cret");
  await client.put("a", "1");
  expect((await watch.next()).value?.events[0]?.kv.text()).toBe("1");
  await client.lease.keepAliveOnce(session.lease);
  expect(session.signal.aborted).toBe(false);
});

onEtcd("a user who may read one key can watch it, and finds a healthy etcd healthy", async () => {
  const port = await etcd();
  const users = new EtcdUsers(`http://127.0.0.1:${port + 1}`);
  await users.add("root", "s3cret");
  await users.add("guest", "s3cret");
  await users.grant("guest", "a", "b");
  await users.enable("s3cret");
  const guest = ["--endpoints", `http://127.0.0.1:${port}`, "--user", "guest:s3cret"];
  expect(await quorate(["endpoint", "health", ...guest])).toMatchObject({ code: 0 });
  await quorate(["put", "a", "1", ...guest]);
  const watch = start(["watch", "a", "--rev", "1", ...guest]);
  await watch.until(({ stdout }) => stdout.includes("PUT"));
});
