/** What a user does in the web UI. */
import type { Locator, Page } from "playwright-core";
import { expect } from "vitest";
import { JobError, type Queue } from "../../src/index.ts";
import { PASSWORD } from "./users.ts";

/** The address of a member's web UI. */
export const uiOf = ({ clientUrl }: { readonly clientUrl?: string | undefined }): string =>
  `${clientUrl!.replace("ws:", "http:")}/ui/`;

export const button = (page: Page, name: string): Locator => page.getByRole("button", { name, exact: true });

export const editor = (page: Page): Locator => page.getByRole("textbox", { name: "New value" });

/** Waits until the expression is true. `page.waitForFunction` repeats it with `eval`, which the page's policy forbids. */
export const untilTrue = (page: Page, expression: string): Promise<void> =>
  expect.poll(() => page.evaluate(expression), { interval: 20 }).toBe(true);

/** Replaces the text of a field key by key. Each key goes to the element that has the focus by then. */
export async function typeInto(field: Locator, text: string): Promise<void> {
  await field.press("ControlOrMeta+A");
  await field.page().keyboard.type(text);
}

/** Loads a view anew, as after a reload, and logs in as `user`. */
export async function visit(page: Page, { ui, user }: { ui: string; user?: string | undefined }, place: string) {
  await page.goto("about:blank");
  await page.goto(`${ui}#/${place}`);
  if (user === undefined) return;
  await page.getByLabel("Name", { exact: true }).fill(user);
  await typeInto(page.getByLabel("Password"), `${PASSWORD}\n`);
  await page.getByRole("banner").getByText(user).waitFor();
}

/** Lets each job that is due fail for good. That causes process warnings. */
export async function failAll(queue: Queue, message: string = "the mail server said 550"): Promise<void> {
  const stop = new AbortController();
  const fail = (): never => {
    throw new JobError(message, { retry: false });
  };
  const working = queue.work(fail, { concurrency: 16, signal: stop.signal });
  await expect.poll(() => queue.counts()).toMatchObject({ ready: 0, held: 0, running: 0 });
  stop.abort();
  await working;
}

/** Lets the views poll ten times a second. A script for `addInitScript`. */
export const FAST_POLLS = "{ const after = setTimeout; setTimeout = (f, ms) => after(f, ms === 5000 ? 100 : ms); }";
