/**
 * Cross-origin requests: a page on another origin, in a real browser, tries to write through a member's JSON gateway.
 *
 * @module-tag slow
 */
import { spawn } from "node:child_process";
import { createServer } from "node:http";
import { expect, test } from "vitest";
import type { Node } from "../../../src/embed/node.ts";
import { BROWSER } from "../../support/browser.ts";
import { temporaryDir } from "../../support/directory.ts";
import { listen } from "../../support/listen.ts";
import { openNode } from "../../support/node.ts";

/**
 * With `no-cors` and a plain text body, the browser sends no preflight. It sends the request and hides the response.
 */
const SCRIPT = `
const put = (url, key, options) =>
  fetch(url + "/v3/kv/put", { method: "POST", body: JSON.stringify({ key: btoa(key), value: "" }), ...options })
    .then(({ type, status }) => type + " " + status, () => "failed");
(async () => {
  const said = [];
  for (const url of URLS) {
    said.push(await put(url, "asked", { headers: { "content-type": "application/json" } }));
    said.push(await put(url, "unasked", { mode: "no-cors" }));
  }
  document.body.textContent = said.join(", ");
})();`;

test.skipIf(BROWSER === undefined)(
  "a page's request is rejected unless its origin is allowed (skipped without Chromium)",
  async () => {
    let urls: readonly string[] = [];
    const site = createServer((_, response) => {
      response.setHeader("content-type", "text/html");
      response.end(`<body><script>const URLS = ${JSON.stringify(urls)};${SCRIPT}</script></body>`);
    });
    const origin = `http://127.0.0.1:${await listen(site)}`;
    const closed = await openNode();
    const open = await openNode({ allowedOrigins: [origin] });
    urls = [closed, open].map(({ clientUrl }) => clientUrl!.replace("ws:", "http:"));

    const profile = temporaryDir();
    const args = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run"];
    // Virtual time is paused while a request is in flight, so the DOM is dumped after all responses have arrived.
    args.push("--disable-background-networking", "--virtual-time-budget=10000", `--user-data-dir=${profile}`);
    const browser = spawn(BROWSER!, [...args, "--dump-dom", origin], { stdio: ["ignore", "pipe", "ignore"] });
    let page = "";
    browser.stdout.on("data", (text) => {
      page += text;
    });
    await new Promise((resolve) => browser.on("close", resolve));

    expect(page).toContain("failed, opaque 0, cors 200, opaque 0");
    const keysOf = async (node: Node): Promise<readonly string[]> =>
      (await node.client().get("", { prefix: true })).kvs.map(({ key }) => new TextDecoder().decode(key));
    expect(await keysOf(closed)).toEqual([]);
    expect(await keysOf(open)).toEqual(["asked", "unasked"]);
  },
);
