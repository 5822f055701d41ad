/** The files that users copy: the service of Getting started, and the example's manifest and compose file. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const MANIFEST = readFileSync("examples/web-service/kubernetes.yaml", "utf8");
const COMPOSE = readFileSync("examples/web-service/compose.yaml", "utf8");

/** Writes the files of Getting started as they are printed. */
export function writeGuideFiles(dir: string): void {
  const guide = readFileSync("docs/guide/getting-started.md", "utf8");
  for (const [, code, name] of guide.matchAll(/^```js\n(\/\/ ([\w.]+\.mjs)\n.*?)^```$/gms))
    writeFileSync(join(dir, name!), code!);
}

function variablesIn(text: string, pattern: RegExp): Readonly<Record<string, string>> {
  return Object.fromEntries([...text.matchAll(pattern)].map(([, name, value]) => [name, value]));
}

/** The variables that have a literal value. */
export const MANIFEST_ENV = variablesIn(MANIFEST, /\{ name: ([A-Z_]+), value: "?([^" ]+)"? \}/g);
export const COMPOSE_ENV = variablesIn(COMPOSE, /^ +([A-Z_]+): ([^$\s]+)$/gm);

/** The paths that Kubernetes probes. */
export const PROBE_PATHS: readonly string[] = MANIFEST.match(/(?<=httpGet: \{ path: )[^,]+/g)!;
