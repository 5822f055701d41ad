import { getHeapStatistics } from "node:v8";
import { describe, expect, test } from "vitest";
import { heapLimit, memoryLimit } from "../../../src/platform/node/resources.ts";

const MIB = 1024 ** 2;

describe("the heap limit", () => {
  test.each([
    [["--max-old-space-size=64"], "", 64],
    [["--expose-gc"], "--enable-source-maps --max_old_space_size=96", 96],
    [["--max-old-space-size=32", "--max-old-space-size=64"], "--max-old-space-size=48", 64],
  ])("leaves out the young generation with the flags %j and NODE_OPTIONS %j", (execArgv, nodeOptions, mebibytes) => {
    expect(heapLimit(execArgv, nodeOptions)).toBe(mebibytes * MIB);
  });

  test("follows a percentage of the memory, which takes precedence", () => {
    const percentage = `${(100 * 64.5 * MIB) / memoryLimit()}`;
    expect(heapLimit([`--max-old-space-size-percentage=${percentage}`, "--max-old-space-size=96"], "")).toBe(64 * MIB);
    expect(heapLimit(["--max_old_space_size_percentage", percentage], "")).toBe(64 * MIB);
    expect(heapLimit(["--max-old-space-size=32"], `--max-old-space-size-percentage="${percentage}"`)).toBe(64 * MIB);
  });

  test.each([[[]], [["--max-old-space-size=0"]], [["--max-old-space-size=999999999"]]])("is V8's with %j", (flags) => {
    expect(heapLimit(flags, "")).toBe(getHeapStatistics().heap_size_limit);
  });
});
