/** `az:` with the identity of a pod on AKS. The SDK sends tokens only over TLS, so a process of its own must trust the test's CA. */
import { readFileSync, writeFileSync } from "node:fs";
import type { ServerResponse } from "node:http";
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

/** `grant` makes the access token for a pod's token. `store` responds to each request for a listing. */
async function azure(
  grant: (assertion: string | null) => { access_token: string; expires_in: number },
  store: (authorization: string, response: ServerResponse) => void,
) {
  const home = temporaryDir();
  const tokenFile = join(home, "token");
  const [ca, metadata] = await Promise.all([CertificateFolder.make(), MetadataServer.start()]);
  onTestFinished(() => {
    ca.remove();
    metadata.close();
  });
  const { certFile, keyFile, trustedCaFile } = await issue(ca, "CN=azure");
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
      return json({ ...grant(assertion), token_type: "Bearer" });
    }
    return store(request.headers.authorization!, response.setHeader("content-type", "application/xml"));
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
  const url = `az://bucket?account=account&endpoint=${origin}/account`;
  const list = (changed = {}) => quorate(["snapshot", "list", url], { env: { ...env, ...changed } });
  writeFileSync(tokenFile, "first");
  return { list, tokenFile };
}

const page = (marker = ""): string =>
  `<EnumerationResults ContainerName="bucket"><Blobs /><NextMarker>${marker}</NextMarker></EnumerationResults>`;

test("a pod's token is exchanged, read again after a rejection, and in no error", async () => {
  let valid = "access-second";
  const seen: string[] = [];
  const { list, tokenFile } = await azure(
    (assertion) => ({ access_token: `access-${assertion}`, expires_in: 3_600 }),
    (authorization, response) => {
      seen.push(authorization);
      if (authorization === `Bearer ${valid}`) return response.end(page());
      writeFileSync(tokenFile, "second");
      response.statusCode = 401;
      return response.end(`<Error><Code>InvalidAuthenticationInfo</Code><Message>${authorization}</Message></Error>`);
    },
  );
  const stderr = expect.stringContaining("There are no backups at this URL. Is it the replicas' backup URL?");
  expect(await list()).toMatchObject({ code: 0, stdout: "", stderr });
  expect(seen).toEqual(["Bearer access-first", "Bearer access-second"]);
  valid = "none";
  expect((await list()).stderr).toContain("InvalidAuthenticationInfo: Bearer ***");
});

test("a token that expires soon is renewed by the next request, and not in the background", async () => {
  let tokens = 0;
  const seen: string[] = [];
  const { list } = await azure(
    () => ({ access_token: `access-${++tokens}`, expires_in: tokens === 1 ? 50 : 3_600 }),
    (authorization, response) => response.end(page(seen.push(authorization) < 3 ? `after-${seen.length}` : "")),
  );
  expect(await list()).toMatchObject({ code: 0 });
  expect(seen).toEqual(["Bearer access-1", "Bearer access-2", "Bearer access-2"]);
});

test.each([
  ["AZURE_FEDERATED_TOKEN_FILE", "WorkloadIdentityCredential"],
  ["AZURE_CLIENT_CERTIFICATE_PATH", "EnvironmentCredential"],
])("an error does not quote %s, which may hold the secret itself", async (name, source) => {
  const { list } = await azure(
    () => ({ access_token: "access", expires_in: 3_600 }),
    (_, response) => response.end(page()),
  );
  const { stderr } = await list({
    [name]: "hunter2\nhunter2\n",
    AZURE_TOKEN_CREDENTIALS: source,
    AZURE_CLIENT_SECRET: "",
  });
  expect(stderr).not.toContain("hunter2");
  expect(stderr).toContain(`<the path in ${name}>`);
});
