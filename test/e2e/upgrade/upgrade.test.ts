/**
 * The steps of a rolling upgrade, with one build. The members of a cluster with TLS and authentication restart one at a
 * time, while clients read, write and watch.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { makeCertificates } from "../../../src/cli/cluster/certificates.ts";
import { type Client, connect } from "../../../src/index.ts";
import { clientTls, memberTls } from "../../support/certificate-paths.ts";
import { type Running, start } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { freeBlock } from "../../support/ports.ts";
import { enableUsers } from "../../support/users.ts";
import { ROOT } from "./contents.ts";

const folder = temporaryDir(afterAll);

/** Writes increasing numbers to a key until it is stopped. Returns the last number. */
async function count(client: Client, key: string, signal: AbortSignal): Promise<number> {
  let last = 0;
  while (!signal.aborted) {
    await client.put(key, String(last + 1));
    last += 1;
    expect((await client.get(key)).kvs[0]?.text()).toBe(String(last));
  }
  return last;
}

/** Checks that a watch sees each number once and in order, up to the last one. */
async function follow(client: Client, key: string, last: Promise<number>): Promise<void> {
  let seen = 0;
  let end = Number.POSITIVE_INFINITY;
  void last.then((number) => {
    end = number;
  });
  await using watch = client.watch(key, { startRevision: 1 });
  for await (const { events } of watch) {
    for (const { kv } of events) {
      if (kv.text() === "end") return expect(seen).toBe(end);
      expect(kv.text()).toBe(String((seen += 1)));
    }
  }
}

test("a rolling restart under load causes no client error and loses nothing", async () => {
  const certificates = join(folder, "certs");
  await makeCertificates(certificates, [["localhost"]], 1);
  const base = await freeBlock(6);
  const members = ["n1", "n2", "n3"].map((name, i) => ({
    name,
    clientUrl: `wss://localhost:${base + 2 * i}`,
    peerUrl: `wss://localhost:${base + 2 * i + 1}`,
  }));
  const config = join(folder, "cluster.json");
  writeFileSync(config, JSON.stringify({ dir: join(folder, "data"), tls: memberTls(certificates), members }));

  const endpoints = members.map(({ clientUrl }) => clientUrl);
  const options = { endpoints, tls: clientTls(certificates) };
  const running = new Map<string, Running>();
  const launch = async (name: string): Promise<void> => {
    const member = start(["server", "--name", name, "--config", config, "--json"]);
    running.set(name, member);
    await member.until(({ stdout }) => stdout.includes("\n"));
  };
  await Promise.all(members.map(({ name }) => launch(name)));
  {
    await using client = await connect(options);
    await enableUsers(client);
  }

  const stop = new AbortController();
  const clients: Client[] = [];
  const work: Promise<unknown>[] = [];
  for (let i = 0; i < 2; i++) {
    const client = await connect({ ...options, ...ROOT });
    clients.push(client);
    const key = `count/${i}`;
    const counted = count(client, key, stop.signal);
    work.push(
      counted.then(() => client.put(key, "end")),
      follow(clients[i - 1] ?? client, key, counted),
    );
  }
  const failed = Promise.all(work);
  failed.catch(() => stop.abort());

  for (const { name, clientUrl } of members) {
    const member = running.get(name)!;
    member.kill("SIGTERM");
    expect(await member.ended).toMatchObject({ code: 0 });
    await launch(name);
    // The member has caught up once it serves a linearizable read.
    await using client = await connect({ ...options, ...ROOT, endpoints: [clientUrl] });
    await client.get("count/0", { timeoutMs: 60_000 });
    if (stop.signal.aborted) break;
  }
  stop.abort();
  await failed;
  for (const client of clients) await client.close();
});
