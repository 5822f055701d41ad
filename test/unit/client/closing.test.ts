/** What goes on for long ends with its client, whatever it waits for just then. */
import { once } from "node:events";
import { createServer, type Socket } from "node:net";
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { connect, observeElection } from "../../../src/index.ts";
import { listen } from "../../support/listen.ts";
import { Member, Script } from "./scripted.ts";

test("an observer of an election whose members are all away hears that its client is closed", async () => {
  const script = await Script.open(2);
  for (const member of script.members) member.refuses();
  const told = script.failure(observeElection(script.client, "e").next());
  script.world.clock.after(5_000, () => void script.client.close());
  const { error, afterMs } = await told;
  expect(error.code).toBe("CANCELLED");
  expect(afterMs).toBeLessThan(6_000);
});

test("a search for another member behind the same address leaves no timer", async () => {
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

test("an observer whose signal aborts at any moment of its beginning hears of that", async () => {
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

test("a connection that is still being made is given up", async () => {
  const server = createServer();
  const port = await listen(server);
  const client = await connect({ endpoints: [`127.0.0.1:${port}`], dialTimeoutMs: 60_000, timeoutMs: 60_000 });
  const call = client.get("a").catch((error: StoreError) => error.code);
  const [socket] = (await once(server, "connection")) as [Socket];
  const ended = once(socket.resume(), "close");
  await client.close();
  expect(await call).toBe("CANCELLED");
  await ended;
}, 20_000);
