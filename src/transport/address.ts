import { badConfig, type StoreError } from "../base/errors.ts";

export interface Address {
  /** An IPv6 address is without its brackets here. */
  readonly host: string;
  readonly port: number;
  readonly secure: boolean;
  /** The path to a proxy, such as "/team/quorate". Empty if there is none. */
  readonly path: string;
}

/**
 * Parses "ws://host:port". A path may follow, for a proxy. etcd's "http://host:port" means the same address. Throws
 * `BAD_CONFIG` for anything else, including an address with a user, a query or a fragment.
 */
export function parseAddress(url: string): Address {
  const parsed = parse(url);
  const secure = parsed?.protocol === "wss:" || parsed?.protocol === "https:";
  if (parsed === undefined || parsed.hostname === "" || (!secure && !/^(ws|http):$/.test(parsed.protocol))) {
    throw badConfig(`not an address: ${url.replace(/^.*@/, "")} (expected ws://host:port)`);
  }
  const { username, password, search, hash, host, pathname } = parsed;
  const unread =
    username + password !== "" ? "a user" : search !== "" ? "a query" : hash !== "" ? "a fragment" : undefined;
  // Do not echo the whole address in the error, because it may contain a password.
  if (unread !== undefined) throw badConfig(`an address cannot have ${unread}: write ${parsed.protocol}//${host}`);
  return {
    // "localhost." is the same name, fully qualified.
    host: parsed.hostname === "localhost." ? "localhost" : parsed.hostname.replace(/^\[|\]$/g, ""),
    port: parsed.port === "" ? (secure ? 443 : 80) : Number(parsed.port),
    secure,
    path: pathname === "/" ? "" : pathname,
  };
}

/** Browsers that are a few years old have no `URL.canParse`. */
function parse(url: string): URL | undefined {
  try {
    return new URL(url);
  } catch {
    return undefined;
  }
}

/** Throws `BAD_CONFIG` if the address has a path, because only the address of a proxy can have one. */
export function parseListenAddress(url: string): Address {
  const address = parseAddress(url);
  if (address.path !== "") throw badConfig(`cannot listen on ${url}: a listen address cannot have a path`);
  return address;
}

export function noCertificate(url: string): StoreError {
  return badConfig(`cannot listen on ${url} without a certificate (tls.certFile, --cert-file)`);
}

/** Checks an address that the member advertises. Throws `BAD_CONFIG` if nobody can connect to it. */
export function parseReachableAddress(url: string): Address {
  const address = parseAddress(url);
  if (isUnspecified(address.host)) throw badConfig(`cannot advertise ${url}: it is only a listen address`);
  if (address.port === 0) throw badConfig(`cannot advertise ${url}: it has no port`);
  return address;
}

/** Whether only this machine can reach `host`. "localhost" is the only name that counts. */
export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || /^127(\.\d+){3}$/.test(host) || /^::ffff:7f[0-9a-f]{2}:/.test(host);
}

/** Like `isLoopback`, for a URL. False for text that is not an address. */
export function isLoopbackUrl(url: string): boolean {
  try {
    return isLoopback(parseAddress(url).host);
  } catch {
    return false;
  }
}

/** Whether `host` means every address of the machine. A member can listen there, but nobody can connect to it. */
export function isUnspecified(host: string): boolean {
  return host === "0.0.0.0" || host === "::" || host === "::ffff:0:0";
}

export function isSameAddress(one: string, other: string): boolean {
  return normalizeAddress(one) === normalizeAddress(other);
}

/** Normalizes an address, so that equal addresses have one form. Text that is not an address is returned unchanged. */
export function normalizeAddress(url: string): string {
  try {
    const { host, port, secure, path } = parseAddress(url);
    return `${secure ? "wss" : "ws"}://${host}:${port}${path}`;
  } catch {
    return url;
  }
}

export function formatAddress(host: string, port: number, secure = false): string {
  return `${secure ? "wss" : "ws"}://${host.includes(":") ? `[${host}]` : host}:${port}`;
}

/** The reason in a WebSocket close frame is limited to 123 bytes. */
const REASON_BYTES = 120;
const encoder = new TextEncoder();
const scratch = new Uint8Array(REASON_BYTES);

/** Truncates a close reason to `REASON_BYTES`, never within a character. */
export function closeReason(text: string): string {
  return text.slice(0, encoder.encodeInto(text, scratch).read);
}
