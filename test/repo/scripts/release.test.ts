/**
 * `npm run release` in a small repository whose origin is a local directory.
 *
 * @module-tag slow
 */
import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { temporaryDir } from "../../support/directory.ts";

test("a release sets its version everywhere, and its tag triggers publishing", () => {
  const dir = temporaryDir();
  const [origin, clone] = [join(dir, "origin"), join(dir, "clone")];
  const git = (...args: readonly string[]) => execFileSync("git", ["-C", clone, ...args], { encoding: "utf8" }).trim();
  const release = (...args: readonly string[]) =>
    execFileSync(process.execPath, ["scripts/release.mjs", ...args], { cwd: clone, encoding: "utf8", stdio: "pipe" });
  const write = (file: string, text: string) => writeFileSync(join(clone, file), text);
  const commit = () => {
    git("add", "--all");
    git("-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "--quiet", "--message", "a");
    git("push", "--quiet", "origin", "main");
  };

  execFileSync("git", ["init", "--quiet", "--bare", "--initial-branch=main", origin]);
  execFileSync("git", ["clone", "--quiet", origin, clone], { stdio: "ignore" });
  git("config", "user.name", "a");
  git("config", "user.email", "a@example.org");
  for (const folder of ["scripts", "src/base"]) mkdirSync(join(clone, folder), { recursive: true });
  cpSync("scripts/release.mjs", join(clone, "scripts/release.mjs"));
  write("src/base/version.ts", 'export const VERSION = "0.1.0";\n');
  const scripts = { "release:check": "echo checked", "release:package": "echo tried" };
  write("package.json", JSON.stringify({ name: "small", version: "0.1.0", scripts }));
  write("CHANGELOG.md", "# Changelog\n\n## Unreleased\n\n- The first line.\n");
  commit();

  const tried = release("--dry-run");
  expect(tried).toMatch(/tried[\s\S]+would publish small@0\.1\.0 with the tag v0\.1\.0[\s\S]+- The first line\./);
  expect(release("--dry-run", "1.0.0")).toContain("small@1.0.0 with the tag v1.0.0");
  expect([git("status", "--porcelain"), git("tag")]).toEqual(["", ""]);
  expect(() => release("--dry-run", "1")).toThrow('"1" is not a version');

  expect(release()).toMatch(/checked[\s\S]+ MB installed[\s\S]+Publish this first release by hand/);
  expect(git("ls-remote", "--tags", "origin")).toContain("refs/tags/v0.1.0");
  expect(readFileSync(join(clone, "CHANGELOG.md"), "utf8")).toMatch(
    /## Unreleased\n\n## 0\.1\.0 \(.+\)\n\n- The first line/,
  );
  expect(() => release()).toThrow("nothing below");

  for (const [line, version] of [
    ["- It is faster.", "0.1.1"],
    ["- **Breaking:** a call has another name.", "0.2.0"],
  ] as const) {
    write("CHANGELOG.md", `# Changelog\n\n## Unreleased\n\n${line}\n`);
    expect(() => release()).toThrow("commit your changes first");
    commit();
    expect(release()).toContain("The workflow publishes it now.");
    expect(git("describe", "--tags", "origin/main")).toBe(`v${version}`);
    expect(readFileSync(join(clone, "src/base/version.ts"), "utf8")).toContain(`"${version}"`);
    expect(JSON.parse(readFileSync(join(clone, "package.json"), "utf8"))).toMatchObject({ version });
  }
});
