/**
 * Hand-written files as Windows saves them: editors add a byte order mark and CRLF line ends, and PowerShell's `>`
 * writes UTF-16.
 */
import { createHmac, generateKeyPairSync, sign } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { readClusterConfig, secretOf } from "../../../src/cli/cluster/config.ts";
import { connect, Node } from "../../../src/index.ts";
import { jwtReader } from "../../../src/platform/node/jwt.ts";
import { CertificateFolder } from "../../support/certificates.ts";
import { quorate } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";

const SECRET = "0123456789abcdef0123456789abcdef";
const dir = temporaryDir(afterAll);
const [certificates, others] = [new CertificateFolder(), new CertificateFolder()];

beforeAll(() => Promise.all([certificates, others].map((folder) => folder.renew(1, ["localhost"]))));
afterAll(() => [certificates, others].forEach((folder) => void folder.remove()));

describe.each([
  ["an editor", "utf8"],
  ["PowerShell", "utf16le"],
] as const)("saved by %s", (_, encoding) => {
  const as = (text: string): Buffer => Buffer.from(`\ufeff${text.replaceAll("\n", "\r\n")}`, encoding);
  const save = (name: string, text: string): string => {
    const file = join(dir, name);
    writeFileSync(file, as(text));
    return file;
  };

  test("the configuration of a cluster, and its secret", () => {
    const members = [{ name: "n1", clientUrl: "ws://127.0.0.1:7400", peerUrl: "ws://127.0.0.1:7401" }];
    expect(readClusterConfig(save("cluster.json", `${JSON.stringify({ members }, null, 2)}\n`))).toEqual({ members });
    expect(secretOf(save("secret", `${SECRET}\n`))).toBe(SECRET);
  });

  test("certificates, keys, and a CA bundle concatenated from two files", async () => {
    const saved = (path: string): string => save(path.replaceAll("/", "-"), read(path));
    const read = (path: string): string => readFileSync(join(certificates.dir, path), "utf8");
    const trustedCaFile = join(dir, "authorities");
    // The first file has no line break at its end.
    const foreign = readFileSync(join(others.dir, "ca.crt"), "utf8").trimEnd();
    writeFileSync(
      trustedCaFile,
      Buffer.concat([as(foreign), as(read("ca.crt")).subarray(encoding === "utf8" ? 0 : 2)]),
    );
    const files = (whose: string) => ({
      certFile: saved(`${whose}.crt`),
      keyFile: saved(`${whose}.key`),
      trustedCaFile,
    });
    const tls = files("localhost/member");
    await using node = await Node.open({ listenClientUrl: "https://localhost:0", tls });
    await using client = await connect({ endpoints: node.clientUrl!, tls: files("client/client") });
    await client.put("a", "1");
  });

  test("a secret and a public key for externally issued tokens", () => {
    const { publicKey, privateKey } = generateKeyPairSync("ed25519");
    const pem = publicKey.export({ type: "spki", format: "pem" }).toString();
    for (const [alg, key, signer] of [
      ["HS256", `${SECRET}\n`, (content: Buffer) => createHmac("sha256", SECRET).update(content).digest()],
      ["EdDSA", pem, (content: Buffer) => sign(null, content, privateKey)],
    ] as const) {
      const content = [{ alg }, { username: "ann" }].map((part) =>
        Buffer.from(JSON.stringify(part)).toString("base64url"),
      );
      const signature = signer(Buffer.from(content.join("."))).toString("base64url");
      expect(jwtReader(save("key", key))([...content, signature].join("."))).toEqual({ username: "ann" });
    }
  });

  test("a transaction, and the password of a user", async () => {
    await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
    const endpoints = node.clientUrl!;
    const add = ["user", "add", "root", "--interactive=false", "--endpoints", endpoints];
    expect(await quorate(add, { stdin: as("pass word\n") })).toMatchObject({ code: 0 });
    const local = node.client();
    expect(await quorate(["txn", "--endpoints", endpoints], { stdin: as("\nput a 1\n\n\n") })).toMatchObject({
      code: 0,
    });
    expect(await local.getText("a")).toBe("1");
    await local.request({ kind: "roleAdd", name: "root" });
    await local.request({ kind: "userGrantRole", name: "root", role: "root" });
    await local.request({ kind: "authEnable" });
    await using client = await connect({ endpoints, username: "root", password: "pass word" });
    await client.put("a", "1");
  });
});
