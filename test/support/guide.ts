/** The files that users copy: the service of Getting started, and the example's manifest and compose file. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const MANIFEST = readFileSync("examples/web-service/kubernetes.yaml", "utf8");
const COMPOSE = readFileSync("examples/web-service/compose.yaml", "utf8");

/** Writes the files of a guide as they are printed: each code block that begins with its file name. */
export function writeGuideFiles(dir: string, page = "getting-started.md"): void {
  const guide = readFileSync(join("docs/guide", page), "utf8");
  for (const [, code, name] of guide.matchAll(/^```js\n(\/\/ ([\w.]+\.m?js)\n.*?)^```$/gms))
    writeFileSync(join(dir, name!), code!);
}

/** The first code block after these words. The page's path begins in docs/guide. */
export function codeBlockAfter(page: string, words: string): string {
  const [, after = ""] = readFileSync(join("docs/guide", page), "utf8").split(words);
  const [, code] = /```\w+\n(.*?)```/s.exec(after) ?? [];
  if (code === undefined) throw new Error(`${page} has no code after "${words}"`);
  return code;
}

function variablesIn(text: string, pattern: RegExp): Readonly<Record<string, string>> {
  return Object.fromEntries([...text.matchAll(pattern)].map(([, name, value]) => [name, value]));
}

/** The variables that have a literal value. */
export const MANIFEST_ENV = variablesIn(MANIFEST, /\{ name: ([A-Z_]+), value: "?([^" ]+)"? \}/g);
export const COMPOSE_ENV = variablesIn(COMPOSE, /^ +([A-Z_]+): ([^$\s]+)$/gm);

/** The paths that Kubernetes probes. */
export const PROBE_PATHS: readonly string[] = MANIFEST.match(/(?<=httpGet: \{ path: )[^,]+/g)!;
