/**
 * `npm run release` in a small repository that pushes to a local directory.
 *
 * @module-tag slow
 */
import { execFileSync, spawnSync } from "node:child_process";
import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { temporaryDir } from "../../support/directory.ts";

test("the pages of this repository have no false passage after a release", () => {
  const code = `import { publishedPages } from "./scripts/published-pages.mjs";
    const { pages, stale } = publishedPages();
    console.log(JSON.stringify({ stale, pages: Object.fromEntries(pages) }));`;
  const said = execFileSync(process.execPath, ["--input-type=module", "--eval", code], { encoding: "utf8" });
  const { stale, pages } = JSON.parse(said) as { stale: []; pages: Record<string, string> };
  const released = (file: string): string => pages[file] ?? readFileSync(file, "utf8");
  expect(stale).toEqual([]);
  expect(released("examples/web-service/Dockerfile")).not.toMatch(/\.tgz|clone/);
  const readme = released("README.md");
  expect(readme).toContain("```sh\nnpm install quorate\n```");
  expect(readme).toContain("```sh\nnpx quorate cluster\n```");
});

test("the packed package.json has no `prepare`, and that of the clone stays as it is", () => {
  const dir = temporaryDir();
  const manifest = readFileSync("package.json", "utf8");
  writeFileSync(join(dir, "package.json"), manifest);
  mkdirSync(join(dir, "scripts"));
  writeFileSync(join(dir, "scripts/build.mjs"), "");
  // As the release calls it. npm passes these flags on to `npm pkg` in the scripts.
  for (const flags of [["--json", "--dry-run"], ["--json"]])
    execFileSync("npm", ["pack", ...flags], { cwd: dir, stdio: "pipe" });
  const tarball = readdirSync(dir).find((name) => name.endsWith(".tgz"))!;
  const packed = execFileSync("tar", ["-xzOf", tarball, "package/package.json"], { cwd: dir, encoding: "utf8" });
  expect(JSON.parse(packed)).not.toHaveProperty("scripts.prepare");
  // With a leading "./", `npm publish` warns that it has removed the command.
  expect(JSON.parse(packed).bin).toEqual({ quorate: "dist/cli/main.js" });
  expect(readFileSync(join(dir, "package.json"), "utf8")).toBe(manifest);
});

const TOKEN = "secret-token";
const REPOSITORY = "git+https://github.com/owner/small.js.git";

/** A small project with the release script. Git reaches a local directory instead of its remote, which has a token. */
function smallProject() {
  const dir = temporaryDir();
  const [origin, clone] = [join(dir, "origin"), join(dir, "clone")];
  const git = (...args: readonly string[]) => execFileSync("git", ["-C", clone, ...args], { encoding: "utf8" }).trim();
  const release = (...args: readonly string[]) =>
    execFileSync(process.execPath, ["scripts/release.mjs", ...args], { cwd: clone, encoding: "utf8", stdio: "pipe" });
  const write = (file: string, text: string) => writeFileSync(join(clone, file), text);
  const setRemote = (remote: string) => {
    git("remote", "set-url", "origin", remote);
    git("config", `url.${origin}.insteadOf`, remote);
  };
  const commit = () => {
    git("add", "--all");
    git("-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "--quiet", "--message", "a");
    git("push", "--quiet", "origin", "main");
  };

  execFileSync("git", ["init", "--quiet", "--bare", "--initial-branch=main", origin]);
  execFileSync("git", ["clone", "--quiet", origin, clone], { stdio: "ignore" });
  setRemote(`https://someone:${TOKEN}@github.com/owner/small.js.git`);
  git("config", "user.name", "a");
  git("config", "user.email", "a@example.org");
  for (const folder of ["scripts", "src/base"]) mkdirSync(join(clone, folder), { recursive: true });
  for (const file of ["scripts/release.mjs", "scripts/published-pages.mjs", "src/base/version.ts"])
    cpSync(file, join(clone, file));
  const strict = 'node -e "assert(process.env.QUORATE_REQUIRE_INSTALLS)"';
  const scripts = { "release:check": `${strict} && echo checked`, "release:package": `${strict} && echo tried` };
  write("package.json", JSON.stringify({ name: "small", version: "0.1.0-dev", scripts }));
  write("CHANGELOG.md", "# Changelog\n\n## Unreleased\n\n- The first line.\n");
  commit();
  return { clone, git, release, write, setRemote, commit };
}

test("a remote that is not on GitHub stops a release before its tests, and a dry run only warns", () => {
  const { clone, git, setRemote } = smallProject();
  const release = (...args: readonly string[]) =>
    spawnSync(process.execPath, ["scripts/release.mjs", ...args], { cwd: clone, encoding: "utf8" });
  const reason = expect.stringContaining("`origin` must be a repository on GitHub");
  for (const remote of [
    `https://someone:${TOKEN}@example.org/owner/small.git`,
    `https://github.com/owner/small.git?token=${TOKEN}`,
    "https://github.com.example.org/owner/small.git",
    "/srv/github.com/owner/small.git",
  ]) {
    setRemote(remote);
    const refused = release();
    expect(refused, remote).toMatchObject({ status: 1, stdout: "", stderr: reason });
    expect(refused.stderr).not.toContain(TOKEN);
  }
  git("remote", "remove", "origin");
  expect(release()).toMatchObject({ status: 1, stdout: "", stderr: reason });
  expect(release("--dry-run")).toMatchObject({ status: 0, stderr: reason });
});

test("a release sets its version everywhere, and its tag triggers publishing", { tags: ["nightly"] }, () => {
  const { clone, git, release, write, setRemote, commit } = smallProject();
  write("README.md", "Run `npm install ../quorate`. It is not\nyet published.\n");
  write("Dockerfile", "# Run this in your clone.\n");
  commit();
  expect(() => release()).toThrow(/would be false.*\nDockerfile:1: your clone\nREADME\.md:1: not yet published/);
  write("Dockerfile", "");
  write("README.md", "Run `npm install ../quorate`.\n");
  commit();

  const tried = release("--dry-run");
  expect(tried).toMatch(/tried[\s\S]+would publish small@0\.1\.0 with the tag v0\.1\.0[\s\S]+- The first line\./);
  expect(tried).toContain("+Run `npm install quorate`.");
  expect(tried).toContain(`Repository: ${REPOSITORY}\n`);
  expect(tried).not.toContain(TOKEN);
  expect(release("--dry-run", "1.0.0")).toContain("small@1.0.0 with the tag v1.0.0");
  expect([git("status", "--porcelain"), git("tag")]).toEqual(["", ""]);
  expect(() => release("--dry-run", "1")).toThrow('"1" is not a version');

  expect(release()).toMatch(/checked[\s\S]+ MB installed[\s\S]+Publish this first release by hand/);
  expect(git("show", "v0.1.0:README.md")).toBe("Run `npm install quorate`.");
  expect(JSON.parse(git("show", "v0.1.0:package.json")).repository).toEqual({ type: "git", url: REPOSITORY });
  expect(git("ls-remote", "--tags", "origin")).toContain("refs/tags/v0.1.0");
  expect(readFileSync(join(clone, "CHANGELOG.md"), "utf8")).toMatch(
    /## Unreleased\n\n## 0\.1\.0 \(.+\)\n\n- The first line/,
  );
  expect(() => release()).toThrow("nothing below");

  for (const [line, version, remote] of [
    ["- It is faster.", "0.1.1", "git@github.com:owner/small.js.git"],
    ["- **Breaking:** a call has another name.", "0.2.0", "ssh://git@github.com/owner/small.js"],
  ] as const) {
    setRemote(remote);
    write("CHANGELOG.md", `# Changelog\n\n## Unreleased\n\n${line}\n`);
    expect(() => release()).toThrow("commit your changes first");
    commit();
    expect(release()).toContain("The workflow publishes it now.");
    expect(git("describe", "--tags", "origin/main")).toBe(`v${version}`);
    expect(readFileSync(join(clone, "src/base/version.ts"), "utf8")).toContain(`RELEASE = "${version}"`);
    expect(JSON.parse(readFileSync(join(clone, "package.json"), "utf8"))).toMatchObject({
      version,
      repository: { url: REPOSITORY },
    });
  }
});
