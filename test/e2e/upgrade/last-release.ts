/** Builds the last release from git, for tests that mix two builds. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";

/** The releases up to 0.3.0 have no tag. */
const LAST_UNTAGGED = "be864dd33790be356372a993f7ac754ea6b3cf21";

const git = (...args: string[]): string => execFileSync("git", args, { encoding: "utf8" }).trim();

/**
 * Returns the path of its `quorate` command. Needs the history of git, and installs that release's own packages in the
 * empty directory `dir`. `QUORATE_LAST_RELEASE` may name a checkout that is built already.
 */
export function lastRelease(dir: string): string {
  const given = process.env.QUORATE_LAST_RELEASE;
  if (given === undefined) {
    const [tag] = git("tag", "--list", "v*", "--merged", "HEAD", "--sort=-version:refname").split("\n");
    const archive = join(dir, "release.tar");
    git("archive", "--output", archive, tag || LAST_UNTAGGED);
    execFileSync("tar", ["-xf", archive], { cwd: dir });
    execFileSync(process.execPath, ["scripts/build.mjs"], { cwd: dir, stdio: "pipe" });
  }
  return join(given ?? dir, "dist/cli/main.js");
}
