/**
 * Runs the code blocks of the docs unmodified, each against its own member. A block must print what its comments say:
 * `console.log(x); // what it prints`, with several lines separated by ` | `. A string literal needs no comment.
 *
 * @module-tag slow
 */
import { tracingChannel } from "node:diagnostics_channel";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, resolve } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import * as quorate from "../../src/index.ts";
import { built } from "../support/build.ts";
import { temporaryDir } from "../support/directory.ts";
import { freeBlock } from "../support/ports.ts";

// Some code blocks import the package by its name.
built();

/** These need a browser, a database or several processes, and have their own tests in test/e2e. */
const TESTED_ELSEWHERE = ["browsers.md", "fencing.md", "frameworks.md", "scheduled-jobs.md", "share-out-work.md"];
/** These have no code block that this file runs. */
const WITHOUT_CODE = ["bundles.md", "getting-started.md", "logging-and-tracing.md", "production.md"];
const GUIDES = readdirSync("docs/guide").filter(
  (name) => name.endsWith(".md") && ![...TESTED_ELSEWHERE, ...WITHOUT_CODE].includes(name),
);
const PAGES = [
  "README.md",
  ...GUIDES.map((name) => `docs/guide/${name}`),
  "docs/operations/configuration.md",
  "docs/operations/queues.md",
  "docs/operations/upgrades-and-membership.md",
  "docs/reference/simulation.md",
  "docs/internals/raft.md",
  "docs/internals/tour.md",
];
/** The cluster address that the docs assume. */
const RUNNING = "127.0.0.1:7400";

function codeBlocksOf(page: string): string[] {
  const pieces = [...readFileSync(page, "utf8").matchAll(/^```ts\n([\s\S]*?)^```$/gm)].map(([, code]) => code!);
  // Other tests run whole programs (test/e2e/examples.test.ts), and changes to the sources (test/repo/contributing.test.ts).
  // test/integration/events.test.ts runs the example of tracing, and unsubscribes afterwards.
  return pieces.filter((code) => !/process\.exit\(|tracingChannel\(|^\/\/ (test|src)\//.test(code));
}

function saidBy(code: string): string[] {
  return [...code.matchAll(/console\.log\((.*)\);(?: \/\/ (.*))?/g)].flatMap(([, words, comment]) => {
    const quoted = /^"([^"]*)"\)*$/.exec(words!)?.[1];
    const said = comment ?? quoted;
    if (said === undefined) throw new Error(`what does it print? console.log(${words})`);
    return said.split(" | ");
  });
}

/** Replaces the ports in the code with free ones. */
async function withFreePorts(code: string): Promise<string> {
  const named = [...new Set(code.match(/\b74\d\d\b/g))];
  const first = named.length === 0 ? 0 : await freeBlock(named.length);
  return named.reduce((text, port, i) => text.replaceAll(port, String(first + i)), code);
}

describe.each(PAGES)("%s", (page) => {
  test.each(codeBlocksOf(page).map((code, i) => [i + 1, code.split("\n")[0], code] as const))(
    "%i: %s",
    async (i, _, code) => {
      // Inside the project, so that packages resolve, and ignored by git.
      mkdirSync(".sim", { recursive: true });
      const file = resolve(".sim", `docs-${basename(page)}-${i}-${process.pid}.ts`);
      const node = await quorate.Node.open(code.includes(RUNNING) ? { listenClientUrl: "ws://127.0.0.1:0" } : {});
      onTestFinished(() => node.close());
      const text = await withFreePorts(code.replaceAll(RUNNING, (node.clientUrl ?? "").replace("ws://", "")));
      const imports = text.match(/^import .*\n/gm)?.filter((line) => !/"(vitest|quorate)"/.test(line)) ?? [];
      // An example for users must import what it uses.
      const imported: string[] = text.match(/(?<=^import .*)\w+(?=.* from "quorate")/gm) ?? [];
      const names = Object.keys(quorate).filter((name) => page.includes("internals") || imported.includes(name));
      writeFileSync(
        file,
        `import { expect, vi } from "vitest";\nimport * as quorate from "../src/index.ts";\n` +
          `${imports.join("")}export async function run(node) {\nconst tests = [];\n` +
          `const test = (_, body) => tests.push(body());\nconst { ${names.join(", ")} } = quorate;\n` +
          `const client = node.client();\nawait (async () => {\n${text.replace(/^import .*\n/gm, "")}})();\nawait Promise.all(tests);\n}\n`,
      );
      const home = process.cwd();
      const dir = temporaryDir();
      const said: string[] = [];
      const log = vi
        .spyOn(console, "log")
        .mockImplementation((...words) => void said.push(words.map(String).join(" ")));
      onTestFinished(() => {
        log.mockRestore();
        process.chdir(home);
        rmSync(file);
      });
      const { run } = (await import(file)) as { run: (node: quorate.Node) => Promise<void> };
      process.chdir(dir);
      await run(node);
      // A worker prints after the block has ended.
      await expect.poll(() => said.toSorted()).toEqual(saidBy(code).sort());
      // A subscriber would trace the requests of all later tests in this process, and lengthen their stack traces.
      expect(tracingChannel("quorate:request").hasSubscribers).toBe(false);
    },
  );
});
