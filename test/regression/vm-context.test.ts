/**
 * Test runners load code into a separate `vm` context. There it must get the same errors, and be able to use Node's
 * buffers.
 */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";

const PROGRAM = fileURLToPath(new URL("../support/vm-context.mjs", import.meta.url));

test.each(["errors", "bytes"])("works where %s come from another realm", (what) => {
  const { stdout, stderr } = spawnSync(process.execPath, ["--experimental-vm-modules", PROGRAM, what], {
    encoding: "utf8",
    timeout: 60_000,
  });
  const heard: Record<string, [string, string]> = JSON.parse(stdout || JSON.stringify({ stderr: [stderr, ""] }));
  expect(Object.keys(heard).length).toBe(6);
  for (const [way, [outside, inside]] of Object.entries(heard)) expect(inside, way).toBe(outside);
  expect(heard["a port that is taken"]![0]).toBe("ADDRESS_IN_USE");
  expect(heard["a directory in use"]![0]).toBe("DATA_DIR_IN_USE");
});
