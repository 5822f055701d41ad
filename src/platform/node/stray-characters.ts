/**
 * A path from a variable or a file often keeps its quotes, or the end of its line. It then names another directory, so
 * a member would start empty beside its volume.
 */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { badConfig } from "../../base/errors.ts";
import { directoryOf } from "./backup-url.ts";
import { quoted } from "./own-command.ts";

const STRAY = /^[\s"'“”‘’]+|[\s"'“”‘’]+$/g;

/** Throws `BAD_CONFIG` if a path or a `file:` URL has a quote or white space at one end. Other URLs pass. `what` names the option. */
export function checkPath(what: string, given: string | undefined): void {
  if (given === undefined) return;
  const clean = given.replace(STRAY, "").replace(/(?<=^file:).*/s, (path) => path.replace(STRAY, ""));
  if (clean === given || /^(?!file:)\w{2,}:/.test(clean)) return;
  const cause = `${what} has a quote, a space or a line end at one end: ${JSON.stringify(given)}. Remove that character`;
  const [odd, meant] = [given, clean].map((path) => directoryOf(path) ?? resolve(path)) as [string, string];
  if (odd === meant || !existsSync(odd)) throw badConfig(cause);
  const move = `move the contents of ${quoted(odd)} to ${quoted(meant)} while nothing uses them`;
  throw badConfig(
    `${cause}. Data exists under the odd name, so first ${move}. If both have data, keep only one of the two`,
  );
}
