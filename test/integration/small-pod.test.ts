/** An embedded member in a process with an imitated memory limit. */

import { expect, onTestFinished, test, vi } from "vitest";
import { Node } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";

test("in a small pod, a client has fewer bytes of writes in flight, and the others wait", async () => {
  const limit = vi.spyOn(process, "constrainedMemory").mockReturnValue(64 << 20);
  onTestFinished(() => limit.mockRestore());
  await using node = await Node.open({ quotaBackendBytes: -1 });
  const client = node.client();
  // Two of these fit into 1/64 of the limit.
  const value = new Uint8Array(400_000);
  const putAll = (prefix: string, signal?: AbortSignal) =>
    Array.from({ length: 10 }, (_, i) => client.put(`${prefix}${i}`, value, { signal, timeoutMs: 60_000 }));
  await Promise.all(putAll("a/"));

  // An abort prevents only the writes that still wait in the queue.
  const controller = new AbortController();
  const puts = putAll("b/", controller.signal);
  await puts[0];
  controller.abort();
  await Promise.allSettled(puts);
  await client.put("last", "");
  expect((await client.get("b/", { prefix: true, countOnly: true })).count).toBeLessThanOrEqual(4);
});

test("the hundredth open client causes one warning, and closed clients do not count", async () => {
  const warnings: string[] = [];
  await using node = await Node.open({ log: { ...silent, warn: (_, message) => void warnings.push(message) } });
  const aboutClients = () => warnings.filter((message) => message.includes("open clients"));
  for (let i = 0; i < 150; i++) await node.client().close();
  const open = Array.from({ length: 99 }, () => node.client());
  expect(aboutClients()).toEqual([]);
  await node.client().close();
  expect(aboutClients()).toEqual([expect.stringContaining("keep the client in a variable")]);
  open.push(node.client(), node.client());
  expect(aboutClients()).toHaveLength(1);
});
