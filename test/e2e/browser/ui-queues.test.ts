/** The Queues view: an operator finds what is stuck, and why, and retries it. */
import { hostname } from "node:os";
import type { Locator, Page } from "playwright-core";
import { beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { acquireLock, Queue } from "../../../src/index.ts";
import { prefixEnd } from "../../../src/protocol/range.ts";
import { BROWSER, requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { start } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { failedOf, upTo } from "../../support/queues.ts";
import { describeEachStore, type Store } from "../../support/ui-stores.ts";
import { enableUsers, PASSWORD } from "../../support/users.ts";
import { processWarnings } from "../../support/warnings.ts";
import { button, FAST_POLLS, failAll, typeInto, uiOf } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());
beforeEach(() => void processWarnings());

async function open({ ui }: Pick<Store, "ui">, place: string): Promise<Page> {
  const page = await browser.page();
  await page.goto(`${ui}#/${place}`);
  return page;
}

const link = (page: Page, name: string): Locator => page.getByRole("link", { name, exact: true });

/** Presses Tab until `target` has the focus, and then Enter. */
async function pressByKeyboard(target: Locator): Promise<void> {
  await target.waitFor();
  for (let tabs = 0; !(await target.evaluate((element) => element.matches(":focus"))); tabs++) {
    expect(tabs).toBeLessThan(25);
    await target.page().keyboard.press("Tab");
  }
  await target.page().keyboard.press("Enter");
}

describeEachStore((begin) => {
  test("an operator finds why a job has failed, and retries it, with the keyboard alone", async () => {
    const store = await begin();
    const queue = new Queue(store.client, "queues/mail");
    await queue.add({ to: "ada", password: "hunter2" }, { id: "invoice 7/ü" });
    await queue.add({ to: "bob" }, { group: "bob" });
    await failAll(queue);
    const [stop, ran] = [new AbortController(), Promise.withResolvers<unknown>()];
    const workers = upTo(3).map(() => queue.work(({ data }) => ran.resolve(data), { signal: stop.signal }));
    onTestFinished(async () => {
      stop.abort();
      await Promise.all(workers);
    });
    await expect.poll(() => queue.counts()).toMatchObject({ workers: 3 });
    await using _lock = await acquireLock(store.client, "pool/workers");

    const { cursor } = (await failedOf(queue)).find(({ group }) => group === undefined)!;
    const page = await open(store, `keys/queues/mail/${encodeURI(cursor)}`);
    await page.getByLabel("The value", { exact: true }).getByText("password").waitFor();
    expect(await page.locator("main").textContent()).not.toContain("hunter2");
    await page.keyboard.press("3");
    await page.getByRole("heading", { name: "pool/workers" }).waitFor();
    expect(await page.getByRole("heading", { level: 3 }).count()).toBe(1);

    await page.keyboard.press("5");
    await page.getByRole("region", { name: "queues/mail" }).getByText("3 workers").waitFor();
    expect(await page.getByRole("region").count()).toBe(1);
    await pressByKeyboard(link(page, "2 failed"));
    await page.getByRole("row", { name: /bob 1 \d{4}-.* the mail server said 550 .*"to": "bob"/ }).waitFor();
    await page.getByText(`Workers: ${process.pid}@${hostname()}, `).waitFor();
    expect(await page.locator("main").textContent()).not.toContain("hunter2");
    await pressByKeyboard(link(page, "invoice 7/ü"));
    await page.getByLabel("Last error").getByText("the mail server said 550").waitFor();
    await page.keyboard.press("h");
    await page.getByText("Press h to show values.").waitFor();
    expect(await page.locator("main").textContent()).not.toMatch(/550|"to"/);
    await page.keyboard.press("h");
    await pressByKeyboard(button(page, "Retry"));
    await page.getByText("Retried: the job has finished").waitFor();
    expect(await ran.promise).toEqual({ to: "ada", password: "hunter2" });
    await link(page, "1 failed").waitFor();
  });

  test("a queue without a worker opens from Keys, and its jobs are paged, run now and removed", async () => {
    const store = await begin();
    const queue = new Queue(store.client, "mail");
    await Promise.all(upTo(30).map((i) => queue.add(i, { id: `job-${100 + i}`, delayMs: 3_600_000 + 60_000 * i })));
    const page = await open(store, "keys/mail/delayed/*");
    await link(page, "Open the job queue mail").click();
    await page.getByText("No worker. 30 jobs will not run").waitFor();
    const ids = () => page.getByRole("row").getByRole("link").allTextContents();
    await expect.poll(ids).toEqual(upTo(25).map((i) => `job-${100 + i}`));
    await link(page, "Next page").click();
    await expect.poll(ids).toEqual(upTo(5).map((i) => `job-${125 + i}`));
    expect(await link(page, "Next page").count()).toBe(0);

    await link(page, "job-129").click();
    await page.reload();
    await button(page, "Run now").click();
    await page.getByText("the oldest ready job has waited").waitFor();
    expect((await queue.get("job-129"))?.state).toBe("ready");
    await typeInto(page.getByLabel("Id of a job"), "job-100\n");
    await page.getByRole("heading", { name: "job-100" }).waitFor();
    await button(page, "Remove").click();
    await button(page, "Remove this job").click();
    await page.getByText("The queue has no job with this id.").waitFor();
    expect(await queue.counts()).toMatchObject({ ready: 1, delayed: 28 });

    await link(page, "Queues").click();
    await page.getByRole("region", { name: "mail" }).getByText("No worker.").waitFor();
    await typeInto(page.getByLabel("Name of a queue"), "other\n");
    await page.getByText("No job and no worker has this queue's name.").waitFor();
  });

  test("a failed job is not mistaken for a new one with its id, and only the counted jobs are removed", async () => {
    const store = await begin();
    const queue = new Queue(store.client, "mail");
    await Promise.all(upTo(40).map((i) => queue.add("old", { id: `job-${i}` })));
    await failAll(queue);
    await queue.add("new", { id: "job-0", delayMs: 3_600_000 });
    const page = await open(store, "queues/mail");
    await button(page, "Retry all").click();
    await button(page, "Retry 40 jobs").click();
    await page.getByText("39 jobs retried. 1 job skipped").waitFor();
    expect(await queue.counts()).toMatchObject({ ready: 39, delayed: 1, failed: 1 });
    await link(page, "job-0").click();
    await page.getByLabel("Data").getByText("old").waitFor();
    await button(page, "Retry").click();
    await page.getByText("Not retried").waitFor();

    await link(page, "1 failed").click();
    await button(page, "Remove all").click();
    await button(page, "Remove 1 job").waitFor();
    await failAll(queue);
    await button(page, "Remove 1 job").click();
    await page.getByText("1 job removed.").waitFor();
    expect(await queue.counts()).toMatchObject({ delayed: 1, failed: 39 });
    expect((await failedOf(queue)).map(({ id }) => id)).not.toContain("job-0");
  });

  test("a job that fails after the question does not take the place of a confirmed one", async () => {
    const store = await begin();
    const queue = new Queue(store.client, "mail");
    for (const id of ["first", "second"]) await queue.add(1, { id });
    await failAll(queue);
    const page = await open(store, "queues/mail");
    await button(page, "Remove all").click();
    await button(page, "Remove 2 jobs").waitFor();
    await (await queue.get("first"))!.remove();
    await queue.add(1, { id: "unseen" });
    await failAll(queue);
    await button(page, "Remove 2 jobs").click();
    await page.getByText(/jobs? removed\.( |$)/).waitFor();
    expect((await failedOf(queue)).map(({ id }) => id)).toEqual(["unseen"]);
    await page.getByText("1 job removed. 1 job skipped: already gone.").waitFor();
  });

  test("an error and data with control characters stay text, and their secrets stay masked", async () => {
    const store = await begin();
    const queue = new Queue(store.client, "mail");
    const data = { phone: "\u202a555 0100\u202c", password: "hunter2", authorization: "Bearer hunter2hunter2" };
    await queue.add(data, { id: "first" });
    await failAll(queue, "\u001b[31m<b>refused</b> { user: 'ada', password: 'hunter2' }");
    const page = await open(store, "queues/mail");
    const expectMasked = async (): Promise<void> =>
      expect(await page.locator("main").textContent()).not.toMatch(/hunter2|68 75 6e 74 65 72 32/);
    await link(page, "first").waitFor();
    await expectMasked();
    await link(page, "first").click();
    expect(await page.getByLabel("Last error").textContent()).toContain("\\u001b[31m<b>refused</b> { user: 'ada'");
    expect(await page.getByLabel("Data").textContent()).toContain('"phone": "\\u202a555 0100\\u202c"');
    await expectMasked();
    await button(page, "Show secrets").click();
    await page.getByLabel("Data").getByText('"password": "hunter2"').waitFor();

    await page.goto(`${store.ui}#/keys/mail/${(await failedOf(queue))[0]!.cursor}`);
    await page.getByLabel("The value", { exact: true }).waitFor();
    await expectMasked();
  });

  test("a retry keeps the focus in the job's panel, and says if the job has failed again", async () => {
    const store = await begin();
    const queue = new Queue(store.client, "mail");
    await queue.add(1, { id: "first" });
    await failAll(queue);
    const page = await browser.page();
    await page.addInitScript(FAST_POLLS);
    await page.goto(`${store.ui}#/queues/mail`);
    await link(page, "first").click();
    await button(page, "Retry").press("Enter");
    await page.getByText("Due, and waiting for a worker.").waitFor();
    expect(await page.locator(":focus").allTextContents()).toEqual(["job first"]);
    await failAll(queue, "still refused");
    await page.getByLabel("Last error").getByText("still refused").waitFor();
    const panel = await page.getByRole("region", { name: "Job", exact: true }).textContent();
    expect(panel).toContain("Retried, but the job has failed again.");
    expect(panel).not.toMatch(/back in the queue|has left the list/);
  });

  test("a waiting job that fails during the question is not removed, and the page says why", async () => {
    const store = await begin();
    const queue = new Queue(store.client, "mail");
    await queue.add(1, { id: "first" });
    const page = await open(store, "queues/mail?job=first");
    await button(page, "Remove").click();
    await failAll(queue);
    await button(page, "Remove this job").click();
    expect(await page.getByText("Not removed").textContent()).toContain("has failed meanwhile");
    expect(await queue.counts()).toMatchObject({ failed: 1 });
  });

  test("a page of 100,000 jobs reads few of them", { tags: ["nightly"] }, async () => {
    const store = await begin();
    const queue = new Queue(store.client, "mail");
    const addSome = () =>
      store.client
        .txn()
        .then(...upTo(50).map((i) => queue.op.add(i)))
        .commit();
    for (let i = 0; i < 200; i++) await Promise.all(upTo(10).map(addSome));
    const page = await browser.page();
    let bytes = 0;
    page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => void (bytes += payload.length)));
    await page.goto(`${store.ui}#/queues/mail`);
    await link(page, "100,000 ready").waitFor();
    await link(page, "Next page").click();
    await link(page, "First page").waitFor();
    expect(bytes).toBeLessThan(100_000);
  });
});

describe.skipIf(BROWSER === undefined)("in Chromium (skipped if not installed)", () => {
  test("the buttons follow the member's mode, also through `quorate ui`", async () => {
    const node = await openNode({ ui: "read" });
    const queue = new Queue(node.client(), "mail");
    await queue.add(1, { id: "first" });
    await failAll(queue);
    const proxy = start(["ui", "--port", "0", "--endpoints", node.clientUrl!]);
    await proxy.until(({ stdout }) => stdout.includes("\n"));
    const page = await open({ ui: proxy.stdout.trim() }, "queues/mail");
    const note = page.getByText("Read-only: the member's setting ui is read.");
    await note.waitFor();
    expect(await page.getByRole("button", { name: /Retry|Remove/ }).count()).toBe(0);
    await link(page, "first").click();
    await page.getByLabel("Last error").waitFor();
    await note.waitFor();
    expect(await page.getByRole("button", { name: /Retry|Remove/ }).count()).toBe(0);
  });

  test("the buttons follow the user's permissions", { tags: ["nightly"] }, async () => {
    const node = await openNode();
    const root = node.client();
    for (const name of ["shop/mail", "billing/mail", "payroll/mail"]) {
      await new Queue(root, name).add(1, { id: "first", delayMs: 3_600_000 });
    }
    await enableUsers(root, { ann: "shop/" });
    const key = encodeUtf8("billing/");
    const permission = { type: "read", key, rangeEnd: prefixEnd(key) } as const;
    await root.request({ kind: "roleGrantPermission", name: "ann", permission });
    const page = await open({ ui: uiOf(node) }, "queues/shop/mail?job=first");
    await page.getByLabel("Name").fill("ann");
    await typeInto(page.getByLabel("Password"), `${PASSWORD}\n`);
    await button(page, "Run now").click();
    await page.getByText("The job is due now.").waitFor();
    await page.evaluate('location.hash = "#/queues/billing/mail?job=first"');
    await page.getByText("Read-only: the user ann has no permission to write here.").waitFor();
    expect(await page.getByRole("button", { name: /Run now|Remove/ }).count()).toBe(0);
    await page.evaluate('location.hash = "#/queues/payroll/mail?job=first"');
    await page.getByText("permission denied").waitFor();
  });
});
