import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";

const PROGRAM = fileURLToPath(new URL("../../support/pretenuring.ts", import.meta.url));
/** V8 pretenures only in optimized code, and only once the young generation has its full size. */
const FLAGS = ["--allow-natives-syntax", "--no-concurrent-recompilation", "--max-semi-space-size=1"];

test("responses stay in the young generation after many have survived", async () => {
  const { stdout } = await promisify(execFile)(process.execPath, [...FLAGS, PROGRAM]);
  expect(stdout.trim()).toBe("young");
});
