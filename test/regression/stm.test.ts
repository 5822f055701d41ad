/** `stm` as applications call it: reads overlap, many calls use one key, and functions are slow. */
import { expect, test } from "vitest";
import { type Stm, stm, withLock } from "../../src/index.ts";
import { sleep } from "../../src/platform/clock.ts";
import { failure, member, Stage } from "../support/lock-member.ts";

const increment = async (tx: Stm, key = "n"): Promise<void> =>
  tx.put(key, `${Number((await tx.getText(key)) ?? 0) + 1}`);

test.each(["SerializableSnapshot", "Serializable", "RepeatableReads"] as const)(
  "no update is lost if a second read of the key begins while the first is in flight: %s",
  async (isolation) => {
    const stage = await Stage.open(1);
    const clients = [await stage.client(), await stage.client(), await stage.client()];
    const counting = clients.map(async ({ client }) => {
      const lookAgain = (tx: Stm) => sleep(client.host.clock, 1).then(() => tx.get("n"));
      for (let i = 0; i < 30; i++)
        await stm(client, (tx) => Promise.all([increment(tx), lookAgain(tx)]), { isolation });
    });
    await stage.settle(Promise.all(counting));
    expect(await stage.settle(clients[0]!.client.getText("n"))).toBe("90");
  },
);

test("overlapping reads of two keys see one revision", async () => {
  const stage = await Stage.open(2);
  const [{ client: reader }, { client: writer }] = [await stage.client(), await stage.client()];
  const both = async (tx: Stm) => void (await Promise.all([increment(tx, "a"), increment(tx, "b")]));
  const seen = new Set<boolean>();
  const look = async (tx: Stm) => {
    const [a, b] = await Promise.all([tx.getText("a"), sleep(reader.host.clock, 1).then(() => tx.getText("b"))]);
    seen.add(a === b);
  };
  const loops = [[writer, both] as const, [reader, look] as const].map(async ([client, apply]) => {
    for (let i = 0; i < 100; i++) await stm(client, apply);
  });
  await stage.settle(Promise.all(loops));
  expect([...seen]).toEqual([true]);
});

test("128 keys can be read and written, also with large values and after a conflict", async () => {
  const { client } = await member();
  const keys = Array.from({ length: 128 }, (_, i) => `k${i}`);
  await Promise.all(keys.map((key) => client.put(key, "x".repeat(300_000))));
  let runs = 0;
  await stm(client, async (tx) => {
    for (const key of keys) tx.put(key, `${(await tx.get(key))?.length}`);
    if (++runs === 1) await client.put("k0", "new");
  });
  expect([runs, await client.getText("k0"), await client.getText("k127")]).toEqual([2, "3", "300000"]);
  const tooMany = stm(client, (tx) => Promise.all([...keys, "one more"].map((key) => increment(tx, key))));
  expect(await failure(tooMany)).toMatchObject({ code: "TOO_MANY_OPS", outcome: "rejected" });
});

test("200 calls on one key run their functions twice each, also through separate namespaces", async () => {
  const stage = await Stage.open(3);
  const { client } = await stage.client();
  const calls = Array.from({ length: 200 }, () => stm(client.namespace("app/"), increment));
  const results = await stage.settle(Promise.all(calls));
  expect(await stage.settle(client.getText("app/n"))).toBe("200");
  expect(Math.max(...results.map(({ attempts }) => attempts))).toBe(2);
});

test("40 clients on one key back off, and all commit", async () => {
  const stage = await Stage.open(4);
  const clients = await Promise.all(Array.from({ length: 40 }, () => stage.client()));
  const results = await stage.settle(Promise.all(clients.map(({ client }) => stm(client, increment))));
  // Without backoff, the average is 20.
  expect(results.reduce((sum, { attempts }) => sum + attempts, 0) / 40).toBeLessThan(8);
});

test.each([
  ["commits beside a steady stm of its own client", "stm", "done"],
  ["fails with a clear error beside a steady put", "put", "TOO_MANY_CONFLICTS rejected"],
])("a slow function %s", async (_, writer, expected) => {
  const stage = await Stage.open(5);
  const { client } = await stage.client();
  const { clock } = client.host;
  let end: string | undefined;
  const writing = (async () => {
    while (end === undefined)
      await Promise.all([writer === "stm" ? stm(client, increment) : client.put("n", "0"), sleep(clock, 50)]);
  })();
  stm(client, (tx) => increment(tx).then(() => sleep(clock, 200))).then(
    () => (end = "done"),
    (error) => (end = `${error.code} ${error.outcome}`),
  );
  await stage.world.settle(writing, 60_000);
  expect(end).toBe(expected);
});

test("a slow function commits once all writers take a lock", async () => {
  const stage = await Stage.open(8);
  const [{ client }, { client: writer }] = [await stage.client(), await stage.client()];
  const writing = (async () => {
    for (let i = 0; i < 100; i++) await withLock(writer, "locks/n", () => writer.put("n", "0"));
  })();
  const slow = (tx: Stm) => increment(tx).then(() => sleep(client.host.clock, 200));
  expect((await stage.settle(withLock(client, "locks/n", () => stm(client, slow)))).attempts).toBe(1);
  await stage.settle(writing);
});

test("a call that only shares a written key with another one commits in its last attempt", async () => {
  const { client } = await member();
  const copy = (from: string) => async (tx: Stm) => tx.put("to", (await tx.getText(from)) ?? "");
  await Promise.all(["a", "b"].map((from) => stm(client, copy(from), { isolation: "Serializable", maxAttempts: 1 })));
  expect((await client.get("to")).kvs[0]?.version).toBe(2);
});

test("a function that hangs does not block the calls queued behind it", async () => {
  const stage = await Stage.open(6);
  const { client } = await stage.client();
  let runs = 0;
  const hangs = (tx: Stm) => (++runs === 1 ? increment(tx) : new Promise<void>(() => {}));
  const first = stm(client, increment);
  void stm(client, hangs);
  await stage.settle(Promise.all([first, stm(client, increment), stm(client, increment)]));
  expect([runs, await stage.settle(client.getText("n"))]).toEqual([2, "3"]);
});

test("a function that catches the error of a compacted snapshot runs again", async () => {
  const { client } = await member();
  await client.put("n", "7");
  let runs = 0;
  await stm(
    client,
    async (tx) => {
      await tx.get("other");
      if (++runs === 1) await client.compact((await client.put("x", "")).revision);
      tx.put("copy", (await tx.getText("n").catch(() => undefined)) ?? "default");
    },
    { isolation: "Serializable" },
  );
  expect(await client.getText("copy")).toBe("7");
});

test("COMPACTED from the function's own call fails the stm", async () => {
  const { client } = await member();
  await client.put("n", "1");
  await client.compact((await client.put("n", "2")).revision);
  const ending = stm(client, (tx) => tx.get("n").then(() => client.get("n", { revision: 1 })), { timeoutMs: 10_000 });
  expect(await failure(ending)).toMatchObject({ code: "COMPACTED" });
});

test("ignoreValue and ignoreLease keep what the function has written before", async () => {
  const { client } = await member();
  const { id: lease } = await client.lease.grant(60);
  await Promise.all(["a", "b", "c"].map((key) => client.put(key, "old")));
  const { result } = await stm(client, (tx) => {
    tx.put("a", "new");
    tx.put("a", "", { ignoreValue: true, lease });
    tx.put("b", "first", { lease });
    tx.put("b", "second", { ignoreLease: true });
    tx.put("c", "", { ignoreValue: true, lease });
    return Promise.all(["a", "b", "c"].map((key) => tx.getText(key)));
  });
  expect(result).toEqual(["new", "second", "old"]);
  const { kvs } = await client.get("", { prefix: true });
  expect(kvs.map((kv) => [kv.text(), kv.lease])).toEqual(result.map((value) => [value, lease]));
});

test("timeoutMs is the limit of the whole call, also above the client's own", async () => {
  const stage = await Stage.open(7);
  const { client } = await stage.client();
  for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
  const counting = stm(client, increment, { timeoutMs: 30_000 });
  counting.catch(() => {});
  await stage.world.runFor(8_000);
  for (const name of stage.cluster.names) stage.cluster.start(name);
  expect((await stage.settle(counting)).attempts).toBe(1);
});
