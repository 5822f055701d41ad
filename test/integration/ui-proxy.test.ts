/**
 * `quorate ui`: a proxy for the web UI of members that require client certificates, which the browser lacks.
 *
 * @module-tag slow
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { EtcdUiBackend } from "../../src/cli/ui/etcd-adapter.ts";
import { connect } from "../../src/index.ts";
import { ANONYMOUS } from "../../src/protocol/identity.ts";
import type { Response, StatsResult } from "../../src/protocol/responses.ts";
import { CertificateFolder } from "../support/certificates.ts";
import { MAIN, start } from "../support/cli.ts";
import { EtcdCluster } from "../support/etcd-cluster.ts";
import { listen } from "../support/listen.ts";
import { openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";
import { realEtcd } from "../support/real-etcd.ts";

/** Another user of this machine knows only the port. */
async function expectOnlyItsPath(url: string): Promise<void> {
  const { origin, pathname } = new URL(url);
  for (const path of ["/", "/ui/", pathname.replace(/\w/, "x"), `/ui${pathname}`]) {
    const refused = await fetch(origin + path);
    expect([refused.status, await refused.text()]).toEqual([403, expect.not.stringContaining(pathname)]);
    await using stranger = await connect({ endpoints: `${origin.replace("http", "ws")}${path}socket` });
    await expect(stranger.get("through")).rejects.toMatchObject({ code: "FORBIDDEN_ORIGIN" });
  }
}

test("quorate ui serves the web UI, and connects to the members with its certificates", async () => {
  const certs = await CertificateFolder.make();
  onTestFinished(() => certs.remove());
  const node = await openNode({ listenClientUrl: "wss://127.0.0.1:0", tls: certs.member });
  const { trustedCaFile, certFile, keyFile } = certs.client;
  const tls = ["--cacert", trustedCaFile, "--cert", certFile, "--key", keyFile];
  const command = spawn(process.execPath, [MAIN, "ui", "--port", "0", "--endpoints", node.clientUrl!, ...tls]);
  const ended = once(command, "exit");
  onTestFinished(() => void command.kill("SIGKILL"));
  const [line] = (await once(command.stdout, "data")) as [Buffer];
  const url = line.toString().trim();

  const page = await fetch(url);
  expect(await page.text()).toContain("<title>quorate</title>");
  expect((await fetch(url, { headers: { origin: "http://stranger.example" } })).status).toBe(403);
  await using client = await connect({ endpoints: `${url.replace("http", "ws")}socket` });
  await client.put("through", "the page");
  expect((await node.client().get("through")).kvs[0]!.text()).toBe("the page");
  await expect(client.compact(1)).rejects.toMatchObject({ code: "PERMISSION_DENIED" });

  await expectOnlyItsPath(url);
  command.kill("SIGINT");
  await ended;
});

test.skipIf(realEtcd() === undefined)("with etcd too, quorate ui serves only its random path", async () => {
  await using cluster = await EtcdCluster.start(realEtcd()!, 1);
  const ui = start(["ui", "--endpoints", cluster.endpoints.join(), "--port", "0"]);
  await ui.until(({ stdout }) => stdout.includes("\n"));
  const url = ui.stdout.trim();
  await using client = await connect({ endpoints: `${url.replace("http", "ws")}socket` });
  await client.put("through", "the page");
  await expectOnlyItsPath(url);
});

test("with etcd, the web UI waits only once for an unresponsive member", async () => {
  let asked = 0;
  const silent = createServer(() => void asked++);
  const port = await listen(silent);
  // A member speaks etcd's protocol too.
  const node = await openNode();
  const endpoints = [`http://127.0.0.1:${port}`, node.clientUrl!.replace("ws", "http")];
  const page = await EtcdUiBackend.open({ endpoints, tls: undefined, dialTimeoutMs: 2_000 });
  onTestFinished(() => page.close());
  for (let i = 0; i < 2; i++)
    await new Promise((resolve, reject) =>
      page.dispatch({ kind: "memberList" }, { timeoutMs: 5_000 }, ANONYMOUS, { resolve, reject }),
    );
  expect(asked).toBe(1);
});

test("with etcd, the web UI does not show one member's status for another that has the same client URL", async () => {
  const base = await freeBlock(3);
  const peers = ["a", "b"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${base + i}` }));
  const url = `ws://127.0.0.1:${base + 2}`;
  const [a] = await Promise.all([
    openNode({ name: "a", peers, listenClientUrl: url }),
    openNode({ name: "b", peers, advertiseClientUrl: url }),
  ]);
  await a.client().put("a", "1", { timeoutMs: 60_000 });
  const page = await EtcdUiBackend.open({
    endpoints: [url.replace("ws", "http")],
    tls: undefined,
    dialTimeoutMs: 60_000,
  });
  onTestFinished(() => page.close());
  const errors = async () => {
    const { result } = await new Promise<Response>((resolve, reject) =>
      page.dispatch({ kind: "stats" }, { timeoutMs: 60_000 }, ANONYMOUS, { resolve, reject }),
    );
    return Object.fromEntries((result as StatsResult).members.map(({ member, error }) => [member.name, error]));
  };
  await expect
    .poll(errors, { timeout: 60_000 })
    .toEqual({ a: undefined, b: expect.stringContaining("different member") });
});
