/** What applications do to the process that quorate shares with them. */

import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { connect } from "../../../src/index.ts";
import { start, temporaryDir } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";
import { run } from "../../support/program.ts";

// Some applications add methods to `Object.prototype`. No network input may crash such an application.
describe("Object.prototype", () => {
  test("a member serves every protocol in an application that added a method to Object.prototype", async () => {
    const { code, stdout, stderr } = await run("added-methods.ts").ended;
    expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
    expect(JSON.parse(stdout)).toEqual({
      quorate: "quorate",
      etcd: "etcd",
      "/health": 200,
      "/version": 200,
      "/metrics": 200,
      "/readyz": 200,
      // A probe that does not exist, though every object has a property of that name.
      "/readyz/constructor": 404,
      gateway: 200,
      "after a collection": 200,
    });
  });
});

// Test runners load code into a separate `vm` context. There it must get the same errors, and be able to use Node's
// buffers.
describe("a vm context", () => {
  const PROGRAM = fileURLToPath(new URL("../../support/vm-context.mjs", import.meta.url));

  test.each(["errors", "bytes"])("works where %s come from another realm", (what) => {
    const { stdout, stderr } = spawnSync(process.execPath, [PROGRAM, what], {
      encoding: "utf8",
      timeout: 60_000,
    });
    const heard: Record<string, [string, string]> = JSON.parse(stdout || JSON.stringify({ stderr: [stderr, ""] }));
    expect(Object.keys(heard).length).toBe(6);
    for (const [way, [outside, inside]] of Object.entries(heard)) expect(inside, way).toBe(outside);
    expect(heard["a port that is taken"]![0]).toBe("ADDRESS_IN_USE");
    expect(heard["a directory in use"]![0]).toBe("DATA_DIR_IN_USE");
  });
});

// A process manager starts several workers of an application, each with a member at the same address.
describe("workers of node:cluster", () => {
  async function opened(options: Readonly<Record<string, unknown>>): Promise<readonly string[]> {
    const { stdout, stderr } = await run("cluster-workers.ts", [JSON.stringify(options)]).ended;
    expect(stdout, stderr).not.toBe("");
    return (JSON.parse(stdout) as string[]).sort();
  }

  test.each(["listenClientUrl", "listenPeerUrl"])(
    "one worker gets the address, and the other fails with ADDRESS_IN_USE: %s",
    async (option) => {
      const url = `ws://127.0.0.1:${await freeBlock(1)}`;
      expect(await opened({ [option]: url })).toEqual(["ADDRESS_IN_USE", url]);
    },
  );

  test("with port 0, each worker gets its own port", async () => {
    const [one, other] = await opened({ listenClientUrl: "ws://127.0.0.1:0" });
    expect([one, other]).toEqual([expect.stringContaining("ws:"), expect.stringContaining("ws:")]);
    expect(one).not.toBe(other);
  });
});

// An application that blocks its event loop for seconds receives nothing meanwhile. The client must not blame the
// member for that.
describe("a blocked event loop", () => {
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
    const clients = await Promise.all(
      Array.from({ length: 8 }, () => connect({ endpoints: [url], timeoutMs: 30_000 })),
    );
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
});
