/** The web UI with authentication enabled. */
import type { Page } from "playwright-core";
import { beforeAll, describe, expect, test } from "vitest";
import { acquireLock } from "../../../src/index.ts";
import { LOGIN_TICKS } from "../../../src/transport/node/admission.ts";
import { watchPort } from "../../support/admission.ts";
import { BROWSER, requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { start } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { enableUsers, memberWithAnn, PASSWORD } from "../../support/users.ts";
import { button, editor, FAST_POLLS, typeInto, uiOf } from "../../support/web-ui.ts";

requireBrowser();
describe.skipIf(BROWSER === undefined)("in Chromium (skipped if not installed)", () => {
  const browser = sharedBrowser();
  beforeAll(() => void built());

  test("the web UI shows a user's own locks and changes", async () => {
    const { node, root, ann } = await memberWithAnn();
    await acquireLock(root, "secret/job");
    await acquireLock(ann, "shop/job");
    const page = await browser.page();
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/locks`);
    await page.getByLabel("Name").fill("ann");
    await page.getByLabel("Password").fill(PASSWORD);
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("heading", { name: "shop/job" }).waitFor();
    expect(await page.getByText("secret/job").count()).toBe(0);
    await page.getByRole("link", { name: "Changes" }).click();
    await page.getByText("live", { exact: true }).waitFor();
    await root.put("secret/1", "");
    await root.put("shop/1", "");
    await page.getByRole("link", { name: "shop/1" }).waitFor();
    expect(await page.getByText("secret/1").count()).toBe(0);
  });

  test("`quorate ui` shows what its user may read, and without a user asks for credentials", async () => {
    const { node, root } = await memberWithAnn();
    await root.put("shop/price", "1");
    const at = ["ui", "--port", "0", "--endpoints", new URL(node.clientUrl!).host];
    const open = async (...more: readonly string[]): Promise<Page> => {
      const ui = start([...at, ...more]);
      await ui.until(({ stdout }) => stdout.includes("\n"));
      const page = await browser.page();
      await page.goto(`${ui.stdout.trim()}#/keys/shop/price`);
      return page;
    };
    const [known, stranger] = await Promise.all([open("--user", `ann:${PASSWORD}`), open()]);
    await known.getByRole("treeitem", { name: "price" }).waitFor();
    await stranger.getByText("Authentication is enabled.").waitFor();
  });

  test("a user can log in after the deadline for the login, and sees no lost connection", async () => {
    const port = watchPort();
    const { node, root } = await memberWithAnn();
    await root.put("shop/price", "1");
    const page = await browser.page();
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/keys/shop/price`);
    await page.getByText("Authentication is enabled.").waitFor();
    port.advance(LOGIN_TICKS);
    await expect.poll(port.open).toBe(0);
    await page.getByLabel("Name").fill("ann");
    await page.getByLabel("Password").fill(PASSWORD);
    expect(await page.getByText("No connection").count()).toBe(0);
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("treeitem", { name: "price" }).waitFor();
  });

  test("if authentication is enabled during an edit, the web UI asks for credentials and keeps the text", async () => {
    const node = await openNode();
    const root = node.client();
    await root.put("shop/price", "1");
    const page = await browser.page();
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/keys/shop/price`);
    await page.getByRole("button", { name: "Edit" }).click();
    const text = page.getByRole("textbox", { name: "New value" });
    await text.fill("2");
    await enableUsers(root);
    await page.getByText("Authentication is enabled.").waitFor();
    expect(await page.getByText("user name is empty").count()).toBe(0);
    await page.getByLabel("Name").fill("root");
    await page.getByLabel("Password").fill(PASSWORD);
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByText("Authentication is enabled.").waitFor({ state: "detached" });
    expect(await text.inputValue()).toBe("2");
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("version 2").first().waitFor();
  });

  describe("another user who logs in sees nothing of the last one", () => {
    async function logIn(page: Page, name: string): Promise<void> {
      await typeInto(page.getByLabel("Name", { exact: true }), name);
      await typeInto(page.getByLabel("Password"), `${PASSWORD}\n`);
      await page.getByRole("banner").getByText(name, { exact: true }).waitFor();
    }
    async function edit(page: Page, key: string): Promise<void> {
      await page.evaluate(`location.hash = "#/keys/${key}"`);
      await page.getByRole("heading", { name: key }).waitFor();
      await button(page, "Edit").click();
      await typeInto(editor(page), "my draft");
    }
    async function storedDrafts(page: Page): Promise<string> {
      return page.evaluate('dispatchEvent(new Event("pagehide")); sessionStorage.getItem("drafts")');
    }

    test("after authentication is enabled", async () => {
      const node = await openNode();
      const root = node.client();
      for (const value of ["classified 1", "classified 2"]) await root.put("payroll", value);
      await root.put("old/key", "");
      const page = await browser.page();
      await page.addInitScript(FAST_POLLS);
      await page.goto(`${uiOf(node)}#/keys/old/*`);
      await button(page, "Delete this folder").click();
      await button(page, "Delete 1 key").click();
      await page.getByText("You deleted old/.").waitFor();
      await edit(page, "payroll");
      await page.getByText("classified 1").first().waitFor();
      await enableUsers(root, { ann: "shop/" });
      await page.getByText("Authentication is enabled.").waitFor();
      expect(await page.locator("main").textContent()).not.toContain("classified");
      await logIn(page, "ann");
      await page.getByText("permission denied").waitFor();
      expect(await page.locator("main").textContent()).not.toMatch(/classified|version|old\//);
      expect(await editor(page).count()).toBe(0);
      expect(await storedDrafts(page)).toBe("[]");
    });

    test("after a logout", async () => {
      const { node, root } = await memberWithAnn();
      await root.put("payroll", "1");
      const page = await browser.page();
      await page.goto(`${uiOf(node)}#/keys/payroll`);
      await logIn(page, "root");
      await page.getByText("CLI command").click();
      await page.getByText(/^quorate get payroll --endpoints \S+ --user root$/).waitFor();
      await button(page, "Log out").click();
      await logIn(page, "ann");
      await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
      expect(page.url()).toBe(uiOf(node));
    });

    test("after a reload, which keeps the drafts for their own user", async () => {
      const { node, root } = await memberWithAnn();
      await root.put("shop/price", "1");
      const page = await browser.page();
      page.on("dialog", (dialog) => dialog.accept());
      await page.goto(uiOf(node));
      await logIn(page, "root");
      await edit(page, "shop/price");
      await page.reload();
      await logIn(page, "root");
      expect(await editor(page).inputValue()).toBe("my draft");
      await page.reload();
      await logIn(page, "ann");
      await button(page, "Edit").waitFor();
      expect(await storedDrafts(page)).toBe("[]");
    });
  });
});
