/**
 * Three replicas with a full store go through a rolling deploy, and stop at once. They run as processes, with the default timeouts.
 *
 * @module-tag alone
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { connect, listBackups } from "../../../src/index.ts";
import { budget } from "../../support/budget.ts";
import { type Running, start, temporaryDir } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";

const KEYS = budget(5_000, 600_000);
const WRITERS = 200;
const REPLICAS = 9;
const LONG = { timeoutMs: 300_000 };

test("after a rolling deploy and a stop of a full store, replicas with empty disks go on by themselves", {
  timeout: 1_800_000,
}, async () => {
  const [root, port] = [temporaryDir(), await freeBlock(2 * REPLICAS)];
  const [url, secret] = [`file:${join(root, "target")}`, join(root, "secret")];
  writeFileSync(secret, "the cluster secret\n");
  const clientUrl = (at: number): string => `ws://127.0.0.1:${port + at}`;
  const peerUrl = (at: number): string => clientUrl(REPLICAS + at);
  const discovery = Array.from({ length: REPLICAS }, (_, at) => peerUrl(at)).join();
  const replica = async (at: number): Promise<Running> => {
    const running = start([
      ...["server", "--autopilot", "--discovery", discovery, "--secret-file", secret, "--backup-url", url, "--json"],
      ...["--name", `web-${at}`, "--dir", join(root, `web-${at}`)],
      ...["--listen-client-urls", clientUrl(at), "--listen-peer-urls", peerUrl(at)],
    ]);
    await running.until(({ stdout }) => stdout.includes('"event":"ready"'));
    return running;
  };
  const voting = (all: readonly Running[]) =>
    Promise.all(all.map((each) => each.until(({ stdout }) => stdout.includes('"event":"ready","role":"voter"'))));
  const stop = async (running: Running): Promise<void> => {
    running.kill("SIGTERM");
    expect(await running.ended).toMatchObject({ code: 0 });
  };

  const old = await Promise.all([0, 1, 2].map(replica));
  await voting(old);
  {
    await using client = await connect({ endpoints: [0, 1, 2].map(clientUrl) });
    let next = 0;
    const write = async (): Promise<void> => {
      while (next++ < KEYS) await client.put(`seen/${crypto.randomUUID()}`, "1", { ttl: 86_400, ...LONG });
    };
    await Promise.all(Array.from({ length: WRITERS }, write));
  }
  const backedUp = async (): Promise<number | undefined> => (await listBackups(url))[0]?.revision;
  await expect.poll(backedUp, { timeout: LONG.timeoutMs, interval: 500 }).toBeGreaterThan(KEYS);

  const deployed: Running[] = [];
  for (const [at, each] of old.entries()) {
    deployed.push(await replica(3 + at));
    await stop(each);
  }
  await voting(deployed);
  await Promise.all(deployed.map(stop));

  await voting(await Promise.all([6, 7, 8].map(replica)));
  await using client = await connect({ endpoints: [6, 7, 8].map(clientUrl) });
  expect((await client.get("seen/", { prefix: true, countOnly: true, ...LONG })).count).toBe(KEYS);
});
