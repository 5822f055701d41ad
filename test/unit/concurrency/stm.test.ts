import { describe, expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Client } from "../../../src/client/client.ts";
import { type Isolation, stm } from "../../../src/concurrency/stm.ts";
import { type Stm, withLock } from "../../../src/index.ts";
import { sleep } from "../../../src/platform/clock.ts";
import type { TxnRequest } from "../../../src/protocol/requests.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";

const LEVELS: readonly Isolation[] = ["SerializableSnapshot", "Serializable", "RepeatableReads", "ReadCommitted"];

/** The compares of the commits that a client sent, as text. */
function compares(asked: readonly { readonly kind: string }[]): string[] {
  return asked
    .filter((request): request is TxnRequest => request.kind === "txn")
    .filter(({ success }) => success.some(({ kind }) => kind !== "range") || success.length === 0)
    .map(({ compare }) =>
      compare
        .map(
          (each) =>
            `${each.target}(${decodeUtf8(each.key)}) ${each.result} ${"modRevision" in each && each.modRevision}`,
        )
        .join(", "),
    );
}

describe("an stm commits with etcd's compares", () => {
  const table: readonly (readonly [Isolation, string])[] = [
    // a was read at revision 3, where its last write was 2; b and c are written, c without having been read. etcd also
    // sends `mod(b) less 4`, which follows from `mod(b) equal 0`.
    ["SerializableSnapshot", "mod(a) equal 2, mod(b) equal 0, mod(c) less 4"],
    ["Serializable", "mod(a) equal 2, mod(b) equal 0"],
    ["RepeatableReads", "mod(a) equal 2, mod(b) equal 0"],
    ["ReadCommitted", ""],
  ];
  test.each(table)("%s", async (isolation, expected) => {
    const { client, asked } = await member();
    await client.put("a", "1");
    await client.put("x", "1");
    const before = asked().length;
    const { attempts, header } = await stm(
      client,
      async (tx) => {
        expect(await tx.getText("a")).toBe("1");
        expect(await tx.get("b")).toBeUndefined();
        tx.put("b", "2");
        tx.put("c", "3");
      },
      { isolation },
    );
    expect([attempts, header.revision]).toEqual([1, 4]);
    expect(compares(asked().slice(before))).toEqual([expected]);
    const reads = asked().slice(before, -1);
    const options = { SerializableSnapshot: {}, Serializable: {} }[isolation as string] ?? { serializable: true };
    const later = { SerializableSnapshot: { revision: 3 }, Serializable: { revision: 3 } }[isolation as string] ?? {};
    const get = (key: string, more: object) => ({
      kind: "txn",
      compare: [],
      failure: [],
      success: [{ kind: "range", key: encodeUtf8(key), ...more }],
    });
    expect(reads).toEqual([get("a", options), get("b", { serializable: true, ...later })]);
  });

  test("without a read, the compares on written keys accept any revision", async () => {
    const { client, asked } = await member();
    await stm(client, (tx) => tx.put("a", "1"));
    expect(compares(asked())).toEqual([`mod(a) less ${Number.MAX_SAFE_INTEGER}`]);
  });

  test("only snapshot isolation levels reread in the failing commit", async () => {
    for (const isolation of LEVELS) {
      const { client, asked } = await member();
      await stm(client, async (tx) => tx.put("b", (await tx.getText("a")) ?? ""), { isolation });
      const commit = asked().at(-1) as TxnRequest;
      expect(commit.failure.map(({ kind }) => kind)).toEqual(isolation.startsWith("Serial") ? ["range"] : []);
    }
  });
});

describe("an stm", () => {
  test("is retried after a conflict, with the values that the failed commit read", async () => {
    const { client, asked } = await member();
    await client.put("a", "1");
    const seen: string[] = [];
    const before = asked().length;
    const { attempts, result } = await stm(client, async (tx) => {
      const value = (await tx.getText("a"))!;
      seen.push(value);
      if (seen.length === 1) await client.put("a", "5");
      tx.put("a", String(Number(value) + 1));
      return value;
    });
    expect([attempts, result, seen]).toEqual([2, "5", ["1", "5"]]);
    expect((await client.get("a")).kvs[0]?.text()).toBe("6");
    // The read, the other client's put, the commit that fails and rereads, and the final commit.
    expect(
      asked()
        .slice(before, -1)
        .map(({ kind }) => kind),
    ).toEqual(["txn", "put", "txn", "txn"]);
  });

  test("reads its own writes, and what it deleted as absent", async () => {
    const { client } = await member();
    await client.put("a", "1");
    await client.put("b", "1");
    await stm(client, async (tx) => {
      tx.put("a", "2");
      expect(await tx.getText("a")).toBe("2");
      expect(await tx.revision("a")).toBe(2);
      tx.delete("b");
      expect(await tx.get("b")).toBeUndefined();
      expect(await tx.revision("absent")).toBe(0);
    });
    expect((await client.get("", { prefix: true })).kvs.map((kv) => [kv.keyText(), kv.text()])).toEqual([["a", "2"]]);
  });

  test("prefetches several keys in one request", async () => {
    const { client, asked } = await member();
    await client.put("a", "1");
    const before = asked().length;
    await stm(client, async (tx) => [await tx.get("a"), await tx.get("b")], { prefetch: ["a", "b"] });
    expect(asked().slice(before)).toHaveLength(2);
  });

  test("writes nothing if the function throws", async () => {
    const { client } = await member();
    const oops = new Error("oops");
    await expect(
      stm(client, (tx) => {
        tx.put("a", "1");
        throw oops;
      }),
    ).rejects.toBe(oops);
    expect((await client.get("a")).header.revision).toBe(1);
  });

  test("takes a new snapshot if the old one was compacted", async () => {
    const { client } = await member();
    await client.put("a", "1");
    await client.put("b", "1");
    let runs = 0;
    const { result } = await stm(client, async (tx) => {
      const a = await tx.getText("a");
      if (++runs === 1) {
        await client.put("a", "2");
        await client.compact((await client.put("b", "2")).revision);
      }
      return `${a}${await tx.getText("b")}`;
    });
    expect([runs, result]).toEqual([2, "22"]);
  });

  const cases: readonly (readonly [Isolation, string])[] = [
    // Each transaction reads one key and writes the other, starting from 0 and 0. A serial order gives 1 and 2.
    ["SerializableSnapshot", "12"],
    ["Serializable", "12"],
    ["RepeatableReads", "12"],
    ["ReadCommitted", "11"],
  ];
  test.each(cases)("write skew under %s ends as %s", async (isolation, expected) => {
    const { client } = await member();
    await client.put("x", "0");
    await client.put("y", "0");
    let came = false;
    const step = (from: string, to: string, meanwhile?: () => Promise<unknown>): Promise<unknown> =>
      stm(
        client,
        async (tx) => {
          const value = Number(await tx.getText(from));
          if (!came && meanwhile !== undefined) {
            came = true;
            await meanwhile();
          }
          tx.put(to, String(value + 1));
        },
        { isolation },
      );
    await step("x", "y", () => step("y", "x"));
    const { kvs } = await client.get("", { prefix: true });
    expect(kvs.map((kv) => kv.text()).join("")).toBe(expected);
  });

  test("concurrent transfers preserve the total balance", async () => {
    const { client } = await member();
    for (let i = 0; i < 4; i++) await client.put(`account/${i}`, "100");
    const move = async (task: number, to: Client): Promise<void> => {
      for (let n = 0; n < 10; n++) {
        const [from, target] = [(task + n) % 4, (task + 3 * n + 1) % 4];
        if (from === target) continue;
        await stm(to, async (tx) => {
          const have = Number(await tx.getText(`account/${from}`));
          const theirs = Number(await tx.getText(`account/${target}`));
          tx.put(`account/${from}`, String(have - 7));
          tx.put(`account/${target}`, String(theirs + 7));
        });
      }
    };
    await Promise.all([0, 1, 2, 3, 4, 5].map((task) => move(task, client)));
    const { kvs } = await client.get("account/", { prefix: true });
    expect(kvs.reduce((sum, kv) => sum + Number(kv.text()), 0)).toBe(400);
  });

  test("gives the function its own copy of the bytes", async () => {
    const { client } = await member();
    await client.put("a", "old");
    const { result } = await stm(client, async (tx) => {
      (await tx.get("a"))?.fill(0);
      tx.put("b", "new");
      (await tx.get("b"))?.fill(0);
      return [await tx.getText("a"), await tx.getText("b")];
    });
    expect(result).toEqual(["old", "new"]);
  });

  test("does not report a commit without a result as applied, since it may have conflicted", async () => {
    const { client } = await member();
    const big = "x".repeat(1_500_000);
    const keys = Array.from({ length: 24 }, (_, i) => `big/${i}`);
    const ending = stm(client, async (tx) => {
      for (const key of keys) await tx.get(key);
      for (const key of keys) await client.put(key, big);
      tx.put("sum", "1");
    });
    expect(await failure(ending)).toMatchObject({ code: "RESULT_TOO_LARGE", outcome: "unknown" });
    expect(await client.getText("sum")).toBeUndefined();
  });

  test("is cancelled by its signal, and rejects later operations", async () => {
    const { client } = await member();
    const controller = new AbortController();
    const ending = stm(
      client,
      async (tx) => {
        await tx.get("a");
        controller.abort("enough");
        await tx.get("b");
      },
      { signal: controller.signal },
    );
    expect(await failure(ending)).toMatchObject({ code: "CANCELLED" });
    let late: ((key: string) => void) | undefined;
    await stm(client, (tx) => {
      late = (key) => tx.put(key, "");
    });
    expect(() => late?.("a")).toThrow("this attempt has finished");
  });
});

// `stm` as applications call it: reads overlap, many calls use one key, and functions are slow.
describe("overlapping calls and slow functions", () => {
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
});
