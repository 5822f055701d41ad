/** Chromium, for tests of what runs in browsers. */
import { spawnSync } from "node:child_process";
import { type Browser, type BrowserContextOptions, type BrowserServer, chromium, type Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";

/** The path of the first of these programs that works. */
function find(...names: readonly string[]): string | undefined {
  const found = names.find((name) => spawnSync(name, ["--version"], { stdio: "ignore" }).status === 0);
  return found && spawnSync("which", [found], { encoding: "utf8" }).stdout.trim();
}

/** The path of Chromium. `undefined` if none is installed. Its tests are then skipped. */
export const BROWSER: string | undefined = find("chromium", "chromium-browser", "google-chrome");

/** CI must have one. Call it in each file that skips tests without a browser. */
export function requireBrowser(): void {
  test.runIf(process.env.QUORATE_REQUIRE_CHROMIUM === "1")("there is a browser", () => {
    expect(BROWSER, "QUORATE_REQUIRE_CHROMIUM=1, and no chromium on the PATH").toBeDefined();
  });
}

export interface SharedBrowser {
  page(options?: BrowserContextOptions): Promise<Page>;
  /** Pauses or resumes all its processes, like a machine that sleeps. */
  sleep(isAsleep: boolean): void;
}

/**
 * Removes what Safari or Firefox lacked in 2024. `Symbol.dispose` cannot be deleted, so another function with the other
 * symbols replaces `Symbol`.
 */
const BROWSER_OF_2024 = `{
  const real = Symbol;
  const kept = Object.entries(Object.getOwnPropertyDescriptors(real)).filter(([name]) => !/dispose/i.test(name));
  globalThis.Symbol = Object.defineProperties((description) => real(description), Object.fromEntries(kept));
  const remove = (owner, names) => names.split(" ").forEach((name) => delete owner[name]);
  remove(Iterator.prototype, "drop every filter find flatMap forEach map reduce some take toArray");
  remove(globalThis, "AsyncDisposableStack DisposableStack Float16Array Iterator SuppressedError Temporal");
  remove(Error, "captureStackTrace isError");
  remove(JSON, "isRawJSON rawJSON");
  remove(Math, "f16round sumPrecise");
  remove(Promise, "try");
  remove(RegExp, "escape");
  remove(Uint8Array, "fromBase64 fromHex");
  remove(Uint8Array.prototype, "setFromBase64 setFromHex toBase64 toHex");
  for (const { prototype } of [Map, WeakMap]) remove(prototype, "getOrInsert getOrInsertComputed");
}`;

/** One browser for a file's tests. Its pages have only the built-ins of a browser of 2024. */
export function sharedBrowser(): SharedBrowser {
  let server: BrowserServer;
  let browser: Browser;
  beforeAll(async () => {
    if (BROWSER === undefined) return;
    // The same engine without the browser's own user interface. With it, and without an emulated GPU, the tests take half
    // the CPU time.
    const executablePath = find("chromium-headless-shell") ?? BROWSER;
    // Any load from another machine fails. `stranger.example` resolves to this one.
    const hosts = "MAP stranger.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1";
    const args = ["--disable-dev-shm-usage", "--disable-gpu", `--host-resolver-rules=${hosts}`];
    server = await chromium.launchServer({ executablePath, args });
    browser = await chromium.connect(server.wsEndpoint());
  });
  afterAll(() => server?.close());
  return {
    page: async (options) => {
      const page = await browser.newPage(options);
      onTestFinished(() => page.close());
      await page.context().addInitScript(BROWSER_OF_2024);
      return page;
    },
    // It leads a process group.
    sleep: (isAsleep) => void process.kill(-server.process().pid!, isAsleep ? "SIGSTOP" : "SIGCONT"),
  };
}

/**
 * Simulates a browser's translation: replaces each text node with an element, except where `translate` is "no". Returns
 * the number of replaced texts.
 */
export const translate = (page: Page): Promise<number> =>
  page.evaluate(`{
    const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    const texts = [];
    while (walker.nextNode()) if (walker.currentNode.parentElement.translate) texts.push(walker.currentNode);
    for (const text of texts) {
      const font = document.createElement("font");
      font.appendChild(document.createElement("font")).textContent = text.data;
      text.replaceWith(font);
    }
    texts.length;
  }`);
