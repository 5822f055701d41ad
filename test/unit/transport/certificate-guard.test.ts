/** The guard that reads a TLS handshake before OpenSSL does. The rejected certificate has a harmless key: P-256. */
import "reflect-metadata";
import { generateKeyPairSync, webcrypto } from "node:crypto";
import { once } from "node:events";
import { Socket } from "node:net";
import { connect, createServer, type SecureContextOptions } from "node:tls";
import { X509CertificateGenerator } from "@peculiar/x509";
import fc from "fast-check";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { silent } from "../../../src/platform/log.ts";
import { CertificateGuard } from "../../../src/transport/node/certificate-guard.ts";
import { CiphertextStream } from "../../../src/transport/node/ciphertext.ts";
import { CertificateFiles, Tls } from "../../../src/transport/node/tls.ts";
import { CertificateFolder, secureNetwork } from "../../support/certificates.ts";
import { listen } from "../../support/listen.ts";

const REASON = "a certificate does not use a named curve";

let certs: CertificateFolder;
const extra = { named: "", explicit: "" };
beforeAll(async () => {
  certs = await CertificateFolder.make();
  const signingAlgorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
  const { privateKey: signingKey } = await webcrypto.subtle.generateKey(signingAlgorithm, false, ["sign"]);
  for (const paramEncoding of ["named", "explicit"] as const) {
    const pair = generateKeyPairSync("ec", { namedCurve: "P-256", paramEncoding });
    const publicKey = pair.publicKey.export({ type: "spki", format: "der" });
    const made = await X509CertificateGenerator.create({
      subject: "CN=extra",
      publicKey,
      signingKey,
      signingAlgorithm,
    });
    extra[paramEncoding] = made.toString("pem");
  }
});
afterAll(() => certs.remove());

describe.each<[string, SecureContextOptions]>([
  ["TLS 1.2", { maxVersion: "TLSv1.2" }],
  ["AES-128", { ciphers: "TLS_AES_128_GCM_SHA256" }],
  ["AES-256", { ciphers: "TLS_AES_256_GCM_SHA384" }],
  ["ChaCha20", { ciphers: "TLS_CHACHA20_POLY1305_SHA256" }],
])("a chain may use only named curves (%s)", (_, options) => {
  /** A member's chain, with one more certificate that the verification does not need. */
  const withExtra = (kind: keyof typeof extra): SecureContextOptions => {
    const { pem } = new CertificateFiles(certs.member, silent).current;
    return { ...pem, ...options, cert: `${pem.cert}\n${extra[kind]}` };
  };

  test("as a caller", async () => {
    const reasons: unknown[] = [];
    const network = secureNetwork(certs.member, { ...silent, warn: (fields) => void reasons.push(fields) });
    const rules = { url: "wss://127.0.0.1:0", maxFrameBytes: 1_024, allowedOrigins: [], onConnection() {} };
    const listener = await network.listen(rules);
    onTestFinished(() => listener.close());
    const isServed = async (kind: keyof typeof extra): Promise<boolean> => {
      const socket = connect({ host: "127.0.0.1", port: Number(new URL(listener.url).port), ...withExtra(kind) });
      socket.on("error", () => {}).resume();
      socket.write("GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
      await new Promise((resolve) => socket.once("close", resolve));
      return socket.bytesRead > 0;
    };
    expect([await isServed("named"), await isServed("explicit")]).toEqual([true, false]);
    expect(reasons).toMatchObject([{ code: "TLS_FAILED", reason: REASON }]);
  });

  test("as a dialled address", async () => {
    const dial = async (kind: keyof typeof extra): Promise<unknown> => {
      const server = createServer(withExtra(kind), (socket) => socket.on("error", () => {}).end("hello"));
      const port = await listen(server);
      const tls = new Tls({ dialling: new CertificateFiles(certs.member, silent) });
      const socket = tls.connectUntrusted({ host: "127.0.0.1", port });
      onTestFinished(() => void socket.destroy());
      return await once(socket, "data").then(String, ({ message }) => message);
    };
    expect([await dial("named"), await dial("explicit")]).toEqual(["hello", REASON]);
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
  fc.assert(
    fc.property(fc.constantFrom("named", "explicit"), sizes, sizes, (kind, recordSizes, chunkSizes) => {
      const der = Buffer.from(extra[kind].replace(/-----.*-----/g, ""), "base64");
      const records = split(der, recordSizes).flatMap((part) => [Buffer.of(22, 3, 3, 0, part.length), part]);
      const sent = Buffer.concat(records);
      const stream = new CiphertextStream(new Socket());
      new CertificateGuard(stream, "CLIENT", () => stream.plain.destroy());
      const passed: Buffer[] = [];
      stream.on("data", (chunk) => passed.push(chunk));
      for (const chunk of split(sent, chunkSizes)) stream.emit("data", chunk);
      expect(Buffer.concat(passed).equals(sent)).toBe(kind === "named");
    }),
  );
});
