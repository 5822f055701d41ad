/** `quorate queue`. */
import { expect, test } from "vitest";
import { Queue } from "../../../src/index.ts";
import { quorate } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";

test("queue shows the counts and the failed jobs, and retries or removes them", async () => {
  const node = await openNode({ listenClientUrl: "ws://127.0.0.1:0" });
  const client = node.client();
  Object.assign(client.host, { warn() {} });
  const queue = new Queue(client, "queues/mail");
  for (const id of ["a", "b", "c"]) await queue.add({ to: id }, { id });
  const stop = new AbortController();
  const fail = ({ id }: { readonly id: string }): never => {
    if (id === "c") stop.abort();
    throw new Error("no\n\u001b[2Jaddress");
  };
  await queue.work(fail, { attempts: 1, signal: stop.signal });
  const run = (command: string, ...args: string[]) =>
    quorate(["queue", command, "queues/mail", ...args, "--endpoints", node.clientUrl!]);

  const [counts, text, json, neither] = await Promise.all([
    run("counts"),
    run("failed"),
    run("failed", "-w", "json"),
    run("remove"),
  ]);
  expect(counts.stdout).toBe("ready: 0\ndelayed: 0\nrunning: 0\nfailed: 3\n");
  expect(text.stdout).toContain('  attempts: 1\n  error: "no\\n\\u001b[2Jaddress"\n  data: {"to":"a"}\n"b"\n');
  expect(JSON.parse(json.stdout.split("\n")[0]!)).toEqual({
    id: "a",
    data: { to: "a" },
    error: "no\n\u001b[2Jaddress",
    attempts: 1,
    failedAt: expect.any(Number),
  });
  expect(neither).toMatchObject({ code: 128, stderr: expect.stringContaining("or --all") });

  const removed = await run("remove", "a", "x");
  expect(removed).toMatchObject({ code: 1, stdout: 'removed "a"\n', stderr: expect.stringContaining('the id "x"') });
  await queue.add(0, { id: "c" });
  const retried = await run("retry", "--all", "-w", "json");
  expect(retried).toMatchObject({ code: 1, stdout: '{"id":"b","retried":true}\n{"id":"c","retried":false}\n' });
  expect(JSON.parse((await run("counts", "-w", "json")).stdout)).toEqual({
    ready: 2,
    delayed: 0,
    running: 0,
    failed: 1,
  });
});
