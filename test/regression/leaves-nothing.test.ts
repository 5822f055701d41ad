/** A member that could not be opened, or was closed, leaves nothing: its process ends by itself. */
import { expect, test } from "vitest";
import { run } from "../support/program.ts";

interface Left {
  readonly way: string;
  readonly code: string;
  readonly left: readonly string[];
  readonly again: string;
}

test("Node.open fails by name in every way, leaves no timer, socket or lock, and the process ends", async () => {
  const { child, ended } = run("failing-opens.ts");
  // By its own word it is through: whatever keeps the process from ending now was left behind.
  let lateness: NodeJS.Timeout | undefined;
  child.stdout?.on("data", (data: Buffer) => {
    if (data.toString().includes('"over"')) lateness = setTimeout(() => child.kill("SIGKILL"), 15_000);
  });
  const { code, stdout, stderr } = await ended;
  clearTimeout(lateness);
  const ways = stdout
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line) as Left);
  expect(ways.length, stderr).toBeGreaterThan(12);
  expect(ways.filter(({ code: error }) => !/^[A-Z_]*$/.test(error))).toEqual([]);
  expect(ways.filter(({ left, again }) => left.length > 0 || again !== "opens")).toEqual([]);
  expect(code, stderr).toBe(0);
});
