/**
 * Reads the other side's TLS handshake before OpenSSL does, and checks its certificates against the limits
 * (certificate-limits.ts). Node.js has no hook that runs before OpenSSL parses them.
 */
import { type CipherGCMTypes, createDecipheriv, createHmac } from "node:crypto";
import { checkChain } from "./certificate-limits.ts";
import type { CiphertextStream } from "./ciphertext.ts";

const HEADER_BYTES = 5;
const TAG_BYTES = 16;
const ALERT = 21;
const HANDSHAKE = 22;
const APPLICATION_DATA = 23;
/** The type of a handshake message. */
const CERTIFICATE = 11;
const MESSAGE_HEADER_BYTES = 4;
/** The cipher suites of TLS 1.3 that Node.js enables: the cipher, the bytes of its key, and the hash. */
const SUITES: Readonly<Record<string, readonly [string, number, string]>> = {
  TLS_AES_128_GCM_SHA256: ["aes-128-gcm", 16, "sha256"],
  TLS_AES_256_GCM_SHA384: ["aes-256-gcm", 32, "sha384"],
  TLS_CHACHA20_POLY1305_SHA256: ["chacha20-poly1305", 32, "sha256"],
};

/** Returns the plaintext of the next record, or throws. */
type Decrypt = (header: Buffer, body: Buffer) => Buffer;

export class CertificateGuard {
  hasSeenCertificate = false;
  readonly #label: string;
  readonly #onRejected: (reason: string) => void;
  readonly #header = Buffer.alloc(HEADER_BYTES);
  /** Undefined while the header arrives. */
  #body: Buffer | undefined;
  #filled = 0;
  /** The start of a message that spans records. */
  #incomplete: Buffer = Buffer.alloc(0);
  /** Only TLS 1.3 encrypts certificates. */
  #decrypt: Decrypt | undefined;

  /** `sender` is the other side. `onRejected` must destroy the socket. Unset `stream.admit` after the handshake. */
  constructor(stream: CiphertextStream, sender: "CLIENT" | "SERVER", onRejected: (reason: string) => void) {
    this.#label = `${sender}_HANDSHAKE_TRAFFIC_SECRET`;
    this.#onRejected = onRejected;
    stream.admit = (bytes) => this.#admit(bytes);
  }

  /** Call this for each "keylog" event of the TLS socket, with the name of its cipher suite. */
  onKeylog(line: Buffer, suite: string): void {
    const [label, , secret = ""] = line.toString().trim().split(" ");
    if (label === this.#label) this.#decrypt = decrypter(suite, Buffer.from(secret, "hex"));
  }

  /** Stops at the end of a record, because TLS may derive the key of the next record from it. */
  #admit(bytes: Buffer): number {
    const target = this.#body ?? this.#header;
    const length = bytes.copy(target, this.#filled);
    this.#filled += length;
    if (this.#filled < target.length) return length;
    this.#filled = 0;
    if (target === this.#header) {
      this.#body = Buffer.allocUnsafe(target.readUInt16BE(3));
      return length;
    }
    this.#body = undefined;
    const reason = this.#check(target);
    if (reason !== undefined) this.#onRejected(reason);
    return length;
  }

  #check(body: Buffer): string | undefined {
    const type = this.#header[0];
    if (type === HANDSHAKE && this.#decrypt === undefined) return this.#scan(body);
    if (type !== APPLICATION_DATA) return undefined;
    let plaintext: Buffer;
    try {
      plaintext = this.#decrypt!(this.#header, body);
    } catch {
      return "the TLS handshake has a record that cannot be decrypted";
    }
    // The real type follows the content, and zeros may follow the type (RFC 8446, section 5.2).
    const end = plaintext.findLastIndex((byte) => byte !== 0);
    if (plaintext[end] === HANDSHAKE) return this.#scan(plaintext.subarray(0, end));
    // OpenSSL must accept each record that passes, or fail. Only then do both read the same messages.
    return plaintext[end] === ALERT ? undefined : "the TLS handshake has a record of an unexpected type";
  }

  #scan(fragment: Buffer): string | undefined {
    let bytes = Buffer.concat([this.#incomplete, fragment]);
    while (bytes.length >= MESSAGE_HEADER_BYTES) {
      const end = MESSAGE_HEADER_BYTES + bytes.readUIntBE(1, 3);
      if (end > bytes.length) break;
      if (bytes[0] === CERTIFICATE) {
        const body = bytes.subarray(MESSAGE_HEADER_BYTES, end);
        // The message for an empty chain has only lengths of zero.
        this.hasSeenCertificate = body.some((byte) => byte !== 0);
        const reason = checkChain(body, this.#decrypt !== undefined);
        if (reason !== undefined) return reason;
      }
      bytes = bytes.subarray(end);
    }
    this.#incomplete = bytes;
    return undefined;
  }
}

/** RFC 8446, sections 5.3 and 7.3. Returns undefined for an unknown cipher suite. */
function decrypter(suite: string, secret: Buffer): Decrypt | undefined {
  const [cipher, keyBytes, hash] = SUITES[suite] ?? [];
  if (cipher === undefined) return undefined;
  const expand = (label: string, length: number): Buffer => {
    const info = Buffer.from([0, length, label.length, ...Buffer.from(label), 0, 1]);
    return createHmac(hash!, secret).update(info).digest().subarray(0, length);
  };
  const [key, iv] = [expand("tls13 key", keyBytes!), expand("tls13 iv", 12)];
  let sequence = 0;
  return (header, body) => {
    const nonce = Buffer.from(iv);
    nonce.writeInt32BE(iv.readInt32BE(8) ^ sequence++, 8);
    const decipher = createDecipheriv(cipher as CipherGCMTypes, key, nonce, { authTagLength: TAG_BYTES });
    decipher.setAAD(header).setAuthTag(body.subarray(-TAG_BYTES));
    return Buffer.concat([decipher.update(body.subarray(0, -TAG_BYTES)), decipher.final()]);
  };
}
