/**
 * `npm run docs:screenshots`: takes the screenshots in docs/operations/web-ui from the web UI, with a cluster of three and
 * sample data.
 */
import { spawnSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { chromium } from "playwright-core";
import { acquireLock, connect, Election, JobError, Node, putEphemeral, Queue, Session } from "../src/index.ts";
import { freeBlock } from "../src/platform/node/ports.ts";

const FOLDER = "docs/operations/web-ui";
/** The web UI plots the members' samples, which are taken every ten seconds. */
const HISTORY_MS = Number(process.argv[2] ?? 60) * 1_000;

const port = await freeBlock(6);
const url = (n: number) => `ws://127.0.0.1:${port + n}`;
const peers = [0, 1, 2].map((i) => ({ name: `n${i + 1}`, clientUrl: url(2 * i), peerUrl: url(2 * i + 1) }));
const nodes = await Promise.all(peers.map(({ name }) => Node.open({ name, peers })));
const client = await connect({ endpoints: peers.map(({ clientUrl }) => clientUrl) });
// The members take a sample every ten seconds. So they know when the keys were written.
await delay(12_000);

const checkout = (maxItems: number, provider: string): string =>
  JSON.stringify({
    enabled: true,
    maxItems,
    guest: { allowed: true, confirmBy: "email" },
    provider,
    apiKey: "sk_live_1",
  });
for (const value of [checkout(50, "eastpay"), checkout(50, "northpay"), checkout(5, "northpay")]) {
  await client.put("shop/config/checkout", value);
}
for (const name of ["banner", "currencies", "delivery", "feature-flags", "limits", "payment", "search", "tax"]) {
  await client.put(`shop/config/${name}`, "on");
}
await Promise.all(Array.from({ length: 1_500 }, (_, i) => client.put(`shop/carts/${i}`, `{"items":${i % 7}}`)));
for (const host of ["web-1", "web-2", "api-1"])
  await putEphemeral(client, `services/${host}`, `${host}.example.org:8080`);
await acquireLock(client, "jobs/nightly-report");
void acquireLock(client, "jobs/nightly-report");
for (const name of ["worker-7, zone b", "worker-2, zone a", "worker-4, zone c"]) {
  void new Election(await Session.open(client, { ttl: 15 }), "scheduler").campaign(name);
}
const mails = new Queue<{ readonly to: string; readonly invoice: number }>(client, "queues/mail");
const REJECTIONS: Readonly<Record<string, string>> = {
  "ada@example.org": "552 the mailbox is full",
  "bob@example.org": "550 no such user",
  "cleo@example.org": "552 the message is too large",
};
for (const [i, to] of Object.keys(REJECTIONS).entries())
  await mails.add({ to, invoice: 4_711 + i }, { group: to.split("@")[0] });
for (let i = 0; i < 3; i++) {
  void mails.work(async ({ data }) => {
    if (data.to in REJECTIONS) throw new JobError(REJECTIONS[data.to]!, { retry: false });
    if (data.to === "dan@example.org") throw new JobError("451 try again later", { retryAfterMs: 3_600_000 });
    await delay(1_000);
  });
}
while ((await mails.counts()).failed < 3) await delay(100);
for (let i = 0; i < 13; i++) await mails.add({ to: "dan@example.org", invoice: 4_800 + i }, { group: "dan" });
for (let i = 0; i < 2_500; i++)
  await mails.add({ to: `user-${i}@example.org`, invoice: i }, { delayMs: i < 40 ? 3_600_000 : 0 });
async function work(): Promise<never> {
  for (let i = 0; ; i++) {
    await client.put(`sensors/${i % 40}`, String(i));
    await delay(5 + 4 * (i % 3));
  }
}
void work();
await delay(HISTORY_MS);

const executablePath = spawnSync("which", ["chromium"], { encoding: "utf8" }).stdout.trim();
const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
/** PNG is three times as large, but is the only lossless screenshot format. */
const blank = await browser.newPage();
async function save(name: string, png: Buffer): Promise<void> {
  const webp = await blank.evaluate(`fetch("data:image/png;base64,${png.toString("base64")}")
    .then((response) => response.blob()).then(createImageBitmap).then(async (image) => {
      const canvas = new OffscreenCanvas(image.width, image.height);
      canvas.getContext("2d").drawImage(image, 0, 0);
      const blob = await canvas.convertToBlob({ type: "image/webp", quality: 0.7 });
      return btoa(String.fromCharCode(...new Uint8Array(await blob.arrayBuffer())));
    })`);
  writeFileSync(`${FOLDER}/${name}.webp`, Buffer.from(String(webp), "base64"));
}

async function finishJobs(from: number, to: number): Promise<void> {
  for (let i = from; i < to; i++) await client.put(`jobs/${i}`, i % 3 === 0 ? "started" : '{"state":"done","ms":128}');
}
await finishJobs(0, 14);

mkdirSync(FOLDER, { recursive: true });
for (const [part, sign, colorScheme] of [
  ["cluster", "is blocked", "light"],
  ["keys/shop/config/checkout", "Show secrets", "dark"],
  ["locks", "scheduler", "light"],
  ["changes?find=jobs/", "jobs/7", "dark"],
  ["queues/queues/mail", "the mailbox is full", "light"],
] as const) {
  const page = await browser.newPage({
    colorScheme,
    viewport: { width: 1_200, height: /^(cluster|queues)/.test(part) ? 900 : 720 },
  });
  await page.goto(`${nodes[0]!.clientUrl!.replace("ws:", "http:")}/ui/#/${part}`);
  const name = /^\w+/.exec(part)![0];
  if (name === "changes") {
    await page.getByText("live", { exact: true }).waitFor();
    await finishJobs(14, 18);
    await client.delete("jobs/12");
  }
  await page.getByText(sign).first().waitFor();
  await delay(500);
  await save(name, await page.screenshot());
  await page.close();
}
// The sessions and lock waiters end with this process.
process.exit();
