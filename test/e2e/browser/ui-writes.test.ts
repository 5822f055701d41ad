/** The web UI loses no key, whatever other clients do meanwhile. Each store gets the same tests. */
import type { Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { StoreError } from "../../../src/index.ts";
import { requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { describeEachStore, fill, SLOW_LINK, type Store } from "../../support/ui-stores.ts";
import { button, editor, typeInto } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

async function open({ ui }: Store, place: string): Promise<Page> {
  const page = await browser.page();
  await page.addInitScript(SLOW_LINK);
  await page.goto(`${ui}#/${place}`);
  return page;
}

const contentOf = async ({ client }: Store): Promise<readonly string[]> =>
  (await client.get("list/", { prefix: true })).kvs.map((kv) => `${kv.keyText()} ${kv.text()}`);

/** The web UI deletes a thousand keys at a time, so this folder takes two batches. */
const fillFolder = (store: Store): Promise<void> => fill(store, "list/", 1_100);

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

describeEachStore((begin) => {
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

  test("Undo after a second deletion brings back only that one, and then offers the first", async () => {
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
    await page.getByText("You also deleted list/ earlier.").waitFor();
    await button(page, "Undo the earlier deletion of 1 key").click();
    await page.getByText("You also deleted").waitFor({ state: "detached" });
    await page.getByText("1 key restored.").waitFor();
    expect(await contentOf(store)).toEqual(["list/first 1", "list/second 1"]);
  });

  test("a revision inside a deletion offers the whole folder, and the restore asks before a reload", async () => {
    const store = await begin();
    await fillFolder(store);
    const before = await contentOf(store);
    const page = await beginDeletion(store);
    await store.client.put("other", "between the batches");
    await page.evaluate("release()");
    await page.getByText("1,100 keys deleted.").waitFor();
    await page.reload();
    await button(page, "Previous revision").click();
    await page.getByText("The folder at revision").waitFor();
    await page.getByText("It had 1,100 keys.").waitFor();
    expect(await page.getByText("Before that").count()).toBe(0);
    await page.evaluate('holdAfter = "list/1500"');
    await page.getByRole("button", { name: "just before its deletion" }).click();
    await page.getByText("500 keys restored …").waitFor();
    const asked = page.waitForEvent("dialog");
    await page.evaluate("setTimeout(() => location.reload())");
    expect((await asked).type()).toBe("beforeunload");
    await (await asked).dismiss();
    await expect.poll(() => page.evaluate("holdAfter")).toBeUndefined();
    await page.evaluate("release()");
    await page.getByText("1,100 keys restored.").waitFor();
    expect(await contentOf(store)).toEqual(before);
  });

  test("a revision inside the deletion of a folder that was never empty leads to its start", async () => {
    const store = await begin();
    await fillFolder(store);
    const page = await beginDeletion(store);
    await store.client.put("list/1000", "new");
    await page.evaluate("release()");
    await page.getByText("1,100 keys deleted.").waitFor();
    await page.reload();
    await button(page, "Previous revision").click();
    await button(page, "Find deleted keys").click();
    await page.getByRole("link", { name: "Go to the start of that deletion" }).click();
    await page.getByText("The folder at revision 12").waitFor();
    await button(page, "Find deleted keys").click();
    await button(page, "Restore 1,099 keys").waitFor();
    expect(await page.getByText("that deletion").count()).toBe(0);
  });

  test("Undo names a value at the size limit, and brings back the others", async () => {
    const store = await begin();
    for (const key of ["list/a", "list/z"]) await store.client.put(key, "1");
    // The limit includes a few bytes of the request, whose number depends on the store.
    for (let size = 1_572_864 - 8, isPut = false; !isPut; size -= 8) {
      isPut = await store.client.put("list/large", new Uint8Array(size)).then(
        () => true,
        (error: unknown) => (StoreError.is(error, "REQUEST_TOO_LARGE") ? false : Promise.reject(error)),
      );
    }
    const page = await open(store, "keys/list/*");
    await button(page, "Delete this folder").click();
    await button(page, "Delete 3 keys").click();
    await button(page, "Undo").click();
    await page.getByText("2 keys restored.", { exact: true }).waitFor();
    await page.getByRole("alert").getByRole("link", { name: "list/large" }).waitFor();
    expect(await contentOf(store)).toEqual(["list/a 1", "list/z 1"]);
  });

  test("a double click restores once, and text that is typed during a save stays as a draft", async () => {
    const store = await begin();
    for (const value of ["good", "bad"]) await store.client.put("list/price", value);
    const page = await open(store, "keys/list/price");
    const history = page.getByRole("region", { name: "History" });
    await history.locator(".add", { hasText: "bad" }).waitFor();
    const { x, y } = (await button(page, "Restore").boundingBox())!;
    await page.mouse.click(x + 8, y + 8);
    await history.getByRole("listitem").first().locator(".add", { hasText: "good" }).waitFor();
    // The button of the unwanted value is under the mouse now.
    expect(await page.evaluate(`document.elementFromPoint(${x + 8}, ${y + 8}).textContent`)).toBe("Restore");
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });

    await button(page, "Edit").click();
    await typeInto(editor(page), "first");
    await page.evaluate('holdAfter = "first"');
    await editor(page).press("Control+Enter");
    await button(page, "Saving …").waitFor();
    await page.keyboard.type(" and second");
    await page.evaluate("release()");
    await button(page, "Save").waitFor();
    expect(await editor(page).inputValue()).toBe("first and second");
    expect(await page.getByRole("alert").count()).toBe(0);
    await button(page, "Save").click();
    await editor(page).waitFor({ state: "detached" });
    const [kv] = (await store.client.get("list/price")).kvs;
    expect([kv!.text(), kv!.version]).toEqual(["first and second", 5]);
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
