/** The web UI loses no key, whatever other clients do meanwhile. Each store gets the same tests. */
import type { Page } from "playwright-core";
import { beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { type Client, op } from "../../../src/index.ts";
import { BROWSER, requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { start, temporaryDir } from "../../support/cli.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { openClient, openNode } from "../../support/node.ts";
import { realEtcd } from "../../support/real-etcd.ts";
import { button, editor, typeInto, uiOf } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

interface Store {
  readonly ui: string;
  readonly client: Client;
}

async function member(): Promise<Store> {
  const node = await openNode();
  return { ui: uiOf(node), client: node.client() };
}

/** The web UI of a standby, which forwards each write. */
async function replicas(): Promise<Store> {
  const settings = { listenPeerUrl: "ws://127.0.0.1:0", backup: { url: `file:${temporaryDir()}` } };
  const first = await openNode({ ...settings, name: "a", autopilot: true });
  await first.ready();
  const second = await openNode({ ...settings, name: "b", autopilot: { discovery: first.peerUrl } });
  await second.ready();
  await expect.poll(() => second.status.role).toBe("standby");
  return { ui: uiOf(second), client: first.client() };
}

async function etcd(): Promise<Store> {
  const cluster = await EtcdCluster.start(realEtcd()!, 1);
  onTestFinished(() => cluster[Symbol.asyncDispose]());
  const endpoints = cluster.endpoints.join();
  const ui = start(["ui", "--endpoints", endpoints, "--port", "0"]);
  await ui.until(({ stdout }) => stdout.includes("\n"));
  return { ui: ui.stdout.trim(), client: await openClient({ endpoints }) };
}

/**
 * Once the page has sent a message that contains `holdAfter`, it receives nothing until `release()`. `cut()` closes the
 * connection instead.
 */
const SLOW_LINK = `WebSocket = class extends WebSocket {
  constructor(url) {
    super(url);
    this.addEventListener("message", (event) => {
      if (this.held === undefined) return;
      event.stopImmediatePropagation();
      this.held.push(event.data);
    });
  }
  send(data) {
    super.send(data);
    if (window.holdAfter === undefined || !new TextDecoder().decode(data).includes(holdAfter)) return;
    holdAfter = undefined;
    this.held = [];
    window.cut = () => this.close();
    window.release = () => {
      const { held } = this;
      this.held = undefined;
      for (const data of held) this.dispatchEvent(new MessageEvent("message", { data }));
    };
  }
};`;

async function open({ ui }: Store, place: string): Promise<Page> {
  const page = await browser.page();
  await page.addInitScript(SLOW_LINK);
  await page.goto(`${ui}#/${place}`);
  return page;
}

const contentOf = async ({ client }: Store): Promise<readonly string[]> =>
  (await client.get("list/", { prefix: true })).kvs.map((kv) => `${kv.keyText()} ${kv.text()}`);

/** The web UI deletes a thousand keys at a time, so this folder takes two batches. */
async function fillFolder({ client }: Store): Promise<void> {
  for (let first = 1_000; first < 2_100; first += 100) {
    const puts = Array.from({ length: 100 }, (_, i) => op.put(`list/${first + i}`, "old"));
    await client
      .txn()
      .then(...puts)
      .commit();
  }
}

/** Returns when the first batch is deleted, while the page still waits for that response. */
async function beginDeletion(store: Store): Promise<Page> {
  const page = await open(store, "keys/list/*");
  await button(page, "Delete this folder").click();
  const confirm = page.getByRole("button", { name: /^Delete 1,10\d keys$/ });
  await confirm.waitFor();
  await page.evaluate('holdAfter = "list/1000"');
  await confirm.click();
  await expect.poll(() => store.client.getText("list/1000")).toBeUndefined();
  return page;
}

const STORES = [
  { name: "a member", begin: member, tags: [] },
  { name: "replicas with the autopilot", begin: replicas, tags: ["nightly"] },
  { name: "a real etcd", begin: etcd, tags: ["nightly"] },
];

for (const { name, begin, tags } of STORES) {
  describe.skipIf(BROWSER === undefined)(`in Chromium (skipped if not installed), on ${name}`, { tags }, () => {
    beforeEach(({ skip }) => skip(begin === etcd && realEtcd() === undefined, "needs etcd from 3.5 on"));

    test("a deletion goes on while the user looks elsewhere, and Undo brings all keys back", async () => {
      const store = await begin();
      await fillFolder(store);
      const before = await contentOf(store);
      const page = await beginDeletion(store);
      await page.getByRole("link", { name: "Locks" }).click();
      await page.getByRole("heading", { name: "Leases" }).waitFor();
      await page.getByRole("link", { name: "Keys" }).click();
      await page.getByText("Deleting list/ …").waitFor();
      await page.evaluate("release()");
      await page.getByText("You deleted list/.").waitFor();
      await page.getByText("No keys.").waitFor();
      expect(await contentOf(store)).toEqual([]);
      await page.getByRole("link", { name: "Restore it" }).click();
      await button(page, "Undo").click();
      // The undo goes on too.
      await page.getByRole("link", { name: "Locks" }).click();
      await page.getByRole("heading", { name: "Leases" }).waitFor();
      await page.goBack();
      await page.getByText("1,100 keys restored.").waitFor();
      expect(await contentOf(store)).toEqual(before);
    });

    test("Undo brings back a batch whose response was lost", async () => {
      const store = await begin();
      await fillFolder(store);
      const before = await contentOf(store);
      const page = await beginDeletion(store);
      await page.evaluate("cut()");
      await button(page, "Undo").click();
      await page.getByText(/^1,[01]00 keys restored\.$/).waitFor();
      expect(await contentOf(store)).toEqual(before);
    });

    test("a write during a deletion stops it, and one Undo covers both parts, with the last values", async () => {
      const store = await begin();
      const { client } = store;
      await fillFolder(store);
      await client.put("list/session", "", { lease: (await client.lease.grant(600)).id });
      const page = await beginDeletion(store);
      await client.put("list/2050", "new");
      await client.put("list/2999", "new");
      await page.evaluate("release()");
      await page.getByText("changed or added a key in this folder. The deletion has stopped.").waitFor();
      expect(await contentOf(store)).toHaveLength(102);
      await button(page, "Delete anyway").click();
      await page.getByText("1,102 keys deleted.").waitFor();
      await button(page, "Undo").click();
      await page.getByText("1,101 keys restored. The others were attached to a lease, or exist again.").waitFor();
      const after = await contentOf(store);
      expect(after.filter((line) => line.endsWith("new"))).toEqual(["list/2050 new", "list/2999 new"]);
      expect(after).toHaveLength(1_101);
    });

    test("a folder that has changed since the question is a conflict, and keeps all keys", async () => {
      const store = await begin();
      await fillFolder(store);
      const page = await open(store, "keys/list/*");
      for (const [key, count] of [
        ["list/2099", 1_100],
        ["list/new", 1_101],
      ] as const) {
        await button(page, "Delete this folder").click();
        await button(page, "Delete 1,100 keys").waitFor();
        await store.client.put(key, "theirs");
        await button(page, "Delete 1,100 keys").click();
        await page.getByText("changed or added a key in this folder. Nothing was deleted.").waitFor();
        expect(await contentOf(store)).toHaveLength(count);
        await button(page, "Cancel").click();
        await page.getByRole("alert").waitFor({ state: "detached" });
      }
    });

    test("Undo after a second deletion brings back only that one", async () => {
      const store = await begin();
      const page = await open(store, "keys/list/*");
      for (const key of ["list/first", "list/second"]) {
        await store.client.put(key, "1");
        await button(page, "Delete this folder").click();
        await button(page, "Delete 1 key").click();
        await page.getByText("1 key deleted.").waitFor();
      }
      await button(page, "Undo").click();
      await page.getByText("1 key restored.").waitFor();
      expect(await contentOf(store)).toEqual(["list/second 1"]);
    });

    test("a key that has changed since the question is a conflict", async () => {
      const store = await begin();
      await store.client.put("list/price", "old");
      const page = await open(store, "keys/list/price");
      await button(page, "Delete").click();
      await button(page, "Delete this key").waitFor();
      await store.client.put("list/price", "theirs");
      await page.getByLabel("The value", { exact: true }).getByText("theirs").waitFor();
      await button(page, "Delete this key").click();
      await page.getByText("Conflict: another client changed this key. Nothing was deleted.").waitFor();
      expect(await contentOf(store)).toEqual(["list/price theirs"]);
      await button(page, "Delete anyway").click();
      await page.getByText("This key does not exist.").waitFor();
      expect(await page.getByRole("alert").count()).toBe(0);
    });

    test("an edit names the expired lease, and asks before the key becomes permanent", async () => {
      const store = await begin();
      const { client } = store;
      await client.put("list/session", "old", { lease: (await client.lease.grant(600)).id });
      const page = await open(store, "keys/list/session");
      await button(page, "Edit").click();
      await typeInto(editor(page), "mine");
      // The short lease begins only now, so that the key cannot expire before the edit.
      await client.put("list/session", "old", { lease: (await client.lease.grant(2)).id });
      await page.getByText("Conflict: the lease of this key expired").waitFor();
      await button(page, "Keep mine").click();
      await editor(page).press("Control+Enter");
      await page.getByText("If you save it now, it has none, and never expires.").waitFor();
      expect(await contentOf(store)).toEqual([]);
      await button(page, "Save anyway").click();
      await page.getByText("no lease", { exact: true }).waitFor();
      expect(await contentOf(store)).toEqual(["list/session mine"]);
    });

    test("a link in Changes opens the key at that change, where it can be restored", async () => {
      const store = await begin();
      const [other, page] = [await open(store, "changes"), await open(store, "changes")];
      for (const each of [other, page]) await each.getByText("live", { exact: true }).waitFor();
      for (const value of ["first", "second"]) await store.client.put("list/price", value);
      await store.client.delete("list/price");
      for (const [each, row, value] of [
        [other, "deleted", "second"],
        [page, "first", "first"],
      ] as const) {
        await each.getByRole("row", { name: row }).getByRole("link").click();
        await each.getByLabel("The value", { exact: true }).getByText(value).waitFor();
      }
      await page.getByRole("region", { name: "Value" }).getByRole("button", { name: "Restore" }).click();
      await page.getByText("Value restored.").waitFor();
      expect(await contentOf(store)).toEqual(["list/price first"]);
    });
  });
}
