/**
 * `npm run release`: checks everything, chooses the version, and pushes a tag. The tag starts `.github/workflows/release.yml`, which publishes the
 * package through npm's trusted publishing, with provenance. CONTRIBUTING.md says how the version is chosen.
 *
 * With `--dry-run`, it makes and checks the package in a folder of its own, says what would be published, and changes nothing.
 */
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { publishedPages } from "./published-pages.mjs";

const git = (...args) => execFileSync("git", args, { encoding: "utf8" }).trim();
const shell = process.platform === "win32";
const run = (command, ...args) => execFileSync(command, args, { stdio: "inherit", shell });
const read = (file) => readFileSync(file, "utf8");
const UNRELEASED = "## Unreleased\n";
const GITHUB_REMOTE = /^(?:(?:https|ssh):\/\/)?(?:[^/@]+@)?github\.com[:/]([\w-]+\/[\w.-]+?)(?:\.git)?\/?$/i;
const NOT_ON_GITHUB = "the remote `origin` must be a repository on GitHub, such as https://github.com/OWNER/NAME.git";

function fail(reason) {
  console.error(`Not released: ${reason}`);
  process.exit(1);
}

/** Below 1.0.0, the second number is for breaking changes, and the third for everything else. */
function versionAfter(version, isBreaking) {
  const [major, minor, patch] = version.split(".").map(Number);
  if (major === 0) return isBreaking ? `0.${minor + 1}.0` : `0.${minor}.${patch + 1}`;
  return isBreaking ? `${major + 1}.0.0` : `${major}.${minor + 1}.0`;
}

/**
 * The public address of `origin`, or undefined if that is not on GitHub. npm publishes only if this address names the repository in
 * which the workflow runs. The remote may contain a token, so only its owner and name are copied, and it is never printed.
 */
function repositoryUrl() {
  const remote = git("config", "--default=", "--get", "remote.origin.url");
  const [, path] = GITHUB_REMOTE.exec(remote) ?? [];
  return path === undefined ? undefined : `git+https://github.com/${path}.git`;
}

/** Writes the version and its date to every file that has them, and the `pages` whose text changes with the release. */
function write({ version, repository, changelog, pages }) {
  if (repository !== undefined) run("npm", "pkg", "set", "repository.type=git", `repository.url=${repository}`);
  run("npm", "version", version, "--no-git-tag-version", "--allow-same-version", "--ignore-scripts");
  const source = "src/base/version.ts";
  writeFileSync(source, read(source).replace(/(?<=const RELEASE = )"[^"]+"/, `"${version}"`));
  const today = new Date().toISOString().slice(0, 10);
  writeFileSync("CHANGELOG.md", changelog.replace(UNRELEASED, `${UNRELEASED}\n## ${version} (${today})\n`));
  for (const [page, text] of pages) writeFileSync(page, text);
}

/** What `npm pack` reports about the tarball. */
function npmPack(...options) {
  const said = execFileSync("npm", ["pack", "--json", ...options], { encoding: "utf8", shell });
  // The build may print before the JSON.
  return JSON.parse(said.slice(said.search(/^\[/m)))[0];
}

/** Packs the tarball from a clean build. */
function pack(to) {
  rmSync("dist", { recursive: true, force: true });
  mkdirSync(to);
  return npmPack("--pack-destination", to);
}

/** The size of the tarball, and of its dependencies as they are installed here. */
function sizeOf({ files, size, unpackedSize }) {
  const listed = execFileSync("npm", ["ls", "--omit=dev", "--all", "--parseable"], { encoding: "utf8", shell });
  const [, ...all] = listed.trim().split(/\r?\n/);
  // npm lists TypeScript as an optional peer of valibot, but does not install it for users.
  const packages = all.filter((dir) => basename(dir) !== "typescript");
  const paths = new Set(
    packages.flatMap((dir) => readdirSync(dir, { recursive: true }).map((name) => join(dir, name))),
  );
  const bytes = [...paths]
    .map((path) => statSync(path))
    .reduce((sum, file) => sum + (file.isFile() ? file.size : 0), 0);
  const megabytes = (count) => `${(count / 1e6).toFixed(1)} MB`;
  const own = `${files.length} files, ${megabytes(size)} to download, ${megabytes(unpackedSize)} installed`;
  return `${own}, and ${megabytes(bytes)} in ${packages.length} dependencies`;
}

function tryOut(release, changes) {
  const { version, repository, pages } = release;
  const [root, dir] = [process.cwd(), mkdtempSync(join(tmpdir(), "quorate-release-"))];
  try {
    git("clone", "--quiet", root, join(dir, "clone"));
    process.chdir(join(dir, "clone"));
    write(release);
    const rewritten = pages.size === 0 ? "none" : git("diff", "--", ...pages.keys());
    run("npm", "run", "release:package");
    const [first, second] = [pack(join(dir, "first")), pack(join(dir, "second"))];
    if (first.integrity !== second.integrity) fail("two builds of the same sources differ");
    console.log(`\nThe package is fine. \`npm run release\` would publish ${first.id} with the tag v${version}:`);
    console.log(`${sizeOf(first)}\n${first.integrity}\n\nChanges:\n${changes.trim()}`);
    console.log(`\nRewritten pages:\n${rewritten}`);
    if (repository === undefined) console.warn(`\nWarning: for a release, ${NOT_ON_GITHUB}`);
    else console.log(`\nRepository: ${repository}`);
  } finally {
    process.chdir(root);
    rmSync(dir, { recursive: true, force: true });
  }
}

const words = process.argv.slice(2);
const isTrial = words.includes("--dry-run");
const [wanted] = words.filter((word) => word !== "--dry-run");
if (git("status", "--porcelain") !== "") fail("commit your changes first");
const repository = repositoryUrl();
if (!isTrial) {
  if (repository === undefined) fail(NOT_ON_GITHUB);
  if (git("branch", "--show-current") !== "main") fail("switch to main first");
  git("fetch", "--tags", "origin", "main");
  if (git("rev-parse", "HEAD") !== git("rev-parse", "FETCH_HEAD"))
    fail("pull or push first: main differs from origin/main");
}

const changelog = read("CHANGELOG.md");
const changes = changelog.split(UNRELEASED)[1]?.split("\n## ")[0] ?? "";
if (changes.trim() === "") fail("CHANGELOG.md has nothing below `## Unreleased`");
const current = JSON.parse(read("package.json")).version;
const isFirst = git("tag", "--list", "v*") === "";
const isChosen = isFirst || current.endsWith("-dev");
const version =
  wanted ?? (isChosen ? current.replace(/-dev$/, "") : versionAfter(current, /^- \*\*Breaking/m.test(changes)));
if (!/^\d+\.\d+\.\d+$/.test(version)) fail(`"${version}" is not a version such as 1.0.0`);
if (git("tag", "--list", `v${version}`) !== "") fail(`v${version} exists already`);
// Nobody can edit a published page, such as the README on npm.
const { pages, stale } = publishedPages();
if (stale.length > 0) fail(`these lines would be false. Add them to scripts/published-pages.mjs:\n${stale.join("\n")}`);
const release = { version, repository, changelog, pages };

// Otherwise a test is skipped if it cannot install its packages.
process.env.QUORATE_REQUIRE_INSTALLS = "1";
if (isTrial) {
  tryOut(release, changes);
  process.exit();
}
console.log(`Checking ${version}. This runs the nightly suite, and takes hours.`);
run("npm", "run", "release:check");
console.log(`The package has ${sizeOf(npmPack("--dry-run"))}.`);

write(release);
git("commit", "--all", "--message", `release: ${version}`);
git("tag", "--annotate", `v${version}`, "--message", `quorate ${version}`);
git("push", "--atomic", "origin", "main", `v${version}`);
// npm can trust a workflow only for a package that exists.
const next = isFirst
  ? 'Publish this first release by hand: follow "The first release" in CONTRIBUTING.md.'
  : "The workflow publishes it now.";
console.log(`v${version} is pushed. ${next}`);
