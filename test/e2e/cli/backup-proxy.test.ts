/** Object stores behind a proxy. A process of its own must trust the test's CA. */
import { readFileSync } from "node:fs";
import { createServer as createProxy } from "node:http";
import { createServer } from "node:https";
import { connect } from "node:net";
import { pipeline } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { CertificateFolder, issue } from "../../support/certificates.ts";
import { quorate, temporaryDir } from "../../support/cli.ts";
import { MetadataServer } from "../../support/cloud-identity.ts";
import { listen } from "../../support/listen.ts";

/** An empty store, and a proxy in `HTTPS_PROXY` that leads only there. `list` returns whether it has used the proxy. */
async function behindProxy(bucket: string, listing: string) {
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
  const proxy = createProxy().on("connect", (_, client) => {
    isUsed = true;
    client.write("HTTP/1.1 200 OK\r\n\r\n");
    pipeline(client, connect(port, "127.0.0.1"), client, () => {});
  });
  const env = {
    ...metadata.env(temporaryDir()),
    NODE_EXTRA_CA_CERTS: trustedCaFile,
    HTTPS_PROXY: `http://127.0.0.1:${await listen(proxy)}`,
    // Only the metadata server is reached directly.
    NO_PROXY: `http://${metadata.env("").GCE_METADATA_HOST}`,
    no_proxy: "",
    AWS_ACCESS_KEY_ID: "key",
    AWS_SECRET_ACCESS_KEY: "secret",
    AWS_REGION: "us-east-1",
    AZURE_STORAGE_KEY: btoa("key"),
  };
  return async (more: Record<string, string>) => {
    isUsed = false;
    const url = `${bucket}endpoint=https://localhost:${port}`;
    const { code, stderr } = await quorate(["snapshot", "list", url], { env: { ...env, ...more } });
    return { isUsed, error: code === 0 ? undefined : stderr };
  };
}

test.each([
  ["s3://bucket?", "<ListBucketResult><Name>bucket</Name></ListBucketResult>", false],
  ["gs://bucket?", '{ "kind": "storage#objects" }', false],
  [
    "az://bucket?account=account&",
    '<EnumerationResults ContainerName="bucket"><Blobs /><NextMarker /></EnumerationResults>',
    true,
  ],
])("%s goes through HTTPS_PROXY on request", async (bucket, listing, isUsedAlways) => {
  const list = await behindProxy(bucket, listing);
  expect(await list({})).toEqual({ isUsed: isUsedAlways, error: undefined });
  expect(await list({ QUORATE_BACKUP_USE_PROXY: "true" })).toEqual({ isUsed: true, error: undefined });
});
