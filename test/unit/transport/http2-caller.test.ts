import { createServer as createHttpServer } from "node:http";
import { createSecureServer } from "node:http2";
import { createServer } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { silent } from "../../../src/platform/log.ts";
import type { Headers } from "../../../src/transport/http-exchange.ts";
import { get } from "../../../src/transport/node/http-get.ts";
import { dialHttp2 } from "../../../src/transport/node/http2-client.ts";
import { CertificateFiles, Tls, type TlsFiles } from "../../../src/transport/node/tls.ts";
import { CertificateFolder, secureNetwork } from "../../support/certificates.ts";
import { listen } from "../../support/listen.ts";

/** Takes connections, and says nothing on them. */
async function mute(): Promise<{ readonly url: string; readonly connections: () => number }> {
  let connections = 0;
  const server = createServer((socket) => {
    connections += 1;
    socket.on("error", () => {});
  });
  return { url: `http://127.0.0.1:${await listen(server)}`, connections: () => connections };
}

test("who has given up before dials nobody", async () => {
  const { url, connections } = await mute();
  const dialled = dialHttp2(url, { timeoutMs: 1_000, signal: AbortSignal.abort() });
  await expect(dialled).rejects.toMatchObject({ code: "CANCELLED" });
  expect(connections()).toBe(0);
});

test("who gives up, and who is not answered, gets a named error", async () => {
  const { url } = await mute();
  const giveUp = new AbortController();
  const dialled = dialHttp2(url, { timeoutMs: 60_000, signal: giveUp.signal });
  giveUp.abort();
  await expect(dialled).rejects.toMatchObject({ code: "UNAVAILABLE" });
  await expect(dialHttp2(url, { timeoutMs: 50 })).rejects.toMatchObject({ code: "UNAVAILABLE" });
  await expect(dialHttp2("http://127.0.0.1:1", { timeoutMs: 1_000 })).rejects.toMatchObject({ code: "UNAVAILABLE" });
});

test("a program that ends the connection without a word is not waited for", async () => {
  const server = createServer((socket) => socket.destroy());
  const url = `http://127.0.0.1:${await listen(server)}`;
  await expect(dialHttp2(url, { timeoutMs: 600_000 })).rejects.toMatchObject({ code: "UNAVAILABLE" });
});

test("a server that sends its answer byte by byte is given up in time", async () => {
  const server = createHttpServer((_, response) => {
    const drip = setInterval(() => response.write("x"), 20);
    response.on("close", () => clearInterval(drip));
  });
  const reading = get(`http://127.0.0.1:${await listen(server)}/`, { timeoutMs: 200 });
  await expect(reading).rejects.toThrow("no response within 200 ms");
});

test("who has no good certificate is told so, by a member and by a server that ends the handshake for it", async () => {
  const certs = await CertificateFolder.make();
  onTestFinished(() => certs.remove());
  const dial = (url: string, files: TlsFiles) =>
    dialHttp2(url, { timeoutMs: 20_000, tls: new Tls({ dialling: new CertificateFiles(files, silent) }) });
  const { trustedCaFile } = certs.client;

  const { pem } = new CertificateFiles(certs.member, silent).current;
  const server = createSecureServer({ ...pem, requestCert: true, rejectUnauthorized: true });
  server.on("sessionError", () => {});
  const url = `https://127.0.0.1:${await listen(server)}`;
  (await dial(url, certs.client)).close();
  await expect(dial(url, { trustedCaFile })).rejects.toMatchObject({
    code: "TLS_FAILED",
    message: `quorate: TLS handshake failed with ${url}: the server requires a trusted client certificate`,
  });

  const member = await secureNetwork(certs.member).listen({
    ...{ url: "wss://127.0.0.1:0", maxFrameBytes: 1_000, allowedOrigins: [], onConnection() {} },
  });
  onTestFinished(() => member.close());
  const memberUrl = member.url.replace("wss:", "https:");
  (await dial(memberUrl, certs.client)).close();
  // A member answers the first call, because clients of gRPC would not show why the connection ends.
  const stranger = await dial(memberUrl, { trustedCaFile });
  const call = stranger.request("/etcdserverpb.KV/Range", { "content-type": "application/grpc" });
  const fields = new Promise<Headers>((resolve) => {
    call.onEnd = (_, all) => resolve(all);
  });
  call.end();
  expect(await fields).toMatchObject({
    "grpc-status": "16",
    "grpc-message": "quorate: TLS handshake failed: a certificate is required",
  });
  stranger.close();
});
