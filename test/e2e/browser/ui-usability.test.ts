/**
 * The web UI in a real browser, in situations from public bug reports about other web UIs.
 *
 * @module-tag nightly
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { connect, createServer as createProxy, type Socket } from "node:net";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { type BrowserContextOptions, chromium, type Page } from "playwright-core";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";
import type { Node, NodeOptions } from "../../../src/index.ts";
import { BROWSER, requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { temporaryDir } from "../../support/directory.ts";
import { listen } from "../../support/listen.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { untilTrue } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

async function open(place: string, options?: BrowserContextOptions, node?: Node): Promise<{ node: Node; page: Page }> {
  const member = node ?? (await memberWithKeys());
  const page = await browser.page(options);
  await page.goto(`${member.clientUrl!.replace("ws:", "http:")}/ui/#/${place}`);
  return { node: member, page };
}

async function memberWithKeys(options?: NodeOptions): Promise<Node> {
  const node = await openNode(options);
  for (const key of ["shop/price", "shop/stock"]) await node.client().put(key, "1");
  return node;
}

const editor = (page: Page) => page.getByRole("textbox", { name: "New value" });

describe.skipIf(BROWSER === undefined)("in Chromium (skipped if not installed)", () => {
  test("works in a browser that blocks site data", async () => {
    const node = await memberWithKeys();
    const profile = temporaryDir();
    mkdirSync(join(profile, "Default"));
    // As the setting "Block all cookies" writes it.
    const blocked = { profile: { default_content_setting_values: { cookies: 2 } } };
    writeFileSync(join(profile, "Default/Preferences"), JSON.stringify(blocked));
    const own = await chromium.launchPersistentContext(profile, { executablePath: BROWSER!, args: ["--disable-gpu"] });
    onTestFinished(() => own.close());
    const page = await own.newPage();
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/keys/shop/price`);
    await expect(page.evaluate("localStorage")).rejects.toThrow("denied");
    await page.getByText("version 1").waitFor();
  });

  test("reports when it is older than its member", async () => {
    const { node, page } = await open("cluster");
    await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
    // The next member at this address has another release.
    await page.route("**/ui/", async (route) => {
      const response = await route.fetch().catch(() => undefined);
      if (response === undefined) await route.abort();
      else await route.fulfill({ response, headers: { ...response.headers(), "quorate-version": "9.9.9" } });
    });
    const port = new URL(node.clientUrl!).port;
    await node.close();
    await page.getByText("No connection to").waitFor();
    await openNode({ listenClientUrl: `ws://127.0.0.1:${port}` });
    await page.getByText("The member runs a different version than this web UI.").waitFor();
    await page.getByRole("button", { name: "Reload" }).waitFor();
  });

  test("when its member dies, marks its stats as stale at once and links to the other members", async () => {
    const port = await freeBlock(2);
    const peers = ["n1", "n2"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
    const [own, other] = await Promise.all(
      peers.map(({ name, peerUrl }) => openNode({ name, peers, listenPeerUrl: peerUrl })),
    );
    const urls = async () => (await own!.client().members.list()).members.flatMap(({ clientUrls }) => clientUrls);
    await expect.poll(urls).toHaveLength(2);
    await own!.client().put("price", "1", { timeoutMs: 60_000 });
    // Now the other member has it too.
    await other!.client().get("price");
    const page = await browser.page();
    // Disable polling.
    await page.addInitScript("const after = setTimeout; setTimeout = (f, ms) => (ms >= 5000 ? 0 : after(f, ms))");
    await page.goto(`${own!.clientUrl!.replace("ws:", "http:")}/ui/#/cluster`);
    await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
    await own!.close();
    await page.getByRole("heading", { name: /^No response since \d.*These metrics are stale\.$/ }).waitFor();
    await page.getByRole("link", { name: "n2" }).click();
    await page.waitForURL(`${other!.clientUrl!.replace("ws:", "http:")}/ui/#/cluster`);
    await page.getByText("n1 does not respond.").first().waitFor();
    // Writes are unavailable, but earlier changes are still shown.
    await page.getByRole("link", { name: "Changes" }).click();
    await page.getByText("Data may be stale.").waitFor();
    await page.getByRole("link", { name: "price" }).waitFor();
  });

  test("does not link to a member whose client URL on loopback is that of its own member", async () => {
    const port = await freeBlock(3);
    const peers = ["n1", "n2"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
    const url = `ws://127.0.0.1:${port + 2}`;
    const [own] = await Promise.all([
      openNode({ name: "n1", peers, listenClientUrl: url }),
      openNode({ name: "n2", peers, advertiseClientUrl: url }),
    ]);
    const urls = async () => (await own.client().members.list()).members.flatMap(({ clientUrls }) => clientUrls);
    await expect.poll(urls, { timeout: 60_000 }).toEqual([url, url]);
    const { page } = await open("cluster", undefined, own);
    await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
    await own.close();
    await page.getByText("No connection to n1").waitFor();
    expect(await page.getByRole("link", { name: "n2" }).count()).toBe(0);
  });

  test("reports an expired session at an authenticating proxy", async () => {
    const node = await memberWithKeys({ allowedOrigins: ["http://localhost"] });
    const to = { host: "127.0.0.1", port: Number(new URL(node.clientUrl!).port) };
    const sockets: Socket[] = [];
    let isIn = true;
    // Like `oauth2-proxy`, redirect an unauthenticated browser to another site.
    const elsewhere = { location: "http://login.example/" };
    const proxy = createServer(({ method, url, headers }, response) => {
      if (!isIn) return void response.writeHead(302, elsewhere).end();
      request({ ...to, method, path: url, headers: { ...headers, host: "127.0.0.1" } }, (answer) => {
        response.writeHead(answer.statusCode!, answer.headers);
        answer.pipe(response);
      }).end();
    });
    proxy.on("upgrade", ({ url, headers }, socket: Socket) => {
      if (!isIn) return void socket.end(`HTTP/1.1 302 Found\r\nlocation: ${elsewhere.location}\r\n\r\n`);
      const member = connect(to);
      const lines = Object.entries({ ...headers, host: "127.0.0.1", origin: "http://127.0.0.1" });
      member.write(`GET ${url} HTTP/1.1\r\n${lines.map(([name, value]) => `${name}: ${value}\r\n`).join("")}\r\n`);
      for (const end of [socket, member]) end.on("error", () => {});
      socket.pipe(member).pipe(socket);
      sockets.push(socket);
    });
    const port = await listen(proxy);
    const page = await browser.page();
    await page.goto(`http://127.0.0.1:${port}/ui/#/cluster`);
    await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
    isIn = false;
    for (const socket of sockets) socket.destroy();
    await page.getByText("Your session has expired").waitFor();
    // Stale stats do not prove that the cluster works.
    await page.getByRole("heading", { name: "These metrics are stale." }).waitFor();
  });

  test("an unsaved edit survives back navigation, and closing it needs confirmation", async () => {
    const { page } = await open("keys/shop/stock");
    await page.getByRole("treeitem", { name: "price" }).click();
    await page.getByRole("heading", { name: "shop/price" }).waitFor();
    await page.getByRole("button", { name: "Edit" }).click();
    await editor(page).fill("a long text");
    await page.goBack();
    await page.getByRole("heading", { name: "shop/stock" }).waitFor();
    await page.goForward();
    expect(await editor(page).inputValue()).toBe("a long text");
    const asked = page.waitForEvent("dialog");
    const leaving = page.reload();
    const dialog = await asked;
    expect(dialog.type()).toBe("beforeunload");
    await dialog.accept();
    await leaving;
    expect(await editor(page).inputValue()).toBe("a long text");
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("version 2").first().waitFor();
  });

  test("a value is edited without a mouse", async () => {
    const { node, page } = await open("keys/shop/price");
    const edit = page.getByRole("button", { name: "Edit" });
    await edit.focus();
    for (const key of ["Enter", "Control+A", "7", "Control+Enter"]) await page.keyboard.press(key);
    await page.getByText("version 2").first().waitFor();
    expect((await node.client().get("shop/price")).kvs[0]!.text()).toBe("7");
    expect(await page.evaluate("document.activeElement.textContent")).toBe("Edit");
  });

  test("bars and selections are visible in high contrast mode", async () => {
    const { node, page } = await open("cluster");
    await page.emulateMedia({ forcedColors: "active" });
    const colour = (selector: string) =>
      page.evaluate(`getComputedStyle(document.querySelector("${selector}")).backgroundColor`);
    await page.locator(".lag-bar span").waitFor();
    const ground = await colour("body");
    for (const selector of [".lag-bar span", ".members i", "[aria-pressed=true]"]) {
      expect(await colour(selector), selector).not.toBe(ground);
    }
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/keys/shop/price`);
    await page.getByRole("treeitem", { name: "price", selected: true }).waitFor();
    expect(await colour("[aria-selected=true]")).not.toBe(ground);
  });

  test("loads a value over a slow connection, however long it takes", async () => {
    const node = await memberWithKeys();
    await node.client().put("big", "x".repeat(1_000_000));
    // The connection stalls in the middle of the value for longer than the default timeout. The browser's clock is sped
    // up.
    const slow = createProxy((near) => {
      const far = connect(Number(new URL(node.clientUrl!).port), "127.0.0.1");
      for (const end of [near, far]) end.on("error", () => {});
      near.pipe(far);
      let passed = 0;
      far.on("data", (data: Buffer) => {
        near.write(data);
        passed += data.length;
        if (passed < 500_000) return;
        passed = Number.NEGATIVE_INFINITY;
        far.pause();
        void delay(800).then(() => far.resume());
      });
    });
    const page = await browser.page();
    // The block keeps these names out of the global scope.
    await page.addInitScript(`{
      const [now, after] = [performance.now.bind(performance), setTimeout];
      performance.now = () => 10 * now();
      setTimeout = (f, ms) => after(f, ms / 10);
    }`);
    await page.goto(`http://127.0.0.1:${await listen(slow)}/ui/#/keys/big`);
    await page.getByText("1.00 MB").waitFor();
    expect(await page.getByRole("alert").count()).toBe(0);
  });

  test("prints the whole value, on a white background", async () => {
    const node = await memberWithKeys();
    await node.client().put("lines", Array.from({ length: 200 }, (_, i) => `line ${i}`).join("\n"));
    const { page } = await open("keys/lines", { colorScheme: "dark" }, node);
    const value = page.getByLabel("The value", { exact: true });
    await value.waitFor();
    await page.emulateMedia({ media: "print" });
    expect(await value.evaluate((box) => box.scrollHeight - box.clientHeight)).toBeLessThan(5);
    expect(await page.evaluate('getComputedStyle(document.querySelector("pre")).color')).toBe("rgb(29, 36, 48)");
    expect(await page.getByRole("button", { name: "Edit" }).isVisible()).toBe(false);
  });

  test.each([{ modifiers: ["Control" as const] }, { button: "middle" as const }])(
    "a key opens in a new tab: %o",
    async (how) => {
      const { page } = await open("keys/shop/price");
      const opened = page.context().waitForEvent("page");
      await page.getByRole("treeitem", { name: "stock" }).click(how);
      expect((await opened).url()).toContain("#/keys/shop/stock");
      expect(page.url()).toContain("#/keys/shop/price");
    },
  );

  test("every view works in a browser of 2024", async () => {
    const { node, page } = await open("cluster", { viewport: { width: 1_200, height: 800 } });
    expect(await page.evaluate("Promise.try")).toBeUndefined();
    for (const [part, sign] of [
      ["cluster", "The cluster is available."],
      ["keys/shop/price", "version 1"],
      ["locks", "No locks or elections."],
      ["changes", "shop/stock"],
    ]) {
      await page.evaluate(`location.hash = "#/${part}"`);
      await page.getByText(sign!).first().waitFor();
    }
    await node.client().put("news", "1");
    await page.getByRole("link", { name: "news" }).waitFor();
  });

  test("warns of invalid JSON before it is saved", async () => {
    const node = await memberWithKeys();
    await node.client().put("limits", '{"a":1,"b":2}');
    const { page } = await open("keys/limits", {}, node);
    await page.getByRole("button", { name: "Edit" }).click();
    await editor(page).fill('{"a":1,"b":3}');
    expect(await page.getByText("Invalid JSON.").count()).toBe(0);
    await editor(page).fill('{"a":1 "b":3}');
    await page.getByText("Invalid JSON. Line 1: expected a comma or }").waitFor();
    await editor(page).fill('{\n  "a": 1\n\n  "b": 3\n}');
    await page.getByText("Line 2: expected a comma or }").waitFor();
    await page.getByRole("button", { name: '"a": 1⏎', exact: true }).waitFor();
    await editor(page).fill('{\n  "a": 1,\n}');
    await page.getByText('Line 2: expected no comma here: "a": 1,').waitFor();
    await editor(page).fill('{"a":1 "b":3}');
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("The stored value is JSON.").waitFor();
    expect((await node.client().get("limits")).kvs[0]!.text()).toBe('{"a":1,"b":2}');
    await page.getByRole("button", { name: "Save anyway" }).click();
    await page.getByText("version 2").first().waitFor();
    expect((await node.client().get("limits")).kvs[0]!.text()).toBe('{"a":1 "b":3}');
  });

  test("a double click saves once, and restoring a value leaves the editor open", async () => {
    const { node, page } = await open("keys/shop/price");
    // Hold back responses until both clicks are done.
    const held: (() => void)[] = [];
    let holds = false;
    await page.routeWebSocket(/socket/, (socket) => {
      const server = socket.connectToServer();
      server.onMessage((message) => (holds ? void held.push(() => socket.send(message)) : socket.send(message)));
    });
    await page.reload();
    await page.getByRole("button", { name: "Edit" }).click();
    await editor(page).fill("2");
    holds = true;
    await page.getByRole("button", { name: "Save" }).dblclick();
    holds = false;
    for (const send of held) send();
    await page.getByText("version 2").first().waitFor();
    expect(await page.getByRole("alert").count()).toBe(0);
    expect((await node.client().get("shop/price")).kvs[0]!.version).toBe(2);

    await page.getByRole("button", { name: "Edit" }).click();
    await editor(page).fill("a long text");
    await page.getByRole("button", { name: "Restore" }).click();
    await page.getByText("Conflict: another client changed this key").waitFor();
    expect(await editor(page).inputValue()).toBe("a long text");
  });

  test("the Changes view shows the changes made while its tab was hidden", async () => {
    const node = await memberWithKeys();
    const page = await browser.page();
    await page.addInitScript(`const after = setTimeout;
      setTimeout = (f, ms) => after(f, ms === 30000 ? 0 : ms);
      Object.defineProperty(document, "hidden", { get: () => window.isAway === true });
      {
        const [draw, cancel] = [requestAnimationFrame, cancelAnimationFrame];
        requestAnimationFrame = (f) => (window.held === undefined ? draw(f) : held.push(f));
        cancelAnimationFrame = (id) => (window.held === undefined ? cancel(id) : delete held[id - 1]);
      }`);
    const look = (isAway: boolean) =>
      page.evaluate(`isAway = ${isAway}; document.dispatchEvent(new Event("visibilitychange")); undefined`);
    const connected = page.waitForEvent("websocket");
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/changes`);
    const closed = (await connected).waitForEvent("close");
    await page.getByText("live", { exact: true }).waitFor();
    // Browsers draw nothing in a hidden tab.
    await page.evaluate("held = []");
    await node.client().put("at first", "1");
    await untilTrue(page, "held.length > 0");
    await look(true);
    await closed;
    await node.client().put("meanwhile", "1");
    await look(false);
    await page.evaluate("{ const frames = held; held = undefined; for (const f of frames) f?.(); }");
    await page.getByRole("row", { name: /^(about|before) .* meanwhile/ }).waitFor();
    await page.getByRole("link", { name: "at first" }).waitFor();
  });

  test("at 400 % zoom nothing overflows the window, and the header is not sticky", async () => {
    const { page } = await open("cluster", { viewport: { width: 320, height: 256 } });
    await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(320);
    expect(await page.evaluate('getComputedStyle(document.querySelector("header")).position')).toBe("static");
  });

  test("adding and deleting a key is discoverable", async () => {
    const { node, page } = await open("keys");
    // Disable polling.
    await page.addInitScript("{ const after = setTimeout; setTimeout = (f, ms) => (ms === 5000 ? 0 : after(f, ms)) }");
    await page.reload();
    await page.getByRole("button", { name: "New key" }).click();
    await page.keyboard.type("shop/new");
    await page.keyboard.press("Enter");
    await page.getByText("This key does not exist.").waitFor();
    await page.getByRole("button", { name: "Create" }).click();
    await editor(page).fill("5");
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("version 1").waitFor();
    await page.getByRole("treeitem", { name: "new", selected: true }).waitFor();
    expect((await node.client().get("shop/new")).kvs[0]!.text()).toBe("5");
    await page.getByRole("button", { name: "Delete" }).click();
    await page.getByRole("button", { name: "Delete this key" }).click();
    await page.getByText("This key does not exist.").waitFor();
    expect((await node.client().get("shop/new")).count).toBe(0);
    await page.getByRole("button", { name: "Restore" }).click();
    await page.getByText("version 1").first().waitFor();
  });

  test("a deleted folder can be restored", async () => {
    const { node, page } = await open("keys");
    await node.client().put("shopping", "1");
    await page.getByRole("treeitem", { name: "shop/ 2" }).click();
    await page.getByRole("button", { name: "Delete this folder" }).click();
    await page.getByText("This deletes 2 keys.").waitFor();
    await page.getByRole("button", { name: "Delete 2 keys" }).click();
    await page.getByText("2 keys deleted.").waitFor();
    const keys = async () => (await node.client().get("shop", { prefix: true })).kvs.map(({ key }) => key.length);
    expect(await keys()).toEqual(["shopping".length]);
    // Most people look at something else before they notice their mistake.
    await page.getByRole("treeitem", { name: "shopping" }).click();
    await page.getByText("version 1").first().waitFor();
    await page.getByRole("link", { name: "Restore it" }).click();
    await page.getByRole("button", { name: "Undo" }).click();
    await page.getByText("2 keys restored.").waitFor();
    expect(await keys()).toHaveLength(3);
    await page.getByRole("link", { name: "Restore it" }).waitFor({ state: "detached" });
    await page.getByRole("treeitem", { name: "shop/ 2" }).waitFor();
  });

  test("shows the CLI command that reads a key", async () => {
    const { node, page } = await open("keys/shop/price");
    const { host } = new URL(node.clientUrl!);
    await page.getByText("CLI command").click();
    await page.getByText(`quorate get shop/price --endpoints ${host}`).waitFor();
    await node.client().put("it's", "1");
    await page.goto(page.url().replace("shop/price", "it's"));
    await page.getByText("CLI command").click();
    await page.getByText(`quorate get 'it'\\''s' --endpoints ${host}`).waitFor();
  });

  test("the slider stays under the mouse while it is dragged", async () => {
    const { page } = await open("keys");
    const slider = page.getByRole("slider", { disabled: false });
    await slider.waitFor();
    const before = await slider.boundingBox();
    await page.mouse.move(before!.x + before!.width - 4, before!.y + before!.height / 2);
    await page.mouse.down();
    await page.mouse.move(before!.x + before!.width / 2, before!.y + before!.height / 2);
    await page.getByRole("link", { name: "Changes since then" }).waitFor();
    expect(await slider.boundingBox()).toEqual(before);
    await page.mouse.up();
  });

  test("a key that never existed shows no compaction notice", async () => {
    const { page } = await open("keys/none");
    await page.getByText("This key does not exist.").waitFor();
    expect(await page.getByText("compacted").count()).toBe(0);
  });

  test("a key that was copied with a space at its end is found", async () => {
    const { page } = await open("keys");
    await page.getByRole("textbox", { name: "Go to a key" }).fill("shop/price ");
    await page.keyboard.press("Enter");
    await page.getByText("version 1").waitFor();
  });

  test("a partial name leads to the matching keys", async () => {
    const { page } = await open("cluster");
    await page.getByRole("textbox", { name: "Go to a key" }).fill("pri");
    await page.keyboard.press("Enter");
    await page.getByRole("button", { name: "Create" }).waitFor();
    await page.getByRole("link", { name: "Search key names for this text" }).click();
    await page.getByRole("treeitem", { name: "shop/price" }).click();
    await page.getByText("version 1").waitFor();
  });

  test("shows the time zone of its times", async () => {
    const { page } = await open("cluster", { timezoneId: "Asia/Tokyo" });
    await page.getByText("GMT+0900", { exact: true }).waitFor();
  });

  test("a key of 2,000 characters leaves space for its value", async () => {
    const { node, page } = await open("keys", { viewport: { width: 1_200, height: 800 } });
    const name = `long/${"x".repeat(2_000)}`;
    await node.client().put(name, "1");
    await page.evaluate(`location.hash = "#/keys/${name}"`);
    const edit = page.getByRole("button", { name: "Edit" });
    await edit.waitFor();
    expect((await edit.boundingBox())!.y).toBeLessThan(500);
    await page.evaluate('location.hash = "#/changes"');
    await page.getByRole("link", { name }).waitFor();
    expect(await page.evaluate("document.documentElement.scrollWidth > innerWidth")).toBe(false);
  });
});
