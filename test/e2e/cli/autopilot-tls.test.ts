/** The autopilot and `quorate bootstrap` with peer certificates, and without a cluster secret. */
import { expect, onTestFinished, test, vi } from "vitest";
import { Node } from "../../../src/embed/node.ts";
import type { NodeOptions } from "../../../src/embed/options.ts";
import { commandsFor } from "../../../src/embed/replica-commands.ts";
import { CertificateFolder } from "../../support/certificates.ts";
import { quorate } from "../../support/cli.ts";

async function certificates(): Promise<CertificateFolder> {
  const folder = await CertificateFolder.make();
  onTestFinished(() => folder.remove());
  return folder;
}

async function open(options: NodeOptions): Promise<Node> {
  const node = await Node.open(options);
  onTestFinished(() => node.close());
  return node;
}

const bootstrapAt = async (...replica: Parameters<typeof commandsFor>) => (await commandsFor(...replica)).bootstrap();

test("only a peer certificate bootstraps a cluster, and a standby works and takes over through TLS", async () => {
  const [{ member, client }, foreign] = await Promise.all([certificates(), certificates()]);
  const secure = { listenPeerUrl: "wss://127.0.0.1:0", tls: member };
  const a = await open({ ...secure, autopilot: { voters: 1, closeTimeoutMs: 30_000 } });
  const url = a.peerUrl!;
  const address = url.slice("wss://".length);
  const { trustedCaFile, certFile, keyFile } = member;
  const b = await open({ ...secure, autopilot: { voters: 1, discovery: [address] } });

  await expect(bootstrapAt(`ws://${address}`, undefined, undefined)).rejects.toThrow("requires TLS");
  await expect(bootstrapAt(url, undefined, { trustedCaFile })).rejects.toThrow("a certificate is required");
  await expect(bootstrapAt(url, undefined, client)).rejects.toThrow("not a peer certificate");
  await expect(bootstrapAt(url, undefined, { ...foreign.member, trustedCaFile })).rejects.toMatchObject({
    code: "TLS_FAILED",
  });
  expect(a.role).toBe("waiting");

  const flags = ["--cacert", trustedCaFile, "--cert", certFile, "--key", keyFile];
  expect(await quorate(["bootstrap", address, ...flags])).toMatchObject({ code: 0 });
  await b.ready();
  expect(b.role).toBe("standby");
  await using spare = b.client();
  await spare.request({ kind: "userAdd", name: "root", password: "password" });
  await spare.request({ kind: "userGrantRole", name: "root", role: "root" });
  await spare.request({ kind: "authEnable" });
  await spare.put("key", "value");
  await a.close();
  expect(await spare.get("key")).toBeDefined();
  expect(b.role).toBe("voter");
});

test("a replica with certificates and without a secret does not link to an address without TLS", async () => {
  const { member } = await certificates();
  const stranger = await open({ listenPeerUrl: "ws://127.0.0.1:0", autopilot: { voters: 1 } });
  await stranger.bootstrap();
  const autopilot = { voters: 1, discovery: [stranger.peerUrl!] };
  const node = await open({ listenPeerUrl: "wss://127.0.0.1:0", tls: member, autopilot });
  await vi.waitUntil(() => node.role !== "waiting" || node.status.reason?.includes("does not use TLS"), 30_000);
  expect(node.role).toBe("waiting");
});
