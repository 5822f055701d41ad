/** The views of the web UI say what is true, and show no value that they should hide. */
import { execFileSync } from "node:child_process";
import { hostname } from "node:os";
import type { Page } from "playwright-core";
import { beforeAll, describe, expect, test } from "vitest";
import { acquireLock, acquireSemaphore, type Node, op } from "../../../src/index.ts";
import { BROWSER, requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { start } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { enableUsers, PASSWORD } from "../../support/users.ts";
import { button, editor, FAST_POLLS, typeInto, uiOf } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

async function open(node: Node, place: string, script = ""): Promise<Page> {
  const page = await browser.page();
  await page.addInitScript(script);
  await page.goto(`${uiOf(node)}#/${place}`);
  return page;
}

async function memberWith(...keys: readonly string[]): Promise<Node> {
  const node = await openNode();
  for (const key of keys) await node.client().put(key, "precious");
  return node;
}

async function twoMembers(): Promise<readonly [Node, Node]> {
  const port = await freeBlock(2);
  const peers = ["n1", "n2"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const [own, other] = await Promise.all(
    peers.map(({ name, peerUrl }) => openNode({ name, peers, listenPeerUrl: peerUrl })),
  );
  const urls = async () => (await own!.client().members.list()).members.flatMap(({ clientUrls }) => clientUrls);
  await expect.poll(urls).toHaveLength(2);
  return [own!, other!];
}

/** The key of a holder of the lock "job". Unlike a real lock, it needs no release at the end. */
async function putLockKey(node: Node): Promise<void> {
  const client = node.client();
  const { id: lease } = await client.lease.grant(600, { timeoutMs: 60_000 });
  await client.put(`job/${BigInt.asUintN(64, lease).toString(16)}`, "precious", { lease });
}

const value = (page: Page) => page.getByLabel("The value", { exact: true });

describe.skipIf(BROWSER === undefined)("in Chromium (skipped if not installed)", () => {
  test("Changes leads past a revision with hundreds of keys", async () => {
    const node = await memberWith();
    const client = node.client();
    for (let first = 0; first < 300; first += 100) {
      const puts = Array.from({ length: 100 }, (_, i) => op.put(`list/${first + i}`, ""));
      await client
        .txn()
        .then(...puts)
        .commit();
    }
    const { header } = await client.delete("list/", { prefix: true });
    await client.put("later", "1");
    const page = await open(node, `changes?at=${header.revision}`);
    await page.getByText("The last revision also changed 200 more keys.").waitFor();
    await button(page, "Show later changes").click();
    await page.getByRole("link", { name: "later", exact: true }).waitFor();
    expect(await button(page, "Show later changes").count()).toBe(0);
    await page.getByText(`The list ends at revision ${header.revision + 1}, the newest at`).waitFor();
    await client.put("latest", "1");
    await button(page, "Refresh").click();
    await page.getByRole("link", { name: "latest" }).waitFor();
  });

  describe("the field for a time", () => {
    const MINUTE_MS = 60_000;
    /**
     * The member starts between 04:00 and 05:00 in the page's time zone, and the page's clock is half an hour later.
     * `timeIn(0)` is the member's next full minute, such as "04:13".
     */
    async function openAtNight(place: string) {
      const hoursBehind = ((new Date().getUTCHours() + 8) % 24) - 12;
      const timeZone = `Etc/GMT${hoursBehind < 0 ? "" : "+"}${hoursBehind}`;
      const node = await memberWith("price");
      const page = await browser.page({ timezoneId: timeZone });
      await page.clock.setFixedTime(Date.now() + 30 * MINUTE_MS);
      await page.goto(`${uiOf(node)}#/${place}`);
      await page.locator("[type=time]").waitFor();
      const start = Date.now();
      const timeIn = (minutes: number): string =>
        new Date(start + (minutes + 1) * MINUTE_MS).toLocaleTimeString("en-GB", { timeZone, timeStyle: "short" });
      return { page, timeIn };
    }
    /** Headless Chromium has only a 12-hour field. With "AM" chosen first, it takes the digits as a 24-hour field does. */
    async function typeTime(page: Page, time: string): Promise<void> {
      await page.locator("[type=time]").focus();
      for (const key of ["ArrowRight", "ArrowRight", "a", "ArrowLeft", "ArrowLeft"]) await page.keyboard.press(key);
      await page.keyboard.type(time.replace(":", ""));
      expect(await page.evaluate("document.activeElement.value")).toBe(time);
    }

    test("keeps the focus while it is typed key by key", async () => {
      const { page, timeIn } = await openAtNight("changes");
      await typeTime(page, timeIn(0));
      await page.getByText("from revision 3, oldest first").waitFor();
      expect(await page.getByRole("alert").count()).toBe(0);
      await typeTime(page, timeIn(-70));
      await page.getByText("live", { exact: true }).waitFor();
      await typeTime(page, timeIn(0));
      await button(page, "Back to now").click();
      await expect.poll(() => page.getByLabel("since").inputValue()).toBe("");
    });

    test.each([
      ["changes", "from revision 2, oldest first"],
      ["keys", "Revision 1,"],
    ])("in %s, says that a time before the start or in the future is unknown", async (place, oldest) => {
      const { page, timeIn } = await openAtNight(place);
      for (const time of [timeIn(-10), timeIn(60)]) {
        await typeTime(page, time);
        await page.getByText(`The revision at ${time} is unknown.`).waitFor();
        expect(page.url()).not.toContain("at=");
      }
      await button(page, "Go to the oldest revision").click();
      await page.getByText(oldest).waitFor();
      expect(await page.getByRole("alert").count()).toBe(0);
    });
  });

  test("the copied command reads its key, whatever the name", async () => {
    const keys = ["two  spaces", "no-break\u00a0space", "-a\u200djoiner's 100%\\n", "--dash", "a\ttab"];
    const node = await memberWith();
    // Through `quorate ui`, whose own port is of no use to the command.
    const ui = start(["ui", "--port", "0", "--endpoints", node.clientUrl!]);
    await ui.until(({ stdout }) => stdout.includes("\n"));
    const page = await browser.page({ permissions: ["clipboard-read"] });
    for (const key of keys) {
      await node.client().put(key, `value ${keys.indexOf(key)}`);
      await page.goto(`${ui.stdout.trim()}#/keys/${encodeURIComponent(key)}`);
      await value(page)
        .getByText(`value ${keys.indexOf(key)}`)
        .waitFor();
      await page.getByText("CLI command").click();
      await button(page, "Copy").click();
      const command = await page.evaluate<string>("navigator.clipboard.readText()");
      const words = execFileSync("sh", ["-c", `quorate() { printf '%s\\0' "$@"; }; ${command}`], { encoding: "utf8" });
      const get = start(words.split("\0").slice(0, -1));
      await get.until(({ stdout }) => stdout.includes("value"));
      expect(get.stdout).toContain(`value ${keys.indexOf(key)}`);
    }
  });

  test("`h` hides all values: after a click in the tree or on the slider, in the editor, and in Locks", async () => {
    const node = await memberWith("hotel", "price");
    const client = node.client();
    await putLockKey(node);
    const page = await open(node, "keys");
    const toggle = async (state: "attached" | "detached"): Promise<void> => {
      await page.keyboard.press("h");
      await page.getByText("values hidden").waitFor({ state });
    };
    await page.getByRole("treeitem", { name: "price" }).click();
    await value(page).getByText("precious").waitFor();
    await toggle("attached");
    expect(await page.locator("main").textContent()).not.toContain("precious");
    expect(await button(page, "Edit").isDisabled()).toBe(true);
    await toggle("detached");

    await button(page, "Edit").click();
    await typeInto(editor(page), "precious too");
    await client.put("price", "precious as well");
    await page.getByRole("columnheader", { name: "theirs" }).waitFor();
    await page.getByRole("slider").focus();
    await toggle("attached");
    expect(await page.locator("main").textContent()).not.toContain("precious");
    expect(await editor(page).count()).toBe(0);

    await page.keyboard.press("3");
    await page.getByRole("img", { name: "holder" }).waitFor();
    expect(await page.locator("main").textContent()).not.toContain("precious");
    await toggle("detached");
    await page.getByText("precious").waitFor();
    await page.goBack();
    expect(await editor(page).inputValue()).toBe("precious too");
  });

  test("Locks is marked as stale without a quorum", async () => {
    const [own, other] = await twoMembers();
    await putLockKey(own);
    const page = await open(own, "locks", FAST_POLLS);
    await page.getByRole("heading", { name: "job" }).waitFor();
    await other.close({ transferLeadership: false });
    await page.getByText("Data may be stale.").waitFor();
    await page.locator(".stale").getByRole("heading", { name: "job" }).waitFor();
  });

  test("`h` outlasts a reload, and hides neither the process nor the weight of a holder", async () => {
    const node = await memberWith("price");
    await acquireLock(node.client(), "locks/token-refresh");
    await acquireSemaphore(node.client(), "api", 10, { weight: 8 });
    const page = await open(node, "locks");
    const holders = () => page.locator(".holder > span:nth-child(2)").allInnerTexts();
    const expected = [`${process.pid}@${hostname()} weight 8`, `${process.pid}@${hostname()}`];
    await expect.poll(holders).toEqual(expected);
    await page.keyboard.press("h");
    await page.getByText("values hidden").waitFor();
    await page.reload();
    await expect.poll(holders).toEqual(expected);
    await page.evaluate('location.hash = "#/keys/price"');
    await page.getByText("Press h to show or edit values.").waitFor();
    expect(await page.locator("main").textContent()).not.toContain("precious");
  });

  test("without a quorum, a user logs in at once, and sees the advice and that the lag is unknown", async () => {
    const [own, other] = await twoMembers();
    await enableUsers(own.client());
    await other.close({ transferLeadership: false });
    const hasLeader = async () => (await own.client().stats()).members.some(({ now }) => now?.hasLeader === 1);
    await expect.poll(hasLeader).toBe(false);
    const page = await open(own, "cluster");
    await page.getByText("Authentication is enabled.").waitFor();
    // The form has focused the name.
    await page.keyboard.type("root");
    await typeInto(page.getByLabel("Password"), "wrong\n");
    await page.getByText("No response yet. The cluster may have no quorum.").waitFor();
    await typeInto(page.getByLabel("Password"), `${PASSWORD}\n`);
    await page.getByRole("heading", { name: "writes are unavailable" }).waitFor();
    await page.getByRole("img", { name: "unreachable, lag unknown" }).waitFor();
    expect(await page.locator(".members").textContent()).not.toContain("behind");
    expect(await page.locator(".lag-bar span").count()).toBe(0);
  });

  test("a name is found and shown as text, whatever its emoji, accents and spaces, and the root is no folder", async () => {
    const [team, resume] = ["e/👨‍💻 team", "e/résumé".normalize("NFD")];
    const page = await open(await memberWith(team, resume, " padded ", "padded"), "keys/*");
    await page.getByText("All keys of the store.").waitFor();
    expect(await button(page, "Delete this folder").count()).toBe(0);
    for (const [text, key] of [
      ["team", team],
      ["résumé".normalize("NFC"), resume],
    ] as const) {
      await page.getByRole("searchbox").fill(text);
      await expect.poll(() => page.locator(".tree .key").allTextContents()).toEqual([key]);
    }
    await typeInto(page.getByRole("textbox", { name: "Go to a key" }), " padded \n");
    await page.waitForURL(/#\/keys\/%20padded%20$/);
  });

  test("search results follow changes", async () => {
    const node = await memberWith("a/old-price");
    const page = await open(node, "keys", FAST_POLLS);
    await typeInto(page.getByRole("searchbox"), "price");
    await page.getByRole("treeitem", { name: "a/old-price" }).waitFor();
    await node.client().txn().then(op.delete("a/old-price"), op.put("b/new-price", "")).commit();
    await page.getByRole("treeitem", { name: "b/new-price" }).waitFor();
    expect(await page.getByRole("treeitem").count()).toBe(1);
  });

  test('"Go to a key" opens a folder, unless a key has that name', async () => {
    const page = await open(await memberWith("carts/ada", "shop/price", "both", "both/inner"), "keys");
    const go = async (text: string): Promise<void> => {
      await typeInto(page.getByRole("textbox", { name: "Go to a key" }), `${text}\n`);
      await page.getByRole("heading", { name: text }).waitFor();
    };
    await page.getByRole("treeitem", { name: "shop/" }).waitFor();
    for (const [text, inner] of [
      ["shop/", "price"],
      ["carts", "ada"],
    ] as const) {
      await go(text);
      await page.getByText("A folder: all keys with this prefix.").waitFor();
      await page.getByRole("treeitem", { name: inner }).waitFor();
    }
    await go("both");
    await value(page).getByText("precious").waitFor();
    // A click still closes an open folder.
    await page.getByRole("treeitem", { name: "shop/" }).click();
    await page.getByRole("heading", { name: "shop/" }).waitFor();
    await page.getByRole("treeitem", { name: "price" }).waitFor({ state: "detached" });
  });

  test("a compacted revision gets plain words, and the banner ends with its cause", async () => {
    const node = await memberWith("price", "price", "price");
    await node.client().compact(4);
    const page = await open(node, "keys/price");
    await page.getByRole("treeitem", { name: "price" }).waitFor();
    const banners = page.getByText("The store no longer has this revision, because its history was compacted.");
    await page.goto(`${uiOf(node)}#/keys/price?at=2`);
    await expect.poll(() => banners.count()).toBe(2);
    expect(await page.getByRole("treeitem").count()).toBe(0);
    await button(page, "Back to now").click();
    await expect.poll(() => page.getByRole("alert").count()).toBe(0);
  });

  test("the banner about an expired session ends when the proxy lets the user in again", async () => {
    const node = await memberWith();
    const page = await browser.page();
    let cut!: () => Promise<void>;
    let isIn = true;
    await page.routeWebSocket(/socket/, (socket) => {
      if (!isIn) return void socket.close();
      socket.connectToServer();
      cut = () => socket.close();
    });
    await page.route("**/ui/", (route) => (isIn ? route.continue() : route.fulfill({ status: 401 })));
    await page.goto(uiOf(node));
    await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
    isIn = false;
    await cut();
    await page.getByText("Your session has expired.").waitFor();
    isIn = true;
    await page.getByText("Your session has expired.").waitFor({ state: "detached" });
  });

  test("when its member stops, the page tries no other one, which its policy would block", async () => {
    const [own] = await twoMembers();
    const page = await browser.page();
    await page.addInitScript(`dialed = [];
      WebSocket = class extends WebSocket { constructor(url) { dialed.push(new URL(url).host); super(url); } };`);
    await page.clock.install();
    await page.goto(`${uiOf(own)}#/keys`);
    await page.getByText("No keys.").waitFor();
    // A client would refresh the addresses of the members after a minute.
    for (let i = 0; i < 2; i++) await page.clock.runFor(31_000);
    await typeInto(page.getByRole("textbox", { name: "Go to a key" }), "none\n");
    await page.getByText("This key does not exist.").waitFor();
    await page.evaluate("dialed.length = 0");
    await own.close({ transferLeadership: false });
    await expect.poll(() => page.evaluate("dialed.length")).toBeGreaterThan(2);
    expect(new Set(await page.evaluate<string[]>("dialed"))).toEqual(new Set([new URL(own.clientUrl!).host]));
  });

  test('saving a draft does not say "Value restored"', async () => {
    const node = await memberWith("price", "price");
    const page = await open(node, "keys/price");
    const edit = async (text: string): Promise<void> => {
      await button(page, "Edit").click();
      await typeInto(editor(page), text);
    };
    await edit("mine");
    await button(page, "Previous revision").click();
    await button(page, "Back to now").waitFor();
    await button(page, "Save").click();
    await page.getByText("Value saved. Showing the current revision.").waitFor();
    await value(page).getByText("mine").waitFor();

    await button(page, "Previous revision").click();
    await page.getByRole("region", { name: "Value" }).getByRole("button", { name: "Restore" }).click();
    await page.getByText("Value restored.").waitFor();
    await page.getByText("version 4").first().waitFor();
    await edit("again");
    await button(page, "Save").click();
    await value(page).getByText("again").waitFor();
    expect(await page.getByText("Value restored.").count()).toBe(0);
  });
});
