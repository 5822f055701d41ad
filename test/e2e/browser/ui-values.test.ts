/** The web UI shows values as they are stored, marks what it omits, and reads no more than it shows. */
import { beforeAll, describe, expect, test } from "vitest";
import { BROWSER, requireBrowser, sharedBrowser, translate } from "../../support/browser.ts";
import { built } from "../../support/build.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

const browser = sharedBrowser();
requireBrowser();
beforeAll(() => void built());

describe.skipIf(BROWSER === undefined)("in Chromium (skipped if not installed)", () => {
  test("a long value is truncated with a notice, and a secret in its rest is masked", async () => {
    const node = await openNode();
    await node.client().put("long", "x".repeat(70_000));
    await node.client().put("blob", `${"\0".repeat(8_989)}pwd=hunter2`);
    const page = await browser.page();
    const at = `${node.clientUrl!.replace("ws:", "http:")}/ui/#/keys/`;
    await page.goto(`${at}long`);
    await page.getByText("only the first 65,536 of 70,000 characters").waitFor();
    await page.goto(`${at}blob`);
    await page.getByText("only the first 4,096 of 9,000 bytes").waitFor();
    await page.getByRole("button", { name: "Show all" }).click();
    await page.getByRole("button", { name: "Show secrets" }).click();
    await page.getByText("68 75 6e 74 65 72 32").waitFor();
  });

  test("after a browser translation, the web UI still shows new values and the next leader", async () => {
    const port = await freeBlock(2);
    const peers = ["n1", "n2"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
    const nodes = await Promise.all(
      peers.map(({ name, peerUrl }) => openNode({ name, peers, listenPeerUrl: peerUrl })),
    );
    const client = nodes[0]!.client();
    await client.put("price", "old", { timeoutMs: 60_000 });
    const { members } = await client.stats();
    const leader = members.find(({ now }) => now?.isLeader === 1)!.member.id;
    const [first, next] = nodes[0]!.id === leader ? nodes : nodes.toReversed();
    const at = `${nodes[0]!.clientUrl!.replace("ws:", "http:")}/ui/#`;
    const [values, cluster] = [await browser.page(), await browser.page()];
    await values.goto(`${at}/keys/price`);
    await cluster.goto(`${at}/cluster`);
    const value = values.getByLabel("The value", { exact: true });
    await value.getByText("old").waitFor();
    await cluster.getByText(`${first!.name} is the leader.`).waitFor();
    for (const page of [values, cluster]) await translate(page);
    await client.put("price", "new");
    await first!.client().moveLeader(next!.id);
    await value.getByText("new").waitFor();
    await cluster.getByText(`${next!.name} is the leader.`).waitFor();
    expect(await value.textContent()).toBe("new");
    // The web UI disables translation. Otherwise a browser would replace text nodes that are updated later.
    await values.evaluate('document.documentElement.removeAttribute("translate")');
    expect(await translate(values)).toBeGreaterThan(10);
  });

  test("truncated lists have a notice", async () => {
    const node = await openNode();
    for (let i = 0; i < 52; i++) {
      const { id: lease } = await node.client().lease.grant(600);
      await node.client().put(`jobs/${i}/${BigInt.asUintN(64, lease).toString(16)}`, "", { lease });
    }
    const page = await browser.page();
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/locks`);
    await page.getByText("2 more locks or elections not shown.").waitFor();
    await page.getByText("2 more leases will expire later.").waitFor();
  });

  test("the view of locks does not say that there are none, if it has not searched all leases", async () => {
    const node = await openNode();
    const client = node.client();
    await Promise.all(Array.from({ length: 1_000 }, (_, i) => client.put(`codes/${i}`, "", { ttl: 3_600 })));
    const { id: lease } = await client.lease.grant(7_200);
    await client.put(`jobs/${BigInt.asUintN(64, lease).toString(16)}`, "", { lease });
    const page = await browser.page();
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/locks`);
    await page.getByText("so locks may be missing here").waitFor();
    expect(await page.getByText("No locks or elections.").count()).toBe(0);
  });

  test("a value that had a lease is restored only while its key has one", async () => {
    const node = await openNode();
    const client = node.client();
    await client.put("session", "first", { ttl: 3_600 });
    await client.put("session", "second", { ttl: 3_600 });
    const page = await browser.page();
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/keys/session`);
    const restore = page.getByRole("button", { name: "Restore" });
    await restore.click();
    await page.getByText("version 3").first().waitFor();
    const [restored] = (await client.get("session")).kvs;
    expect([restored!.text(), restored!.lease === 0n]).toEqual(["first", false]);
    await page.getByRole("button", { name: "Delete" }).click();
    await page.getByText("It has a lease, so it cannot be restored.").waitFor();
    await page.getByRole("button", { name: "Delete this key" }).click();
    await page.getByText("This key does not exist.").waitFor();
    expect(await restore.count()).toBe(0);
    await page.getByRole("button", { name: "Previous revision" }).click();
    await page.getByRole("region", { name: "Value" }).getByText("had a lease, cannot be restored").waitFor();
    expect(await restore.count()).toBe(0);
  });

  test("only the visible history of a frequently written key is read", async () => {
    const node = await openNode();
    const client = node.client();
    for (let i = 1; i <= 1_000; i++) await client.put("state", `${i}`.padEnd(1_000, "x"));
    const page = await browser.page();
    let bytes = 0;
    page.on("websocket", (socket) => {
      socket.on("framereceived", ({ payload }) => {
        bytes += payload.length;
      });
    });
    await page.goto(`${node.clientUrl!.replace("ws:", "http:")}/ui/#/keys/state`);
    for (let i = 0; i < 9; i++) await page.getByRole("button", { name: "Show older changes" }).click();
    await page.getByText("version 901", { exact: true }).waitFor();
    expect(bytes).toBeLessThan(400_000);
  });
});
