/**
 * Checkpoints on a real disk: a store that is large enough for one, and corruption that its start does not read.
 *
 * @module-tag slow
 */
import { existsSync } from "node:fs";
import { cp, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Node, op } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { temporaryDir } from "../support/directory.ts";
import { freeBlock } from "../support/ports.ts";

const KEYS = 12_000;
const CHECKPOINT = "state-1/index/checkpoint";
const root = temporaryDir(afterAll);
const image = join(root, "image");
const nameOf = (i: number): string => `key ${(i * 7_919) % KEYS}`;

/** A logger, and a way to wait for one of its messages. */
function recorder() {
  const events = new EventTarget();
  const messages: string[] = [];
  const note = (_: object, message: string): void => {
    messages.push(message);
    events.dispatchEvent(new Event(message));
  };
  const logged = (message: string): Promise<unknown> =>
    messages.includes(message)
      ? Promise.resolve()
      : new Promise((resolve) => events.addEventListener(message, resolve));
  return { log: { ...silent, debug: note, info: note, warn: note }, messages, logged };
}

async function copyOfImage(name: string): Promise<string> {
  await cp(image, join(root, name), { recursive: true });
  return join(root, name);
}

beforeAll(async () => {
  {
    await using node = await Node.open({ dir: image });
    for (let from = 0; from < KEYS; from += 100) {
      const puts = Array.from({ length: 100 }, (_, i) => op.put(nameOf(from + i), `value of ${nameOf(from + i)}.`));
      await node
        .client()
        .txn()
        .then(...puts)
        .commit();
    }
  }
  // This start turns LevelDB's log into a table.
  await (await Node.open({ dir: image })).close();
});

test("a start after a clean stop loads the checkpoint, serves all keys, and verifies them later", async () => {
  const { log, messages, logged } = recorder();
  await using node = await Node.open({ dir: await copyOfImage("clean"), log });
  expect(messages).toContain("loaded the key index from a checkpoint");
  const found: string[] = [];
  for await (const kv of node.client().list("key "))
    if (kv.text() === `value of ${kv.keyText()}.`) found.push(kv.keyText());
  expect(found.join()).toBe(
    Array.from({ length: KEYS }, (_, i) => nameOf(i))
      .sort()
      .join(),
  );
  await logged("the scrub has verified all records");
});

test("a new member gets the checkpoint with its snapshot, and verifies it later", async () => {
  const any = "ws://127.0.0.1:0";
  const dir = await copyOfImage("leader");
  await using first = await Node.open({ dir, listenClientUrl: any, listenPeerUrl: any, flushIntervalMs: 20 });
  const listenPeerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  await first.client().members.add([listenPeerUrl], { isLearner: true });
  const { log, messages, logged } = recorder();
  const joining = { name: "second", listenPeerUrl, join: { endpoints: [first.clientUrl!] } };
  await using second = await Node.open({ ...joining, dir: join(root, "learner"), log });
  await logged("installed a snapshot");
  expect(messages).toContain("loaded the key index from the sender's checkpoint");
  const { kvs } = await second.client().get(nameOf(7), { serializable: true });
  expect(kvs[0]?.text()).toBe(`value of ${nameOf(7)}.`);
  await logged("the scrub has verified all records");
});

test("a corrupt checkpoint is reported, and replaced", async () => {
  const dir = await copyOfImage("replaced");
  await writeFile(join(dir, CHECKPOINT), "not a checkpoint");
  const { log, messages } = recorder();
  await using node = await Node.open({ dir, log });
  expect(messages).toContain("the checkpoint is stale or unusable: building the key index from all records");
  expect((await node.client().get("key ", { prefix: true, countOnly: true })).count).toBe(KEYS);
  await node.close();
  expect(messages).toContain("wrote a checkpoint");
});

test("the scrub stops a member with a corrupt record that nobody reads, and it does not start again", async () => {
  const dir = await copyOfImage("corrupt");
  const table = join(dir, "state-1", (await readdir(join(dir, "state-1"))).findLast((name) => name.endsWith(".ldb"))!);
  const bytes = await readFile(table);
  const at = bytes.indexOf(`value of ${nameOf(KEYS / 2)}.`);
  expect(at).toBeGreaterThan(0);
  bytes[at]! ^= 1;
  await writeFile(table, bytes);
  const node = await Node.open({ dir });
  await expect(node.closed).resolves.toMatchObject({ code: "STATE_CORRUPT" });
  expect(existsSync(join(dir, CHECKPOINT))).toBe(false);
  await expect(Node.open({ dir })).rejects.toMatchObject({ code: "STATE_CORRUPT" });
});

test("a member without a directory writes no checkpoint", async () => {
  const { log, messages } = recorder();
  const node = await Node.open({ log });
  const large = new Uint8Array(1 << 20);
  for (let i = 0; i < 45; i++) await node.client().put("large", large);
  await node.close();
  expect(messages).not.toContain("wrote a checkpoint");
});
