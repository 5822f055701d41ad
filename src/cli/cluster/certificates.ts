/**
 * TLS certificate generation: a certificate authority (CA), and certificates for the hosts of a cluster.
 */
import "reflect-metadata";
import { webcrypto } from "node:crypto";
import { existsSync } from "node:fs";
import { isIP } from "node:net";
import { join } from "node:path";
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type Extension,
  KeyUsageFlags,
  KeyUsagesExtension,
  PemConverter,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from "@peculiar/x509";
import type { MemberTls } from "../../embed/tls.ts";
import { readText } from "../../platform/node/files.ts";
import { isUnspecified, parseAddress } from "../../transport/address.ts";
import { fail } from "../exit.ts";
import { replaceFile } from "../files.ts";

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
const DAY_MS = 24 * 3_600_000;
const CA_DAYS = 3_650;
/** Certificates are backdated by an hour, to tolerate clock skew between hosts. */
const BACKDATE_MS = 3_600_000;
/** Every member's certificate also covers these names, so that commands and health checks work over loopback. */
const LOOPBACK_NAMES = ["localhost", "127.0.0.1", "::1"];

interface CertificateAuthority {
  readonly certificate: X509Certificate;
  readonly pem: string;
  readonly key: webcrypto.CryptoKey;
}

/**
 * Issues a certificate for each host, and one for clients, each in its own directory. Also creates the CA (`ca.crt`,
 * `ca.key`) if it is missing. A host's directory is named after its first name.
 */
export async function makeCertificates(
  dir: string,
  hosts: readonly (readonly string[])[],
  days: number,
): Promise<void> {
  const ca = await loadOrCreateCa(dir);
  for (const names of hosts) {
    await issue(ca, join(dir, names[0]!), "member", [...new Set([...names, ...LOOPBACK_NAMES])], days);
  }
  await issue(ca, join(dir, "client"), "client", [], days);
}

/**
 * Generates a member's own certificates for `--auto-tls` (client connections) and `--peer-auto-tls` (peer connections).
 * They are stored in `<data directory>-certs`.
 */
export async function autoTlsCertificates(
  dataDir: string,
  urls: readonly string[],
  use: { readonly clients: boolean; readonly members: boolean },
): Promise<MemberTls> {
  const dir = `${dataDir}-certs`;
  const directory = "localhost";
  const hosts = urls.map((url) => parseAddress(url).host).filter((host) => !isUnspecified(host));
  await makeCertificates(dir, [[directory, ...hosts]], CA_DAYS);
  const [certFile, keyFile] = ["crt", "key"].map((end) => join(dir, directory, `member.${end}`));
  return {
    ...(use.clients ? { certFile, keyFile } : {}),
    // Each member has its own CA, so its peers cannot verify its certificate.
    ...(use.members
      ? { peerCertFile: certFile, peerKeyFile: keyFile, peerClientCertAuth: false, insecureSkipVerify: true }
      : {}),
  };
}

async function loadOrCreateCa(dir: string): Promise<CertificateAuthority> {
  const [certFile, keyFile] = [join(dir, "ca.crt"), join(dir, "ca.key")];
  if (existsSync(certFile)) {
    if (!existsSync(keyFile))
      fail("io", `${certFile} exists, but its key ${keyFile} is missing: certificates cannot be signed without it`);
    const pem = readText(certFile);
    const pkcs8 = PemConverter.decode(readText(keyFile))[0]!;
    const key = await webcrypto.subtle.importKey("pkcs8", pkcs8, ALGORITHM, false, ["sign"]);
    return { certificate: new X509Certificate(pem), pem, key };
  }
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
  const certificate = await X509CertificateGenerator.createSelfSigned({
    keys,
    name: "CN=quorate CA",
    ...validFor(CA_DAYS),
    signingAlgorithm: ALGORITHM,
    extensions: [
      new BasicConstraintsExtension(true, 0, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  const pem = `${certificate.toString("pem")}\n`;
  await writeKey(keyFile, keys.privateKey);
  replaceFile(certFile, pem, 0o644);
  return { certificate, pem, key: keys.privateKey };
}

async function issue(
  ca: CertificateAuthority,
  dir: string,
  role: "member" | "client",
  names: readonly string[],
  days: number,
): Promise<void> {
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
  // Members also dial their peers, so they get both key usages. A client certificate cannot be used to impersonate a
  // member.
  const uses = [ExtendedKeyUsage.clientAuth, ...(role === "member" ? [ExtendedKeyUsage.serverAuth] : [])];
  const extensions: Extension[] = [
    new BasicConstraintsExtension(false, undefined, true),
    new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
    new ExtendedKeyUsageExtension(uses),
    await SubjectKeyIdentifierExtension.create(keys.publicKey),
    await AuthorityKeyIdentifierExtension.create(ca.certificate.publicKey),
  ];
  if (names.length > 0) {
    const listed = names.map((value) => ({ type: isIP(value) === 0 ? ("dns" as const) : ("ip" as const), value }));
    extensions.push(new SubjectAlternativeNameExtension(listed));
  }
  const certificate = await X509CertificateGenerator.create({
    publicKey: keys.publicKey,
    signingKey: ca.key,
    signingAlgorithm: ALGORITHM,
    subject: [{ CN: [names[0] ?? "client"] }],
    issuer: ca.certificate.subject,
    ...validFor(days),
    extensions,
  });
  await writeKey(join(dir, `${role}.key`), keys.privateKey);
  replaceFile(join(dir, `${role}.crt`), `${certificate.toString("pem")}\n`, 0o644);
  replaceFile(join(dir, "ca.crt"), ca.pem, 0o644);
}

function validFor(days: number): { readonly notBefore: Date; readonly notAfter: Date } {
  const now = Date.now();
  return { notBefore: new Date(now - BACKDATE_MS), notAfter: new Date(now + days * DAY_MS) };
}

async function writeKey(file: string, key: webcrypto.CryptoKey): Promise<void> {
  const pkcs8 = await webcrypto.subtle.exportKey("pkcs8", key);
  replaceFile(file, `${PemConverter.encode(pkcs8, "PRIVATE KEY")}\n`, 0o600);
}
