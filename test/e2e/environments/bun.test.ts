/**
 * Members on Bun, whose HTTP server does not expose the first bytes of a connection.
 *
 * @module-tag nightly
 */
import { readFileSync } from "node:fs";
import { connect as connectHttp2 } from "node:http2";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { connect } from "../../../src/index.ts";
import { findBun, serveOnBun } from "../../support/bun.ts";
import { CertificateFolder } from "../../support/certificates.ts";
import { temporaryDir } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";

/** Sends a request over HTTP/2, as etcd clients do, and returns the response body. */
async function http2Get(url: string, files: CertificateFolder["client"] | undefined): Promise<string> {
  const [cert, key, ca] = [files?.certFile, files?.keyFile, files?.trustedCaFile].map(
    (file) => file && readFileSync(file),
  );
  const session = connectHttp2(url, { cert, key, ca });
  onTestFinished(() => session.destroy());
  let body = "";
  for await (const data of session.request({ ":path": "/health" }).setEncoding("utf8")) body += data;
  return body;
}

it("with certificates, members on Bun speak TLS only, with clients and with each other", async ({ skip }) => {
  const bun = await findBun();
  if (bun === undefined) return skip("needs Bun from npm's registry");
  const certificates = await CertificateFolder.make();
  onTestFinished(() => certificates.remove());
  const { certFile, keyFile, trustedCaFile } = certificates.member;
  const dir = temporaryDir();
  const port = await freeBlock(4);
  const names = ["a", "b"];
  const cluster = names.map((name, i) => `${name}=https://127.0.0.1:${port + i}`).join();
  const places = names.map((_, i) => `127.0.0.1:${port + 2 + i}`);
  await Promise.all(
    names.map((name, i) =>
      serveOnBun(bun, [
        ...["--name", name, "--dir", join(dir, name), "--initial-cluster", cluster],
        ...["--listen-client-urls", `https://${places[i]}`],
        ...["--cert-file", certFile, "--key-file", keyFile, "--trusted-ca-file", trustedCaFile],
      ]),
    ),
  );
  const put = { method: "POST", body: JSON.stringify({ key: "YQ==", value: "MQ==" }) };
  for (const place of [...places, `127.0.0.1:${port}`]) {
    const answer = await fetch(`http://${place}/v3/kv/put`, put);
    expect([answer.status, await answer.text()]).toEqual([400, "this port requires TLS\n"]);
  }
  const endpoints = [`wss://${places[0]}`];
  await using stranger = await connect({ endpoints, tls: { trustedCaFile } });
  await expect(stranger.get("a")).rejects.toMatchObject({ code: "TLS_FAILED" });
  // Both members are needed for a write.
  await using client = await connect({ endpoints, tls: certificates.client });
  await client.put("a", "1");
  expect(await http2Get(`https://${places[1]}`, certificates.client)).toBe('{"health":"true","reason":""}');
});

it("without certificates, a member on Bun serves etcd clients over HTTP/2", async ({ skip }) => {
  const bun = await findBun();
  if (bun === undefined) return skip("needs Bun from npm's registry");
  const port = await freeBlock(1);
  await serveOnBun(bun, ["--dir", join(temporaryDir(), "a"), "--listen-client-urls", `http://127.0.0.1:${port}`]);
  expect(await http2Get(`http://127.0.0.1:${port}`, undefined)).toBe('{"health":"true","reason":""}');
});
