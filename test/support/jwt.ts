import { createHmac } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryDir } from "./directory.ts";

export const SECRET = "a secret of at least thirty-two bytes";

/** A JSON Web Token as an external issuer would sign it. */
export function signed(claims: object, key: string = SECRET): string {
  const encoded = (value: object): string => Buffer.from(JSON.stringify(value)).toString("base64url");
  const content = `${encoded({ alg: "HS256" })}.${encoded(claims)}`;
  return `${content}.${createHmac("sha256", key).update(content).digest("base64url")}`;
}

/** A token of this user that lasts longer than any test. */
export const tokenOf = (username: string): string => signed({ username, exp: Date.now() / 1_000 + 600 });

/** Makes the file for `--jwt-key-file`, with which a member accepts such tokens. */
export function jwtKeyFile(): string {
  const dir = temporaryDir();
  const file = join(dir, "secret");
  writeFileSync(file, `${SECRET}\n`);
  return file;
}
