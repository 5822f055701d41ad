/**
 * The steps that CONTRIBUTING.md and docs/internals/tour.md show work: they are applied to a copy of the sources, which is compiled, and the tests
 * that they add run. The first line of a step says where it goes: `// src/protocol/requests.ts, before \`put: {\``.
 *
 * @module-tag slow
 */

import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { build } from "esbuild";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { budget } from "../support/budget.ts";

const PAGES = ["CONTRIBUTING.md", "docs/internals/tour.md"];
/** Inside the project, so that packages resolve, and ignored by git. */
const copy = resolve(".sim", `recipes-${process.pid}`);

/** What the bundle of the new tests finds: vitest's `expect`, and a `require` for packages that want one. */
const BANNER = `import { createRequire } from "node:module";
const require = createRequire(import.meta.url);
const { expect } = globalThis.added;`;

interface Step {
  readonly file: string;
  readonly place: string;
  readonly code: string;
}

function stepsIn(text: string): Step[] {
  const blocks = text.matchAll(/^```ts\n\/\/ (\S+), (.+)\n([\s\S]*?)^```$/gm);
  return [...blocks].map(([, file, place, code]) => ({ file: file!, place: place!, code: code! }));
}

const steps = PAGES.flatMap((page) => stepsIn(readFileSync(page, "utf8")));

function apply({ file, place, code }: Step): void {
  const path = join(copy, file);
  if (place === "a new file") {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, code);
    return;
  }
  const source = readFileSync(path, "utf8");
  writeFileSync(path, inserted(source, place, code, file));
}

function inserted(source: string, place: string, code: string, file: string): string {
  if (place === "at the end") return `${source}\n${code}`;
  if (place === "with the other imports") return source.replace(/^import /m, `${code}import `);
  const [, side, anchor] = /^(before|after) `(.+)`$/.exec(place) ?? [];
  const parts = anchor === undefined ? [] : source.split(anchor);
  expect(parts, `${file}: ${place}`).toHaveLength(2);
  if (side === "before") {
    const line = parts[0]!.lastIndexOf("\n") + 1;
    return `${source.slice(0, line)}${code}${source.slice(line)}`;
  }
  const isWholeLine = parts[1]!.startsWith("\n");
  return `${parts[0]}${anchor}${isWholeLine ? `\n${code.trimEnd()}` : code.trimEnd()} ${parts[1]}`;
}

/** The table row of the example request, with one required part left out each time. */
function forgotten(): string {
  const row = steps
    .map(({ code }) => /usage: (\{ wire: .+ \}),\n/.exec(code)?.[1])
    .find((found) => found !== undefined);
  const without = (name: string, part: string, by = ""): string =>
    `// @ts-expect-error\nexport const ${name}: RequestKind<OfKind<Requests, "usage">> = ${row!.replace(part, by)};\n`;
  return `
import { key, optional, rangeEnd, text } from "./fields.ts";
import type { RequestKind } from "./request-table.ts";
import { mayRead } from "./required-permissions.ts";
import type { OfKind, Requests } from "./requests.ts";
import type { Handlers } from "../server/services/handlers.ts";

const readOnly = { changes: "nothing", adds: 0, needsLeader: true, allowedOnLearner: false, waits: false, ui: "read" } as const;
const { allowedOnLearner, ...unruled } = readOnly;
const { adds, ...free } = readOnly;
export const used = [text, allowedOnLearner, adds];
export const whole: RequestKind<OfKind<Requests, "usage">> = ${row};
${without("withoutField", ", rangeEnd: optional(rangeEnd)")}
${without("withoutKey", "{ key,", "{ key: text,")}
${without("withoutLearnerRule", "...readOnly", "...unruled")}
${without("withoutBytes", "...readOnly", "...free")}
${without("withoutPermission", ", requires: { of: mayRead }")}
// @ts-expect-error
export const withoutHandler: Handlers = {} as Omit<Handlers, "usage">;
`;
}

beforeAll(() => {
  for (const path of ["src", "test", "bench", "scripts", "vitest.config.ts"]) {
    cpSync(path, join(copy, path), { recursive: true });
  }
  for (const step of steps) apply(step);
  writeFileSync(join(copy, "src/protocol/forgotten.ts"), forgotten());
  // The steps could also break older tests, but checking all of them takes much longer.
  const include = budget(["src", ...steps.map(({ file }) => file)], ["src", "test", "bench", "scripts", "*.ts"]);
  const config = { extends: "../../tsconfig.json", include, exclude: ["src/ui"] };
  writeFileSync(join(copy, "tsconfig.json"), JSON.stringify(config));
});

afterAll(() => rmSync(copy, { recursive: true, force: true }));

test("the steps compile, and fail to compile without a field, a key, a rule or a handler", () => {
  const { status, stdout } = spawnSync(process.execPath, ["node_modules/ts7/bin/tsc", "-p", copy], {
    encoding: "utf8",
  });
  expect({ status, stdout }).toEqual({ status: 0, stdout: "" });
});

test("the tests that they add pass", async () => {
  const added = steps.filter(({ file }) => file.startsWith("test/"));
  for (const { file, code } of added) {
    // Collected, because a test cannot declare others.
    const collecting = "export const tests = [];\nconst test = (name, run) => tests.push(run);\n";
    writeFileSync(join(copy, file), code.replace(/^import .* from "vitest";\n/m, collecting));
  }
  const entry = added.map(({ file }, i) => `export { tests as tests${i} } from "./${file}";\n`).join("");
  // One bundle, in `node_modules`, because vitest would load hundreds of sources one by one.
  const outfile = join(copy, "node_modules/added.mjs");
  await build({
    stdin: { contents: entry, resolveDir: copy },
    outfile,
    banner: { js: BANNER },
    bundle: true,
    format: "esm",
    platform: "node",
    target: "node26",
    packages: "external",
  });
  vi.stubGlobal("added", { expect });
  const found = (await import(outfile)) as Record<string, readonly (() => Promise<void>)[]>;
  expect(Object.keys(found)).toHaveLength(3);
  for (const run of Object.values(found).flat()) await run();
});
