/** An embedded member in a process with an imitated memory limit. */

import { once } from "node:events";
import { connect } from "node:http2";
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

test("a gRPC client that does not read its large responses holds up no other read", async () => {
  const limit = vi.spyOn(process, "constrainedMemory").mockReturnValue(128 << 20);
  onTestFinished(() => limit.mockRestore());
  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0", quotaBackendBytes: -1 });
  const client = node.client();
  const long = { timeoutMs: 60_000 };
  for (let i = 0; i < 6; i++) await client.put(`a/${i}`, new Uint8Array(1 << 20), long);
  const session = connect(node.clientUrl!.replace("ws:", "http:")).on("error", () => {});
  onTestFinished(() => session.destroy());
  const headers = { ":method": "POST", ":path": "/etcdserverpb.KV/Range", "content-type": "application/grpc" };
  // The range from "a" to "b". Four results are more than the budget of 16 MiB.
  const request = Uint8Array.of(0, 0, 0, 0, 6, 0x0a, 1, 0x61, 0x12, 1, 0x62);
  const unread = Array.from({ length: 4 }, () => session.request({ ...headers, "grpc-timeout": "60S" }).end(request));
  for (const [response] of await Promise.all(unread.map((stream) => once(stream, "response")))) {
    expect(response["grpc-status"]).toBeUndefined();
  }
  expect((await client.get("a/", { prefix: true, ...long })).kvs).toHaveLength(6);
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
