/** Using quorate in other projects: installed from a clone, and bundled. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { build, type Format } from "esbuild";
import { describe, expect, it } from "vitest";
import { Node } from "../../src/index.ts";
import { temporaryDir } from "../support/directory.ts";
import { freshClone, ROOT, run, withPackages } from "../support/packages.ts";

describe("installing", () => {
  it("`npm install ../quorate` installs a fresh clone that was never built", async () => {
    const dir = temporaryDir();
    await freshClone(join(dir, "quorate"));
    // Node.js and npm look here next. It replaces what `npm ci` would fetch from the registry.
    symlinkSync(join(ROOT, "node_modules"), join(dir, "node_modules"));
    const app = join(dir, "app");
    mkdirSync(app);
    writeFileSync(join(app, "package.json"), "{}");
    await run(app, "npm", "install", "--offline", "--no-audit", "--no-fund", "../quorate");
    const program = 'import("quorate").then(({ Node }) => console.log(typeof Node.open))';
    expect(await run(app, "node", "-e", program)).toBe("function\n");

    // npm runs `prepare` again for each of these. They reuse the existing build, even after a source change.
    const clone = join(dir, "quorate");
    const builds = () => readdirSync(join(clone, "dist")).filter((name) => name.startsWith(".built-"));
    const [first] = builds();
    appendFileSync(join(clone, "src/index.ts"), "// changed\n");
    await run(app, "npm", "install", "--offline", "--no-audit", "--no-fund");
    const npx = ["exec", "--offline", "--cache", join(dir, "cache"), "--"];
    expect(await run(clone, "npm", ...npx, "quorate", "version")).toContain("quorate version");
    expect(builds()).toEqual([first]);
  });

  it("`npx quorate` in a fresh clone shows that it builds first, and may be interrupted", async () => {
    const dir = temporaryDir();
    const clone = join(dir, "quorate");
    await freshClone(clone);
    symlinkSync(join(ROOT, "node_modules"), join(dir, "node_modules"));
    const npx = ["exec", "--offline", "--cache", join(dir, "cache"), "--", "quorate", "version"];
    const impatient = spawn("npm", npx, { cwd: clone, detached: true, stdio: ["ignore", "ignore", "pipe"] });
    const ended = once(impatient, "close");
    for await (const text of impatient.stderr) {
      // Ctrl-C reaches npm and all its children.
      if (String(text).includes("building quorate")) process.kill(-impatient.pid!, "SIGINT");
    }
    await ended;
    expect(await run(clone, "npm", ...npx)).toContain("quorate version");
  });
});

const PUT_AND_GET = `
  await client.put("greeting", "hello");
  console.log((await client.get("greeting")).kvs[0].text());
  await client.close();`;

/** Bundles the application, and runs the bundle with only the packages in `external` and `beside` installed. */
async function bundled(
  program: string,
  format: Format,
  external: readonly string[],
  { args = [], beside = [] }: Readonly<Partial<Record<"args" | "beside", readonly string[]>>> = {},
) {
  const project = temporaryDir();
  withPackages(project, "quorate");
  const elsewhere = temporaryDir();
  withPackages(elsewhere, ...external, ...beside);
  const outfile = join(elsewhere, format === "esm" ? "program.mjs" : "program.cjs");
  await build({
    stdin: { contents: program, resolveDir: project },
    bundle: true,
    platform: "node",
    format,
    external: [...external],
    outfile,
    logLevel: "silent",
    // esbuild's own advice for CommonJS libraries in an ES module (docs/guide/embedding.md, "Bundles").
    ...(format === "esm"
      ? {
          banner: {
            js: 'import { createRequire } from "node:module"; const require = createRequire(import.meta.url);',
          },
        }
      : {}),
  });
  return run(elsewhere, "node", outfile, ...args);
}

describe.each<Format>(["esm", "cjs"])("a self-contained bundle (esbuild, %s)", (format) => {
  it("runs a client", async () => {
    await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
    const program = `import { connect } from "quorate";
      connect({ endpoints: [process.argv[2]] }).then(async (client) => {${PUT_AND_GET}});`;
    expect(await bundled(program, format, [], { args: [node.clientUrl!] })).toBe("hello\n");
  });

  it("runs a member on a disk, beside the native database", async () => {
    const program = `import { Node } from "quorate";
      Node.open({ dir: "data" }).then(async (node) => { const client = node.client();${PUT_AND_GET} await node.close(); });`;
    expect(await bundled(program, format, ["level"])).toBe("hello\n");
  });

  it("runs a member in a worker thread, which does not run the application again", async () => {
    const program = `import { Node } from "quorate";
      console.log("started");
      Node.open({ dir: "data", thread: true }).then(async (node) => { const client = node.client();${PUT_AND_GET} await node.close(); });`;
    expect(await bundled(program, format, ["level"], { beside: ["quorate"] })).toBe("started\nhello\n");
  });

  it("runs a member in memory", async () => {
    const program = `import { Node } from "quorate";
      Node.open({}).then(async (node) => { const client = node.client();${PUT_AND_GET} await node.close(); });`;
    expect(await bundled(program, format, [])).toBe("hello\n");
  });
});
