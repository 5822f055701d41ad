import { describe, expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Client } from "../../../src/client/client.ts";
import { type Isolation, stm } from "../../../src/concurrency/stm.ts";
import type { TxnRequest } from "../../../src/protocol/requests.ts";
import { failure, member } from "../../support/lock-member.ts";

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
      ...{ kind: "txn", compare: [], failure: [] },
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
