import * as v from "valibot";
import { describe, expect, test, vi } from "vitest";
import { op } from "../../../src/client/txn.ts";
import { type ConfigUpdate, ConfigWatcher } from "../../../src/concurrency/config-watcher.ts";
import { Queue } from "../../../src/concurrency/queue/queue.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";
import { processWarnings } from "../../support/warnings.ts";

const Limits = v.object({ max: v.pipe(v.number(), v.minValue(1)), region: v.optional(v.string(), "eu") });

/** The next `count` updates, each as a short text. */
async function nextUpdates<T>(updates: AsyncIterator<ConfigUpdate<T>>, count: number): Promise<string[]> {
  const all: string[] = [];
  while (all.length < count) {
    const next = await updates.next();
    if (next.done === true) return [...all, "end"];
    const { value } = next;
    all.push(value.kind === "value" ? JSON.stringify(value.value) : value.kind);
  }
  return all;
}

describe("a ConfigWatcher", () => {
  test.each([false, true])("warns once of each invalid value, with its key only (prefix: %s)", async (prefix) => {
    const { client } = await member();
    const warn = vi.spyOn(client.host, "warn").mockImplementation(() => {});
    await client.put("config/limits", '{"max":"older secret"}');
    await client.put("config/limits", '{"max":"secret"}');
    await using config = await ConfigWatcher.open(client, prefix ? "config/" : "config/limits", Limits, { prefix });
    await client.put("config/limits", "secret");
    await client.put("config/limits", '{"max":1}');
    await vi.waitUntil(() => config.revision === 5, { timeout: 30_000 });
    expect(warn.mock.calls.map(([message]) => message)).toEqual([
      'the value of "config/limits" at revision 3 is invalid, so the ConfigWatcher ignores it. updates() reports why',
      'the value of "config/limits" at revision 4 is not JSON, so the ConfigWatcher ignores it. For another format, pass the option `parse`',
    ]);
  });

  test.each([false, true])("seenRevision reaches each write, also a delete (prefix: %s)", async (prefix) => {
    const warnings = processWarnings();
    const { client } = await member();
    await client.put("config/max", "1");
    const deleted = await client.delete("config/max");
    await using config = await ConfigWatcher.open(client, prefix ? "config/" : "config/max", v.number(), { prefix });
    expect(config.seenRevision).toBe(deleted.revision);
    const updates = config.updates();
    if (!prefix) await updates.next();
    for (const write of [op.put("config/max", "2"), op.put("config/max", "invalid"), op.delete("config/max")]) {
      const { revision } = await client.txn().then(write).commit();
      await updates.next();
      expect(config.seenRevision).toBe(revision);
    }
    expect(warnings[0]).toContain('"config/max" at revision 5 is not JSON');
  });

  test("seenRevision is not ahead of a value that is still being validated", async () => {
    const { client } = await member();
    const config: ConfigWatcher<number> = await ConfigWatcher.open(client, "max", (): number => config.seenRevision);
    const { revision } = await client.put("max", "1");
    await vi.waitUntil(() => config.seenRevision >= revision, { timeout: 30_000 });
    expect(config.current).toBe(revision - 1);
  });

  test("starts with the current value, follows changes, and keeps the last valid one", async () => {
    const warnings = processWarnings();
    const { client } = await member();
    await client.put("limits", '{"max":1}');
    await using config = await ConfigWatcher.open(client, "limits", Limits);
    expect(config.current).toEqual({ max: 1, region: "eu" });
    expect(config.revision).toBe(2);
    const updates = config.updates();
    expect(await nextUpdates(updates, 1)).toEqual(['{"max":1,"region":"eu"}']);
    await client.put("limits", '{"max":2,"region":"us"}');
    expect(await nextUpdates(updates, 1)).toEqual(['{"max":2,"region":"us"}']);
    for (const bad of ['{"max":0}', "{", '{"max":"2"}']) {
      await client.put("limits", bad);
      expect(await nextUpdates(updates, 1)).toEqual(["invalid"]);
      expect(config.current).toEqual({ max: 2, region: "us" });
      expect(config.revision).toBe(3);
    }
    await client.put("limits", '{"max":3}');
    expect(await nextUpdates(updates, 1)).toEqual(['{"max":3,"region":"eu"}']);
    await client.delete("limits");
    expect(await nextUpdates(updates, 1)).toEqual(["absent"]);
    expect([config.current, config.revision]).toEqual([undefined, undefined]);
    await client.put("limits", '{"max":4}');
    expect(await nextUpdates(updates, 1)).toEqual(['{"max":4,"region":"eu"}']);
    await config.close();
    await config.close();
    expect(await nextUpdates(updates, 1)).toEqual(["end"]);
    expect(config.current).toEqual({ max: 4, region: "eu" });
    expect(warnings[0]).toContain('"limits" at revision 4 is invalid');
  });

  test("reports an invalid value with its error, key and revision", async () => {
    const warnings = processWarnings();
    const { client } = await member();
    await client.put("limits", '{"max":0}');
    await using config = await ConfigWatcher.open(client, "limits", Limits);
    expect(config.current).toBeUndefined();
    const { value: update } = await config.updates().next();
    expect(update).toMatchObject({
      kind: "invalid",
      revision: 2,
      issues: [{ path: [{ key: "max" }] }],
      error: { code: "INVALID_VALUE", outcome: "rejected", details: { key: "limits", revision: 2 } },
    });
    if (update?.kind !== "invalid") return expect.fail("it was not reported");
    expect(update.error.message).toMatch(/^quorate: the value of limits is invalid: max: Invalid value/);
    expect(warnings[0]).toContain('"limits" at revision 2 is invalid');
  });

  test("accepts a sync or async function, and uses its exception as the cause", async () => {
    const warnings = processWarnings();
    const { client } = await member();
    const oops = new RangeError("too much");
    await using config = await ConfigWatcher.open(client, "limit", async (value) => {
      await Promise.resolve();
      if (typeof value !== "number" || value > 10) throw oops;
      return value * 2;
    });
    const updates = config.updates();
    expect(await nextUpdates(updates, 1)).toEqual(["absent"]);
    await client.put("limit", "4");
    expect(await nextUpdates(updates, 1)).toEqual(["8"]);
    await client.put("limit", "11");
    const { value: update } = await updates.next();
    expect(update).toMatchObject({ kind: "invalid", error: { cause: oops }, issues: [{ message: "too much" }] });
    expect(config.current).toBe(8);
    expect(warnings[0]).toContain('"limit" at revision 3 is invalid');
  });

  test("accepts a callable schema, and an encoding other than JSON", async () => {
    const { client } = await member();
    await client.put("name", "plain text");
    const schema = Object.assign(() => expect.fail("not the function"), {
      "~standard": { version: 1, vendor: "test", validate: (value: unknown) => ({ value: String(value) }) },
    } as const);
    await using config = await ConfigWatcher.open(client, "name", schema, { parse: (kv) => kv.text() });
    expect(config.current).toBe("plain text");
  });

  test("a slow reader gets the newest valid value and a later invalid one; a fast reader gets all", async () => {
    const warnings = processWarnings();
    const { client } = await member();
    await using config = await ConfigWatcher.open(client, "n", v.number());
    const slow = config.updates();
    const quick = config.updates();
    expect(await nextUpdates(quick, 1)).toEqual(["absent"]);
    for (const value of ["1", "2", "x", "3", "y", "z"]) {
      await client.put("n", value);
      await quick.next();
    }
    expect(await nextUpdates(slow, 2)).toEqual(["3", "invalid"]);
    expect(await nextUpdates(config.updates(), 2)).toEqual(["3", "invalid"]);
    await client.put("n", "4");
    expect(await nextUpdates(slow, 1)).toEqual(["4"]);
    await slow.return?.();
    expect(await nextUpdates(slow, 1)).toEqual(["end"]);
    expect(warnings[0]).toContain('"n" at revision 4 is not JSON');
  });

  test("with a prefix it is a live map, and a transaction appears atomically", async () => {
    const warnings = processWarnings();
    const { client } = await member();
    await client.put("flags/a", "true");
    await client.put("flags/b", "7");
    await using flags = await ConfigWatcher.open(client, "flags/", v.boolean(), { prefix: true });
    const { current } = flags;
    expect([...current]).toEqual([["a", true]]);
    const updates = flags.updates();
    const next = async () => {
      const { value } = await updates.next();
      return value === undefined ? "end" : `${value.kind} ${value.key}`;
    };
    expect([await next(), await next()]).toEqual(["value a", "invalid b"]);
    const { revision } = await client.txn().then(op.put("flags/b", "false"), op.put("flags/a", "false")).commit();
    expect(await next()).toBe("value b");
    expect([...current]).toEqual([
      ["a", false],
      ["b", false],
    ]);
    expect(flags.revision).toBe(revision);
    expect(await next()).toBe("value a");
    // A slow reader does not see keys that were created and deleted meanwhile.
    const watch = client.watch("flags/z", { startRevision: revision });
    await client.put("flags/c", "true");
    await client.delete("flags/", { prefix: true });
    await client.put("flags/z", "true");
    for await (const _ of watch) break;
    await vi.waitFor(() => expect([...current]).toEqual([["z", true]]), 60_000);
    expect([await next(), await next(), await next()]).toEqual(["absent a", "absent b", "value z"]);
    expect(warnings[0]).toContain('"flags/b" at revision 3 is invalid');
  });

  test("opens with thousands of keys, and a reader gets each once, in order", async () => {
    const { client } = await member();
    const keys = Array.from({ length: 2_500 }, (_, i) => String(10_000 + i));
    for (let at = 0; at < keys.length; at += 100) {
      await client
        .txn()
        .then(...keys.slice(at, at + 100).map((key) => op.put(`many/${key}`, key)))
        .commit();
    }
    await using config = await ConfigWatcher.open(client, "many/", v.number(), { prefix: true });
    expect([...config.current.keys()]).toEqual(keys);
    const updates = config.updates();
    expect(await nextUpdates(updates, 1)).toEqual(keys.slice(0, 1));
    const { revision } = await client
      .txn()
      .then(op.delete(`many/${keys[1]}`), op.put("many/0", "0"))
      .commit();
    await vi.waitUntil(() => config.seenRevision >= revision, { timeout: 30_000 });
    expect(await nextUpdates(updates, keys.length - 1)).toEqual([...keys.slice(2), "0"]);
  });

  test("a reader that has seen a key only in `current` gets an update after its deletion", async () => {
    const { client } = await member();
    await client.txn().then(op.put("flags/a", "true"), op.put("flags/b", "true")).commit();
    const flags = await ConfigWatcher.open(client, "flags/", v.boolean(), { prefix: true });
    const updates = flags.updates();
    expect([await nextUpdates(updates, 1), [...flags.current.keys()]]).toEqual([["true"], ["a", "b"]]);
    await client.delete("flags/b");
    await vi.waitFor(() => expect([...flags.current.keys()]).toEqual(["a"]), 60_000);
    await flags.close();
    expect(await nextUpdates(updates, 2)).toEqual(["absent", "end"]);
  });

  test("finds the last valid value in the history after a restart", async () => {
    const warnings = processWarnings();
    const { client } = await member();
    for (const value of ["1", "2", "x", "{"]) await client.put("n", value);
    const config = await ConfigWatcher.open(client, "n", v.number());
    expect([config.current, config.revision]).toEqual([2, 3]);
    expect(await nextUpdates(config.updates(), 2)).toEqual(["2", "invalid"]);
    await config.close();
    // A value from before a deletion does not count, and neither does one that is compacted.
    await client.delete("n");
    await client.put("n", "x");
    expect((await ConfigWatcher.open(client, "n", v.number())).current).toBeUndefined();
    const { revision } = await client.put("n", "3");
    await client.put("n", "x");
    await client.put("n", "y");
    expect((await ConfigWatcher.open(client, "n", v.number())).current).toBe(3);
    await client.compact(revision + 1);
    expect((await ConfigWatcher.open(client, "n", v.number())).current).toBeUndefined();
    expect(warnings[0]).toContain('"n" at revision 5 is not JSON');
  });

  test("fails with a specific error when its client closes", async () => {
    const { client } = await member();
    const config = await ConfigWatcher.open(client, "n", v.number());
    const updates = config.updates();
    await updates.next();
    const waiting = failure(updates.next());
    await client.close();
    expect(await waiting).toMatchObject({ code: "CANCELLED" });
    expect(await nextUpdates(updates, 1)).toEqual(["end"]);
    const late = config.updates();
    expect(await nextUpdates(late, 1)).toEqual(["absent"]);
    expect(await failure(late.next())).toMatchObject({ code: "CANCELLED" });
  });
});

describe("a ConfigWatcher under faults", () => {
  test("survives leader changes, and a compaction of everything it missed", async () => {
    const stage = await Stage.open(441);
    const { client } = await stage.client();
    const watching = await stage.client();
    await stage.settle(client.put("n", "0"));
    const config = await stage.settle(ConfigWatcher.open(watching.client, "n", v.number()));
    for (let i = 1; i <= 3; i++) {
      const leader = stage.cluster.leader!;
      stage.cluster.kill(leader, "process");
      await stage.world.runFor(3_000);
      await stage.settle(client.put("n", String(i)));
      stage.cluster.start(leader);
      expect(await stage.cluster.ready()).toBe(true);
      expect(await stage.world.until(() => config.current === i, 10_000)).toBe(true);
    }
    for (const [last, end] of [
      ["13", 13],
      [undefined, undefined],
    ] as const) {
      watching.host.pause();
      stage.world.network.crash("client1");
      for (let i = 10; i <= 12; i++) await stage.settle(client.put("n", String(i)));
      if (last === undefined) await stage.settle(client.delete("n"));
      else await stage.settle(client.put("n", last));
      await stage.settle(client.compact((await stage.settle(client.get("n"))).header.revision));
      watching.host.resume();
      expect(await stage.world.until(() => config.current === end, 10_000)).toBe(true);
    }
    await stage.settle(config.close());
  });

  test("shows thousands of values together, if it reads them again after a compaction", async () => {
    const stage = await Stage.open(443);
    const { client } = await stage.client();
    const watching = await stage.client();
    const sizes = new Set<number>();
    let current: ReadonlyMap<string, unknown> = new Map();
    const validate = (value: unknown): unknown => {
      sizes.add(current.size);
      return value;
    };
    const config = await stage.settle(ConfigWatcher.open(watching.client, "many/", validate, { prefix: true }));
    current = config.current;
    watching.host.pause();
    stage.world.network.crash("client1");
    for (let at = 0; at < 1_500; at += 100) {
      const puts = Array.from({ length: 100 }, (_, i) => op.put(`many/${at + i}`, "1"));
      await stage.settle(
        client
          .txn()
          .then(...puts)
          .commit(),
      );
    }
    await stage.settle(client.compact((await stage.settle(client.get("many/0"))).header.revision));
    watching.host.resume();
    expect(await stage.world.until(() => current.size === 1_500, 10_000)).toBe(true);
    expect([...sizes]).toEqual([0]);
    await stage.settle(config.close());
  });

  test("drops a value whose deletion it missed, even if an invalid value followed", async () => {
    const stage = await Stage.open(442);
    const { client } = await stage.client();
    const watching = await stage.client();
    await stage.settle(client.put("n", "0"));
    const config = await stage.settle(ConfigWatcher.open(watching.client, "n", v.number()));
    expect(config.current).toBe(0);
    watching.host.pause();
    stage.world.network.crash("client1");
    await stage.settle(client.delete("n"));
    const { revision } = await stage.settle(client.put("n", "x"));
    await stage.settle(client.compact(revision));
    watching.host.resume();
    expect(await stage.world.until(() => config.current === undefined, 10_000)).toBe(true);
    expect(await nextUpdates(config.updates(), 2)).toEqual(["absent", "invalid"]);
    await stage.settle(config.close());
  });
});

test("bytes that are not UTF-8 are not JSON", async () => {
  const warnings = processWarnings();
  const { client } = await member();
  await client.put("city", '"Z\ufffdrich"');
  expect(await client.getJson("city")).toBe("Z\ufffdrich");
  await client.put("city", Buffer.from('"Zürich"', "latin1"));
  const error = await failure(client.getJson("city"));
  expect(error).toMatchObject({ code: "INVALID_VALUE", message: expect.stringContaining("UTF-8") });
  await using config = await ConfigWatcher.open(client, "city", v.string());
  expect(await nextUpdates(config.updates(), 2)).toEqual(['"Z\ufffdrich"', "invalid"]);
  await expect.poll(() => warnings.join()).toContain("is not JSON");
});

describe("a type guard as a validator", () => {
  const isBoolean = (value: unknown): boolean => typeof value === "boolean";
  const REFUSED = { code: "INVALID_REQUEST", message: expect.stringContaining("type guards") };

  test("fails the call", async () => {
    const { client } = await member();
    await client.put("flag", "false");
    await client.put("max", "10");
    expect(await failure(client.getJson("flag", isBoolean))).toMatchObject(REFUSED);
    expect(await failure(client.getJson("max", async (value) => isBoolean(value)))).toMatchObject(REFUSED);
    expect(await failure(ConfigWatcher.open(client, "flag", isBoolean))).toMatchObject(REFUSED);
    // A function may return the stored boolean, and a schema may convert.
    expect(await client.getJson("flag", (value) => Boolean(value))).toBe(false);
    expect(
      await client.getJson(
        "max",
        v.pipe(
          v.number(),
          v.transform((max) => max > 0),
        ),
      ),
    ).toBe(true);
  });

  test("ends a watcher for good, if only a later value shows it", async () => {
    const stage = await Stage.open(470);
    const { client } = await stage.client();
    await stage.settle(client.put("flag", "true"));
    const config = await stage.settle(ConfigWatcher.open(client, "flag", isBoolean));
    for (const value of ["false", "true"]) {
      await stage.settle(client.put("flag", value));
      await stage.world.runFor(11_000);
      expect(config.error).toMatchObject(REFUSED);
    }
  });
});

test("a validator that returns nothing is refused wherever one is accepted", async () => {
  const { client } = await member();
  await client.put("max", "10");
  const refused = { code: "INVALID_REQUEST", message: expect.stringContaining("has returned nothing") };
  const assertNumber = (value: unknown): void => void v.parse(v.number(), value);
  expect(await failure(client.getJson("max", assertNumber))).toMatchObject(refused);
  expect(await failure(client.getJson("max", async (value) => assertNumber(value)))).toMatchObject(refused);
  expect(await failure(ConfigWatcher.open(client, "max", assertNumber))).toMatchObject(refused);
  expect(await failure(new Queue<unknown>(client, "jobs", assertNumber).add(1))).toMatchObject(refused);
  // A parser may find nothing, and a schema may convert.
  await using empty = await ConfigWatcher.open(client, "max", (value) => value, { parse: () => undefined });
  expect(empty.error).toBeUndefined();
  expect(await client.getJson("max", v.fallback(v.undefined(), undefined))).toBeUndefined();
});
