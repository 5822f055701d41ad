/** The web UI finds each queue, and says why its jobs do not run. */
import type { Locator, Page } from "playwright-core";
import { beforeAll, beforeEach, expect, onTestFinished, test } from "vitest";
import { JobError, Queue, schedule, type WorkOptions } from "../../../src/index.ts";
import { requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { upTo } from "../../support/queues.ts";
import { describeEachStore, fill, SLOW_LINK, type Store } from "../../support/ui-stores.ts";
import { processWarnings } from "../../support/warnings.ts";
import { button, FAST_POLLS, failAll, typeInto, untilTrue, visit } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());
beforeEach(() => void processWarnings());

const HOUR_MS = 3_600_000;

async function open(store: Store, place: string, script = ""): Promise<Page> {
  const page = await browser.page();
  await page.addInitScript(script);
  await visit(page, store, place);
  return page;
}

const link = (page: Page | Locator, name: string): Locator => page.getByRole("link", { name, exact: true });
const region = (page: Page, name: string): Locator => page.getByRole("region", { name, exact: true });
const ids = (page: Page): Promise<string[]> => page.locator(".jobs:not(.groups) td:first-child a").allTextContents();

/** Works until the test ends. */
function work(queue: Queue, fn: Parameters<Queue["work"]>[0], options: WorkOptions = {}): void {
  const stop = new AbortController();
  const working = queue.work(fn, { backoffMs: HOUR_MS, ...options, signal: stop.signal });
  onTestFinished(() => {
    stop.abort();
    return working;
  });
}

describeEachStore(
  (begin) => {
    test("the first page warns of each queue without a worker, and no job is said to have one", async () => {
      const store = await begin();
      const { client } = store;
      const [mail, failed] = [new Queue(client, "queues/mail"), new Queue(client, "queues/shop/failed only")];
      await failed.add(1);
      await failAll(failed);
      await new Queue(client, "elsewhere").add(1, { priority: "low" });
      await mail.addMany(upTo(1_200).map((data) => ({ data })));
      await mail.add(1, { id: "urgent", priority: "high" });
      const first = await mail.add(1, { group: "ada" });
      // What a killed worker leaves.
      await client.put("queues/mail/running/1f/orphan", '{"version":1,"attempts":0,"losses":0,"time":1}');
      await client.put("queues/mail/data/orphan", "1");

      const page = await open(store, "cluster");
      await region(page, "queues/mail").getByText("No worker. 1,203 jobs will not run").waitFor();
      await region(page, "queues/shop/failed only").getByText("No worker.").waitFor();
      await link(page, "Queues").click();
      await link(region(page, "queues/shop/failed only"), "1 failed").waitFor();
      const readable = [...(store.user ? [] : ["elsewhere"]), "queues/mail", "queues/shop/failed only"];
      expect(await page.getByRole("heading", { level: 3 }).allTextContents()).toEqual(readable);
      expect(await page.locator("main").textContent()).not.toContain("may be missing");

      await link(region(page, "queues/mail"), "1 running").click();
      await page.getByText("Left by a worker that is gone").waitFor();
      await link(page, "orphan").click();
      await region(page, "Job").getByText("Left by a worker that is gone").waitFor();
      await link(page, "1 held").click();
      await link(page, first.id).waitFor();
      expect(await page.locator("main").innerHTML()).not.toMatch(/Claimed by|earlier job/);
      await link(page, first.id).click();
      await region(page, "Job").getByText("Waiting for a worker").waitFor();

      await link(page, "1,201 ready").click();
      await page.getByRole("row", { name: /^urgent high priority/ }).waitFor();
      await link(page, "urgent").click();
      await region(page, "Job").getByText("priority high").waitFor();
    });

    test("a blocked group leads from the first page to its first job, whose removal frees it", async () => {
      const store = await begin();
      const queue = new Queue(store.client, "queues/mail");
      const group = "ada/ü";
      // These groups are older, and hold no job.
      await queue.addMany(upTo(25).map((i) => ({ data: "fails", group: `alone-${i}` })));
      work(queue, ({ data }) => (data === "fails" ? Promise.reject(new Error("550, password: hunter2")) : undefined), {
        concurrency: 8,
      });
      await expect.poll(() => queue.counts()).toMatchObject({ delayed: 25 });
      const head = await queue.add("fails", { group });
      const held = await queue.addMany(upTo(30).map((data) => ({ data, group })));
      await expect.poll(() => queue.counts()).toMatchObject({ delayed: 26, held: 30 });
      await queue.addMany(["fails", "later"].map((data) => ({ data, group: "bob" })));
      await expect.poll(() => queue.counts()).toMatchObject({ delayed: 27, held: 31 });

      const page = await open(store, "cluster", FAST_POLLS);
      await page.getByText("The group ada/ü is blocked. Its first job is being retried, and holds 30 jobs.").waitFor();
      await link(page, "queues/mail").click();
      const rows = region(page, "Groups that have waited longest").locator("tbody tr");
      await expect
        .poll(() => rows.allTextContents())
        .toEqual([
          expect.stringMatching(`^ada/ü30 jobs\\d+ seconds?${head.id}550`),
          expect.stringMatching(/^bob1 job/),
        ]);
      expect(await page.locator("main").textContent()).not.toContain("hunter2");
      await page.keyboard.press("h");
      await expect.poll(() => rows.locator("td").nth(4).textContent()).not.toContain("550");
      await page.keyboard.press("h");

      await link(page, "27 delayed").click();
      await typeInto(page.getByLabel("Name of a group"), `${group}\n`);
      await expect.poll(() => ids(page)).toEqual([head.id]);
      await link(page, "31 held").click();
      await link(page, "Next page").click();
      await expect.poll(() => ids(page)).toEqual(held.slice(25).map(({ id }) => id));
      expect(await link(page, head.id).count()).toBe(5);
      await link(page, held[29]!.id).click();
      await link(region(page, "Job"), head.id).click();
      await page.getByText("It holds 30 jobs of its group.").waitFor();
      await button(page, "Remove").click();
      await page.getByText("Removing it frees the group ada/ü, whose 30 held jobs can then run.").waitFor();
      await button(page, "Remove this job").click();
      await link(page, "1 held").waitFor();
      await page.getByText("The group bob is blocked.").waitFor();
    });

    test('after "Run now", the page says what has become of the run', async () => {
      const store = await begin();
      const queue = new Queue(store.client, "queues/mail");
      for (const id of ["a", "b"]) await queue.add(1, { id, delayMs: HOUR_MS });
      const page = await open(store, "queues/queues/mail?job=a");
      await button(page, "Run now").click();
      await page.getByText("The job is due now. It will run when an application starts a worker.").waitFor();
      const started = Promise.withResolvers<void>();
      work(queue, async ({ id, attempt }) => {
        await started.promise;
        if (id === "b") throw new JobError("refused", { retry: attempt === 1 });
      });
      onTestFinished(() => started.resolve());
      await page.getByText("Started: the job is running.").waitFor();
      started.resolve();
      await page.getByText("Started: the job has finished").waitFor();

      await typeInto(page.getByLabel("Id of a job"), "b\n");
      await page.getByRole("heading", { name: "job b" }).waitFor();
      await button(page, "Run now").press("Enter");
      await page.getByText("Started, but the attempt has failed. The job waits for its next one.").waitFor();
      // A quick second click would count as a double click.
      await button(page, "Run now").press("Enter");
      await page.getByText("Started, but the job has failed for good.").waitFor();
      await link(page, "1 failed").waitFor();
    });

    test('"Retry all" keeps its progress in other lists and views, and takes only the group of the filter', async () => {
      const store = await begin();
      const queue = new Queue(store.client, "queues/mail");
      await queue.addMany(upTo(20).map((data) => ({ data, ...(data < 2 ? { group: "ada" } : { id: `job-${data}` }) })));
      await failAll(queue);
      const page = await open(store, "queues/queues/mail?state=failed&group=ada", SLOW_LINK);
      await button(page, "Remove all of this group").click();
      await button(page, "Remove 2 jobs of ada").click();
      await page.getByText("No failed jobs in this group.").waitFor();
      expect(await queue.counts()).toMatchObject({ failed: 18 });

      await link(page, "Show all groups").click();
      await button(page, "Retry all").click();
      await page.evaluate('holdAfter = "data/job-"');
      await button(page, "Retry 18 jobs").click();
      await untilTrue(page, "window.release !== undefined");
      const progress = page.getByText("0 of 18 failed jobs retried …");
      await link(page, "0 delayed").click();
      await page.getByRole("heading", { name: "Delayed jobs" }).waitFor();
      await progress.waitFor();
      await link(page, "Locks").click();
      await progress.waitFor({ state: "detached" });
      await page.goBack();
      await progress.waitFor();
      await page.evaluate("release()");
      await page.getByText("18 jobs retried.").waitFor();
      await link(page, "18 ready").waitFor();
    });

    test("a queue with priorities and a schedule opens from Keys, and shows the last tick", async () => {
      const store = await begin();
      const queue = new Queue(store.client, "queues/mail");
      await queue.add(1, { priority: "high" });
      const stop = new AbortController();
      const ticking = schedule(queue, "digest", "* * * * * *", 1, { signal: stop.signal });
      await expect.poll(() => queue.get("digest")).toBeDefined();
      stop.abort();
      await ticking;
      const page = await open(store, "keys/queues/mail/ready-high/*");
      await link(page, "Open the job queue queues/mail").click();
      await page.getByText(/Schedule digest \(\* \* .*\): last tick at \d{4}-/).waitFor();
    });

    test("among too many keys, the list says that it may be incomplete", { tags: ["nightly"] }, async () => {
      const store = await begin();
      await Promise.all(upTo(10).map((i) => fill(store, `queues/files/${i}`, 10_000)));
      await new Queue(store.client, "queues/mail").add(1);
      const page = await open(store, "queues");
      await page.getByText("Not all keys could be searched").waitFor();
      await typeInto(page.getByLabel("Name of a queue"), "queues/mail\n");
      await link(page, "1 ready").waitFor();
      await link(page, "Queues").click();
      await page.getByText("Not all keys could be searched").waitFor();
      await region(page, "queues/mail").getByText("No worker.").waitFor();
    });
  },
  { logsIn: true },
);
