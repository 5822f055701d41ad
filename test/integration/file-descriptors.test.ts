import { describe, expect, test } from "vitest";
import { temporaryDir } from "../support/directory.ts";
import { run } from "../support/program.ts";

test.runIf(process.platform === "linux")(
  "a metric that needs a file descriptor is skipped while none is free",
  async () => {
    const { code, stdout, stderr } = await run("no-descriptors.ts", [], { setUp: "ulimit -n 256" }).ended;
    expect([code, stderr]).toEqual([0, ""]);
    const { during, after } = JSON.parse(stdout);
    expect(during.stats.memoryBytes).toBe(0);
    expect(during.text).toContain("of the member");
    expect(during.text).not.toContain("process_resident_memory_bytes");
    expect(after.stats.memoryBytes).toBeGreaterThan(0);
    expect(after.text).toContain("process_resident_memory_bytes");
  },
);

describe.runIf(process.platform === "linux")("in a descriptor shortage", () => {
  test.each([
    ["a member takes writes, closes, and loses nothing", "member", { closed: "undefined", small: "2", large: 5_000 }],
    ["a flush waits for LevelDB's next log file", "next log", { waits: 1, revisions: 1_000 }],
    ["the value log waits for a segment, and its values stay readable", "segments", { hasWaited: true, values: 8 }],
    [
      "a skipped table is neither missing data nor corruption",
      "skipped table",
      { read: "shortage", stream: "shortage", scan: "shortage", verify: "shortage", single: [2, 1] },
    ],
    ["no manual compaction begins", "compaction", { compact: "shortage", write: "done" }],
    [
      "a failed background compaction is final, and names the limit",
      "background compaction",
      expect.stringContaining("ulimit -n"),
    ],
  ])("%s", async (_, scenario, expected) => {
    const { code, stdout, stderr } = await run("descriptor-shortage.ts", [scenario, temporaryDir()], {
      setUp: "ulimit -n 256",
    }).ended;
    expect([code, stderr]).toEqual([0, ""]);
    expect(JSON.parse(stdout)).toEqual(expected);
  });
});
