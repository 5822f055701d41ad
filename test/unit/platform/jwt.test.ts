/** JSON Web Tokens: the examples of RFC 7515, each algorithm, and tokens that must be rejected. */
import { createHmac, createPublicKey, generateKeyPairSync, type KeyObject, sign } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { type ExpectedClaims, jwtReader } from "../../../src/platform/node/jwt.ts";
import { temporaryDir } from "../../support/directory.ts";
import { SECRET, signed as signedClaims } from "../../support/jwt.ts";

const dir = temporaryDir(afterAll);

function readerOf(content: string | Buffer, expected?: ExpectedClaims): ReturnType<typeof jwtReader> {
  const file = join(dir, "key");
  writeFileSync(file, content);
  return jwtReader(file, expected);
}

const pemOf = (key: KeyObject): string => key.export({ type: "spki", format: "pem" }).toString();
const encoded = (value: object): string => Buffer.from(JSON.stringify(value)).toString("base64url");
const CLAIMS = { username: "ann", exp: 1 };

/** Signs like an application that has the private key. */
function signed(header: object, by: (content: Buffer) => Buffer): string {
  const content = `${encoded(header)}.${encoded(CLAIMS)}`;
  return `${content}.${by(Buffer.from(content)).toString("base64url")}`;
}

const rsa = generateKeyPairSync("rsa", { modulusLength: 2_048 });
const ec = generateKeyPairSync("ec", { namedCurve: "P-256" });
const p521 = generateKeyPairSync("ec", { namedCurve: "P-521" });
const ed = generateKeyPairSync("ed25519");

const PAYLOAD = "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
const EXAMPLES: readonly [name: string, key: string | Buffer, head: string, signature: string][] = [
  [
    "HS256",
    Buffer.from("AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow", "base64url"),
    "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9",
    "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk",
  ],
  [
    "ES256",
    pemOf(
      createPublicKey({
        format: "jwk",
        key: {
          kty: "EC",
          crv: "P-256",
          x: "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
          y: "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0",
        },
      }),
    ),
    "eyJhbGciOiJFUzI1NiJ9",
    "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q",
  ],
];

test.each(EXAMPLES)("verifies the RFC's example for %s", (_, key, head, signature) => {
  const read = readerOf(key);
  expect(read(`${head}.${PAYLOAD}.${signature}`)).toMatchObject({ iss: "joe", exp: 1_300_819_380 });
  expect(read(`${head}.${PAYLOAD.replace("eyJpc3", "eyJpc2")}.${signature}`)).toBeUndefined();
});

test.each([
  ["RS512", rsa, (content: Buffer) => sign("sha512", content, rsa.privateKey)],
  ["PS256", rsa, (content: Buffer) => sign("sha256", content, { key: rsa.privateKey, padding: 6, saltLength: -1 })],
  ["EdDSA", ed, (content: Buffer) => sign(null, content, ed.privateKey)],
  ["Ed25519", ed, (content: Buffer) => sign(null, content, ed.privateKey)],
  ["ES512", p521, (content: Buffer) => sign("sha512", content, { key: p521.privateKey, dsaEncoding: "ieee-p1363" })],
] as const)("verifies %s, even if another key precedes its key in the file", (alg, keys, by) => {
  const read = readerOf(pemOf(ec.publicKey) + pemOf(keys.publicKey));
  expect(read(signed({ alg }, by))).toEqual(CLAIMS);
});

test.each(["EdDSA", "Ed25519"])("%s is rejected with the signature of another key, or with none", (alg) => {
  const read = readerOf(pemOf(ed.publicKey));
  const other = generateKeyPairSync("ed25519").privateKey;
  expect(read(signed({ alg }, (content) => sign(null, content, other)))).toBeUndefined();
  expect(read(signed({ alg }, () => Buffer.alloc(0)))).toBeUndefined();
});

test.each([
  [{}, { aud: "shop", iss: "other" }, true],
  [{ audience: "quorate" }, { aud: "quorate" }, true],
  [{ audience: "quorate" }, { aud: ["shop", "quorate"] }, true],
  [{ audience: "quorate" }, { aud: "quorate-test" }, false],
  [{ audience: "quorate" }, { aud: [] }, false],
  [{ audience: "quorate" }, { aud: null }, false],
  [{ audience: "quorate" }, {}, false],
  [{ issuer: "login" }, { iss: "login" }, true],
  [{ issuer: "login" }, { iss: "other" }, false],
  [{ issuer: "login" }, { iss: ["login"] }, false],
  [{ issuer: "login" }, {}, false],
  [{ audience: "quorate", issuer: "login" }, { aud: "quorate", iss: "login" }, true],
  [{ audience: "quorate", issuer: "login" }, { aud: "quorate" }, false],
])("expecting %j, a token with %j is accepted: %s", (expected, claims, isAccepted) => {
  expect(readerOf(SECRET, expected)(signedClaims(claims))).toEqual(isAccepted ? claims : undefined);
});

test.each(["\n", "\r\n", "", "\n\n", " \n"])("a secret excludes the white space at its end (%j)", (end) => {
  const secret = "a secret of at least thirty-two bytes";
  const by = (content: Buffer): Buffer => createHmac("sha256", secret).update(content).digest();
  expect(readerOf(secret + end)(signed({ alg: "HS256" }, by))).toEqual(CLAIMS);
});

test("rejects a token that the key did not sign with its own algorithm", () => {
  const pem = pemOf(rsa.publicKey);
  const read = readerOf(pem);
  const byRsa = (content: Buffer): Buffer => sign("sha256", content, rsa.privateKey);
  const good = signed({ alg: "RS256" }, byRsa);
  expect(read(good)).toEqual(CLAIMS);
  const bad = {
    "no signature": signed({ alg: "none" }, () => Buffer.alloc(0)),
    "the public key as a secret": signed({ alg: "HS256" }, (content) =>
      createHmac("sha256", pem).update(content).digest(),
    ),
    "another algorithm than it says": signed({ alg: "RS512" }, byRsa),
    "another key": signed({ alg: "ES256" }, (content) => sign("sha256", content, ec.privateKey)),
    "an extension that must be known": signed({ alg: "RS256", crit: ["b64"] }, byRsa),
    "one part more": `${good}.`,
    "one part less": good.slice(0, good.lastIndexOf(".")),
    "no token": "x",
    nothing: "",
    "no object": `${Buffer.from("null").toString("base64url")}.e30.`,
  };
  for (const [what, token] of Object.entries(bad)) expect(read(token), what).toBeUndefined();
});

test.each([
  ["a private key", ed.privateKey.export({ type: "pkcs8", format: "pem" }).toString(), /only the public one/],
  ["a short secret", "secret\n", /32 bytes/],
  ["a blank secret", " ".repeat(64), /32 bytes/],
  ["a key of another kind", pemOf(generateKeyPairSync("x25519").publicKey), /x25519/],
  ["a broken key", "-----BEGIN PUBLIC KEY-----\nAA==\n-----END PUBLIC KEY-----", /no key for JSON Web Tokens/],
  // If a public key counted as an HMAC secret, anyone who knows it could sign tokens.
  ["half a key", pemOf(rsa.publicKey).slice(0, 300), /PEM/],
  ["an issuer's JSON Web Key Set", JSON.stringify({ keys: [rsa.publicKey.export({ format: "jwk" })] }, null, 2), /PEM/],
  ["a key that is written as UTF-16 without a mark", Buffer.from(pemOf(rsa.publicKey), "utf16le"), /PEM/],
  ["a public key as DER", rsa.publicKey.export({ type: "spki", format: "der" }), /PEM/],
  ["a public key as PKCS #1", rsa.publicKey.export({ type: "pkcs1", format: "der" }), /PEM/],
  ["a public key of SSH", `ssh-ed25519 ${"A".repeat(68)} ann@example`, /PEM/],
])("%s is rejected at startup", (_, content, message) => {
  expect(() => readerOf(content)).toThrow(
    expect.objectContaining({ code: "BAD_CONFIG", message: expect.stringMatching(message) }),
  );
});
