/** A program that computes for seconds hears nothing meanwhile: that says nothing about the member it talks to. */
import { expect, test } from "vitest";
import { connect } from "../../src/index.ts";
import { start, temporaryDir } from "../support/cli.ts";

/** A member in a process of its own, which goes on while this one stands still. */
async function member(): Promise<string> {
  const running = start(["server", "--dir", temporaryDir(), "--listen-client-urls", "ws://127.0.0.1:0", "--json"]);
  await running.until(({ stdout }) => stdout.includes("\n"));
  return (JSON.parse(running.stdout) as { clientUrl: string }).clientUrl;
}

function compute(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test("a client whose program computes for 2 s while it connects reaches the member", async () => {
  const url = await member();
  const clients = await Promise.all(Array.from({ length: 8 }, () => connect({ endpoints: [url], timeoutMs: 30_000 })));
  const calls: Promise<unknown>[] = [];
  // Each is at another step when the computing begins: resolving, connecting, upgrading, greeting.
  for (const client of clients) {
    calls.push(client.get("a"));
    await turn();
  }
  compute(2_200);
  const ends = await Promise.allSettled(calls);
  for (const client of clients) await client.close();
  expect(ends.filter(({ status }) => status === "rejected")).toEqual([]);
});

test("an answer that came while the program computed is given, though the call's time is up", async () => {
  await using client = await connect({ endpoints: [await member()], timeoutMs: 30_000 });
  await client.put("a", "1");
  const call = client.get("a", { timeoutMs: 1_000 });
  await turn();
  compute(2_500);
  expect((await call).kvs[0]?.text()).toBe("1");
});
