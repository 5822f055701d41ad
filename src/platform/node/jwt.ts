/**
 * Reads the key file for JSON Web Tokens (RFC 7519). fast-jwt verifies the tokens. It is synchronous, so its work counts
 * towards the limits of unauthenticated callers, and cannot fill the thread pool that writes the WAL.
 */
import { isAscii, isUtf8 } from "node:buffer";
import { createPublicKey, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { type Algorithm, createVerifier } from "fast-jwt";
import { badConfig, messageOf } from "../../base/errors.ts";
import type { World } from "../world.ts";
import { textOf } from "./files.ts";

export interface ExpectedClaims {
  /** If set, `aud` must be this text, or a list that contains it. */
  readonly audience?: string | undefined;
  /** If set, `iss` must be this text. */
  readonly issuer?: string | undefined;
}

interface Key {
  readonly key: string | Buffer;
  /** Default: the algorithms for this type of public key. */
  readonly algorithms?: Algorithm[];
}

const PEM = /-----BEGIN ([^-]+)-----[^-]+-----END \1-----/g;
/** The length of the shortest hash, as RFC 7518 asks. A shorter secret can be guessed from one token. */
const SECRET_BYTES_MIN = 32;

/**
 * `file` has public keys or certificates as PEM, or a shared secret. The kind of a key decides which algorithms fit. If
 * the token could decide, an attacker could sign with a public key as the secret. Throws `BAD_CONFIG`.
 */
export function jwtReader(file: string, { audience, issuer }: ExpectedClaims = {}): NonNullable<World["readJwt"]> {
  const checks = {
    ...(audience !== undefined && { allowedAud: [audience] }),
    ...(issuer !== undefined && { allowedIss: [issuer] }),
    // fast-jwt checks a claim only if the token has it.
    requiredClaims: [...(audience === undefined ? [] : ["aud"]), ...(issuer === undefined ? [] : ["iss"])],
    // The caller caches the claims, and compares the times with the member's clock.
    ignoreExpiration: true,
    ignoreNotBefore: true,
  };
  let verifiers: readonly ((token: string) => Record<string, unknown>)[];
  try {
    const content = readFileSync(file);
    const text = textOf(content);
    // A secret may also be random bytes, which count as they are.
    const isText = isUtf8(content) || isAscii(Buffer.from(text));
    const keys = text.match(PEM)?.map(publicKey) ?? [secretKey(isText ? Buffer.from(text.trimEnd()) : content)];
    verifiers = keys.map((key) => createVerifier({ ...key, ...checks }));
  } catch (cause) {
    throw badConfig(`${file} has no key for JSON Web Tokens: ${messageOf(cause)}`, cause);
  }
  return (token) => {
    for (const verify of verifiers) {
      try {
        return verify(token);
      } catch {
        // The next key may fit.
      }
    }
    return undefined;
  };
}

/**
 * Matches public keys as PEM, JSON or SSH text. Some editors put a mark before the text, or a zero after each letter.
 */
const PUBLIC = /-----BEGIN|^\W*(\{\s*"|(ssh|ecdsa)-)/;
const DER: readonly ((key: Buffer) => unknown)[] = [
  (key) => createPublicKey({ key, format: "der", type: "spki" }),
  (key) => createPublicKey({ key, format: "der", type: "pkcs1" }),
  (key) => new X509Certificate(key),
];

/** If a public key counted as a secret, everybody who knows it could sign tokens. */
function isPublic(file: Buffer): boolean {
  const fits = (read: (key: Buffer) => unknown): boolean => {
    try {
      return read(file) !== undefined;
    } catch {
      return false;
    }
  };
  return PUBLIC.test(file.toString("latin1").replaceAll("\0", "")) || DER.some(fits);
}

function secretKey(file: Buffer): Key {
  if (isPublic(file)) throw new RangeError("public keys and certificates must be complete, and in PEM format");
  // Editors end a file with a line break, on Windows of two bytes.
  const end = file.at(-1) !== 0x0a ? 0 : file.at(-2) === 0x0d ? 2 : 1;
  const secret = file.subarray(0, file.length - end);
  if (secret.length < SECRET_BYTES_MIN) throw new RangeError(`a secret needs ${SECRET_BYTES_MIN} bytes or more`);
  return { key: secret, algorithms: ["HS256", "HS384", "HS512"] };
}

function publicKey(pem: string): Key {
  if (pem.includes("PRIVATE KEY")) throw new RangeError("it is a private key, and a member needs only the public one");
  const parsed = createPublicKey(pem);
  const type = parsed.asymmetricKeyType;
  if (type !== "rsa" && type !== "ec" && type !== "ed25519")
    throw new RangeError(`keys of type ${type} are not supported`);
  const key = parsed.export({ type: "spki", format: "pem" });
  // "Ed25519" is the newer name (RFC 9864). fast-jwt verifies it if it is allowed, but its types do not list it.
  return type === "ed25519" ? { key, algorithms: ["EdDSA", "Ed25519" as Algorithm] } : { key };
}
