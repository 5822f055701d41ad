/** Object stores behind a proxy. A process of its own must trust the test's CA. */
import { readFileSync } from "node:fs";
import { createServer as createProxy } from "node:http";
import { createServer } from "node:https";
import { connect } from "node:net";
import { type Duplex, pipeline } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { findBun } from "../../support/bun.ts";
import { CertificateFolder, issue } from "../../support/certificates.ts";
import { MAIN, quorate, type RunOptions, temporaryDir } from "../../support/cli.ts";
import { MetadataServer } from "../../support/cloud-identity.ts";
import { listen } from "../../support/listen.ts";
import { binaryOf, nodeOf } from "../../support/registry.ts";

const S3 = ["s3://bucket?", "<ListBucketResult><Name>bucket</Name></ListBucketResult>"] as const;
const GCS = ["gs://bucket?", '{ "kind": "storage#objects" }'] as const;
const AZURE = [
  "az://bucket?account=account&",
  '<EnumerationResults ContainerName="bucket"><Blobs /><NextMarker /></EnumerationResults>',
] as const;

/**
 * An empty store, and a proxy in `HTTPS_PROXY` that leads only there. `list` returns whether it has used the proxy.
 * Each tunnel takes the next of the `faults`, if one is left.
 */
async function behindProxy(
  bucket: string,
  listing: string,
  runtime: RunOptions = {},
  faults: ((client: Duplex) => unknown)[] = [],
) {
  const [ca, metadata] = await Promise.all([CertificateFolder.make(), MetadataServer.start()]);
  onTestFinished(() => {
    ca.remove();
    metadata.close();
  });
  const { certFile, keyFile, trustedCaFile } = await issue(ca, "CN=store", { domain: "localhost" });
  const tls = { cert: readFileSync(certFile), key: readFileSync(keyFile) };
  const port = await listen(
    createServer(tls, (_, response) => response.setHeader("content-type", "application/xml").end(listing)),
  );
  let isUsed = false;
  const proxy = createProxy().on("connect", ({ headers }, client) => {
    isUsed = true;
    if (faults.length > 0) return void faults.shift()!(client.on("error", () => {}));
    if (headers["proxy-authorization"] !== `Basic ${btoa("ada:p@ss")}`) {
      client.end("HTTP/1.1 407 Proxy Authentication Required\r\ncontent-length: 0\r\n\r\n");
      return;
    }
    client.write("HTTP/1.1 200 OK\r\n\r\n");
    pipeline(client, connect(port, "127.0.0.1"), client, () => {});
  });
  const address = `127.0.0.1:${await listen(proxy)}`;
  const env = {
    ...metadata.env(temporaryDir()),
    NODE_EXTRA_CA_CERTS: trustedCaFile,
    // Only the metadata server is reached directly.
    NO_PROXY: `http://${metadata.env("").GCE_METADATA_HOST}`,
    no_proxy: "",
    AWS_ACCESS_KEY_ID: "key",
    AWS_SECRET_ACCESS_KEY: "secret",
    AWS_REGION: "us-east-1",
    AZURE_STORAGE_KEY: btoa("key"),
  };
  return async (more: Record<string, string>, password = "p%40ss") => {
    isUsed = false;
    const url = `${bucket}endpoint=https://localhost:${port}`;
    const HTTPS_PROXY = `http://ada:${password}@${address}`;
    const { code, stderr } = await quorate(["snapshot", "list", url], {
      ...runtime,
      env: { ...env, HTTPS_PROXY, ...more },
    });
    return { isUsed, error: code === 0 ? undefined : stderr };
  };
}

test.each([
  [...S3, false],
  [...GCS, false],
  [...AZURE, true],
])("%s goes through HTTPS_PROXY on request", async (bucket, listing, isUsedAlways) => {
  const list = await behindProxy(bucket, listing);
  expect(await list({})).toEqual({ isUsed: isUsedAlways, error: undefined });
  expect(await list({ QUORATE_BACKUP_USE_PROXY: "true" })).toEqual({ isUsed: true, error: undefined });
});

test.each([S3, GCS, AZURE])("%s retries a tunnel that fails", async (bucket, listing) => {
  const faults = [
    (client: Duplex) => client.end("HTTP/1.1 503 Service Unavailable\r\n\r\n"),
    (client: Duplex) => client.end(),
  ];
  const list = await behindProxy(bucket, listing, {}, faults);
  expect(await list({ QUORATE_BACKUP_USE_PROXY: "true" })).toEqual({ isUsed: true, error: undefined });
  expect(faults).toEqual([]);
});

for (const [name, find, ...words] of [
  ["this Node.js", async () => process.execPath],
  ["Node.js 26.0", () => nodeOf("26.0.0")],
  ["Bun", findBun],
  ["Deno", () => binaryOf(`@deno/${process.platform}-${process.arch}-glibc`, "2.9.10", "deno"), "run", "-A"],
] as const) {
  const options = { tags: ["nightly"], timeout: 600_000 };
  test(`${name} uses the proxy, and shows no password that it rejects`, options, async ({ skip }) => {
    const executable = await find();
    if (executable === undefined) return skip(`needs ${name} from npm's registry`);
    const env = { QUORATE_BACKUP_USE_PROXY: "true" };
    for (const [bucket, listing] of [S3, GCS, AZURE]) {
      const list = await behindProxy(bucket, listing, { executable, program: [...words, MAIN] });
      expect(await list(env), bucket).toEqual({ isUsed: true, error: undefined });
      const { error } = await list(env, "hunter2");
      expect(error).toContain("407");
      expect(error).not.toContain("hunter2");
    }
  });
}
