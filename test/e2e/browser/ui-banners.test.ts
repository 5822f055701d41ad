/** Questions and errors are in view, and end when they should. Lists work on a phone. */
import type { BrowserContextOptions, Locator, Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { Queue } from "../../../src/index.ts";
import { BROWSER, requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { temporaryDir } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { describeEachStore, lacksPastChanges, type Store } from "../../support/ui-stores.ts";
import { processWarnings } from "../../support/warnings.ts";
import { button, editor, failAll, uiOf, visit } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

const PHONE = { viewport: { width: 390, height: 700 } };

async function open(store: Store, place: string, options?: BrowserContextOptions): Promise<Page> {
  const page = await browser.page(options);
  await visit(page, store, place);
  return page;
}

/** Whether a click would reach the element without scrolling. */
const isInView = (element: Locator): Promise<boolean> =>
  element.evaluate((target) => {
    const { x, y, width, height } = target.getBoundingClientRect();
    return target.contains(target.ownerDocument.elementFromPoint(x + width / 2, y + height / 2));
  });

describeEachStore(
  (begin) => {
    test("Escape closes each question, and changes nothing", async () => {
      processWarnings();
      const store = await begin();
      const { client } = store;
      const queue = new Queue(client, "queues/mail");
      await queue.add({}, { id: "first" });
      await failAll(queue);
      await client.put("list/a", "{}");
      const page = await open(store, "keys/list/a");
      const close = async (choice: string): Promise<void> => {
        await button(page, choice).waitFor();
        await page.keyboard.press("Escape");
        await button(page, choice).waitFor({ state: "detached" });
      };
      const closeQuestion = async (ask: string, choice: string): Promise<void> => {
        await button(page, ask).press("Enter");
        await close(choice);
      };
      const closeWithConflict = async (ask: string, choice: string): Promise<void> => {
        await closeQuestion(ask, choice);
        await button(page, ask).press("Enter");
        await button(page, choice).waitFor();
        await client.put("list/a", "{}");
        await closeQuestion(choice, "Delete anyway");
      };
      await closeQuestion("New key", "Next");
      await closeWithConflict("Delete", "Delete this key");
      await page.locator(".metadata", { hasText: "version 2" }).waitFor();
      await button(page, "Edit").click();
      await editor(page).fill("{");
      await closeQuestion("Save", "Save anyway");
      expect(await editor(page).inputValue()).toBe("{");
      await button(page, "Cancel").click();
      await page.evaluate('location.hash = "#/keys/list/*"');
      await closeWithConflict("Delete this folder", "Delete 1 key");
      await page.evaluate('location.hash = "#/queues/queues/mail"');
      await closeQuestion("Retry all", "Retry 1 job");
      await closeQuestion("Remove all", "Remove 1 job");
      await page.getByRole("link", { name: "first" }).click();
      await closeQuestion("Remove", "Remove this job");
      expect([await client.getText("list/a"), (await queue.counts()).failed]).toEqual(["{}", 1]);
    });

    test("the choices of a conflict are in view, on a laptop and on a phone", async () => {
      const store = await begin();
      const lines = (word: string): string => Array.from({ length: 60 }, (_, i) => `${word} ${i}`).join("\n");
      await store.client.put("list/a", lines("old"));
      const page = await open(store, "keys/list/a");
      for (const viewport of [{ width: 1_280, height: 620 }, PHONE.viewport]) {
        await page.setViewportSize(viewport);
        await button(page, "Edit").click();
        await editor(page).fill(lines("mine"));
        await store.client.put("list/a", lines(`theirs at ${viewport.width}`));
        await page.getByRole("columnheader", { name: "theirs" }).waitFor();
        for (const choice of ["Keep mine", "Take theirs"]) expect(await isInView(button(page, choice))).toBe(true);
        await button(page, "Cancel").click();
      }
    });

    test("on a phone, Changes shows whole keys, and Back keeps the place in a list", async () => {
      const store = await begin();
      const queue = new Queue(store.client, "queues/mail");
      const page = await open(store, "changes?find=list/", PHONE);
      await page.getByText("live", { exact: true }).waitFor();
      for (let i = 0; i < 25; i++) {
        await store.client.put(`list/customers/europe/${i}/address`, "");
        await queue.add({}, { id: `job-${i}` });
      }
      const expectBackAt = async (row: Locator, opened: Locator): Promise<void> => {
        await row.scrollIntoViewIfNeeded();
        const y = await page.evaluate<number>("scrollY");
        expect(y).toBeGreaterThan(500);
        await row.click();
        await opened.waitFor();
        await page.goBack();
        await row.waitFor();
        await expect.poll(() => page.evaluate("scrollY")).toBe(y);
      };
      const key = page.getByRole("link", { name: "list/customers/europe/3/address" });
      await page.getByRole("link", { name: "/24/" }).waitFor();
      const { width, height } = (await key.boundingBox())!;
      expect([width > 300, height < 25]).toEqual([true, true]);
      // An old etcd cannot load these changes again.
      if (!lacksPastChanges(store)) await expectBackAt(key, page.getByRole("region", { name: "History" }));
      await page.evaluate('location.hash = "#/queues/queues/mail"');
      await expectBackAt(page.getByRole("link", { name: "job-20" }), page.getByRole("region", { name: "Job" }));
    });
  },
  { logsIn: true },
);

test.skipIf(BROWSER === undefined)("the error of a write without a quorum ends when the quorum returns", async () => {
  const port = await freeBlock(2);
  const peers = ["n1", "n2"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const options = peers.map(({ name, peerUrl }) => ({ name, peers, listenPeerUrl: peerUrl, dir: temporaryDir() }));
  const [own, other] = await Promise.all(options.map((each) => openNode(each)));
  await own!.client().put("price", "old", { timeoutMs: 60_000 });
  const page = await browser.page();
  await page.clock.install();
  // The write leaves the page while it still offers writes, and reaches the member after the quorum is lost.
  const [isSent, isLost] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  await page.routeWebSocket(/socket/, (socket) => {
    const server = socket.connectToServer();
    socket.onMessage(async (message) => {
      if (message.includes("mine")) {
        isSent.resolve();
        await isLost.promise;
      }
      server.send(message);
    });
  });
  await page.goto(`${uiOf(own!)}#/keys/price`);
  await button(page, "Edit").click();
  await editor(page).fill("mine");
  await button(page, "Save").click();
  await isSent.promise;
  await other!.close({ transferLeadership: false });
  await page.getByText("Data may be stale.").waitFor();
  isLost.resolve();
  await page.clock.fastForward(61_000);
  const error = page.getByRole("alert").filter({ hasText: /timed out|no leader/ });
  await button(page, "Saving …").waitFor({ state: "detached" });
  await error.first().waitFor();
  await openNode(options[1]);
  await page.getByText("The cluster is available again. The last request may or may not").waitFor();
  await page.getByText("Data may be stale.").waitFor({ state: "detached" });
  await expect.poll(() => error.count()).toBe(0);
  expect(await editor(page).inputValue()).toBe("mine");
});
