/** Builds the last release from git, for tests that mix two builds. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";

/** The first release has no tag. */
const FIRST_RELEASE = "036b2402908eed2f6674bbb8a951177c0d4eb74c";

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
    git("archive", "--output", archive, tag || FIRST_RELEASE);
    execFileSync("tar", ["-xf", archive], { cwd: dir });
    execFileSync(process.execPath, ["scripts/build.mjs"], { cwd: dir, stdio: "pipe" });
  }
  return join(given ?? dir, "dist/cli/main.js");
}
