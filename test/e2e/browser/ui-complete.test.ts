/** No view of the web UI looks complete or current when it is not. Each store gets the same tests. */
import type { Page } from "playwright-core";
import { beforeAll, expect, onTestFinished, test } from "vitest";
import { requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { describeEachStore, fill, lacksPastChanges, SLOW_LINK, type Store } from "../../support/ui-stores.ts";
import { button } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

async function open({ ui }: Store, place: string, script = ""): Promise<Page> {
  const page = await browser.page();
  await page.addInitScript(SLOW_LINK + script);
  await page.goto(`${ui}#/${place}`);
  return page;
}

describeEachStore((begin) => {
  test("Changes shows older changes or leads to them, and its field and count agree with its list", async () => {
    const store = await begin();
    const { client } = store;
    await fill(store, "cat/", 300);
    await client.delete("cat/", { prefix: true });
    await Promise.all(Array.from({ length: 100 }, (_, i) => client.put(`other/${i}`, "")));
    for (let i = 0; i < 10; i++) await client.put(`cat/new-${i}`, "");
    // A read that ends with a matching change needs no progress. On an old etcd, it would race with the refusal.
    await client.put("other/last", "");
    const page = await open(store, "changes?find=cat/");
    const [older, deletes] = [page.getByRole("link", { name: "Show older changes" }), page.locator(".chip.delete")];
    await older.waitFor();
    expect(await deletes.count()).toBe(lacksPastChanges(store) ? 0 : 90);
    await older.click();
    if (lacksPastChanges(store)) await page.getByText("use 3.5.13 or later").waitFor();
    else {
      await page.getByText("The last revision also changed 200 more keys.").waitFor();
      for (const revision of [4, 3, 2]) {
        await older.click();
        await page.getByText(`Changes up to revision ${revision}, newest first.`).waitFor();
      }
      await page.getByText("There are no older changes.").waitFor();
    }

    await page.getByRole("link", { name: "Changes", exact: true }).click();
    await page.getByText("live", { exact: true }).waitFor();
    expect(await page.getByLabel("Key prefix").inputValue()).toBe("");
    await page.getByRole("button", { name: "Pause" }).press("Enter");
    await page.getByText("paused").waitFor();
    await client.put("during the pause", "");
    await page.getByRole("button", { name: "Resume" }).press("Enter");
    await page.getByRole("link", { name: "during the pause" }).waitFor();
    await page.getByText("(1 new change since").waitFor();
  });

  test("a key's history goes on before its creation", async () => {
    const store = await begin();
    await store.client.put("price", "first life");
    await store.client.delete("price");
    // As above, the read must not end with the delete.
    await store.client.put("other", "");
    for (let i = 1; i <= 12; i++) await store.client.put("price", String(i));
    const page = await open(store, "keys/price");
    await button(page, "Show older changes").click();
    if (lacksPastChanges(store)) await page.getByText("use 3.5.13 or later").waitFor();
    else await page.locator(".diff .add", { hasText: "first life" }).waitFor();
    expect(await page.getByRole("button", { name: "older changes" }).count()).toBe(Number(lacksPastChanges(store)));
  });

  test("each view is marked as stale while the member is frozen", async () => {
    const store = await begin();
    const fastBeats = "{ const after = setTimeout; setTimeout = (f, ms) => after(f, ms === 3000 ? 300 : ms); }";
    const page = await open(store, "changes", fastBeats);
    await page.getByText("live", { exact: true }).waitFor();
    const { pid } = store;
    const thaw = async () => (pid === undefined ? await page.evaluate("release()") : process.kill(pid, "SIGCONT"));
    if (pid === undefined) await page.evaluate('holdAfter = ""');
    else {
      process.kill(pid, "SIGSTOP");
      onTestFinished(async () => void (await thaw()));
    }
    await page.getByText("stale", { exact: true }).waitFor();
    for (const name of ["Cluster", "Keys", "Locks", "Queues", "Changes"]) {
      await page.getByRole("link", { name, exact: true }).click();
      await page.locator("[aria-current=page]", { hasText: name }).waitFor();
      await page.getByText(/has not responded since \d.*What you see may be stale/).waitFor();
      expect(await page.locator("main > .stale").count()).toBe(1);
    }
    await thaw();
    await page.getByText("live", { exact: true }).waitFor();
    await page.getByText("has not responded since").waitFor({ state: "detached" });
  });
});
