/**
 * Password hashing. It is slow on purpose, so that a stolen hash is of little use. The work does not block the event
 * loop.
 */
export interface Passwords {
  /** Uses a random salt. Like `verify`, rejects with `TOO_MANY_REQUESTS` if too many hashes are pending. */
  hash(password: string): Promise<string>;
  verify(password: string, hash: string): Promise<boolean>;
  /** How many password hashes are queued in this process. */
  readonly pending: number;
}

/** bcrypt ignores all further bytes, so it would accept other passwords that begin with the same 72. */
export const MAX_PASSWORD_BYTES = 72;

/** The limit for queued password hashes in a process. The last one in the queue waits for a few seconds. */
export const MAX_PENDING_HASHES = 64;
