/** Each past change and value can be reached and read, without its secrets. Each store gets the same tests. */
import { buffer } from "node:stream/consumers";
import type { BrowserContextOptions, Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { Queue } from "../../../src/index.ts";
import { requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { describeEachStore, fill, lacksPastChanges, type Store } from "../../support/ui-stores.ts";
import { processWarnings } from "../../support/warnings.ts";
import { button, failAll, visit } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

async function open(store: Store, place: string, options?: BrowserContextOptions): Promise<Page> {
  const page = await browser.page(options);
  await visit(page, store, place);
  return page;
}

const value = (page: Page) => page.getByLabel("The value", { exact: true });
const link = (page: Page, name: string) => page.getByRole("link", { name, exact: true });

describeEachStore(
  (begin) => {
    test("the history of a key that is being written leads to its first version", async () => {
      const store = await begin();
      const put = () => store.client.put("list/counter", "");
      await Promise.all(Array.from({ length: 115 }, put));
      const page = await open(store, "keys/list/counter");
      const history = page.getByRole("region", { name: "History" });
      for (let i = 1; i <= 11; i++) {
        await button(page, "Show older changes").click();
        await history.getByText(i < 11 ? `version ${106 - 10 * i}` : "created", { exact: true }).waitFor();
        await put();
        await page.locator(".metadata", { hasText: `version ${115 + i}` }).waitFor();
      }
      expect(await history.getByRole("listitem").count()).toBe(115);
      await button(page, "Show newer changes").click();
      await history.getByText("version 126").waitFor();
    });

    test("each version links to its whole value: a long one, a binary one, and a deleted secret", async () => {
      const store = await begin();
      const { client } = store;
      const binary = new Uint8Array(5_000).fill(0xfe, -1);
      const revisions = [];
      for (const each of [`${"x".repeat(70_000)} the end`, binary, "password=hunter2"])
        revisions.push((await client.put("list/a", each)).header.revision);
      const page = await open(store, "keys/list/a");
      await link(page, `revision ${revisions[0]}`).waitFor();
      const { header } = await client.delete("list/a");

      await link(page, `revision ${header.revision}`).click();
      await button(page, "Show secrets").click();
      await value(page).getByText("hunter2").waitFor();
      await link(page, `revision ${revisions[0]}`).click();
      await page.getByText("only the first 65,536").waitFor();
      await button(page, "Show all").click();
      await value(page).getByText("the end").waitFor();
      await link(page, `revision ${revisions[1]}`).click();
      await page.getByText("only the first 4,096").waitFor();
      await button(page, "Show all").click();
      await value(page).getByText("00 fe").waitFor();
      const download = page.waitForEvent("download");
      await link(page, "Download").click();
      expect((await buffer(await (await download).createReadStream())).equals(binary)).toBe(true);
    });

    test("Changes begins at the oldest change after a compaction, and lists all keys of a revision", async ({
      skip,
    }) => {
      const store = await begin();
      skip(lacksPastChanges(store), "needs etcd from 3.5.13 on");
      const { client } = store;
      await fill(store, "list/", 299);
      const { revision } = (await client.put("list/oldest", "")).header;
      await client.delete("list/", { prefix: true });
      await client.compact(revision);
      const page = await open(store, "changes?find=list/&at=2");
      await page.getByText(`from revision ${revision}, oldest first. Older changes were compacted.`).waitFor();
      await page.getByRole("row", { name: "created list/oldest" }).waitFor();
      await button(page, "Show 201 more keys").click();
      await expect.poll(() => page.locator(".chip.delete").count()).toBe(300);

      await button(page, "Back to now").click();
      await link(page, "Show older changes").click();
      await button(page, "Show 200 more keys").click();
      await expect.poll(() => page.locator(".chip.delete").count()).toBe(300);

      // This means yesterday.
      await page.getByLabel("since").fill(new Date(Date.now() + 600_000).toTimeString().slice(0, 5));
      await button(page, "Go to the oldest revision").click();
      await page.getByRole("row", { name: "created list/oldest" }).waitFor();
    });

    test("no view hides why a job has failed, or shows the secrets in its error and its data", async () => {
      processWarnings();
      const store = await begin();
      const queue = new Queue(store.client, "queues/password-reset");
      const changes = await open(store, "changes?find=queues/");
      await changes.getByText("live", { exact: true }).waitFor();
      const env = 'export DB_PASSWORD="my hunter2"';
      const secrets = { Authorization: "Basic hunter2", pwd: "hunter2", pass: "hunter2", env };
      await queue.add({ to: "ada@example.org", ...secrets }, { id: "first" });
      await failAll(queue, "TokenExpiredError: jwt expired for password: hunter2");
      const expectReadable = async (page: Page): Promise<void> => {
        for (const text of ["ada@example.org", "TokenExpiredError: jwt expired"])
          await page.getByText(text).first().waitFor();
        expect(await page.locator("main").textContent()).not.toContain("hunter2");
      };
      await changes.getByRole("link", { name: "/failed/" }).waitFor();
      await changes.getByText("ada@example.org").first().waitFor();
      expect(await changes.locator("main").textContent()).not.toContain("hunter2");
      await changes.getByRole("link", { name: "/failed/" }).click();
      await value(changes).waitFor();
      await expectReadable(changes);
      const page = await open(store, "queues/queues/password-reset");
      await expectReadable(page);
      await link(page, "first").click();
      await page.getByLabel("Last error").waitFor();
      await expectReadable(page);
    });
  },
  { logsIn: true },
);
