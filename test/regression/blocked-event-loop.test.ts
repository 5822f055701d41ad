/**
 * An application that blocks its event loop for seconds receives nothing meanwhile. The client must not blame the
 * member for that.
 */
import { expect, test } from "vitest";
import { connect } from "../../src/index.ts";
import { start, temporaryDir } from "../support/cli.ts";

/** A member in a separate process, which keeps running while this one is blocked. */
async function member(): Promise<string> {
  const running = start(["server", "--dir", temporaryDir(), "--listen-client-urls", "ws://127.0.0.1:0", "--json"]);
  await running.until(({ stdout }) => stdout.includes("\n"));
  return (JSON.parse(running.stdout) as { clientUrl: string }).clientUrl;
}

function compute(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test("a client connects although the event loop is blocked for 2 s meanwhile", async () => {
  const url = await member();
  const clients = await Promise.all(Array.from({ length: 8 }, () => connect({ endpoints: [url], timeoutMs: 30_000 })));
  const calls: Promise<unknown>[] = [];
  // Each client is at a different step when the blocking begins: DNS, connect, upgrade, handshake.
  for (const client of clients) {
    calls.push(client.get("a"));
    await turn();
  }
  compute(2_200);
  const ends = await Promise.allSettled(calls);
  for (const client of clients) await client.close();
  expect(ends.filter(({ status }) => status === "rejected")).toEqual([]);
});

test("a response that arrived while the event loop was blocked is delivered despite the timeout", async () => {
  await using client = await connect({ endpoints: [await member()], timeoutMs: 30_000 });
  await client.put("a", "1");
  const call = client.get("a", { timeoutMs: 1_000 });
  await turn();
  compute(2_500);
  expect((await call).kvs[0]?.text()).toBe("1");
});
