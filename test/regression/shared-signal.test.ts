/**
 * An application passes one signal to many calls. Node.js 20 warns of a leak when a signal has more than ten listeners.
 */
import { expect, onTestFinished, test } from "vitest";
import { type Client, connect, Mutex, Node, Session } from "../../src/index.ts";

const CALLS = 20;

test("twenty calls, watches and waits share a signal without a warning", async () => {
  const warnings: string[] = [];
  const note = ({ message }: Error): void => void warnings.push(message);
  process.on("warning", note);
  onTestFinished(() => void process.off("warning", note));

  await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
  const url = node.clientUrl!;
  await using remote = await connect({ endpoints: url });
  await using etcds = await connect({ endpoints: url.replace("ws:", "http:") });
  for (const client of [node.client(), remote, etcds]) {
    const stop = new AbortController();
    const { signal } = stop;
    const each = <T>(call: (client: Client, i: number) => T): T[] =>
      Array.from({ length: CALLS }, (_, i) => call(client, i));
    await Promise.all(each((by, i) => by.put(`k${i}`, "v", { signal })));

    await using session = await Session.open(client, { ttl: 60 });
    await new Mutex(session, "lock").lock();
    await using other = await Session.open(client, { ttl: 60 });
    const watches = each((by) => by.watch("k", { prefix: true, signal }));
    await Promise.all(watches.map((watch) => watch.opened()));
    const waits = each((_, i) => new Mutex(other, i === 0 ? "lock" : `lock${i}`).lock({ signal }));
    await Promise.all(waits.slice(1));

    stop.abort();
    await expect(waits[0]).rejects.toMatchObject({ code: "CANCELLED" });
    for (const watch of watches) await expect(watch.next()).rejects.toMatchObject({ code: "CANCELLED" });
  }
  expect(warnings).toEqual([]);
});
