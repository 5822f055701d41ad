import type { Command } from "commander";

/** The part after the colon of `name:password`. */
const passwordIn = (user: string | undefined): string | undefined => /:(.*)/s.exec(user ?? "")?.[1];

/** Redacts passwords and tokens in the process title, because every local user can read it, for example with `ps`. */
export function hideSecrets(command: Command): void {
  const { password, authJwtToken, newUserPassword, user, toUser } = command.optsWithGlobals();
  const newUser = command.registeredArguments[0]?.name() === "user" ? command.args[0] : undefined;
  const secrets = [password, authJwtToken, newUserPassword, ...[user, toUser, newUser].map(passwordIn)]
    .filter((secret): secret is string => typeof secret === "string" && secret !== "")
    // One secret may contain another.
    .sort((a, b) => b.length - a.length);
  const words = process.argv.join(" ");
  const title = secrets.reduce((shown, secret) => shown.replaceAll(secret, "***"), words);
  if (title !== words) process.title = title;
}
