import { expect, test } from "vitest";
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
