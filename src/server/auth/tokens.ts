/**
 * Auth tokens. They are signed, not stored, so every member can verify a token, even after a restart or when it has
 * just joined.
 *
 * A token contains the user number and the password number. It becomes invalid when it expires, when the user is
 * deleted, when the password is changed, when authentication is enabled again, or when `Signer.secret` changes.
 */
import { encodeUtf8, toHex } from "../../base/bytes.ts";
import type { ClusterId } from "../../base/ids.ts";

/** HMAC-SHA-256. */
type Hmac = (key: Uint8Array, data: Uint8Array) => Uint8Array;

export interface TokenClaims {
  /** User numbers and password numbers are never reused. */
  readonly number: number;
  readonly passwordNumber: number;
  /** Unix time in milliseconds. */
  readonly expiresAt: number;
}

export function signToken({ number, passwordNumber, expiresAt }: TokenClaims, by: Signer): string {
  const content = `${number}.${passwordNumber}.${expiresAt}`;
  return `${content}.${signatureOf(content, by)}`;
}

const TOKEN = /^((\d{1,16})\.(\d{1,16})\.(\d{1,16}))\.([0-9a-f]{64})$/;

/** Whether `signToken` may have made the token. A JSON Web Token has another form. */
export const isWellFormed = (token: string): boolean => TOKEN.test(token);

/** Undefined if the token is malformed, or was signed with another key or for another cluster. */
export function readToken(token: string, by: Signer): TokenClaims | undefined {
  const [, content = "", number, passwordNumber, expiresAt, signature = ""] = TOKEN.exec(token) ?? [];
  if (signature === "" || !timingSafeEqual(signature, signatureOf(content, by))) return undefined;
  return { number: Number(number), passwordNumber: Number(passwordNumber), expiresAt: Number(expiresAt) };
}

export interface Signer {
  readonly hmac: Hmac;
  readonly signingKey: Uint8Array;
  /** The cluster secret, or else a token key. Each backup has `signingKey`, and none has this. So its reader cannot sign. */
  readonly secret: string;
  /** A restored cluster has a new id, so it rejects the tokens of the old cluster. */
  readonly clusterId: ClusterId;
  /** A recovery rejects older tokens too, because it may lose a user, and give its number to a new one. */
  readonly recoveryRevision?: number | undefined;
}

function signatureOf(content: string, { hmac, signingKey, secret, clusterId, recoveryRevision }: Signer): string {
  // The prefix keeps this use of the secret apart from the proofs of a handshake.
  const key = hmac(encodeUtf8(secret), encodeUtf8(`quorate token key ${toHex(signingKey)}`));
  const issuer = recoveryRevision ? `${clusterId}/${recoveryRevision}` : clusterId;
  return toHex(hmac(key, encodeUtf8(`${issuer}.${content}`)));
}

/** Constant-time comparison: the timing must not reveal how much of a forged signature is correct. */
function timingSafeEqual(a: string, b: string): boolean {
  let difference = a.length ^ b.length;
  for (let i = 0; i < a.length; i++) difference |= a.charCodeAt(i) ^ b.charCodeAt(i);
  return difference === 0;
}
