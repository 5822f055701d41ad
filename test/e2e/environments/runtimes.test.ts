/** quorate outside its build environment: on other Node.js releases, without ES modules, and in a bundle. */
import { execFileSync, spawnSync } from "node:child_process";
import { cpSync, existsSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { expect, it } from "vitest";
import { MAIN } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { ROOT, withPackages } from "../../support/packages.ts";
import { nodeOf } from "../../support/registry.ts";

function run(command: string, args: readonly string[], cwd?: string) {
  const { status, signal, stdout, stderr } = spawnSync(command, args, { cwd, encoding: "utf8" });
  return { status, signal, output: stdout + stderr };
}

it("commands run on another release of Node.js than the one that built them", { tags: ["nightly"] }, async ({
  skip,
}) => {
  const node = await nodeOf("26.0.0");
  if (node === undefined) return skip("needs Node.js 26.0.0 from npm's registry");
  const asked = run(node, [MAIN, "get", "a", "--endpoints", "127.0.0.1:1"]);
  expect(asked).toMatchObject({ status: 2, signal: null });
  expect(asked.output).toContain("no endpoint could be reached");
  const read = run(node, [MAIN, "snapshot", "status", "/no/such/file"]);
  expect(read.signal).toBeNull();
  expect(read.output).toContain("/no/such/file");
});

it("a Node.js release that is too old gets an error with the required version", { tags: ["nightly"] }, async ({
  skip,
}) => {
  const node = await nodeOf("20.19.5");
  if (node === undefined) return skip("needs Node.js 20.19.5 from npm's registry");
  const project = temporaryDir();
  withPackages(project, "quorate");
  const needed = /quorate needs Node\.js 26 or newer, and this is v20\.19\.5/;
  expect(run(node, [MAIN, "get", "a"]).output).toMatch(needed);
  expect(run(node, [MAIN, "server"]).output).toMatch(needed);
  expect(run(node, ["-e", 'require("quorate")'], project).output).toMatch(needed);
  expect(run(node, ["-e", 'import("quorate/testing")'], project).output).toMatch(needed);
});

it("`require` loads no ES module, as in jest, and gives what `import` gives", () => {
  const project = temporaryDir();
  withPackages(project, "quorate");
  const program = `const { Node, StoreError } = require("quorate");
    const { SimulatedCluster } = require("quorate/testing");
    (async () => {
      const imported = await import("quorate");
      console.log(typeof SimulatedCluster, imported.Node === Node, imported.StoreError === StoreError);
      const node = await Node.open({ dir: "data" });
      await node.client().put("a", "1");
      await node.close();
    })();`;
  const { output } = run(process.execPath, ["--no-experimental-require-module", "-e", program], project);
  expect(output).toBe("function true true\n");
});

it("a bundled member with a directory reports that LevelDB is missing", async () => {
  const [project, elsewhere] = [temporaryDir(), temporaryDir()];
  withPackages(project, "quorate");
  const contents = `import { Node } from "quorate"; Node.open({ dir: "data" }).catch((error) => console.log(error.code, error.message));`;
  await build({
    stdin: { contents, resolveDir: project },
    bundle: true,
    platform: "node",
    format: "cjs",
    external: ["level"],
    logLevel: "silent",
    outfile: join(elsewhere, "program.cjs"),
  });
  const { output } = run(process.execPath, ["program.cjs"], elsewhere);
  expect(output).toMatch(/^BAD_CONFIG .*"level"/);
});

it("an up-to-date build is not rebuilt, and npx uses it", () => {
  const builtAt = statSync(MAIN).mtimeMs;
  execFileSync("npm", ["run", "build"], { cwd: ROOT, stdio: "ignore" });
  expect(statSync(MAIN).mtimeMs).toBe(builtAt);
  // Without the permission to install anything.
  expect(run("npx", ["--no", "quorate", "--help"], ROOT)).toMatchObject({ status: 0 });
  expect(statSync(MAIN).mtimeMs).toBe(builtAt);
});

it("an application deployed without LevelDB gets the name of the missing package, and nothing is created", () => {
  const root = temporaryDir();
  const { dependencies } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as { dependencies: object };
  withPackages(root, ...Object.keys(dependencies).filter((name) => name !== "level"));
  for (const part of ["package.json", "dist"]) {
    cpSync(join(ROOT, part), join(root, "node_modules/quorate", part), { recursive: true });
  }
  const program = `import { Node } from "./node_modules/quorate/dist/index.mjs";
    const inMemory = await Node.open();
    await inMemory.close();
    await Node.open({ dir: "data" }).catch((error) => console.log(error.code, error.message));`;
  const { stdout, stderr } = spawnSync(process.execPath, ["--input-type=module", "-e", program], {
    cwd: root,
    encoding: "utf8",
  });
  expect(stdout, stderr).toMatch(/^BAD_CONFIG quorate: .*needs the package "level"/);
  expect(existsSync(join(root, "data"))).toBe(false);
});
