/** The guard that reads a TLS handshake before OpenSSL does. The rejected certificates are harmless. */
import { createCipheriv } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { Socket } from "node:net";
import { connect, createServer, type SecureContextOptions } from "node:tls";
import fc from "fast-check";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { silent } from "../../../src/platform/log.ts";
import { CertificateGuard } from "../../../src/transport/node/certificate-guard.ts";
import { CiphertextStream } from "../../../src/transport/node/ciphertext.ts";
import { CertificateFiles, Tls } from "../../../src/transport/node/tls.ts";
import { CertificateFolder, extraCertificate, secureNetwork } from "../../support/certificates.ts";
import { listen } from "../../support/listen.ts";

const hex = (text: string) => Uint8Array.from(Buffer.from(text.replaceAll(" ", ""), "hex"));
const withPoints = (value: string) => extraCertificate({ "2.5.29.31": hex(value) });
/** One permitted DNS name, in an extension of this many bytes. */
function withConstraints(bytes: number): Promise<string> {
  const headers = [0x30, 0xa0, 0x30, 0x82].map((tag, i) => [tag, 0x82, (bytes - 4 * i - 4) >> 8, bytes - 4 * i - 4]);
  const value = new Uint8Array(bytes).fill(97);
  value.set(headers.flat());
  return extraCertificate({ "2.5.29.30": value });
}

let certs: CertificateFolder;
/** What is appended to a member's certificate, and why that chain is rejected. */
let cases: (readonly [extra: string, reason?: string])[];
beforeAll(async () => {
  certs = await CertificateFolder.make();
  const [plain, half] = [await extraCertificate(), await withConstraints(1_024)];
  cases = [
    [plain.repeat(9)],
    [plain.repeat(10), "the chain has more than 10 certificates"],
    [await extraCertificate({}, "explicit"), "a certificate does not use a named curve"],
    [half + half],
    [half + (await withConstraints(1_025)), "the chain has more than 2048 bytes of name constraints"],
    // The URI "a:b", and the common name "a".
    [await withPoints("300b 3009 a007 a005 8603613a62")],
    [
      await withPoints("3010 300e a00c a10a 3008 0603550403 0c0161"),
      "a CRL distribution point does not have a full name",
    ],
    [await withPoints("3080 3009 a007 a005 8603613a62 0000"), "a certificate is not encoded in DER"],
  ];
});
afterAll(() => certs.remove());

describe.each<[string, SecureContextOptions]>([
  ["TLS 1.2", { maxVersion: "TLSv1.2" }],
  ["AES-128", { ciphers: "TLS_AES_128_GCM_SHA256" }],
  ["AES-256", { ciphers: "TLS_AES_256_GCM_SHA384" }],
  ["ChaCha20", { ciphers: "TLS_CHACHA20_POLY1305_SHA256" }],
])("a chain above a limit is rejected (%s)", (_, options) => {
  const withExtra = (extra: string): SecureContextOptions => {
    const { pem } = new CertificateFiles(certs.member, silent).current;
    return { ...pem, ...options, cert: pem.cert + extra };
  };

  test("as a caller", async () => {
    const reasons: unknown[] = [];
    const network = secureNetwork(certs.member, { ...silent, warn: (fields) => void reasons.push(fields) });
    const rules = { url: "wss://127.0.0.1:0", maxFrameBytes: 1_024, allowedOrigins: [], onConnection() {} };
    const listener = await network.listen(rules);
    onTestFinished(() => listener.close());
    const isServed = async (extra: string): Promise<boolean> => {
      const socket = connect({ host: "127.0.0.1", port: Number(new URL(listener.url).port), ...withExtra(extra) });
      socket.on("error", () => {}).resume();
      socket.write("GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
      await new Promise((resolve) => socket.once("close", resolve));
      return socket.bytesRead > 0;
    };
    for (const [extra, reason] of cases) {
      expect(await isServed(extra), reason).toBe(reason === undefined);
      expect(reasons.splice(0)).toMatchObject(
        reason === undefined ? [] : [{ code: "TLS_FAILED", reason, by: "this side" }],
      );
    }
  });

  test("as a dialled address", async () => {
    const dial = async (extra: string): Promise<unknown> => {
      const server = createServer(withExtra(extra), (socket) => socket.on("error", () => {}).end("hello"));
      const port = await listen(server);
      const tls = new Tls({ dialling: new CertificateFiles(certs.member, silent) });
      const socket = tls.connectUntrusted({ host: "127.0.0.1", port });
      onTestFinished(() => void socket.destroy());
      return await once(socket, "data").then(String, ({ message }) => message);
    };
    for (const [extra, reason = "hello"] of cases) expect(await dial(extra)).toBe(reason);
  });
});

test("TLS never gets a whole rejected certificate, however records and chunks split it", () => {
  const sizes = fc.array(fc.integer({ min: 1, max: 40 }), { minLength: 1 });
  const split = (bytes: Buffer, lengths: readonly number[]): Buffer[] => {
    const parts: Buffer[] = [];
    for (let at = 0; at < bytes.length; at += parts.at(-1)!.length)
      parts.push(bytes.subarray(at, at + lengths[parts.length % lengths.length]!));
    return parts;
  };
  const withLength = (bytes: Buffer): Buffer => Buffer.concat([Buffer.of(0, bytes.length >> 8, bytes.length), bytes]);
  fc.assert(
    fc.property(fc.constantFrom(...cases), sizes, sizes, ([extra, reason], recordSizes, chunkSizes) => {
      const pems = (readFileSync(certs.member.certFile, "utf8") + extra).match(/-----BEGIN[^-]+-----[^-]+/g)!;
      const list = pems.map((pem) => withLength(Buffer.from(pem.replace(/-----.*-----/, ""), "base64")));
      const message = Buffer.concat([Buffer.of(11), withLength(withLength(Buffer.concat(list)))]);
      const records = split(message, recordSizes).flatMap((part) => [Buffer.of(22, 3, 3, 0, part.length), part]);
      const sent = Buffer.concat(records);
      const stream = new CiphertextStream(new Socket());
      new CertificateGuard(stream, "CLIENT", () => stream.plain.destroy());
      const passed: Buffer[] = [];
      stream.on("data", (chunk) => passed.push(chunk));
      for (const chunk of split(sent, chunkSizes)) stream.emit("data", chunk);
      expect(Buffer.concat(passed).equals(sent)).toBe(reason === undefined);
    }),
  );
});

test.each<[string, number[], boolean]>([
  ["a part of a message", [20, 22], true],
  ["padding", [20, 22, 0, 0], true],
  ["an alert", [2, 40, 21], true],
  ["nothing", [], false],
  ["only padding", [0, 0], false],
  ["application data", [1, 23], false],
])("an encrypted record of a handshake with %s", (_, plaintext, isPassed) => {
  const stream = new CiphertextStream(new Socket());
  const guard = new CertificateGuard(stream, "CLIENT", () => stream.plain.destroy());
  // The secret, key and IV of the client's handshake in RFC 8448, section 3.
  const secret = "b3eddb126e067f35a780b3abf45e2d8f3b1a950738f52e9600746a0e27a55a21";
  const [key, iv] = [hex("dbfaa693d1762c5b666af5d950258d01"), hex("5bd3c71b836e0b76bb73265f")];
  guard.onKeylog(Buffer.from(`CLIENT_HANDSHAKE_TRAFFIC_SECRET 00 ${secret}\n`), "TLS_AES_128_GCM_SHA256");
  const header = Buffer.of(23, 3, 3, 0, plaintext.length + 16);
  const cipher = createCipheriv("aes-128-gcm", key, iv).setAAD(header);
  stream.emit(
    "data",
    Buffer.concat([header, cipher.update(Buffer.from(plaintext)), cipher.final(), cipher.getAuthTag()]),
  );
  expect(!stream.plain.destroyed).toBe(isPassed);
});
