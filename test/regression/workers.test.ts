/** A process manager starts several workers of an application, each with a member at the same address. */
import { expect, it } from "vitest";
import { freeBlock } from "../support/ports.ts";
import { run } from "../support/program.ts";

async function opened(options: Readonly<Record<string, unknown>>): Promise<readonly string[]> {
  const { stdout, stderr } = await run("cluster-workers.ts", [JSON.stringify(options)]).ended;
  expect(stdout, stderr).not.toBe("");
  return (JSON.parse(stdout) as string[]).sort();
}

it.each(["listenClientUrl", "listenPeerUrl"])(
  "one worker gets the address, and the other fails with ADDRESS_IN_USE: %s",
  async (option) => {
    const url = `ws://127.0.0.1:${await freeBlock(1)}`;
    expect(await opened({ [option]: url })).toEqual(["ADDRESS_IN_USE", url]);
  },
);

it("with port 0, each worker gets its own port", async () => {
  const [one, other] = await opened({ listenClientUrl: "ws://127.0.0.1:0" });
  expect([one, other]).toEqual([expect.stringContaining("ws:"), expect.stringContaining("ws:")]);
  expect(one).not.toBe(other);
});
