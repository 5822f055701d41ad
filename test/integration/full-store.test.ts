/** What the application of a full store sees, and the way out as the docs print it. */
import { readFileSync } from "node:fs";
import { transformSync } from "esbuild";
import { describe, expect, test } from "vitest";
import { type Client, Node, StoreError, withLock } from "../../src/index.ts";
import { failure } from "../support/failure.ts";
import { processWarnings } from "../support/warnings.ts";

const [, WAY_OUT] = /^```ts\n([\s\S]*?)^```$/m.exec(readFileSync("docs/operations/configuration.md", "utf8"))!;
const { code } = transformSync(`return async (client) => { ${WAY_OUT!.replace(/^import .*/, "")} }`, { loader: "ts" });
const wayOut: (client: Client) => Promise<void> = new Function("StoreError", code)(StoreError);

async function fill(client: Client, from: number, to: number): Promise<void> {
  for (let i = from; i < to; i++) await client.put(`seen/${i}`, "v".repeat(10_000));
}

describe("a full store", () => {
  test("warns the process at 80 % and at the alarm, if there is no log", async () => {
    const warnings = processWarnings();
    await using node = await Node.open({ quotaBackendBytes: 200_000 });
    await fill(node.client(), 0, 17);
    await expect
      .poll(() => warnings, { timeout: 30_000 })
      .toEqual([expect.stringMatching(/near its quota.*disk quota/)]);
    await failure(fill(node.client(), 17, 30));
    expect(warnings.slice(1)).toEqual([
      expect.stringMatching(/quota exceeded.*Delete keys, or raise quotaBackendBytes/),
    ]);
  });

  test.each([undefined, 0])("heals when two replicas take the way out, with the retention %s", async (retention) => {
    processWarnings();
    await using node = await Node.open({ quotaBackendBytes: 400_000, autoCompactionRetention: retention });
    const client = node.client();
    await Promise.all(Array.from({ length: 2_500 }, (_, i) => client.put(`seen/small/${i}`, "")));
    expect((await failure(fill(client, 0, 50))).code).toBe("NO_SPACE");
    await Promise.all([wayOut(client), wayOut(client)]);
    await expect.poll(() => client.alarms.list(), { timeout: 30_000 }).toMatchObject({ alarms: [] });
    expect((await client.get("seen/", { prefix: true, countOnly: true })).count).toBe(0);
    expect(await withLock(client, "locks/a", () => "held")).toBe("held");
  });
});
