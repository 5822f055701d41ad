/**
 * Password hashing. It is slow on purpose, so that a stolen hash is of little use. The work does not block the event
 * loop.
 */
export interface Passwords {
  /** Uses a random salt. Like `fits`, rejects with `TOO_MANY_REQUESTS` if too many hashes are pending. */
  hash(password: string): Promise<string>;
  fits(password: string, hash: string): Promise<boolean>;
  /** How many password hashes are queued in this process. */
  readonly waiting: number;
}

/** bcrypt ignores all further bytes, so it would accept other passwords that begin with the same 72. */
export const PASSWORD_BYTES_MAX = 72;

/** The limit for queued password hashes in a process. The last one in the queue waits for a few seconds. */
export const PASSWORDS_WAITING_MAX = 64;
