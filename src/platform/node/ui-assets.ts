/** Loads the member's web UI from the build. */
import { readFile } from "node:fs/promises";
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import type { UiFile } from "../world.ts";

/** Paths of the web UI's file, relative to this module: in the build, and in the sources. */
const CANDIDATE_PATHS = ["../page.json", "../../../dist/page.json"];

/** Undefined if the file is missing, as in a bundled application. */
export async function loadUi(): Promise<UiFile | undefined> {
  for (const path of CANDIDATE_PATHS) {
    try {
      const file = JSON.parse(await readFile(new URL(path, import.meta.url), "utf8"));
      const html = Buffer.from(file.html);
      return { html, gzip: await promisify(gzip)(html, { level: 9 }), policy: file.policy };
    } catch {}
  }
  return undefined;
}
