/** Closing a client stops its long-running operations, whatever they are waiting for. */
import { once } from "node:events";
import { createServer, type Socket } from "node:net";
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { connect, observeElection } from "../../../src/index.ts";
import { listen } from "../../support/listen.ts";
import { Member, Script } from "./scripted.ts";

test("an election observer learns that its client closed while all members are down", async () => {
  const script = await Script.open(2);
  for (const member of script.members) member.refusesConnections();
  const observed = script.failure(observeElection(script.client, "e").next());
  script.world.clock.after(5_000, () => void script.client.close());
  const { error, afterMs } = await observed;
  expect(error.code).toBe("CANCELLED");
  expect(afterMs).toBeLessThan(6_000);
});

test("redialing for another member behind the same address leaves no timer", async () => {
  const learner = new Member(1);
  learner.rejects("NOT_SUPPORTED_FOR_LEARNER");
  let dials = 0;
  let refuse!: () => void;
  const dial = () => {
    dials += 1;
    if (dials < 6) return learner.connect();
    return new Promise<never>((_, reject) => {
      refuse = () => reject(new StoreError("UNAVAILABLE"));
    });
  };
  const script = await Script.open(1, { dial });
  const put = script.caught(script.client.put("a", "1"));
  expect(await script.world.until(() => dials === 6, 1_000)).toBe(true);
  await script.client.close();
  refuse();
  await script.world.runFor(0);
  expect((await put).error.code).toBe("CANCELLED");
  expect(script.world.clock.nextTime()).toBe(undefined);
});

test("an observer notices an abort at any point of its startup", async () => {
  for (let turns = 0; turns < 30; turns++) {
    const script = await Script.open(1);
    const abort = new AbortController();
    script.member(1).watching = () => ({ request() {}, consumed() {}, close() {} });
    script.member(1).dialed = async () => {
      void (async () => {
        for (let i = 0; i < turns; i++) await undefined;
        abort.abort();
      })();
    };
    const { error } = await script.failure(observeElection(script.client, "e", { signal: abort.signal }).next());
    expect(error.code).toBe("CANCELLED");
  }
});

test("aborts a connection attempt in progress", async () => {
  const server = createServer();
  const port = await listen(server);
  const client = await connect({ endpoints: [`127.0.0.1:${port}`], dialTimeoutMs: 60_000, timeoutMs: 60_000 });
  const call = client.get("a").catch((error: StoreError) => error.code);
  const [socket] = (await once(server, "connection")) as [Socket];
  const ended = once(socket.resume(), "close");
  await client.close();
  expect(await call).toBe("CANCELLED");
  await ended;
});
