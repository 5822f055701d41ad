/**
 * Rolling upgrade and downgrade. A cluster with TLS and authentication moves from the build whose formats are frozen to
 * this build and back, while clients of both builds read, write and watch.
 */
import { spawnSync } from "node:child_process";
import { symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { afterAll, expect, test } from "vitest";
import { makeCertificates } from "../../../src/cli/certificates.ts";
import { type Client, connect } from "../../../src/index.ts";
import { clientTls, memberTls } from "../../support/certificate-paths.ts";
import { MAIN, type Running, start } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { freeBlock } from "../../support/ports.ts";
import { enableUsers } from "../../support/users.ts";
import { ROOT } from "./contents.ts";

/** Every later build works with the members, clients and data of this one. */
const FROZEN_COMMIT = "a5cff06b";

const root = fileURLToPath(new URL("../../..", import.meta.url));
const folder = temporaryDir(afterAll);

function run(cwd: string, command: string, ...args: readonly string[]): boolean {
  return spawnSync(command, args, { cwd, stdio: ["ignore", "ignore", "inherit"] }).status === 0;
}

/** Returns the build's directory. */
function frozenBuild(): string {
  const dir = join(folder, "frozen");
  expect(run(root, "git", "clone", "--quiet", "--shared", "--no-checkout", root, dir)).toBe(true);
  expect(run(dir, "git", "checkout", "--quiet", "--detach", FROZEN_COMMIT)).toBe(true);
  symlinkSync(join(root, "node_modules"), join(dir, "node_modules"));
  expect(run(dir, process.execPath, "scripts/build.mjs")).toBe(true);
  return join(dir, "dist");
}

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

test("a rolling upgrade and downgrade under load causes no client error and loses nothing", async ({ skip }) => {
  if (!run(root, "git", "cat-file", "-e", `${FROZEN_COMMIT}^{commit}`)) skip("needs the repository's history");
  const dist = frozenBuild();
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
  const frozen = (await import(pathToFileURL(join(dist, "index.mjs")).href)) as { connect: typeof connect };
  const running = new Map<string, Running>();
  const launch = async (name: string, main: string): Promise<void> => {
    const member = start(["server", "--name", name, "--config", config, "--json"], { program: [main] });
    running.set(name, member);
    await member.until(({ stdout }) => stdout.includes("\n"));
  };
  const older = join(dist, "cli/main.js");
  await Promise.all(members.map(({ name }) => launch(name, older)));
  {
    await using client = await connect(options);
    await enableUsers(client);
  }

  const stop = new AbortController();
  const clients: Client[] = [];
  const work: Promise<unknown>[] = [];
  for (const [i, open] of [connect, frozen.connect, connect, frozen.connect].entries()) {
    const client = await open({ ...options, ...ROOT });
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

  for (const main of [MAIN, older]) {
    for (const { name, clientUrl } of members) {
      const member = running.get(name)!;
      member.kill("SIGTERM");
      expect(await member.ended).toMatchObject({ code: 0 });
      await launch(name, main);
      // The member has caught up once it serves a linearizable read.
      await using client = await connect({ ...options, ...ROOT, endpoints: [clientUrl] });
      await client.get("count/0", { timeoutMs: 60_000 });
      // A put with a TTL works on a member of either build.
      const oldest = members.at(-1)!;
      for (const url of main === MAIN && name !== oldest.name ? [clientUrl, oldest.clientUrl] : []) {
        await using mixed = await connect({ ...options, ...ROOT, endpoints: [url], preferLeader: false });
        await mixed.put("login", url, { ttl: 600, timeoutMs: 60_000 });
        expect((await mixed.lease.timeToLive((await mixed.get("login")).kvs[0]!.lease)).grantedTtl).toBe(600);
      }
      if (stop.signal.aborted) break;
    }
  }
  stop.abort();
  await failed;
  for (const client of clients) await client.close();
});
