/**
 * Using quorate from a clone that was never built.
 *
 * @module-tag nightly
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { temporaryDir } from "../../support/directory.ts";
import { freshClone, ROOT, run } from "../../support/packages.ts";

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
