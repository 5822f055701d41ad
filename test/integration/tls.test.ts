/**
 * TLS between members, and between members and clients.
 *
 * @module-tag slow
 */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { afterAll, describe, expect, test, vi } from "vitest";
import { autoTlsCertificates } from "../../src/cli/cluster/certificates.ts";
import { connect, Node, type NodeOptions, type StaticMember } from "../../src/index.ts";
import { CertificateFolder } from "../support/certificates.ts";
import { temporaryDir } from "../support/directory.ts";
import { freeBlock } from "../support/ports.ts";

const certs = await CertificateFolder.make();
afterAll(() => certs.remove());

const URL = "wss://127.0.0.1:0";

/** Returns a function that opens one of three members with their data under `root`. */
async function threeMembersIn(root: string): Promise<(i: number) => Promise<Node>> {
  const port = await freeBlock(6);
  const peers: StaticMember[] = [0, 2, 4].map((at, i) => ({
    name: `n${i + 1}`,
    clientUrl: `wss://127.0.0.1:${port + at}`,
    peerUrl: `wss://127.0.0.1:${port + at + 1}`,
  }));
  return (i) =>
    Node.open({
      name: peers[i]!.name,
      dir: join(root, peers[i]!.name),
      peers,
      tls: certs.member,
      electionTimeoutMs: 500,
    });
}

async function pageOf(node: Node, path: string): Promise<string> {
  const { certFile, keyFile, trustedCaFile } = certs.client;
  const [cert, key, ca] = [certFile, keyFile, trustedCaFile].map((file) => readFileSync(file));
  const url = `${node.clientUrl!.replace("wss", "https")}${path}`;
  return new Promise((resolve, reject) => {
    request(url, { cert, key, ca, agent: false }, async (response) => {
      let body = "";
      for await (const chunk of response.setEncoding("utf8")) body += chunk;
      resolve(body);
    })
      .on("error", reject)
      .end();
  });
}

test("rotating certificates while clients write and a member restarts causes no error", async () => {
  const root = temporaryDir();
  const open = await threeMembersIn(root);
  const nodes = await Promise.all([0, 1, 2].map(open));
  const endpoints = nodes.map(({ clientUrl }) => clientUrl!);
  // A busy machine may need longer than a call's usual time.
  const options = { endpoints, tls: certs.client, timeoutMs: 60_000 };
  const clients = await Promise.all(Array.from({ length: 4 }, () => connect(options)));
  let isOver = false;
  const writes = clients.map(async (client, i) => {
    let written = 0;
    for (; !isOver; written++) await client.put(`k${i}`, String(written));
    return written;
  });
  const expiry = /^quorate_certificate_expiry_timestamp_seconds\{shown_to="peers"\} (\d+)/m;
  const before = Number(expiry.exec(await pageOf(nodes[0]!, "/metrics"))![1]);
  await certs.renew(2);
  // Its connections, in both directions, begin with the new certificates.
  await nodes[1]!.close();
  nodes[1] = await open(1);
  await using late = await connect({ endpoints: [endpoints[1]!], tls: certs.client });
  await late.put("late", "1");
  // A member samples its process metrics every ten seconds.
  const expiresAt = async () => Number(expiry.exec(await pageOf(nodes[2]!, "/metrics"))![1]);
  await vi.waitFor(async () => expect(await expiresAt()).toBeGreaterThan(before + 80_000), { timeout: 60_000 });
  isOver = true;
  for (const written of await Promise.all(writes)) expect(written).toBeGreaterThan(0);
  for (const client of clients) await client.close();
  for (const node of nodes) await node.close();
});

test("a certificate's common name is a user, over each protocol", async () => {
  await using node = await Node.open({ listenClientUrl: URL, tls: certs.member });
  const root = node.client();
  const key = new TextEncoder().encode("app");
  await root.request({ kind: "userAdd", name: "root", password: "secret" });
  await root.request({ kind: "userGrantRole", name: "root", role: "root" });
  await root.request({ kind: "roleAdd", name: "app" });
  await root.request({ kind: "roleGrantPermission", name: "app", permission: { type: "readwrite", key } });
  await root.request({ kind: "authEnable" });
  const url = node.clientUrl!;
  for (const endpoint of [url, url.replace("wss", "https")]) {
    await using client = await connect({ endpoints: [endpoint], tls: certs.client });
    await expect(client.put("app", "1")).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  }
  await root.request({ kind: "userAdd", name: "client", password: "", options: { noPassword: true } });
  await root.request({ kind: "userGrantRole", name: "client", role: "app" });
  const ways = [{ endpoints: [url] }, { endpoints: [url.replace("wss", "https")], protocol: "etcd" }] as const;
  for (const way of ways) {
    await using client = await connect({ ...way, tls: certs.client });
    await client.put("app", "1");
    await expect(client.put("other", "1")).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  }
  // A password takes precedence over the certificate.
  await using admin = await connect({ endpoints: [url], tls: certs.client, username: "root", password: "secret" });
  await admin.put("other", "1");
});

test("with commonNameAuth false, a certificate is demanded, but is no user", async () => {
  await using node = await Node.open({ listenClientUrl: URL, tls: { ...certs.member, commonNameAuth: false } });
  for (const name of ["root", "client"]) {
    await node.client().request({ kind: "userAdd", name, password: "secret" });
    await node.client().request({ kind: "userGrantRole", name, role: "root" });
  }
  await node.client().request({ kind: "authEnable" });
  const https = node.clientUrl!.replace("wss", "https");
  for (const way of [{ endpoints: node.clientUrl! }, { endpoints: https, protocol: "etcd" }] as const) {
    const put = async (more: object) => {
      await using client = await connect({ ...way, tls: certs.client, ...more });
      await client.put("a", "1");
    };
    const login = { username: "client", password: "secret" };
    await expect(put({})).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
    await expect(put({ ...login, tls: { trustedCaFile: certs.client.trustedCaFile } })).rejects.toMatchObject({
      code: "TLS_FAILED",
    });
    await put(login);
  }
  const [ca, cert, key] = [certs.client.trustedCaFile, certs.client.certFile, certs.client.keyFile].map((file) =>
    readFileSync(file!),
  );
  const [response] = await once(
    request(`${https}/v3/kv/range`, { method: "POST", ca, cert, key, agent: false }).end('{"key":"YQ=="}'),
    "response",
  );
  expect(await text(response)).toContain("user name is empty");
});

test("members and clients that skip certificate verification use TLS without a CA", async () => {
  const root = temporaryDir();
  const port = await freeBlock(4);
  const urls = [0, 1, 2, 3].map((at) => `wss://127.0.0.1:${port + at}`);
  const peers: StaticMember[] = [0, 1].map((i) => ({ name: `n${i}`, clientUrl: urls[i]!, peerUrl: urls[i + 2]! }));
  const nodes = await Promise.all(
    peers.map(async ({ name }) => {
      const tls = await autoTlsCertificates(join(root, name), urls, { clients: true, members: true });
      return Node.open({ name, peers, tls });
    }),
  );
  const timeoutMs = 60_000;
  await using client = await connect({ endpoints: urls[0]!, timeoutMs, tls: { insecureSkipVerify: true } });
  await client.put("a", "1");
  await using careful = await connect({
    endpoints: urls[1]!,
    timeoutMs,
    tls: { trustedCaFile: join(root, "n1-certs", "ca.crt") },
  });
  expect((await careful.get("a")).kvs).toHaveLength(1);
  const wrong = { trustedCaFile: join(root, "n0-certs", "ca.crt") };
  await using misled = await connect({ endpoints: urls[1]!, timeoutMs, tls: wrong });
  await expect(misled.get("a")).rejects.toMatchObject({ code: "TLS_FAILED", outcome: "rejected" });
  for (const node of nodes) await node.close();
});

test("a member joins over TLS, and a client gets a specific error for a bad certificate", async () => {
  await using first = await Node.open({ listenClientUrl: URL, listenPeerUrl: URL, tls: certs.member });
  const port = await freeBlock(1);
  const listenPeerUrl = `wss://127.0.0.1:${port}`;
  await first.client().members.add([listenPeerUrl]);
  await using second = await Node.open({
    name: "second",
    listenPeerUrl,
    tls: certs.member,
    join: { endpoints: first.clientUrl! },
  });
  await second.client().put("a", "1");

  const { trustedCaFile } = certs.client;
  await using stranger = await connect({ endpoints: first.clientUrl!, tls: { trustedCaFile } });
  await expect(stranger.get("a")).rejects.toMatchObject({ code: "TLS_FAILED", outcome: "rejected" });
  await using client = await connect({ endpoints: new globalThis.URL(first.clientUrl!).host, tls: certs.client });
  expect((await client.get("a")).kvs[0]!.text()).toBe("1");
});

describe("contradictory TLS options are rejected at startup", () => {
  test.each<[string, () => NodeOptions, RegExp]>([
    ["a certificate for a plain address", () => ({ listenClientUrl: "ws://127.0.0.1:0", tls: certs.member }), /wss:/],
    ["a secure address without a certificate", () => ({ listenClientUrl: URL }), /certFile/],
    ["a certificate without its key", () => ({ tls: { certFile: certs.member.certFile } }), /tls.keyFile/],
    [
      "asking for certificates of nobody",
      () => ({ tls: { ...certs.member, trustedCaFile: undefined, clientCertAuth: true } }),
      /trustedCaFile/,
    ],
    [
      "an open port that asks for no certificates",
      () => ({ listenClientUrl: "wss://0.0.0.0:0", tls: { ...certs.member, clientCertAuth: false } }),
      /insecure/,
    ],
  ])("%s", async (_, options, why) => {
    await expect(Node.open(options())).rejects.toMatchObject({
      code: "BAD_CONFIG",
      message: expect.stringMatching(why),
    });
  });

  test("a client's certificates for a plain endpoint", async () => {
    await expect(connect({ endpoints: "ws://127.0.0.1:1", tls: certs.client })).rejects.toMatchObject({
      code: "BAD_CONFIG",
      message: expect.stringContaining("wss://"),
    });
  });
});

test("off loopback, certificates replace --insecure and the secret", async () => {
  const everywhere = { listenClientUrl: "wss://0.0.0.0:0", listenPeerUrl: "wss://0.0.0.0:0" };
  await using node = await Node.open({ ...everywhere, tls: certs.member });
  expect(node.clientUrl).toMatch(/^wss:/);
});
