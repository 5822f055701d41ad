/** Client credentials: gets passwords and tokens from the functions that the application has passed to `connect`. */
import { onceAborted } from "../../base/abort.ts";
import { messageOf, StoreError } from "../../base/errors.ts";
import type { Clock } from "../../platform/clock.ts";
import type { Credentials, SecretSource } from "../../protocol/identity.ts";

/** etcd gets the token as gRPC metadata, which allows only printable ASCII. */
const TOKEN = /^[ -~]*$/;

export interface SecretWait {
  readonly clock: Clock;
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

export async function externalToken(source: SecretSource, waiting: SecretWait): Promise<string> {
  // A token from a file often ends with a line break.
  const token = (await secretOf(source, "token", waiting)).trim();
  if (!TOKEN.test(token)) throw noSecret("token", "returned characters that are invalid in a token");
  return token;
}

/** The name and the current password. */
export async function currentCredentials(
  { name, password }: Credentials,
  waiting: SecretWait,
): Promise<{ readonly name: string; readonly password: string }> {
  if (typeof password === "string") return { name, password };
  // The same for a password, but spaces may be part of it.
  return { name, password: (await secretOf(password, "password", waiting)).replace(/\r?\n$/, "") };
}

/**
 * If the function fails or times out, this rejects with `UNAVAILABLE`, so that the client retries: the secret store may
 * be down.
 */
function secretOf(
  source: SecretSource,
  what: "token" | "password",
  { clock, timeoutMs, signal }: SecretWait,
): Promise<string> {
  return new Promise((resolve, reject) => {
    const fail = (why: string, cause?: unknown): void => reject(noSecret(what, why, "UNAVAILABLE", cause));
    const timer = clock.after(timeoutMs, () => {
      forget();
      fail(`took longer than ${timeoutMs} ms`);
    });
    const forget = onceAborted(signal, () => {
      timer.cancel();
      fail("was not called, because the client is closed");
    });
    Promise.resolve()
      .then(source)
      .then(
        (given: unknown) => (typeof given === "string" ? resolve(given) : reject(noSecret(what, "returned no string"))),
        (error: unknown) => fail(`failed: ${messageOf(error)}`, error),
      )
      // The application may throw an object that cannot be converted to text, and then `messageOf` throws too.
      .catch(reject)
      .finally(() => {
        timer.cancel();
        forget();
      });
  });
}

function noSecret(
  what: string,
  why: string,
  code: "UNAVAILABLE" | "UNAUTHENTICATED" = "UNAUTHENTICATED",
  cause?: unknown,
): StoreError {
  return new StoreError(code, { cause, message: `quorate: the client has no ${what}: \`${what}\` ${why}` });
}
