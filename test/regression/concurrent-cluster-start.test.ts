/**
 * `quorate cluster` started several times at once, as by a double click or a process manager with several instances.
 */
import { expect, it } from "vitest";
import { start, temporaryDir } from "../support/cli.ts";
import { freeBlock } from "../support/ports.ts";

it("one of several clusters started at once in a new directory runs, and the others report that it is in use", async () => {
  const dir = temporaryDir();
  const port = String(await freeBlock(6));
  const commands = Array.from({ length: 3 }, () => start(["cluster", "--dir", dir, "--base-port", port]));
  const outcomes = await Promise.all(
    commands.map((command) =>
      command
        .until(({ stdout }) => stdout.includes("quorate is ready"))
        .then(
          () => "ready",
          async () => (await command.ended).stderr,
        ),
    ),
  );
  const inUse = expect.stringMatching(/^Error: \[DATA_DIR_IN_USE\] quorate: the data directory is in use.*\n$/);
  expect(outcomes.sort()).toEqual([inUse, inUse, "ready"]);
  const running = commands.find(({ child }) => child.exitCode === null)!;
  running.kill("SIGINT");
  expect((await running.ended).code).toBe(0);
});
