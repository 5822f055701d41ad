/** The listener sets the identity of a caller, so a request cannot pretend to come from somebody else. */
import { StoreError } from "../base/errors.ts";

/** A caller without a login. */
export const NOBODY = 0;
/** The member itself, or the program that it is part of. It may do everything. */
export const THE_MEMBER = 1;

/**
 * `NOBODY`, `THE_MEMBER`, or the number of a user, from 2 on. A listener may instead know a token, or a name that it
 * has verified.
 */
export type Identity = number | Bearer | { readonly name: string };

export interface Bearer {
  readonly token: string;
  /**
   * The token came with a single call or stream, and may expire after this has begun. etcd's clients open all watches on
   * one stream, and cannot log in again there.
   */
  readonly isForOneCall?: boolean | undefined;
  /**
   * The user of the token, so that a connection's next request needs no look-up. Valid until `expiresAt`, as long as
   * `permissions` is still the current object.
   */
  known?: { readonly permissions: object; readonly number: number; readonly expiresAt: number };
}

export interface Credentials {
  readonly name: string;
  readonly password: string | SecretSource;
}

/** Returns a password, or a token that another program has signed. Called for each login. */
export type SecretSource = () => string | Promise<string>;

/** etcd's texts. A client that reads one of them logs in again. */
export const NO_LOGIN = "etcdserver: user name is empty";
export const TOKEN_OVER = "etcdserver: invalid auth token";

/** Whether the client must log in again. `text` comes from an error, or says why a watch ended. */
export function isLoginOver(text: string): boolean {
  return text.endsWith(NO_LOGIN) || text.endsWith(TOKEN_OVER);
}

/**
 * The largest request of an unauthenticated caller. That is enough for a login. A larger one is rejected before it is
 * decoded.
 */
export const UNAUTHENTICATED_REQUEST_BYTES = 8_192;

/** The error for a caller without a valid login. */
export function unauthenticated(identity: Identity): StoreError {
  const hasToken = typeof identity === "object" && "token" in identity;
  return new StoreError("UNAUTHENTICATED", { message: hasToken ? TOKEN_OVER : NO_LOGIN });
}
