/**
 * The web UI in a real browser, against a real cluster of three. test/unit/server/ui.test.ts has the tests that need
 * no browser.
 */
import { createServer } from "node:http";
import { hostname } from "node:os";
import { text } from "node:stream/consumers";
import axe from "axe-core";
import type { BrowserContextOptions, Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { encodeUtf8, get32 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import {
  acquireLock,
  acquireSemaphore,
  type Client,
  connect,
  type Node,
  op,
  Queue,
  withLeadership,
} from "../../../src/index.ts";
import { decodeRequest } from "../../../src/protocol/codec.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { CALL_HEADER, FROM_CLIENT } from "../../../src/transport/channel/client-wire.ts";
import { decodeFrame } from "../../../src/transport/frame.ts";
import { afterSwap } from "../../support/after-swap.ts";
import { BROWSER, requireBrowser, sharedBrowser } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { start, temporaryDir } from "../../support/cli.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { EtcdUsers } from "../../support/etcd-users.ts";
import { FilledCluster } from "../../support/filled-cluster.ts";
import { listen } from "../../support/listen.ts";
import { openNode } from "../../support/node.ts";
import { cpuSeconds } from "../../support/process-stats.ts";
import { realEtcd } from "../../support/real-etcd.ts";
import { processWarnings } from "../../support/warnings.ts";
import { failAll, untilTrue } from "../../support/web-ui.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

interface Served {
  readonly clientUrl?: string | undefined;
}

const addressOf = ({ clientUrl }: Served): string => `${clientUrl!.replace("ws:", "http:")}/ui/`;

async function member(): Promise<{ readonly node: Node; readonly client: Client }> {
  const node = await openNode();
  return { node, client: node.client() };
}

/** Waits until the Changes view is watching. */
const isLive = (page: Page) => page.getByText("live", { exact: true }).waitFor();

/** Fails the test if the web UI violates its content security policy, or throws. */
async function open(member: Served, part: string, options?: BrowserContextOptions, first = ""): Promise<Page> {
  const page = await browser.page(options);
  await page.addInitScript(first);
  const faults: string[] = [];
  page.on("pageerror", (error) => faults.push(String(error)));
  page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && faults.push(message.text()));
  page.on("dialog", (dialog) => faults.push(`a dialog: ${dialog.message()}`));
  onTestFinished(() => expect(faults).toEqual([]));
  await page.goto(`${addressOf(member)}#/${part}`);
  return page;
}

/** Reloads the page. Collects the timeout of each request of this kind that it sends from then on. */
async function timeoutsOf(page: Page, kind: Request["kind"]): Promise<readonly number[]> {
  const timeouts: number[] = [];
  const onMessage = (message: Uint8Array): void => {
    if (message[0] === FROM_CLIENT.call && decodeRequest(message, CALL_HEADER).kind === kind)
      timeouts.push(get32(message, 5));
  };
  page.on("websocket", (socket) =>
    socket.on("framesent", ({ payload }) => decodeFrame(Buffer.from(payload), onMessage)),
  );
  await page.reload();
  return timeouts;
}

describe.skipIf(BROWSER === undefined)("in Chromium (skipped if not installed)", () => {
  describe("with a million keys on a cluster of three", { tags: ["nightly"] }, () => {
    let cluster: FilledCluster;
    let client: Client;
    const leaderNow = async () => {
      const { member } = (await client.stats()).members.find(({ now }) => now?.isLeader === 1)!;
      return cluster.members.find(({ name }) => name === member.name)!;
    };
    /** Disables polling, so that the web UI sends only its immediate requests. */
    const NO_TIMERS = "const after = setTimeout; setTimeout = (f, ms) => (ms >= 2000 ? 0 : after(f, ms))";
    beforeAll(async () => {
      cluster = await FilledCluster.start();
      client = await connect({ endpoints: cluster.members.map(({ clientUrl }) => clientUrl) });
    }, 300_000);
    afterAll(async () => {
      await client?.close();
      await cluster?.[Symbol.asyncDispose]();
    });

    test("the tree has every folder, and opens one", async () => {
      await client.put("z/last", "found");
      const page = await open(cluster.members[0]!, "keys");
      await page.getByRole("treeitem", { name: "sensors/ 1,000+" }).waitFor();
      // The keyboard reaches everything.
      await page.getByRole("tree").focus();
      for (const key of ["End", "ArrowRight"]) await page.keyboard.press(key);
      await page.getByRole("treeitem", { name: "last" }).waitFor();
      for (const key of ["ArrowDown", "Enter"]) await page.keyboard.press(key);
      await page.getByText("found").first().waitFor();
      await page.getByRole("tree").focus();
      // From a key to its folder, which closes.
      for (const key of ["ArrowLeft", "ArrowLeft"]) await page.keyboard.press(key);
      await page.getByRole("treeitem", { name: "z/ 1", expanded: false }).waitFor();
      await page.keyboard.press("/");
      await page.keyboard.type("sensors/007/123");
      await page.keyboard.press("Enter");
      await page.getByRole("treeitem", { name: "123", exact: true, selected: true }).waitFor();
    });

    test("the tree renders only visible rows, and when idle polls only for changes", async () => {
      const page = await browser.page();
      // The test fires the polling timer by hand.
      await page.addInitScript(`const [after, never] = [setTimeout, clearTimeout];
        setTimeout = (f, ms) => (ms === 5000 ? ((next = f), -1) : after(f, ms));
        clearTimeout = (id) => (id === -1 ? (next = undefined) : never(id));`);
      let sent = 0;
      page.on("websocket", (socket) => socket.on("framesent", () => void sent++));
      await page.goto(`${addressOf(cluster.members[0]!)}#/keys`);
      await page.getByRole("treeitem", { name: "sensors/ 1,000+" }).click();
      for (const folder of ["002/", "001/", "000/"]) {
        await page.getByRole("treeitem", { name: `${folder} 1000` }).click();
        await page.getByRole("treeitem", { name: "000", exact: true }).first().waitFor();
      }
      // There are 800 more.
      expect(await page.getByRole("treeitem").count()).toBeLessThan(100);
      const [before, begun] = [sent, cpuSeconds(cluster.members[0]!.process.pid!)];
      for (let i = 0; i < 10; i++) {
        await untilTrue(page, "next !== undefined");
        await page.evaluate("{ const f = next; next = undefined; f(); }");
      }
      await untilTrue(page, "next !== undefined");
      // Two requests per poll, plus pings. Reloading the open folders would take four more.
      expect(sent - before).toBeLessThan(35);
      const asked = cpuSeconds(cluster.members[0]!.process.pid!);
      await using one = await connect({ endpoints: cluster.members[0]!.clientUrl });
      const scan = { prefix: true, minModRevision: Number.MAX_SAFE_INTEGER, serializable: true };
      for (let i = 0; i < 5; i++) await one.get("", scan);
      // No request makes the member scan all keys, as a filter that matches none of them does.
      expect(asked - begun).toBeLessThan(cpuSeconds(cluster.members[0]!.process.pid!) - asked);
    });

    test("saving an edit does not overwrite a concurrent write", async () => {
      await client.put("shop/price", "1");
      const page = await open(cluster.members[0]!, "keys/shop/price");
      await page.getByRole("button", { name: "Edit" }).click();
      await page.getByRole("textbox", { name: "New value" }).fill("mine");
      await client.put("shop/price", "theirs");
      await page.getByText("Conflict: another client changed this key").waitFor();
      await page.getByRole("row", { name: "- theirs + mine" }).waitFor();
      expect(await page.getByRole("button", { name: "Save" }).isDisabled()).toBe(true);
      await page.getByRole("button", { name: "Keep mine" }).click();
      await page.getByRole("button", { name: "Save" }).click();
      await page.getByText("version 3").first().waitFor();
      expect((await client.get("shop/price")).kvs[0]!.text()).toBe("mine");
    });

    test("a deleted key can be found at an earlier revision and restored", async () => {
      await client.put("lost/key", "precious");
      await client.delete("lost/key");
      const page = await open(cluster.members[0]!, "keys/lost/");
      await page.getByText("This key does not exist.").waitFor();
      await page.getByRole("button", { name: "Previous revision" }).click();
      // The URL holds the revision.
      await page.reload();
      await page.getByRole("treeitem", { name: "key" }).click();
      await page.getByRole("region", { name: "Value" }).getByRole("button", { name: "Restore" }).click();
      await page.getByText("Value restored. Showing the current revision.").waitFor();
      await page.getByText("created").first().waitFor();
      expect((await client.get("lost/key")).kvs[0]!.text()).toBe("precious");
    });

    test("shows the holder and the waiters of a lock", async () => {
      const over = new AbortController();
      onTestFinished(() => over.abort());
      await using _lock = await acquireLock(client, "jobs/nightly");
      acquireLock(client, "jobs/nightly", { signal: over.signal }).catch(() => {});
      const page = await open(cluster.members[0]!, "locks");
      await page.getByRole("heading", { name: "jobs/nightly" }).waitFor();
      await page.getByRole("img", { name: "holder" }).waitFor();
      await page.getByRole("img", { name: "waiter 1" }).waitFor();
      await page.getByText(/^since (about|before) \d\d:\d\d, fencing token/).waitFor();
      over.abort();
    });

    test("shows all holders of a semaphore", async () => {
      const over = new AbortController();
      onTestFinished(() => over.abort());
      await using _first = await acquireSemaphore(client, "exports", 2);
      await using _second = await acquireSemaphore(client, "exports", 2);
      acquireSemaphore(client, "exports", 2, { signal: over.signal }).catch(() => {});
      const page = await open(cluster.members[0]!, "locks");
      const queue = page.locator(".queue", { hasText: "semaphore, 2 permits" });
      await queue.getByRole("img", { name: "waiter 1" }).waitFor();
      expect(await queue.getByRole("img", { name: "holder" }).count()).toBe(2);
      over.abort();
    });

    test("searches keys by substring, with small responses", async () => {
      const page = await browser.page();
      const sizes: number[] = [];
      page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => void sizes.push(payload.length)));
      await page.goto(`${addressOf(cluster.members[0]!)}#/keys`);
      await page.getByRole("searchbox").fill("042/1");
      await page.getByRole("treeitem", { name: "sensors/042/107" }).click();
      await page.getByText("Showing the first 100 matches.").waitFor();
      await page.getByText("version 1").waitFor();
      expect(Math.max(...sizes)).toBeLessThan(100_000);
      // The URL can be shared: it opens the same view.
      const other = await browser.page();
      await other.goto(page.url());
      await other.getByRole("treeitem", { name: "sensors/042/107", selected: true }).waitFor();
    });

    test("finds and reverts the changes since a given time", async () => {
      // The members take their first sample ten seconds after their start.
      const samples = async () => (await client.stats({ pastMs: 3_600_000 })).members.flatMap(({ samples }) => samples);
      await expect.poll(samples, { timeout: 30_000, interval: 500 }).not.toEqual([]);
      await client.put("fees/card", "2 %");
      await client.put("fees/card", "20 %");
      const page = await open(cluster.members[0]!, "changes?find=fees/");
      // This means yesterday, and the members keep only the last hour.
      const longAgo = new Date(Date.now() + 120_000).toTimeString().slice(0, 5);
      await page.getByLabel("since").fill(longAgo);
      await page.getByRole("button", { name: "Go to the oldest revision" }).click();
      await page
        .getByRole("row", { name: /\d\d:\d\d put fees\/card 20 %/ })
        .getByRole("link")
        .click();
      await page.getByText(/^(about|before) \d\d:\d\d$/).waitFor();
      await page.getByRole("button", { name: "Restore" }).click();
      await page.getByText("version 3").first().waitFor();
      expect((await client.get("fees/card")).kvs[0]!.text()).toBe("2 %");
      await page.getByLabel("at", { exact: true }).fill(longAgo);
      await page.getByRole("button", { name: "Go to the oldest revision" }).click();
      await page.getByText("This key did not exist at that revision.").waitFor();
      await page.getByText(/^Revision [\d,]+, (about|before) \d\d:\d\d\./).waitFor();
    });

    test("shows the leader, and the new one right after an election", async () => {
      const { members } = cluster;
      const leader = await leaderNow();
      const [one, other] = members.filter((member) => member !== leader);
      const page = await open(one!, "cluster", {}, NO_TIMERS);
      const leads = ({ name }: { readonly name: string }) =>
        page.getByRole("row", { name: new RegExp(`^${name}\\s*leader`) });
      await leads(leader).waitFor();
      await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
      leader.process.kill("SIGKILL");
      await leads(one!).or(leads(other!)).waitFor();
      await page.getByText(`${leader.name} does not respond.`).first().waitFor();
      await page.getByRole("img", { name: "unreachable" }).waitFor();
    });

    test("without a quorum, reports that writes are unavailable and shows the member's local data", async () => {
      const { members } = cluster;
      const isUp = ({ process: { exitCode, signalCode } }: (typeof members)[number]) =>
        exitCode === null && signalCode === null;
      // A follower, because a leader notices by itself that it has lost its followers.
      const leader = await leaderNow();
      const last = members.find((member) => isUp(member) && member !== leader)!;
      await client.put("z/last", "found");
      const page = await open(last, "cluster", {}, NO_TIMERS);
      const timeouts = await timeoutsOf(page, "leases");
      const keys = await open(last, "keys/z/last", {}, NO_TIMERS);
      const changes = await open(last, "changes", {}, NO_TIMERS);
      await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
      await keys.getByRole("treeitem", { name: "last", selected: true }).waitFor();
      await isLive(changes);
      // This tab is disconnected while the quorum is lost.
      const away = await browser.page();
      await away.addInitScript(NO_TIMERS);
      let back!: () => void;
      const isLost = new Promise<void>((resolve) => (back = resolve));
      let cut: (() => void) | undefined;
      await away.routeWebSocket(/socket/, async (socket) => {
        if (cut !== undefined) await isLost;
        socket.connectToServer();
        cut = () => void socket.close();
      });
      await away.goto(`${addressOf(last)}#/cluster`);
      await away.getByRole("heading", { name: "The cluster is available." }).waitFor();
      cut!();
      await away.getByText("No connection to").waitFor();
      for (const member of members) if (member !== last) member.process.kill("SIGKILL");
      await page.getByRole("heading", { name: "writes are unavailable" }).waitFor();
      back();
      await away.getByRole("heading", { name: "writes are unavailable" }).waitFor();
      for (const each of [keys, changes]) await each.getByText("Data may be stale.").waitFor();
      await page.goto(`${addressOf(last)}#/keys/z/last`);
      await page.getByText("Data may be stale.").waitFor();
      await page.getByRole("region", { name: "Value" }).getByText("found").waitFor();
      await page.getByRole("treeitem", { name: "last", selected: true }).waitFor();
      expect(await page.getByRole("button", { name: "Edit" }).count()).toBe(0);
      await page.getByRole("link", { name: "Locks" }).click();
      await page.getByText("no leader: 1 of 3 members responds").waitFor();
      // The member responds only when the timeout expires, so it must be short.
      expect(timeouts).not.toEqual([]);
      expect(Math.max(...timeouts)).toBeLessThanOrEqual(1_000);
      await page.getByRole("link", { name: "Changes" }).click();
      await page.getByText("Data may be stale.").waitFor();
    });
  });

  test("the first paint does not wait for the script", async () => {
    const { node } = await member();
    const page = await open(node, "cluster", { javaScriptEnabled: false });
    await page.getByText("quorate").waitFor();
    await page.getByText("Connecting …").waitFor();
  });

  test("the charts advance with each response, without the members' stored samples", async () => {
    const { node } = await member();
    // The test fires the polling timer by hand.
    const page = await open(
      node,
      "cluster",
      {},
      "const after = setTimeout; setTimeout = (f, ms) => (ms === 5000 ? ((next = f), -1) : after(f, ms))",
    );
    const line = page.getByRole("img", { name: "Memory" }).locator("path").last();
    await line.waitFor({ state: "attached" });
    for (let i = 0; i < 5; i++) {
      await untilTrue(page, "next !== undefined");
      await page.evaluate("{ const f = next; next = undefined; f(); }");
    }
    await untilTrue(page, "next !== undefined");
    expect((await line.getAttribute("d"))!.match(/L/g)!.length).toBeGreaterThan(2);
  });

  test("renders markup in keys and values as text", async () => {
    const { node, client } = await member();
    const markup = "<img src=x onerror=alert(1)>";
    await client.put(`evil/${markup}`, markup);
    const page = await open(node, "keys/evil/");
    await page.getByRole("treeitem", { name: markup }).click();
    await page.getByRole("region", { name: "Value" }).getByText(markup).waitFor();
    expect(await page.locator("img, main script").count()).toBe(0);
    await page.goto(`${addressOf(node)}#/changes`);
    await isLive(page);
    await client.put(markup, markup);
    await page.getByRole("link", { name: markup, exact: true }).waitFor();
    expect(await page.locator("img, main script").count()).toBe(0);
  });

  test("the Changes view starts with the latest changes that the store still has", async () => {
    const { node, client } = await member();
    const revisions: number[] = [];
    for (let i = 1; i <= 150; i++) revisions.push((await client.put(`a/${i}`, `${i}`)).header.revision);
    await client.put("b", "2");
    const page = await open(node, "changes");
    await page.getByRole("row", { name: /^(about|before) \d\d:\d\d created b 2$/ }).waitFor();
    const names = () => page.getByRole("row").getByRole("link").allTextContents();
    const last = (count: number) => Array.from({ length: count }, (_, i) => `a/${150 - i}`);
    await expect.poll(names).toEqual(["b", ...last(99)]);
    expect(await page.getByText("too fast").count()).toBe(0);
    await client.put("c", "3");
    await page.getByRole("row", { name: /^\d\d:\d\d:\d\d created c 3$/ }).waitFor();

    await client.compact(revisions[140]!);
    await page.reload();
    await expect.poll(names).toEqual(["c", "b", ...last(10)]);
    const find = async (prefix: string) => {
      await page.getByRole("textbox", { name: "Key prefix" }).fill(prefix);
      await page.keyboard.press("Enter");
    };
    await find("other");
    await page.getByText("To see older ones, choose a time.").waitFor();
    // If other keys have many changes, it searches further back for the matching ones.
    for (let i = 0; i < 110; i++) await client.put("noise", "1");
    await find("b");
    await expect.poll(names).toEqual(["b"]);
  });

  test('the Changes view says "live" only once no change can be missed', async () => {
    const { node, client } = await member();
    const page = await browser.page();
    const held: (() => void)[] = [];
    let holds = false;
    await page.routeWebSocket(/socket/, (socket) => {
      const server = socket.connectToServer();
      socket.onMessage((message) => (holds ? void held.push(() => server.send(message)) : server.send(message)));
    });
    await page.goto(`${addressOf(node)}#/cluster`);
    await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
    holds = true;
    await page.goto(`${addressOf(node)}#/changes`);
    await page.getByText("connecting").waitFor();
    expect(await page.getByText("live", { exact: true }).count()).toBe(0);
    holds = false;
    for (const send of held) send();
    await isLive(page);
    await client.put("a", "b");
    await page.getByRole("link", { name: "a", exact: true }).waitFor();
  });

  test("a new filter also applies to the changes already shown", async () => {
    const { node, client } = await member();
    const page = await open(node, "changes");
    await isLive(page);
    for (const key of ["shop/price", "other"]) {
      await client.put(key, "1");
      await page.getByRole("link", { name: key, exact: true }).waitFor();
    }
    await page.getByRole("textbox", { name: "Key prefix" }).fill("shop/");
    await page.keyboard.press("Enter");
    await page.getByRole("link", { name: "other", exact: true }).waitFor({ state: "detached" });
    await page.getByRole("link", { name: "shop/price", exact: true }).waitFor();
  });

  test("secrets are masked until revealed, and saved unmasked", async () => {
    const { node, client } = await member();
    await client.put("shop/config", '{"apiKey":"sk_live_1","limit":1}');
    await client.put("shop/config", '{"apiKey":"sk_live_2","limit":2}');
    const page = await open(node, "keys/shop/config");
    await page.getByText('"limit": 1').first().waitFor();
    expect(await page.locator("main").textContent()).not.toContain("sk_live");
    await page.getByRole("button", { name: "Show secrets" }).click();
    await page.getByText("sk_live_2").first().waitFor();
    await page.keyboard.press("h");
    await page.getByText("values hidden").waitFor();
    expect(await page.locator("main").textContent()).not.toMatch(/sk_live|limit/);
    await page.keyboard.press("h");
    await page.getByRole("button", { name: "Edit" }).click();
    expect(await page.getByRole("textbox", { name: "New value" }).inputValue()).toContain("sk_live_2");
  });

  test("every key of a folder is reachable, also after the first thousand", async () => {
    const { node, client } = await member();
    for (let i = 1_000; i < 2_200; i += 100) {
      const puts = Array.from({ length: 100 }, (_, n) => op.put(`list/${i + n}`, ""));
      await client
        .txn()
        .then(...puts)
        .commit();
    }
    const page = await open(node, "keys/list/");
    for (const first of [1_200, 1_400, 1_800]) {
      await page.getByRole("treeitem", { name: /^\d+$/ }).first().waitFor();
      await page.getByRole("tree").press("End");
      await page.getByRole("treeitem", { name: "Show more" }).click();
      await page.getByRole("treeitem", { name: String(first), exact: true }).waitFor();
    }
    await page.getByRole("tree").press("End");
    await page.getByRole("treeitem", { name: "2199" }).waitFor();
  });

  test("a long history is paginated", async () => {
    const { node, client } = await member();
    for (let i = 1; i <= 25; i++) await client.put("counter", `line\n${i}`);
    const page = await open(node, "keys/counter");
    const changes = page.getByRole("region", { name: "History" });
    for (const [count, last] of [
      [10, "version 16"],
      [20, "version 6"],
      [25, "created"],
    ] as const) {
      await changes.getByText(last, { exact: true }).waitFor();
      expect(await changes.getByRole("listitem").count()).toBe(count);
      if (count < 25) await changes.getByRole("button", { name: "Show older changes" }).click();
    }
  });

  test("in the tree, a letter goes to the next name that begins with it", async () => {
    const { node, client } = await member();
    for (const key of ["alpha", "beta", "Bravo", "hotel", "tango"]) await client.put(key, "1");
    const page = await open(node, "keys");
    const tree = page.getByRole("tree");
    const isAt = (name: string) => tree.locator(".active").getByText(name, { exact: true }).waitFor();
    await page.getByRole("treeitem", { name: "alpha" }).waitFor();
    for (const [letter, name] of [
      ["b", "beta"],
      ["b", "Bravo"],
      ["H", "hotel"],
      ["t", "tango"],
    ] as const) {
      await tree.press(letter);
      await isAt(name);
    }
    expect(await page.getByText("values hidden").count()).toBe(0);
    await page.getByRole("link", { name: "Keys" }).press("h");
    await page.getByText("values hidden").waitFor();
  });

  test("reads only the visible part of a deleted key's long history", async () => {
    const { node, client } = await member();
    await Promise.all(Array.from({ length: 300 }, (_, i) => client.put("counter", `${i}`.padEnd(1_000))));
    await client.delete("counter");
    const page = await browser.page();
    let size = 0;
    page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => void (size += payload.length)));
    await page.goto(`${addressOf(node)}#/keys/counter`);
    const changes = page.getByRole("region", { name: "History" });
    await changes.getByText("deleted", { exact: true }).waitFor();
    await changes.getByText("version 300", { exact: true }).waitFor();
    expect(size).toBeLessThan(100_000);
    await changes.getByRole("button", { name: "Show older changes" }).click();
    await changes.getByText("version 285", { exact: true }).waitFor();
    // Recreate the key.
    await client.put("counter", "1");
    size = 0;
    await page.reload();
    await changes.getByText("created", { exact: true }).waitFor();
    await changes.getByText("version 300", { exact: true }).waitFor();
    expect(size).toBeLessThan(100_000);
  });

  test("a large value is edited as a file", async () => {
    const { node, client } = await member();
    const features = Array.from({ length: 15_500 }, (_, n) => [n, { on: true, share: 1, url: "https://example.org" }]);
    const value = JSON.stringify(Object.fromEntries(features));
    await client.put("shop/features", value);
    const page = await open(node, "keys/shop/features");
    await page.getByRole("button", { name: "Edit" }).click();
    const download = page.waitForEvent("download");
    await page.getByRole("link", { name: "Download" }).click();
    expect((await download).suggestedFilename()).toBe("features");
    expect(await text(await (await download).createReadStream())).toBe(value);
    const put = async (content: string) => {
      const file = { name: "features", mimeType: "", buffer: Buffer.from(content) };
      await page.getByLabel("Upload a file").setInputFiles(file);
      await page.getByRole("button", { name: "Save", exact: true }).click();
    };
    await put("{");
    await page.getByText("The stored value is JSON.").waitFor();
    await put(`${value}\n`);
    await page.getByText("version 2").first().waitFor();
    expect((await client.get("shop/features")).kvs[0]!.text()).toBe(`${value}\n`);
  });

  test("asks for credentials once authentication is enabled", async () => {
    const { node, client } = await member();
    await client.put("shop/price", "1");
    await client.request({ kind: "userAdd", name: "root", password: "secret" });
    await client.request({ kind: "userGrantRole", name: "root", role: "root" });
    await client.request({ kind: "authEnable" });
    const page = await open(node, "keys/shop/price");
    await page.getByLabel("Name").fill("root");
    await page.getByLabel("Password").fill("secret");
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("treeitem", { name: "price" }).waitFor();
    expect(await page.evaluate("document.cookie + JSON.stringify(localStorage) + location.href")).not.toContain(
      "secret",
    );
  });

  test("shows the user's name and readable keys, and offers only permitted actions", async () => {
    const { node, client } = await member();
    for (const key of ["shop/price", "limits/price", "hidden"]) await client.put(key, "1");
    await acquireLock(client, "shop/lock");
    for (const name of ["root", "amy"]) {
      await client.request({ kind: "userAdd", name, password: "secret" });
      if (name !== "root") await client.request({ kind: "roleAdd", name });
      await client.request({ kind: "userGrantRole", name, role: name });
    }
    for (const [type, name] of [
      ["readwrite", "shop"],
      ["read", "limits"],
    ] as const) {
      const permission = { type, key: encodeUtf8(`${name}/`), rangeEnd: encodeUtf8(`${name}0`) };
      await client.request({ kind: "roleGrantPermission", name: "amy", permission });
    }
    await client.request({ kind: "authEnable" });
    const page = await open(node, "keys/shop/price");
    await page.getByLabel("Name").fill("amy");
    expect(await page.getByRole("alert").count()).toBe(0);
    await page.getByLabel("Password").fill("secret");
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("banner").getByText("amy").waitFor();
    await page.getByRole("button", { name: "Delete" }).waitFor();
    await page.getByRole("treeitem", { name: "limits/" }).click();
    await page.getByText("A folder: all keys").waitFor();
    await page.getByRole("treeitem", { name: "price" }).nth(1).waitFor();
    await page.getByRole("treeitem", { name: "price" }).first().click();
    await page.getByText("version 1").waitFor();
    await page.getByText("Read-only: the user amy has no permission to write here.").waitFor();
    for (const name of ["Edit", "Delete", "Delete this folder"])
      expect(await page.getByRole("button", { name }).count()).toBe(0);
    expect(await page.getByRole("treeitem", { name: "hidden" }).count()).toBe(0);
    await page.getByRole("link", { name: "Locks" }).click();
    await page.getByRole("heading", { name: "shop/lock" }).waitFor();
    await page.getByRole("link", { name: "Changes" }).click();
    await isLive(page);
    expect(await page.getByRole("alert").count()).toBe(0);
    await page.getByRole("button", { name: "Log out" }).click();
    await page.getByLabel("Password").waitFor();
  });

  test("a page from another origin cannot call the member, frame its web UI, or impersonate its host name", async () => {
    const { node } = await member();
    const site = createServer((_, response) => {
      response.setHeader("content-type", "text/html").end(`<iframe src="${addressOf(node)}"></iframe>`);
    });
    const page = await browser.page();
    await page.goto(`http://127.0.0.1:${await listen(site)}`);
    expect(page.frames()[1]!.url()).toMatch(/^chrome-error:/);
    const socket = `new Promise((resolve) => {
      const socket = new WebSocket("${node.clientUrl}/ui/socket");
      socket.onopen = () => resolve("open");
      socket.onclose = () => resolve("refused");
    })`;
    expect(await page.evaluate(socket)).toBe("refused");
    const port = new URL(node.clientUrl!).port;
    expect((await page.goto(`http://stranger.example:${port}/ui/`))?.status()).toBe(403);
  });

  test("shows a lock whatever form its key gives to the id of its lease", async () => {
    const { node, client } = await member();
    const keys = [
      ["signed/-1a", -26n],
      ["unsigned/ffffffffffffffe5", -27n],
      ["decimal/28", 28n],
    ] as const;
    for (const [key, id] of keys)
      await client.put(key, "", { lease: (await client.lease.grant(600, { id: leaseId(id) })).id });
    const page = await open(node, "locks");
    for (const name of [/^decimal/, /^signed/, /^unsigned/]) await page.getByRole("heading", { name }).waitFor();
  });

  test("shows the weights of a semaphore, and who has to wait for them", async () => {
    const { node, client } = await member();
    const over = new AbortController();
    onTestFinished(() => over.abort());
    await using _heavy = await acquireSemaphore(client, "api", 10, { weight: 8 });
    acquireSemaphore(client, "api", 10, { weight: 3, signal: over.signal }).catch(() => {});
    const page = await open(node, "locks");
    const queue = page.locator(".queue", { hasText: "semaphore, 10 permits" });
    await queue.locator("li.holder", { hasText: "weight 8" }).waitFor();
    await queue.locator("li", { hasText: "weight 3" }).getByRole("img", { name: "waiter 1" }).waitFor();
    over.abort();
  });

  test("a filter by prefix finds the locks that do not fit on the page", async () => {
    const { node, client } = await member();
    const names = [...Array.from({ length: 52 }, (_, i) => `locks/${i}`), "locks/zoë"];
    await Promise.all(names.map((name) => acquireLock(client, name, { ttl: 600 })));
    const page = await open(node, "locks");
    await page.getByText("3 more locks or elections not shown").waitFor();
    await page.getByLabel("Filter locks by prefix").fill("locks/zoë");
    await page.getByRole("heading", { name: "locks/zoë" }).waitFor();
    expect(await page.getByRole("heading", { level: 3 }).count()).toBe(1);
    expect(await page.getByText("not shown").count()).toBe(0);
    await page.getByLabel("Filter locks by prefix").fill("zoë");
    await page.getByText("No locks or elections with this prefix.").waitFor();
  });

  test("restores the deleted keys of a folder and leaves the others unchanged", async () => {
    const { node, client } = await member();
    const keys = Array.from({ length: 150 }, (_, i) => `shop/carts/${i}`);
    await Promise.all(keys.map((key) => client.put(key, "full")));
    const { id: lease } = await client.lease.grant(600);
    await client.put("shop/carts/session", "", { lease });
    await client.delete("shop/carts/", { prefix: true });
    await client.put("shop/carts/7", "new");
    const page = await open(node, "keys", { viewport: { width: 400, height: 640 } });
    for (let i = 0; i < 2; i++) await page.getByRole("button", { name: "Previous revision" }).click();
    await page.getByRole("treeitem", { name: "shop/" }).click();
    await page.getByRole("treeitem", { name: "carts/ 151" }).click();
    await page.getByRole("button", { name: "Find deleted keys" }).click();
    await page.getByText("149 of 151 keys were deleted. 1 more had a lease").waitFor();
    await page.getByRole("button", { name: "Restore 149 keys" }).click();
    const news = page.getByText("149 keys restored. Showing the current revision.");
    await news.waitFor();
    await page.getByRole("treeitem", { name: "carts/ 150", selected: true }).waitFor();
    // Keyboard users continue from here.
    expect(await page.evaluate("document.activeElement.type")).toBe("range");
    const header = (await page.getByRole("banner").boundingBox())!;
    expect((await news.boundingBox())!.y).toBeGreaterThan(header.height);
    const { kvs } = await client.get("shop/carts/", { prefix: true });
    expect(kvs.map((kv) => `${kv.keyText()} ${kv.text()}`).toSorted()).toEqual(
      keys.map((key) => `${key} ${key === "shop/carts/7" ? "new" : "full"}`).toSorted(),
    );
  });

  test("restores keys with large or hostile names", async () => {
    const { node, client } = await member();
    const names = Array.from({ length: 60 }, (_, i) => `bag/${i}${"x".repeat(15_000)}`);
    const keys = [...names.map(encodeUtf8), Uint8Array.of(...encodeUtf8("bag/"), ...Array(20).fill(0xff), 1)];
    for (const key of keys) await client.put(key, "full");
    await client.delete("bag/", { prefix: true });
    const page = await open(node, "keys");
    await page.getByRole("button", { name: "Previous revision" }).click();
    await page.getByRole("treeitem", { name: "bag/" }).click();
    await page.getByRole("button", { name: "Find deleted keys" }).click();
    await page.getByText("61 of 61 keys were deleted.").waitFor();
    await page.getByRole("button", { name: "Restore 61 keys" }).dblclick();
    await page.getByText("61 keys restored.").waitFor();
    expect((await client.get("bag/", { prefix: true })).kvs.map(({ key }) => key.length).toSorted()).toEqual(
      keys.map((key) => key.length).toSorted(),
    );
  });

  test("restores large values", { tags: ["nightly"] }, async () => {
    const { node, client } = await member();
    const value = new Uint8Array(1_000_000);
    for (let i = 0; i < 30; i++) await client.put(`bag/${i}`, value);
    await client.delete("bag/", { prefix: true });
    const page = await open(node, "keys");
    await page.getByRole("button", { name: "Previous revision" }).click();
    await page.getByRole("treeitem", { name: "bag/" }).click();
    await page.getByRole("button", { name: "Find deleted keys" }).click();
    await page.getByRole("button", { name: "Restore 30 keys" }).click();
    await page.getByText("30 keys restored.").waitFor();
  });

  test("reports how many keys were restored before an error", async () => {
    const { node, client } = await member();
    const keys = Array.from({ length: 150 }, (_, i) => `bag/${1_000 + i}`);
    await client
      .txn()
      .then(...keys.slice(0, 75).map((key) => op.put(key, "full")))
      .commit();
    await client
      .txn()
      .then(...keys.slice(75).map((key) => op.put(key, "full")))
      .commit();
    await client.delete("bag/", { prefix: true });
    for (const name of ["root", "amy"]) {
      await client.request({ kind: "userAdd", name, password: "secret" });
      if (name !== "root") await client.request({ kind: "roleAdd", name });
      await client.request({ kind: "userGrantRole", name, role: name });
    }
    const [all, first] = [
      { key: encodeUtf8("bag/"), rangeEnd: encodeUtf8("bag0") },
      { key: encodeUtf8("bag/"), rangeEnd: encodeUtf8("bag/1100") },
    ];
    await client.request({ kind: "roleGrantPermission", name: "amy", permission: { type: "read", ...all } });
    await client.request({ kind: "roleGrantPermission", name: "amy", permission: { type: "readwrite", ...first } });
    await client.request({ kind: "authEnable" });
    const page = await open(node, "keys");
    await page.getByLabel("Name").fill("amy");
    await page.getByLabel("Password").fill("secret");
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("button", { name: "Previous revision" }).click();
    await page.getByRole("treeitem", { name: "bag/" }).click();
    await page.getByRole("button", { name: "Find deleted keys" }).click();
    await page.getByRole("button", { name: "Restore 150 keys" }).click();
    await page.getByText("permission denied").waitFor();
    await page.getByText("100 keys restored.").waitFor();
    // That count is stale.
    expect(await page.getByText("150 of 150 keys were deleted").count()).toBe(0);
    await page.getByRole("button", { name: "Find deleted keys" }).click();
    await page.getByText("50 of 150 keys were deleted.").waitFor();
  });

  test("an unsaved edit survives a long time in a background tab", async () => {
    const { node, client } = await member();
    await client.put("shop/price", "1");
    const page = await browser.page();
    await page.addInitScript(`const after = setTimeout;
      setTimeout = (f, ms) => after(f, ms === 30000 ? 0 : ms);
      Object.defineProperty(document, "hidden", { get: () => window.isAway === true });`);
    const look = (isAway: boolean) =>
      page.evaluate(`isAway = ${isAway}; document.dispatchEvent(new Event("visibilitychange")); undefined`);
    const connected = page.waitForEvent("websocket");
    await page.goto(`${addressOf(node)}#/keys/shop/price`);
    const closed = (await connected).waitForEvent("close");
    await page.getByRole("button", { name: "Edit" }).click();
    await page.getByRole("textbox", { name: "New value" }).fill("mine");
    await look(false);
    await look(true);
    await closed;
    await client.put("shop/price", "theirs");
    await look(false);
    await page.getByText("Conflict: another client changed this key").waitFor();
    expect(await page.getByRole("textbox", { name: "New value" }).inputValue()).toBe("mine");
    expect(await page.getByRole("alert").count()).toBe(1);
  });

  test("an open tab shows the new store after the cluster is recreated without its data", async () => {
    const { node, client } = await member();
    await client.put("old", "1");
    const page = await open(node, "keys");
    await page.getByText("old", { exact: true }).waitFor();
    const { clientUrl: listenClientUrl } = node;
    await node.close();
    const again = await openNode({ listenClientUrl: listenClientUrl! });
    await again.client().put("new", "1");
    await page.getByText("new", { exact: true }).waitFor();
    await page.getByRole("alert").waitFor({ state: "detached" });
  });

  test("`quorate ui` shows a real etcd", { tags: ["nightly"] }, async ({ skip }) => {
    const binary = realEtcd();
    if (binary === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
    await using cluster = await EtcdCluster.start(binary, 3);
    const endpoints = cluster.endpoints.join();
    await using client = await connect({ endpoints });
    for (const value of ["1", "2", "3"]) await client.put("shop/price", value);
    await client.put("shop/lost", "precious");
    await client.delete("shop/lost");
    const lock = await acquireLock(client, "jobs/nightly");
    const ui = start(["ui", "--endpoints", endpoints, "--port", "0"]);
    await ui.until(({ stdout }) => stdout.includes("\n"));
    const page = await open({ clientUrl: ui.stdout.trim().replace(/\/ui\/$/, "") }, "cluster");
    await page.getByRole("row", { name: /^n\d\s*leader/ }).waitFor();
    await page.getByRole("heading", { name: "The cluster is available." }).waitFor();
    await page.getByText("This is an etcd cluster.").waitFor();

    await page.goto(`${ui.stdout.trim()}#/keys/shop/price`);
    await page.getByText("version 3").first().waitFor();
    // The key's history is shown, although etcd has no cheap way to watch the past.
    await page.getByText("created").first().waitFor();
    await page.getByRole("button", { name: "Edit" }).click();
    await page.getByRole("textbox", { name: "New value" }).fill("mine");
    await client.put("shop/price", "theirs");
    await page.getByText("Conflict: another client changed this key").waitFor();
    await page.getByRole("button", { name: "Keep mine" }).click();
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("version 5").first().waitFor();
    expect((await client.get("shop/price")).kvs[0]!.text()).toBe("mine");

    const slider = page.getByRole("slider");
    const { header } = await client.get("shop/price");
    await slider.fill(String(header.revision - 4));
    await page.getByRole("treeitem", { name: "lost" }).click();
    await page.getByRole("region", { name: "Value" }).getByRole("button", { name: "Restore" }).click();
    await page.getByText("Showing the current revision.").waitFor();
    await page.getByText("created").first().waitFor();
    expect((await client.get("shop/lost")).kvs[0]!.text()).toBe("precious");

    await page.goto(`${ui.stdout.trim()}#/locks`);
    await page.getByRole("heading", { name: "jobs/nightly" }).waitFor();
    await page.getByLabel("holder").waitFor();
    await lock.release();
    await page.goto(`${ui.stdout.trim()}#/changes`);
    await isLive(page);
    await client.put("news", "1");
    await page.getByRole("link", { name: "news" }).waitFor();

    const users = new EtcdUsers(`http://${cluster.endpoints[0]}`);
    await users.add("root", "secret");
    await users.add("amy", "secret");
    await users.grant("amy", "shop/", "shop0");
    await users.enable("secret");
    await page.goto(`${ui.stdout.trim()}#/keys/shop/price`);
    await page.reload();
    await page.getByLabel("Name").fill("root");
    await page.getByLabel("Password").fill("secret");
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("treeitem", { name: "price" }).waitFor();

    // A user who may not read all keys types a prefix that she may read.
    await page.reload();
    await page.getByLabel("Name").fill("amy");
    await page.getByLabel("Password").fill("secret");
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("searchbox").fill("shop/");
    await page.getByRole("treeitem", { name: "price" }).waitFor();
  });

  test("the cluster view shows the spares, and what the autopilot did and why", async () => {
    const page = await open(await afterSwap(), "cluster", { viewport: { width: 390, height: 900 } });
    const autopilot = page.getByRole("region", { name: "Autopilot" });
    await autopilot.getByText("target 1 voter, 0 standbys, 1 spare, tolerates no failure, nothing to do").waitFor();
    await autopilot.getByText("swapped a for b: a is shutting down").waitFor();
    expect(await autopilot.getByRole("listitem").first().textContent()).toMatch(/^c spare 127\.0\.0\.1:\d+$/);
    await page.evaluate(axe.source);
    expect(((await page.evaluate("axe.run()")) as axe.AxeResults).violations).toEqual([]);
  });

  test("the locks view shows each name of a lock, and the process that leads an election", async () => {
    const { node, client } = await member();
    await acquireLock(client, ["accounts/ada", "accounts/bob"]);
    await withLeadership(client, "scheduler", async () => {
      const page = await open(node, "locks");
      await page.getByRole("heading", { name: "scheduler" }).waitFor();
      const queues = await page.locator(".queue .key").allTextContents();
      const holder = `${process.pid}@${hostname()}`;
      expect(queues).toEqual(["accounts/ada", holder, "accounts/bob", holder, "scheduler", holder]);
    });
  });

  test("the cluster view names a standby, draws no bar without lag, and suggests commands that reach the cluster", async () => {
    const settings = { listenPeerUrl: "ws://127.0.0.1:0", backup: { url: `file:${temporaryDir()}` } };
    const first = await openNode({ ...settings, name: "a", autopilot: true });
    await first.ready();
    const second = await openNode({ ...settings, name: "b", autopilot: { discovery: first.peerUrl } });
    await second.ready();
    const page = await open(first, "cluster");
    const row = page.locator(".members tr", { hasText: "standby" });
    await row.getByRole("img", { name: "0 entries behind" }).waitFor();
    expect(await row.locator(".lag-bar span").getAttribute("style")).toBe("width: 0%;");
    expect(await page.locator("main").textContent()).not.toContain("learner");
    const endpoints = [first, second].map(({ clientUrl }) => clientUrl!.replace("ws://", "")).join();
    const issue = page.locator(".health-issues li", { hasText: "tolerates no failure" });
    await issue.getByText(`quorate status --endpoints ${endpoints}`).waitFor();
  });

  test("the diff of a small value is shown, however slow the browser is", async () => {
    const { node, client } = await member();
    for (const value of ["red", "blue"]) await client.put("color", value);
    const slowClock = "const now = Date.now; let calls = 0; Date.now = () => now() + 100 * calls++;";
    const page = await open(node, "keys/color", undefined, slowClock);
    const diff = page.locator(".diff .add").or(page.getByText("too large to show"));
    expect(await diff.first().textContent()).toBe("blue");
  });

  test("advice shows code without its backticks", async () => {
    const node = await openNode({ listenPeerUrl: "ws://127.0.0.1:0" });
    await node.client().members.add(["ws://127.0.0.1:1"], { isLearner: true });
    const page = await open(node, "cluster");
    const advice = page.locator(".health-issues p", { hasText: "Start it with join, or remove it." });
    expect(await advice.locator("code").textContent()).toBe("join");
  });

  const LOOKS = [
    ["light", 1_440],
    ["dark", 1_440],
    ["light", 390],
    ["dark", 390],
  ] as const;
  test("every view passes axe and is not clipped, in light and dark, wide and narrow", {
    tags: ["nightly"],
  }, async () => {
    processWarnings();
    const { node, client } = await member();
    await client.put("shop/config/checkout", '{"enabled":true,"apiKey":"sk"}');
    await client.put("shop/config/checkout", '{"enabled":false,"apiKey":"sk"}');
    for (const key of ["gone/a", "gone/b"]) await client.put(key, "");
    for (const key of ["gone/a", "gone/b"]) await client.delete(key);
    await acquireLock(client, "jobs/nightly");
    const queue = new Queue(client, "queues/mail");
    await queue.add({ to: "ada@example.org" }, { id: "invoice-7" });
    await queue.add({ to: "cy@example.org" }, { group: "cy" });
    await failAll(queue);
    await queue.add({ to: "bob@example.org" });
    for (const [colorScheme, width] of LOOKS) {
      const page = await open(node, "cluster", { colorScheme, viewport: { width, height: 900 } });
      await page.evaluate(axe.source);
      for (const [part, sign] of [
        ["cluster", "The cluster is available."],
        ["keys/shop/config/checkout", "Show secrets"],
        ["keys/gone/*", "Restore all 2 keys"],
        ["locks", "jobs/nightly"],
        ["changes", "jobs/nightly"],
        ["queues/queues/mail", "ada@example.org"],
        ["queues/queues/mail?job=invoice-7", "Remove"],
        ["queues", "No worker."],
      ] as const) {
        await page.evaluate(`location.hash = "#/${part}"`);
        await page.getByText(sign).first().waitFor();
        const { violations } = (await page.evaluate("axe.run()")) as axe.AxeResults;
        const found = violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html).join(" ")}`);
        expect({ colorScheme, width, part, found }).toEqual({ colorScheme, width, part, found: [] });
        const isWider = await page.evaluate("document.documentElement.scrollWidth > innerWidth");
        expect({ width, part, isWider }).toEqual({ width, part, isWider: false });
      }
    }
  });
});
