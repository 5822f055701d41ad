/** A restore from the past brings back the last values, and nothing that was meant to go. Each store gets the same tests. */
import type { Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { op } from "../../../src/index.ts";
import { requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { describeEachStore, fill, lacksPastChanges, type Store } from "../../support/ui-stores.ts";
import { button, FAST_POLLS, typeInto, visit } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

async function open(store: Store, place: string): Promise<Page> {
  const page = await browser.page();
  await page.addInitScript(FAST_POLLS);
  await visit(page, store, place);
  return page;
}

const contentOf = async ({ client }: Store): Promise<readonly string[]> =>
  (await client.get("list/", { prefix: true })).kvs.map((kv) => `${kv.keyText()} ${kv.text()}`);

const offer = (page: Page) => button(page, "Restore it as it was just before its deletion");

async function deleteFolder(page: Page, keys: string): Promise<void> {
  await button(page, "Delete this folder").click();
  await button(page, `Delete ${keys}`).click();
  await page.getByText(`${keys} deleted.`).waitFor();
}

describeEachStore(
  (begin) => {
    test("a folder that was deleted twice comes back as it was before the second time", async () => {
      const store = await begin();
      await fill(store, "list/", 30);
      const page = await open(store, "keys/list/*");
      await deleteFolder(page, "30 keys");
      await button(page, "Undo").click();
      await page.getByText("30 keys restored.").waitFor();
      const puts = Array.from({ length: 20 }, (_, i) => op.put(`list/${1_000 + i}`, "new"));
      await store.client
        .txn()
        .then(...puts, op.put("list/added", "new"))
        .commit();
      const before = await contentOf(store);
      await deleteFolder(page, "31 keys");
      await visit(page, store, "keys/list/*");
      await offer(page).waitFor();
      await button(page, "Previous revision").click();
      await button(page, "Find deleted keys").click();
      await page.getByText("31 of 31 keys were deleted.").waitFor();
      await page.getByText("It had 31 keys.").waitFor();
      expect(await page.locator("main").textContent()).not.toMatch(/inside a deletion|Before that/);
      await offer(page).click();
      await page.getByText("31 keys restored.").waitFor();
      expect(await contentOf(store)).toEqual(before);
    });

    test("an earlier view offers the last values, also if the folder has new keys by now", async () => {
      const store = await begin();
      const { client } = store;
      await fill(store, "list/", 3);
      const { header } = await client.put("list/session", "", { lease: (await client.lease.grant(600)).id });
      await client.delete("list/1002");
      for (const key of ["list/1000", "list/added"]) await client.put(key, "last");
      await client.delete("list/", { prefix: true });
      for (const key of ["list/later", "list/1001"]) await client.put(key, "later");
      const page = await open(store, `keys/list/*?at=${header.revision}`);
      await offer(page).click();
      await page.getByText("2 keys restored. The others were attached to a lease, or exist again.").waitFor();
      expect(await contentOf(store)).toEqual([
        "list/1000 last",
        "list/1001 later",
        "list/added last",
        "list/later later",
      ]);
    });

    test("keys that were deleted before the folder come back only on request", async () => {
      const store = await begin();
      await fill(store, "list/", 4);
      const before = await contentOf(store);
      const page = await open(store, "keys");
      for (const key of ["list/1002", "list/1000", "list/1003", "list/1001"]) await store.client.delete(key);
      await typeInto(page.getByRole("textbox", { name: "Go to a key" }), "list/\n");
      await page.getByText("Before that, it had lost 3 other keys.").waitFor();
      await button(page, "Restore all 4 keys").click();
      await page.getByText("4 keys restored.").waitFor();
      expect(await contentOf(store)).toEqual(before);

      await button(page, "Delete this folder").waitFor();
      await store.client.delete("list/1000");
      await store.client.delete("list/", { prefix: true });
      await page.getByText("Before that, it had lost 1 other key.").waitFor();
      await offer(page).click();
      await page.getByText("3 keys restored.").waitFor();
      expect(await contentOf(store)).toEqual(before.slice(1));
    });

    test("the deletion is found behind many other writes, and a later one replaces it", async () => {
      const store = await begin();
      const { client } = store;
      const putAndDelete = async (value: string): Promise<void> => {
        await client.put("list/price", value);
        await client.delete("list/", { prefix: true });
        await Promise.all(Array.from({ length: 120 }, () => client.put("other", "")));
      };
      await putAndDelete("first");
      const page = await open(store, "keys/list/*");
      if (lacksPastChanges(store)) return page.getByText("needs etcd 3.5.13 or later").waitFor();
      await offer(page).waitFor();
      await putAndDelete("second");
      await offer(page).click();
      await page.getByText("1 key restored.").waitFor();
      expect(await contentOf(store)).toEqual(["list/price second"]);
    });

    test("a compaction ends Undo and the offer, and an empty folder cannot be deleted", async () => {
      const store = await begin();
      await fill(store, "list/", 2);
      const page = await open(store, "keys/list/*");
      await deleteFolder(page, "2 keys");
      await page.getByText("It is empty.").waitFor();
      expect(await button(page, "Delete this folder").count()).toBe(0);
      const other = await open(store, "keys/list/*");
      await offer(other).waitFor();
      await store.client.compact((await store.client.get("list/")).header.revision);
      await page.getByText("The history was compacted, so your deletion cannot be undone.").waitFor();
      expect(await page.getByText(/^(Undo|Restore it)/).count()).toBe(0);
      await offer(other).waitFor({ state: "detached" });
    });

    test("a key shows its time left, and a version without a ttl stays when it is restored", async () => {
      const store = await begin();
      await store.client.put("list/code", "first");
      await store.client.put("list/code", "second", { ttl: 3_600 });
      const page = await open(store, "keys/list/code");
      await page.getByText(/expires in (5\d|60) minutes/).waitFor();
      await button(page, "Restore").click();
      await page.getByText("no lease", { exact: true }).waitFor();
      const [kv] = (await store.client.get("list/code")).kvs;
      expect([kv!.text(), kv!.lease]).toEqual(["first", 0n]);
    });
  },
  { logsIn: true },
);
