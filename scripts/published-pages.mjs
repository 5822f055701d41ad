/** The passages of the docs that are true only until the first release. scripts/release.mjs rewrites them. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";

/** Each passage, and its text in a release. */
const PASSAGES = [
  [" quorate is not published on npm yet. So clone this repository, and run in a\ndirectory beside it:", ""],
  ["npm install ../quorate", "npm install quorate"],
  ["Version 0.1.0 is not published on npm yet, and has no record", "quorate is new, and has no record"],
];

/** No page of a release may match this. */
const STALE = /not\s+(yet\s+)?(published|on\s+npm)|unpublished|npm\s+install\s+\.\.\/quorate/gi;

/** `pages` has the new text of each page that changes. `stale` has the passages that are left, with their files and lines. */
export function publishedPages() {
  const files = execFileSync("git", ["ls-files", "-z", "--", "*.md"], { encoding: "utf8" }).split("\0").slice(0, -1);
  const [pages, stale] = [new Map(), []];
  for (const file of files) {
    const before = readFileSync(file, "utf8");
    const after = PASSAGES.reduce((text, [passage, published]) => text.replaceAll(passage, published), before);
    if (after !== before) pages.set(file, after);
    for (const { 0: words, index } of after.matchAll(STALE))
      stale.push(`${file}:${after.slice(0, index).split("\n").length}: ${words.replaceAll(/\s+/g, " ")}`);
  }
  return { pages, stale };
}
