/**
 * Loads a model's module with the private fields of quorate's classes turned into ordinary ones. A model can then
 * compare the states of two objects (`print`).
 */
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, join, relative } from "node:path";
import { build } from "esbuild";
import type { Sources } from "../support/mutate.ts";

const ROOT = join(import.meta.dirname, "../..");
const opened = new Map<string, Promise<unknown>>();

/** `file` is a name in this folder. */
export function open<M>(file: string): Promise<M> {
  const module = opened.get(file) ?? load(file);
  opened.set(file, module);
  return module as Promise<M>;
}

/** Loads a fresh copy of the module. `changed` replaces files of the project, for example with a mutant. */
export async function load<M>(file: string, changed: Sources = new Map()): Promise<M> {
  const { outputFiles } = await build({
    entryPoints: [join(import.meta.dirname, file)],
    bundle: true,
    write: false,
    platform: "node",
    format: "cjs",
    target: "node26",
    packages: "external",
    plugins: [
      {
        name: "open",
        setup: ({ onLoad }) =>
          onLoad({ filter: /\.ts$/ }, ({ path }) => {
            // A class and the class that it extends may have private fields of the same name, if they are in different files.
            const suffix = basename(path, ".ts").replaceAll("-", "_");
            const text = changed.get(relative(ROOT, path)) ?? readFileSync(path, "utf8");
            const contents = text.replace(/#([a-zA-Z]\w*)/g, `_$1_${suffix}`);
            return { loader: "ts", contents };
          }),
      },
    ],
  });
  const module = { exports: {} as M };
  const run = new Function("module", "exports", "require", outputFiles[0]!.text);
  run(module, module.exports, createRequire(import.meta.url));
  return module.exports;
}
