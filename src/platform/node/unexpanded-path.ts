/**
 * No shell reads an env file or a JSON file. So `~/data`, `${HOME}` and `/data # note` arrive as they are, and name a new
 * directory. A member would start empty beside its volume. An existing directory may have any name.
 */
import { existsSync } from "node:fs";
import { isAbsolute, join, resolve, sep } from "node:path";
import { badConfig } from "../../base/errors.ts";

/** `~/`, `$NAME`, `${`, `$(`, `%NAME%` or a comment. In a URL, two hexadecimal digits follow each `%`, as in `%C3%A9`. */
const SHELL_SYNTAX = /(^|[\\/:])~([\\/]|$)|\$[A-Z_{(]|%[A-Za-z_][\w()]*%(?![\dA-Fa-f]{2})|\s#/;

/** Whether only a shell would understand a part of this path or URL. */
export function hasShellSyntax(text: string): boolean {
  return SHELL_SYNTAX.test(text);
}

export const SHELL_SYNTAX_CAUSE = "has a ~, a variable or a comment, which quorate takes literally";

/**
 * Throws `BAD_CONFIG` if a directory would be created with such a name. `what` names the option. If `given` is a URL,
 * `path` is its path.
 */
export function checkNewDir(what: string, given: string, path: string = given): void {
  if (!hasShellSyntax(given)) return;
  const names = resolve(path).split(sep);
  const last = names.findLastIndex(hasShellSyntax);
  // An absolute path is often made from the working directory or the application's, which may be below "Project #1".
  if (existsSync((isAbsolute(path) && last >= 0 ? names.slice(0, last + 1) : names).join(sep))) return;
  const advice = "Write the plain path. If you mean this name, create the directory first";
  throw badConfig(`${what} ${SHELL_SYNTAX_CAUSE}: ${JSON.stringify(given)}. ${advice}`);
}

interface Named {
  readonly name?: string | undefined;
  readonly dir?: string | undefined;
  readonly peers?: readonly { readonly name: string }[] | undefined;
}

/**
 * Throws `BAD_CONFIG` if a new member would get such a name. The name decides the member's id, and all replicas would share an
 * unexpanded one. A name that is in the list of members too is meant as it is.
 */
export function checkNewName({ name = "", dir, peers }: Named): void {
  if (!hasShellSyntax(name) || peers?.some((peer) => peer.name === name)) return;
  // A member has the first file, and a spare the second.
  if (dir !== undefined && ["tail", "cluster"].some((file) => existsSync(join(dir, file)))) return;
  throw badConfig(`the name of a new member ${SHELL_SYNTAX_CAUSE}: ${JSON.stringify(name)}. Write the plain name`);
}
