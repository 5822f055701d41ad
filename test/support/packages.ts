/** Project directories outside the repository, as users have them. */
import { execFile } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify, stripVTControlCharacters } from "node:util";
import { MAIN } from "./cli.ts";
import { installerEnv } from "./installer-env.ts";

/** The project, with its build. */
export const ROOT: string = join(dirname(MAIN), "../..");

const execute = promisify(execFile);

/**
 * Standard output, without colors: vitest and other tools print them into a pipe too. Rejects with everything that was
 * printed when the command fails.
 */
export async function run(cwd: string, command: string, ...args: readonly string[]): Promise<string> {
  // npm runs this test, so remove the variables that it sets for its children.
  const env = Object.entries(installerEnv()).filter(
    ([name]) => !/^(npm_(lifecycle|package|command|execpath)|VITEST)/.test(name),
  );
  const { stdout } = await execute(command, args, { cwd, env: Object.fromEntries(env) });
  return stripVTControlCharacters(stdout);
}

/**
 * A fresh clone with uncommitted changes, without `node_modules` and `dist`. It has only the files of the container
 * image's build context, which proves that those are enough.
 */
export async function freshClone(to: string): Promise<void> {
  const ignored = readFileSync(join(ROOT, "deploy/Dockerfile.dockerignore"), "utf8");
  const wanted = [...ignored.matchAll(/^!(.+)$/gm)].map(([, pattern]) => pattern!);
  const list = ["ls-files", "--cached", "--others", "--exclude-standard", "--deduplicate"];
  const files = await run(ROOT, "git", ...list, "--", ...wanted);
  const deleted = new Set((await run(ROOT, "git", "ls-files", "--deleted")).split("\n"));
  for (const file of files.split("\n")) {
    if (file === "" || deleted.has(file)) continue;
    mkdirSync(dirname(join(to, file)), { recursive: true });
    cpSync(join(ROOT, file), join(to, file));
  }
}

/** `node_modules` with the packages named, as they are installed here. */
export function withPackages(dir: string, ...names: readonly string[]): void {
  mkdirSync(join(dir, "node_modules"), { recursive: true });
  for (const name of names) {
    mkdirSync(dirname(join(dir, "node_modules", name)), { recursive: true });
    symlinkSync(name === "quorate" ? ROOT : join(ROOT, "node_modules", name), join(dir, "node_modules", name));
  }
}

/**
 * A project that depends on this package, and on `others`, which need nothing else. The versions of the libraries are those that are
 * installed here, so npm finds them in its cache after `npm ci`.
 */
function dependOn(dir: string, { filename, integrity, version }: Packed, others: readonly string[]): void {
  const { packages } = JSON.parse(readFileSync(join(ROOT, "package-lock.json"), "utf8")) as {
    packages: Record<
      string,
      { dev?: boolean; readonly version: string; readonly dependencies?: object; readonly bin?: object }
    >;
  };
  const dependencies: Record<string, string> = { quorate: `file:${filename}` };
  for (const name of others) {
    const library = packages[`node_modules/${name}`]!;
    dependencies[name] = library.version;
    delete library.dev;
  }
  const { bin, dependencies: needed } = packages[""]!;
  const quorate = { version, integrity, resolved: dependencies.quorate, bin, dependencies: needed };
  // An optional peer of valibot, which npm does not install for users.
  delete packages["node_modules/typescript"];
  const libraries = Object.entries(packages).filter(([path, { dev }]) => path !== "" && dev !== true);
  const locked = { "": { dependencies }, "node_modules/quorate": quorate, ...Object.fromEntries(libraries) };
  writeFileSync(join(dir, "package.json"), JSON.stringify({ dependencies }));
  writeFileSync(join(dir, "package-lock.json"), JSON.stringify({ lockfileVersion: 3, packages: locked }));
}

interface Packed {
  readonly filename: string;
  readonly integrity: string;
  readonly version: string;
  readonly files: readonly { readonly path: string }[];
}

/** Installs the tarball in an empty directory, beside `others`. Returns the files in the tarball. */
export async function installPacked(dir: string, ...others: readonly string[]): Promise<readonly string[]> {
  const output = await run(ROOT, "npm", "pack", "--ignore-scripts", "--json", "--pack-destination", dir);
  const [packed] = JSON.parse(output) as [Packed];
  dependOn(dir, packed, others);
  await run(dir, "npm", "ci", "--prefer-offline", "--no-audit", "--no-fund");
  return packed.files.map(({ path }) => path);
}
