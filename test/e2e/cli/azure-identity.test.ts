/** `az:` with the identity of a pod on AKS. The SDK sends tokens only over TLS, so a process of its own must trust the test's CA. */
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { CertificateFolder, issue } from "../../support/certificates.ts";
import { quorate, temporaryDir } from "../../support/cli.ts";
import { MetadataServer } from "../../support/cloud-identity.ts";
import { listen } from "../../support/listen.ts";

/** With this tenant, the library does not ask Microsoft whether it knows the authority. */
const TENANT = "adfs";

test("a pod's token is exchanged, read again after a rejection, and in no error", async () => {
  const home = temporaryDir();
  const tokenFile = join(home, "token");
  const [ca, metadata] = await Promise.all([CertificateFolder.make(), MetadataServer.start()]);
  onTestFinished(() => {
    ca.remove();
    metadata.close();
  });
  const { certFile, keyFile, trustedCaFile } = await issue(ca, "CN=azure");
  let valid = "access-second";
  const seen: string[] = [];
  const tls = { cert: readFileSync(certFile), key: readFileSync(keyFile) };
  const server = createServer(tls, async (request, response) => {
    const authority = `https://${request.headers.host}/${TENANT}`;
    const json = (body: object) => response.setHeader("content-type", "application/json").end(JSON.stringify(body));
    if (request.url!.endsWith("openid-configuration")) {
      const endpoints = ["authorization_endpoint", "token_endpoint", "issuer", "jwks_uri"];
      return json(Object.fromEntries(endpoints.map((name) => [name, `${authority}/${name}`])));
    }
    if (request.method === "POST") {
      const assertion = new URLSearchParams(await text(request)).get("client_assertion");
      return json({ access_token: `access-${assertion}`, token_type: "Bearer", expires_in: 3_600 });
    }
    const { authorization } = request.headers;
    seen.push(authorization!);
    response.setHeader("content-type", "application/xml");
    if (authorization === `Bearer ${valid}`) return response.end("<EnumerationResults><Blobs /></EnumerationResults>");
    writeFileSync(tokenFile, "second");
    response.statusCode = 401;
    return response.end(`<Error><Code>InvalidAuthenticationInfo</Code><Message>${authorization}</Message></Error>`);
  });
  const origin = `https://127.0.0.1:${await listen(server)}`;
  const env = {
    ...metadata.env(home),
    NODE_EXTRA_CA_CERTS: trustedCaFile,
    AZURE_AUTHORITY_HOST: origin,
    AZURE_TENANT_ID: TENANT,
    AZURE_CLIENT_ID: "client",
    AZURE_FEDERATED_TOKEN_FILE: tokenFile,
  };
  const list = () => quorate(["snapshot", "list", `az://bucket?account=account&endpoint=${origin}/account`], { env });

  writeFileSync(tokenFile, "first");
  expect(await list()).toMatchObject({ code: 0 });
  expect(seen).toEqual(["Bearer access-first", "Bearer access-second"]);
  valid = "none";
  expect((await list()).stderr).toContain("InvalidAuthenticationInfo: Bearer ***");
});
