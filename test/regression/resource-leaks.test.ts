/** A member that failed to open, or was closed, leaks nothing: its process exits by itself. */
import { expect, test } from "vitest";
import { run } from "../support/program.ts";

interface Left {
  readonly way: string;
  readonly code: string;
  readonly left: readonly string[];
  readonly again: string;
}

test("every failure of Node.open has an error code and leaks no timer, socket or lock", async () => {
  const { child, ended } = run("failing-opens.ts");
  // The script has finished. Anything that keeps the process alive now is a leak.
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
