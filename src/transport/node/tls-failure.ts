/** Explains why a TLS connection failed. */
import { StoreError } from "../../base/errors.ts";

/** Error codes for bad certificates, and for a side that speaks no TLS. */
const TLS_CODES =
  /^(EPROTO|ERR_SSL_|ERR_TLS_|CERT_|CRL_|DEPTH_ZERO_|SELF_SIGNED_|UNABLE_TO_|INVALID_CA|INVALID_PURPOSE|PATH_LENGTH_|ERROR_IN_CERT_|UNSPECIFIED)/;
const UNKNOWN_CA = "the server's certificate is not signed by a trusted CA (see --cacert, trustedCaFile)";
/** OpenSSL takes a certificate whose subject equals its issuer for self-signed, and looks for no CA. Go does look. */
export const SAME_SUBJECT = "or it has the same subject as its CA: then issue it again with another subject";
/** What OpenSSL's obscure reasons mean. */
const REASONS: readonly (readonly [RegExp, string])[] = [
  [/^(wrong version number|packet length too long)$/, "the server does not use TLS (use ws:// or http://)"],
  // Older servers say "bad certificate" even if the client sent none.
  [/alert (certificate required|bad certificate|unknown ca)$/, "the server requires a trusted client certificate"],
  [/alert certificate expired$/, "the client's certificate has expired"],
  [/^certificate has expired$/, "the server's certificate has expired"],
  [
    / certificate purpose$|^certificate rejected$/,
    "the server's certificate is not for servers (extended key usage), or its intermediate CA has expired",
  ],
  [/^(permitted|excluded) subtree violation$/, "the server's certificate violates a name constraint of its CA"],
  [/^self[- ]signed certificate(?! in)/, `${UNKNOWN_CA}, ${SAME_SUBJECT}`],
  [/^(self[- ]signed certificate|unable to (get|verify))\b/, UNKNOWN_CA],
];

/** Returns why TLS failed, or undefined if the error has another cause. */
export function tlsFailureOf(error: Error): string | undefined {
  if (!("code" in error) || !TLS_CODES.test(String(error.code))) return undefined;
  // OpenSSL's messages also name lines of its source. Keep only the reason.
  const reason = /SSL routines:[^:]*:([^:]+)/.exec(error.message)?.[1] ?? error.message;
  return REASONS.find(([pattern]) => pattern.test(reason))?.[1] ?? reason;
}

export function tlsFailed(url: string, reason: string, cause?: Error): StoreError {
  return new StoreError("TLS_FAILED", { message: `quorate: TLS handshake failed with ${url}: ${reason}`, cause });
}
