/**
 * No shell reads an env file or a JSON file. So `~/data`, `${HOME}` and `/data # note` arrive as they are, and name a new
 * directory. A member would start empty beside its volume. An existing directory may have any name.
 */
import { existsSync } from "node:fs";
import { isAbsolute, resolve, sep } from "node:path";
import { badConfig } from "../../base/errors.ts";

const SHELL_SYNTAX = /(^|[\\/:])(~([\\/]|$)|\$[A-Z_]+([\\/]|$))|\$\{|\s#/;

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
