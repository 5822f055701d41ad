/**
 * Authentication: resolves an identity to a user, and verifies passwords. Hashing is slow, so the member caches the
 * last correct password of each user. Otherwise applications that authenticate for each command would keep a CPU busy.
 */

import { encodeUtf8, equalBytes, toHex } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import type { Clock } from "../../platform/clock.ts";
import { MAX_PASSWORD_BYTES, MAX_PENDING_HASHES, type Passwords } from "../../platform/passwords.ts";
import type { Random } from "../../platform/random.ts";
import type { World } from "../../platform/world.ts";
import { ANONYMOUS, type Bearer, type Identity, INVALID_AUTH_TOKEN } from "../../protocol/identity.ts";
import type { Request } from "../../protocol/requests.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { User } from "../../state-machine/auth-records.ts";
import type { TokenKeys } from "./token-keys.ts";
import { isWellFormed, readToken, type Signer, signToken, type TokenClaims } from "./tokens.ts";

export interface AuthenticatorOptions extends Pick<World, "hmac" | "readJwt"> {
  readonly raftHost: RaftHost;
  readonly passwords: Passwords;
  readonly random: Random;
  readonly clock: Clock;
  readonly authTokenTtlMs?: number | undefined;
  /** The cluster secret. */
  readonly secret?: string | undefined;
  /** Used only without a cluster secret. */
  readonly tokenKeys: TokenKeys;
}

/**
 * The cluster's own tokens hold the number of a user. JSON Web Tokens (JWTs) are signed by external issuers, and hold
 * the name.
 */
type Login = TokenClaims | { readonly name: string; readonly startsAt: number; readonly expiresAt: number };

/**
 * The maximum number of tokens cached as valid. Beyond that, the cache is cleared, and signatures are verified again.
 */
const TOKENS_MAX = 10_000;
/** The tolerated clock skew: a token's `nbf` may be this far in the future, because the issuer's clock may be ahead. */
const CLOCK_SKEW_MS = 60_000;
const NEVER = Number.MAX_SAFE_INTEGER;
/**
 * Matches no password. Unknown names are checked against it, so that the response time does not reveal which names
 * exist.
 */
const DUMMY_HASH = "$2a$10$WaBfkkYR4CgsJox8EpQa3uDwdweDYIfKSI311uJRB0gKamIKgBGqT";
/** The maximum number of unauthenticated requests that wait for a linearizable read. */
const UNAUTHENTICATED_READS_MAX = 256;
/** Logins may fill three quarters of the password hashing queue. The rest is reserved for changes to users. */
const LOGIN_HASHES_MAX = 0.75 * MAX_PENDING_HASHES;
/** The most logins that wait for the same password check. They all continue in one turn of the event loop. */
const LOGINS_PER_HASH_MAX = 1_024;

interface VerifiedPassword {
  readonly passwordNumber: number;
  readonly proof: Uint8Array;
}

export class Authenticator {
  readonly #options: AuthenticatorOptions;
  /** Tokens whose signature has been verified. Cleared when the cluster's signing key changes. */
  readonly #tokens = new Map<string, Login>();
  #signingKey: Uint8Array | undefined;
  /** The last correct password of each user, as an HMAC. */
  readonly #verified = new Map<number, VerifiedPassword>();
  /** Hashes in flight. After a restart, all connections of an application authenticate at once, and share one hash. */
  readonly #verifying = new Map<string, { readonly fits: Promise<boolean>; logins: number }>();
  /**
   * Tokens that have just failed JWT verification. A frame may have many requests, and a signature is slow to verify.
   */
  readonly #invalid = new Set<string>();
  /**
   * Callers with such a token. A rejected request is checked again after a read. The JWT keys do not change while the
   * member runs, so the result would be the same.
   */
  readonly #withoutJwt = new WeakSet<Bearer>();
  #unauthenticatedReads = 0;
  readonly #hmacKey: Uint8Array;
  /** The number of failed authentications since the start. */
  failed: number = 0;

  constructor(options: AuthenticatorOptions) {
    this.#options = options;
    this.#hmacKey = options.random.bytes(32);
  }

  /**
   * Returns the number of the caller's user, if it may send the request. Throws `UNAUTHENTICATED` or
   * `PERMISSION_DENIED`.
   */
  admit(request: Request, identity: Identity): number {
    // A client that authenticates again may still send its old token.
    const user = request.kind === "authenticate" ? ANONYMOUS : this.userOf(identity);
    const denial = this.#options.raftHost.machine.access.authorize(user, request);
    if (denial !== undefined) throw denial;
    return user;
  }

  /** True for every caller while authentication is disabled. */
  isAuthenticated(identity: Identity): boolean {
    if (!this.#options.raftHost.machine.users.isEnabled) return true;
    try {
      return this.userOf(identity) !== ANONYMOUS;
    } catch {
      return false;
    }
  }

  /**
   * Like `RaftHost.linearizable`, but unauthenticated callers get only a small share of the pending reads. If no known key
   * has signed the token of `identity`, this also fetches the keys of the peers.
   */
  async linearizableForUnauthenticated(deadline: number, identity: Identity = ANONYMOUS): Promise<void> {
    if (this.#unauthenticatedReads >= UNAUTHENTICATED_READS_MAX) throw new StoreError("TOO_MANY_REQUESTS");
    this.#unauthenticatedReads += 1;
    try {
      await this.#options.raftHost.linearizable(deadline);
      if (this.#mayLackKeyOf(identity)) await this.#options.tokenKeys.fetch();
    } finally {
      this.#unauthenticatedReads -= 1;
    }
  }

  #mayLackKeyOf(identity: Identity): boolean {
    if (this.#options.secret !== undefined || typeof identity === "number" || "name" in identity) return false;
    return isWellFormed(identity.token) && this.#readToken(identity.token) === undefined;
  }

  nameOf(identity: Identity): string | undefined {
    try {
      return this.#options.raftHost.machine.users.userByNumber(this.userOf(identity))?.name;
    } catch {
      return undefined;
    }
  }

  /** Throws `UNAUTHENTICATED` if a token is no longer valid. While authentication is off, tokens are ignored. */
  userOf(identity: Identity): number {
    const { users } = this.#options.raftHost.machine;
    if (typeof identity === "number") return identity;
    if (!users.isEnabled) return ANONYMOUS;
    if ("name" in identity) return users.user(identity.name)?.number ?? ANONYMOUS;
    const { known, isForOneCall = false } = identity;
    const mayExpire = !isForOneCall || known === undefined;
    const { permissions } = users;
    if (known?.permissions === permissions && !(mayExpire && this.#isExpired(known))) return known.number;
    const login = this.#verifyToken(identity);
    if (login === undefined || (mayExpire && this.#isExpired(login))) throw invalidToken();
    const user = "name" in login ? users.user(login.name) : users.userByNumber(login.number);
    const isOutdated = "passwordNumber" in login && login.passwordNumber !== user?.passwordNumber;
    if (user === undefined || isOutdated) throw invalidToken();
    identity.known = { permissions, number: user.number, expiresAt: login.expiresAt };
    return user.number;
  }

  /** Most tokens never expire. For these the clock is not read, which would take as long as the rest of the check. */
  #isExpired({ expiresAt }: Pick<Login, "expiresAt">): boolean {
    return expiresAt < NEVER && expiresAt <= this.#options.clock.wallNow();
  }

  #verifyToken(bearer: Bearer): Login | undefined {
    const { token } = bearer;
    const { signingKey } = this.#options.raftHost.machine.users;
    if (this.#signingKey !== signingKey || this.#tokens.size >= TOKENS_MAX) this.#tokens.clear();
    this.#signingKey = signingKey;
    let login = this.#tokens.get(token);
    if (login === undefined) {
      login = this.#readToken(token) ?? this.#readJwt(bearer);
      if (login !== undefined) this.#tokens.set(token, login);
    }
    // A token that comes too early stays in the cache. Otherwise each request would verify its signature again.
    return login !== undefined && "name" in login && login.startsAt > this.#options.clock.wallNow() ? undefined : login;
  }

  #readToken(token: string): TokenClaims | undefined {
    for (const secret of this.#secrets) {
      const claims = readToken(token, this.#signer(secret));
      if (claims !== undefined) return claims;
    }
    return undefined;
  }

  /** A token without an expiry is rejected, because it could never be revoked. */
  #readJwt(bearer: Bearer): Login | undefined {
    if (this.#withoutJwt.has(bearer)) return undefined;
    const { token } = bearer;
    const claims = this.#invalid.has(token) ? undefined : this.#options.readJwt?.(token);
    const { username, exp, nbf = 0 } = claims ?? {};
    if (typeof username !== "string" || typeof exp !== "number" || typeof nbf !== "number") {
      this.#withoutJwt.add(bearer);
      if (this.#invalid.size === 0) void Promise.resolve().then(() => this.#invalid.clear());
      this.#invalid.add(token);
      return undefined;
    }
    return { name: username, startsAt: nbf * 1_000 - CLOCK_SKEW_MS, expiresAt: exp * 1_000 };
  }

  /**
   * Returns a token if the password is correct. Throws `AUTH_NOT_ENABLED`, `UNAUTHENTICATED` or `TOO_MANY_REQUESTS`.
   * Administrators must be able to authenticate when the quorum is lost. So this member first checks its local,
   * possibly stale, users: a token for an outdated password is rejected later.
   */
  async login(name: string, password: string, deadline: number): Promise<string> {
    const { raftHost } = this.#options;
    for (;;) {
      const known = raftHost.machine.users.permissions;
      try {
        return await this.#authenticate(name, password);
      } catch (error) {
        if (StoreError.is(error, "TOO_MANY_REQUESTS")) throw error;
        await (raftHost.machine.users.isEnabled
          ? this.linearizableForUnauthenticated(deadline)
          : raftHost.linearizable(deadline));
        // If the users have changed, retry.
        if (raftHost.machine.users.permissions !== known) continue;
        if (StoreError.is(error, "UNAUTHENTICATED")) this.failed += 1;
        throw error;
      }
    }
  }

  async #authenticate(name: string, password: string): Promise<string> {
    const { raftHost } = this.#options;
    if (!raftHost.machine.users.isEnabled) throw new StoreError("AUTH_NOT_ENABLED");
    const user = raftHost.machine.users.user(name);
    if (user !== undefined && user.hash === undefined) throw authFailed(NO_PASSWORD);
    if (!(await this.#verifyPassword(user, password)) || user === undefined) throw authFailed();
    if (this.#options.secret === undefined) await this.#options.tokenKeys.generateIfNone();
    // The user may have changed in the meantime.
    const { users } = raftHost.machine;
    const now = users.userByNumber(user.number);
    if (!users.isEnabled || now?.passwordNumber !== user.passwordNumber) throw authFailed();
    const { authTokenTtlMs = Infinity, clock } = this.#options;
    const expiresAt = Math.min(NEVER, Math.ceil(clock.wallNow() + authTokenTtlMs));
    return signToken({ ...user, expiresAt }, this.#signer(this.#secrets[0]!));
  }

  async #verifyPassword(user: User | undefined, password: string): Promise<boolean> {
    const { hmac, passwords } = this.#options;
    const bytes = encodeUtf8(password);
    if (bytes.length > MAX_PASSWORD_BYTES) return false;
    const proof = hmac(this.#hmacKey, bytes);
    const name = `${user?.number} ${user?.passwordNumber} ${toHex(proof)}`;
    // Check this before the cache. Otherwise a rejection would reveal that a password is wrong, and guessing would cost
    // no hash.
    if (this.#verifying.size >= LOGIN_HASHES_MAX && !this.#verifying.has(name))
      throw new StoreError("TOO_MANY_REQUESTS");
    const last = user && this.#verified.get(user.number);
    if (last?.passwordNumber === user?.passwordNumber && last !== undefined && equalBytes(last.proof, proof))
      return true;
    const verifying = this.#verifying.get(name) ?? {
      fits: passwords.verify(password, user?.hash || DUMMY_HASH),
      logins: 0,
    };
    if (++verifying.logins > LOGINS_PER_HASH_MAX) throw new StoreError("TOO_MANY_REQUESTS");
    this.#verifying.set(name, verifying);
    const fits = await verifying.fits.finally(() => this.#verifying.delete(name));
    if (!fits || user === undefined) return false;
    this.#verified.set(user.number, { passwordNumber: user.passwordNumber, proof });
    return true;
  }

  get #secrets(): readonly string[] {
    const { secret, tokenKeys } = this.#options;
    return secret === undefined ? tokenKeys.all : [secret];
  }

  #signer(secret: string): Signer {
    const { hmac, raftHost } = this.#options;
    const { users, clusterId, generation } = raftHost.machine;
    return { hmac, signingKey: users.signingKey, secret, clusterId, recoveryRevision: generation.recoveryRevision };
  }
}

/** etcd's texts, which its clients know. */
const AUTH_FAILED = "etcdserver: authentication failed, invalid user ID or password";
const NO_PASSWORD = "auth: authentication failed, password was given for no password user";

function authFailed(message: string = AUTH_FAILED): StoreError {
  return new StoreError("UNAUTHENTICATED", { message });
}

function invalidToken(): StoreError {
  return new StoreError("UNAUTHENTICATED", { message: INVALID_AUTH_TOKEN });
}
