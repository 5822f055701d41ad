import { createServer as createHttpServer } from "node:http";
import { createSecureServer } from "node:http2";
import { createServer as createHttpsServer } from "node:https";
import { createServer } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { silent } from "../../../src/platform/log.ts";
import type { Headers } from "../../../src/transport/http-exchange.ts";
import { isNotHttp1 } from "../../../src/transport/node/dial.ts";
import { get } from "../../../src/transport/node/http-get.ts";
import { dialHttp2 } from "../../../src/transport/node/http2-client.ts";
import { CertificateFiles, Tls, type TlsFiles } from "../../../src/transport/node/tls.ts";
import { CertificateFolder, secureNetwork } from "../../support/certificates.ts";
import { listen } from "../../support/listen.ts";

/** A server that accepts connections and never sends anything. */
async function mute(): Promise<{ readonly url: string; readonly connections: () => number }> {
  let connections = 0;
  const server = createServer((socket) => {
    connections += 1;
    socket.on("error", () => {});
  });
  return { url: `http://127.0.0.1:${await listen(server)}`, connections: () => connections };
}

test("does not dial if the signal is already aborted", async () => {
  const { url, connections } = await mute();
  const dialled = dialHttp2(url, { timeoutMs: 1_000, signal: AbortSignal.abort() });
  await expect(dialled).rejects.toMatchObject({ code: "CANCELLED" });
  expect(connections()).toBe(0);
});

test("fails with a specific error on abort, and on timeout", async () => {
  const { url } = await mute();
  const giveUp = new AbortController();
  const dialled = dialHttp2(url, { timeoutMs: 60_000, signal: giveUp.signal });
  giveUp.abort();
  await expect(dialled).rejects.toMatchObject({ code: "UNAVAILABLE" });
  await expect(dialHttp2(url, { timeoutMs: 50 })).rejects.toMatchObject({ code: "UNAVAILABLE" });
  await expect(dialHttp2("http://127.0.0.1:1", { timeoutMs: 1_000 })).rejects.toMatchObject({ code: "UNAVAILABLE" });
});

test("fails at once if the server closes the connection silently", async () => {
  const server = createServer((socket) => socket.destroy());
  const url = `http://127.0.0.1:${await listen(server)}`;
  await expect(dialHttp2(url, { timeoutMs: 600_000 })).rejects.toMatchObject({ code: "UNAVAILABLE" });
});

test("times out on a server that sends its response byte by byte", async () => {
  const server = createHttpServer((_, response) => {
    const drip = setInterval(() => response.write("x"), 20);
    response.on("close", () => clearInterval(drip));
  });
  const reading = get(`http://127.0.0.1:${await listen(server)}/`, { timeoutMs: 200 });
  await expect(reading).rejects.toThrow("no response within 200 ms");
});

test.each([
  ["a body without a length stalls", "HTTP/1.1 200 OK\r\n\r\nhalf", "no response within 200 ms"],
  ["the server switches protocols", "HTTP/1.1 101 \r\nconnection: upgrade\r\nupgrade: other\r\n\r\n", /101|200 ms/],
])("a text request rejects if %s", async (_, bytes, reason) => {
  const server = createServer((socket) => socket.on("error", () => {}).once("data", () => socket.write(bytes)));
  await expect(get(`http://127.0.0.1:${await listen(server)}/`, { timeoutMs: 200 })).rejects.toThrow(reason);
});

test("a text request tells a truncated body from a server without HTTP/1.1", async () => {
  const failure = async (bytes: string): Promise<unknown> => {
    const server = createServer((socket) => socket.on("error", () => {}).once("data", () => socket.end(bytes)));
    return get(`http://127.0.0.1:${await listen(server)}/`, { timeoutMs: 20_000 }).then(expect.fail, (error) => error);
  };
  expect(isNotHttp1(await failure("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf"))).toBe(false);
  expect(isNotHttp1(await failure("not HTTP"))).toBe(true);
  expect(isNotHttp1(await failure(""))).toBe(true);
});

test("a text request rejects a large response, a redirect and an abort, and uses our certificates", async () => {
  const certs = await CertificateFolder.make();
  onTestFinished(() => certs.remove());
  const { pem } = new CertificateFiles(certs.member, silent).current;
  const server = createHttpsServer({ ...pem, requestCert: true, rejectUnauthorized: true }, ({ url }, response) => {
    if (url === "/moved") response.writeHead(302, { location: "/" });
    if (url !== "/silent") response.end(url === "/large" ? "x".repeat(100_000) : '{ "as": "text" }');
  });
  const origin = `https://127.0.0.1:${await listen(server)}`;
  const options = { timeoutMs: 20_000, tls: new Tls({ dialling: new CertificateFiles(certs.client, silent) }) };
  expect(await get(`${origin}/`, options)).toBe('{ "as": "text" }');
  await expect(get(`${origin}/`, { timeoutMs: 20_000 })).rejects.toThrow("certificate");
  await expect(get(`${origin}/large`, options)).rejects.toThrow("exceeded");
  await expect(get(`${origin}/moved`, options)).rejects.toThrow("302");
  const abort = new AbortController();
  server.once("request", () => abort.abort());
  await expect(get(`${origin}/silent`, { ...options, signal: abort.signal })).rejects.toThrow("cancelled");
});

test("reports an invalid client certificate, whether a member rejects the call or a server aborts the handshake", async () => {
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
    url: "wss://127.0.0.1:0",
    maxFrameBytes: 1_000,
    allowedOrigins: [],
    onConnection() {},
  });
  onTestFinished(() => member.close());
  const memberUrl = member.url.replace("wss:", "https:");
  (await dial(memberUrl, certs.client)).close();
  // A member responds to the first call with the error, because gRPC clients would not show a close reason.
  const untrusted = await dial(memberUrl, { trustedCaFile });
  const call = untrusted.request("/etcdserverpb.KV/Range", { "content-type": "application/grpc" });
  const fields = new Promise<Headers>((resolve) => {
    call.onEnd = (_, all) => resolve(all);
  });
  call.end();
  expect(await fields).toMatchObject({
    "grpc-status": "16",
    "grpc-message": "quorate: TLS handshake failed: a certificate is required",
  });
  untrusted.close();
});
