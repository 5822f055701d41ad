/** "Undo" and the restores of a folder that has a job queue. test/integration/mirror-queues.test.ts has the rules that they share. */
import type { Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { Queue } from "../../../src/index.ts";
import { addBacklog, byGroup, drain, HOUR_MS, named } from "../../support/backlogs.ts";
import { requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { commitOps } from "../../support/queues.ts";
import { describeEachStore, type Store } from "../../support/ui-stores.ts";
import { button, FAST_POLLS, visit } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

async function open(store: Store, place: string): Promise<Page> {
  const page = await browser.page();
  await page.addInitScript(FAST_POLLS);
  await visit(page, store, place);
  return page;
}

async function deleteFolder(store: Store, folder: string): Promise<Page> {
  const { count } = await store.client.get(folder, { prefix: true, countOnly: true });
  const page = await open(store, `keys/${folder}*`);
  await button(page, "Delete this folder").click();
  await button(page, `Delete ${count} keys`).click();
  await page.getByText(`${count} keys deleted.`).waitFor();
  return page;
}

const contentOf = async ({ client }: Store, prefix: string) =>
  (await client.get(prefix, { prefix: true })).kvs.map((kv) => `${kv.keyText()} ${kv.text()}`);

describeEachStore((begin) => {
  async function setUp() {
    const store = await begin();
    Object.assign(store.client.host, { warn() {} });
    const hooks = new Queue(store.client, "queues/hooks");
    await addBacklog(hooks, { a: named("a", 3) });
    return { store, hooks };
  }

  test("Undo leaves out a queue that has new jobs of groups, and merges the others", async () => {
    const { store, hooks } = await setUp();
    const mail = new Queue(store.client, "queues/mail");
    // The keys descend, as with skewed clocks.
    const adds = ["m2", "m1", "m0"].map((data) => mail.op.add(data, { group: "m" }));
    for (const add of adds.toReversed()) await commitOps(store.client, add);
    await Promise.all([mail.add("s-old", { id: "same" }), store.client.put("queues/note", "kept")]);
    const page = await deleteFolder(store, "queues/");
    await addBacklog(hooks, { a: named("n", 2) });
    await mail.add("s-new", { id: "same", delayMs: HOUR_MS });
    const before = await contentOf(store, "queues/hooks/");
    await button(page, "Undo").click();
    const alert = page.getByRole("alert").filter({ hasText: "run a worker on the restored store" });
    expect(await alert.getByRole("link").textContent()).toBe("queues/hooks");
    expect(await contentOf(store, "queues/hooks/")).toEqual(before);
    expect(await store.client.getText("queues/note")).toBe("kept");
    expect(byGroup(await drain(mail))).toEqual({ m: named("m", 3), s: ["s-new"] });
  });

  test("Undo brings back a whole queue, or one of its folders", async () => {
    const { store } = await setUp();
    const before = await contentOf(store, "queues/");
    for (const folder of ["queues/hooks/", "queues/hooks/held/", "queues/hooks/data/"]) {
      const page = await deleteFolder(store, folder);
      await button(page, "Undo").click();
      await expect.poll(() => contentOf(store, "queues/")).toEqual(before);
    }
  });

  test("a restore of only the index keys brings back no job without its data", async () => {
    const { store, hooks } = await setUp();
    await Promise.all([hooks.add("b0", { group: "b" }), hooks.add("p0")]);
    const { revision } = await store.client.get("queues/");
    await drain(hooks);
    for (const folder of ["inbox", "ready"]) {
      const page = await open(store, `keys/queues/hooks/${folder}/*?at=${revision}`);
      await button(page, "Find deleted keys").click();
      await button(page, "Restore 1 key").click();
      await page.getByText("0 keys restored.").waitFor();
    }
    expect(await contentOf(store, "queues/")).toEqual([]);
  });

  test("a restore from the past keeps the rule, and works once the new jobs have ended", async () => {
    const { store, hooks } = await setUp();
    const { revision } = await store.client.get("queues/");
    await hooks.clear({ group: "a" });
    await addBacklog(hooks, { a: named("n", 2) });
    const restore = async () => {
      const page = await open(store, `keys/queues/hooks/*?at=${revision}`);
      await button(page, "Find deleted keys").click();
      await page.getByRole("button", { name: /^Restore \d+ keys$/ }).click();
      return page;
    };
    await (await restore()).getByText("run a worker on the restored store").waitFor();
    expect(await drain(hooks)).toEqual(named("n", 2));
    await (await restore()).getByText("11 keys restored.").waitFor();
    expect(await drain(hooks)).toEqual(named("a", 3));
  });
});
