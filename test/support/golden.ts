/**
 * Bytes kept in test/golden/protocol, one line each. Members, clients and data of earlier releases have them, so `npm run golden` adds lines
 * and changes none.
 */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { expect } from "vitest";
import { toHex } from "../../src/base/bytes.ts";
import { FROZEN } from "./frozen.ts";

export function expectGoldenLines(name: string, lines: Readonly<Record<string, Uint8Array | string>>): void {
  const path = fileURLToPath(new URL(`../golden/protocol/${name}.txt`, import.meta.url));
  const found = Object.entries(lines).map(([title, line]): [string, string] => [
    title,
    typeof line === "string" ? line : toHex(line),
  ]);
  const text = existsSync(path) ? readFileSync(path, "utf8") : "";
  const known = new Map([...text.matchAll(/^(.*): (\w+)$/gm)].map(([, title, line]) => [title!, line!]));
  if (process.env.GOLDEN === "1") {
    for (const [title, line] of found) if (!known.has(title)) known.set(title, line);
    writeFileSync(path, [...known].map(([title, line]) => `${title}: ${line}\n`).join(""));
  }
  expect(Object.fromEntries(found), FROZEN).toEqual(Object.fromEntries(known));
}
