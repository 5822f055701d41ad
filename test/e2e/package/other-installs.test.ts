/**
 * Unusual installations: Yarn's zip archives, pnpm, and a single executable application.
 *
 * @module-tag nightly
 */
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { build } from "esbuild";
import { expect, it } from "vitest";
import { temporaryDir } from "../../support/directory.ts";
import { ROOT, run, withPackages } from "../../support/packages.ts";
import { binaryOf, installed } from "../../support/registry.ts";

const PROGRAM = join(ROOT, "test/e2e/package/program.mjs");
const LONG_TIMEOUT = { timeout: 600_000 };

// Packages stay in zip archives, and Yarn patches Node's file functions.
it("works when installed by Yarn with its default settings", LONG_TIMEOUT, async ({ skip }) => {
  const tools = await installed("@yarnpkg/cli-dist@4.19.0");
  if (tools === undefined) return skip("needs Yarn from npm's registry");
  const dir = temporaryDir();
  const yarn = (...args: readonly string[]) =>
    run(dir, "node", join(tools, "node_modules/@yarnpkg/cli-dist/bin/yarn.js"), ...args);
  const setting = async (name: string): Promise<string> => (await run(dir, "npm", "config", "get", name)).trim();
  const [registry, authorities] = [await setting("registry"), await setting("cafile")];
  const options = {
    npmRegistryServer: registry.replace(/\/$/, ""),
    unsafeHttpWhitelist: ["*"],
    ...(authorities === "null" ? {} : { httpsCaFilePath: authorities }),
    enableGlobalCache: false,
    enableTelemetry: false,
    enableImmutableInstalls: false,
  };
  // JSON is YAML too.
  writeFileSync(join(dir, ".yarnrc.yml"), JSON.stringify(options));
  writeFileSync(join(dir, "yarn.lock"), "");
  await run(ROOT, "npm", "pack", "--ignore-scripts", "--pack-destination", dir);
  const file = readdirSync(dir).find((name) => name.endsWith(".tgz"));
  writeFileSync(join(dir, "package.json"), JSON.stringify({ dependencies: { quorate: `file:${file}` } }));
  await yarn("install");
  cpSync(PROGRAM, join(dir, "program.mjs"));
  const manifest = (await yarn("node", "-p", 'require.resolve("quorate/package.json")')).trim();
  const printed = await yarn("node", "program.mjs", join(dirname(manifest), "dist/cli/main.js"));
  expect(printed).toBe("watched built\ncommand jobs/1 built\npage 200\ndata built\nrestored built\n");
  // This command's library has peer dependencies, which Yarn enforces.
  expect(await yarn("quorate", "certs", "init", "certs", "--hosts", "localhost")).toContain("ca.key");
});

it("works when installed by pnpm with the README's setting", LONG_TIMEOUT, async ({ skip }) => {
  const pnpm = await binaryOf(`@pnpm/exe.${process.platform}-${process.arch}`, "12.32.0", "pnpm");
  if (pnpm === undefined) return skip("needs pnpm from npm's registry");
  const dir = temporaryDir();
  await run(ROOT, "npm", "pack", "--ignore-scripts", "--pack-destination", dir);
  const [file] = readdirSync(dir);
  writeFileSync(join(dir, "package.json"), "{}");
  writeFileSync(join(dir, "pnpm-workspace.yaml"), /allowBuilds: [^`]+/.exec(readFileSync("README.md", "utf8"))![0]);
  await run(dir, pnpm, "add", `./${file}`, "--store-dir", temporaryDir());
  cpSync(PROGRAM, join(dir, "program.mjs"));
  const printed = await run(dir, "node", "program.mjs", "node_modules/quorate/dist/cli/main.js");
  expect(printed).toBe("watched built\ncommand jobs/1 built\npage 200\ndata built\nrestored built\n");
});

it("works in a single executable, with `level` beside it", LONG_TIMEOUT, async () => {
  const [source, dir] = [temporaryDir(), temporaryDir()];
  withPackages(source, "quorate");
  cpSync(PROGRAM, join(source, "program.mjs"));
  const main = join(source, "bundle.cjs");
  await build({
    entryPoints: [join(source, "program.mjs")],
    outfile: main,
    bundle: true,
    platform: "node",
    format: "cjs",
    external: ["level"],
  });
  const output = join(dir, "program");
  writeFileSync(join(source, "sea.json"), JSON.stringify({ main, output, disableExperimentalSEAWarning: true }));
  await run(source, process.execPath, "--build-sea", "sea.json");
  mkdirSync(join(dir, "node_modules"));
  symlinkSync(join(ROOT, "node_modules/level"), join(dir, "node_modules/level"));
  // A worker thread needs the package beside the executable too.
  const noThread = 'BAD_CONFIG needs the package "quorate"';
  expect(await run(temporaryDir(), output)).toBe(`watched built\ndata built\n${noThread}\nrestored built\n`);
});
