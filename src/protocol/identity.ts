/** The identity of a caller, for authentication. The listener sets it, so a request cannot impersonate another user. */
import { StoreError } from "../base/errors.ts";

/** An unauthenticated caller. */
export const ANONYMOUS = 0;
/** The member itself, or the application that embeds it. It has all permissions. */
export const SYSTEM_USER = 1;

/**
 * `ANONYMOUS`, `SYSTEM_USER`, or the number of a user, starting at 2. A listener may instead have a token, or a name that
 * it has verified.
 */
export type Identity = number | Bearer | { readonly name: string };

export interface Bearer {
  readonly token: string;
  /**
   * True if the token came with a single call or stream, and may expire after that has started. etcd's clients open all
   * watches on one stream, and cannot reauthenticate on it.
   */
  readonly isForOneCall?: boolean | undefined;
  /**
   * Caches the token's user, so that the connection's next request needs no lookup. Valid until `expiresAt`, as long as
   * `permissions` is still the current object.
   */
  known?: { readonly permissions: object; readonly number: number; readonly expiresAt: number };
}

export interface Credentials {
  readonly name: string;
  readonly password: string | SecretSource;
}

/** Returns a password, or a token signed by another service. Called each time the client authenticates. */
export type SecretSource = () => string | Promise<string>;

/** etcd's error messages. A client that receives one of them reauthenticates. */
export const USER_EMPTY = "etcdserver: user name is empty";
export const INVALID_AUTH_TOKEN = "etcdserver: invalid auth token";
/** Only etcd says this: some user or role has changed since the token was issued, or since the request arrived. */
export const OLD_AUTH_REVISION = "etcdserver: revision of auth store is old";

/** Whether the client must reauthenticate. `text` is an error message, or the cancel reason of a watch. */
export function mustReauthenticate(text: string): boolean {
  return text.endsWith(USER_EMPTY) || text.endsWith(INVALID_AUTH_TOKEN);
}

/**
 * The maximum request size for an unauthenticated caller, which is enough to authenticate. A larger request is rejected
 * before it is decoded.
 */
export const UNAUTHENTICATED_REQUEST_BYTES = 8_192;

/** The error for a caller without valid credentials. */
export function unauthenticated(identity: Identity): StoreError {
  const hasToken = typeof identity === "object" && "token" in identity;
  return new StoreError("UNAUTHENTICATED", { message: hasToken ? INVALID_AUTH_TOKEN : USER_EMPTY });
}
