/** The passages of the docs and examples that are true only until the first release. scripts/release.mjs rewrites them. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";

/** Each passage, and its text in a release. */
const PASSAGES = [
  [" quorate is not published on npm yet. So clone this repository, and run in a\ndirectory beside it:", ""],
  [
    "# quorate is not published on npm yet. So first run `npm pack ../quorate && npm install ./quorate-*.tgz` in your project.\nCOPY quorate-*.tgz ./\n",
    "",
  ],
  ["npm install ../quorate", "npm install quorate"],
  ["It is not published on npm yet, and has no record", "quorate is new, and has no record"],
];

/** No file of a release may match this. */
const STALE = /not\s+(yet\s+)?(published|on\s+npm)|unpublished|npm\s+(install|pack)\s+\.\.\/quorate|your\s+clone/gi;

/** These folders do not ship, and quote the passages. All other files are searched, so that a new one in the package is too. */
const SKIPPED = [":!.github", ":!scripts", ":!test"];

/** `pages` has the new text of each page that changes. `stale` has the passages that are left, with their files and lines. */
export function publishedPages() {
  const files = execFileSync("git", ["ls-files", "-z", "--", ...SKIPPED], { encoding: "utf8" })
    .split("\0")
    .slice(0, -1);
  const pages = new Map();
  /** @type {string[]} */
  const stale = [];
  for (const file of files) {
    const before = readFileSync(file, "utf8");
    const after = PASSAGES.reduce((text, [passage, published]) => text.replaceAll(passage, published), before);
    if (after !== before) pages.set(file, after);
    for (const { 0: words, index } of after.matchAll(STALE))
      stale.push(`${file}:${after.slice(0, index).split("\n").length}: ${words.replaceAll(/\s+/g, " ")}`);
  }
  return { pages, stale };
}
