/** A flood of adds in a process with the heap of a small container. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { built } from "../../support/build.ts";

const PROGRAM = `
const { Node, Queue } = await import(process.argv[1]);
const queue = new Queue((await Node.open()).client(), "q");
const seen = { applied: 0, rejected: 0, unknown: 0 };
const add = (i) => queue.add(i, i % 2 === 0 ? {} : { id: "job" + i, timeoutMs: 100_000 });
await Promise.all(Array.from({ length: 60_000 }, (_, i) => add(i).then(() => seen.applied++, ({ outcome }) => seen[outcome]++)));
console.log(JSON.stringify({ ...seen, ready: (await queue.counts()).ready }));
process.exit();`;

test("60,000 adds at once succeed or get an error, within a heap of 256 MiB", {
  tags: ["nightly"],
  timeout: 120_000,
}, async () => {
  const library = pathToFileURL(join(built(), "index.mjs")).href;
  const args = ["--max-old-space-size=256", "--input-type=module", "--eval", PROGRAM, library];
  const { applied, rejected, unknown, ready } = JSON.parse((await promisify(execFile)(process.execPath, args)).stdout);
  expect([applied > 0, rejected > 0, applied + rejected + unknown]).toEqual([true, true, 60_000]);
  // On a busy machine, an add can time out.
  expect(ready).toBeGreaterThanOrEqual(applied);
  expect(ready).toBeLessThanOrEqual(applied + unknown);
});
