/**
 * The standalone server of Next.js moves into `.next/standalone`, so a relative path ends up there. Each `next build` deletes
 * that directory.
 */
import { existsSync, readdirSync, statSync } from "node:fs";
import { resolve, sep } from "node:path";
import { badConfig } from "../../base/errors.ts";

/**
 * Throws `BAD_CONFIG` if a store or a backup target would be created below `.next`. For one that exists there, it calls `warn`.
 * `what` names the option.
 */
export function checkBuildOutput(what: string, dir: string | undefined, warn?: (message: string) => void): void {
  if (dir === undefined) return;
  const path = resolve(dir);
  if (!path.split(sep).includes(".next")) return;
  const cause = `${what} is ${JSON.stringify(path)}, which the next build of Next.js deletes`;
  const hasFiles = existsSync(path) && statSync(path).isDirectory() && readdirSync(path).length > 0;
  if (!hasFiles) throw badConfig(`${cause}. Use an absolute path outside .next`);
  warn?.(
    `${cause}. Before that build, stop the application, move the directory out of .next, and use its absolute path`,
  );
}
