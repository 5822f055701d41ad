/** Type tests of the API. Nothing runs here: `npm run typecheck` is the test. */
import * as v from "valibot";
import { expectTypeOf, test } from "vitest";
import {
  type Client,
  type ConfigUpdate,
  type ConfigWatcher,
  compare,
  type Election,
  type Mutex,
  op,
  type Revision,
  type StandardSchemaV1,
  type StoreError,
  stm,
  type Validator,
  ConfigWatcher as Watcher,
} from "../../../src/index.ts";
import type { Compare } from "../../../src/protocol/requests.ts";

declare const client: Client;

test("a ConfigWatcher is typed by its schema", () => {
  const schema = v.object({ enabled: v.boolean(), percentage: v.optional(v.number(), 0) });
  const open = () => Watcher.open(client, "flags", schema);
  type Flags = { enabled: boolean; percentage: number };
  expectTypeOf(open).returns.resolves.toEqualTypeOf<ConfigWatcher<Flags>>();
  expectTypeOf<ConfigWatcher<Flags>["current"]>().toEqualTypeOf<Flags | undefined>();
  expectTypeOf<ConfigWatcher<Flags>["updates"]>().returns.toEqualTypeOf<AsyncIterableIterator<ConfigUpdate<Flags>>>();
  // The schema's input type may differ from its output type.
  expectTypeOf(schema).toExtend<StandardSchemaV1<unknown, Flags>>();
});

test("a ConfigWatcher is typed by its sync or async function", () => {
  const one = () => Watcher.open(client, "n", (value: unknown) => Number(value));
  const two = () => Watcher.open(client, "n", async (value: unknown) => String(value));
  expectTypeOf(one).returns.resolves.toEqualTypeOf<ConfigWatcher<number>>();
  expectTypeOf(two).returns.resolves.toEqualTypeOf<ConfigWatcher<string>>();
  // @ts-expect-error a key is text or bytes
  void (() => Watcher.open(client, 5, Number));
  // @ts-expect-error what validates nothing is no validator
  void (() => Watcher.open(client, "n", {}));
});

test("an update is discriminated by its kind", () => {
  type Update = ConfigUpdate<number>;
  expectTypeOf<Extract<Update, { kind: "value" }>["value"]>().toEqualTypeOf<number>();
  expectTypeOf<Extract<Update, { kind: "invalid" }>["error"]>().toEqualTypeOf<StoreError>();
  expectTypeOf<Extract<Update, { kind: "absent" }>>().not.toHaveProperty("value");
});

test("a txn's results are typed by its operations, branch by branch", () => {
  const commit = () =>
    client
      .txn()
      .if(compare.version("a", "=", 0))
      .then(op.put("a", "1"), op.get("b"))
      .else(op.delete("c"))
      .commit();
  type Outcome = Awaited<ReturnType<typeof commit>>;
  type Then = Extract<Outcome, { succeeded: true }>["results"];
  type Else = Extract<Outcome, { succeeded: false }>["results"];
  expectTypeOf<Then["length"]>().toEqualTypeOf<2>();
  expectTypeOf<Then[0]["kind"]>().toEqualTypeOf<"put">();
  expectTypeOf<Then[1]["kind"]>().toEqualTypeOf<"get">();
  expectTypeOf<Else["length"]>().toEqualTypeOf<1>();
  expectTypeOf<Else[0]["kind"]>().toEqualTypeOf<"delete">();
});

test("types of fencing tokens, conditions and results of the concurrency primitives", () => {
  expectTypeOf<Mutex["fencingToken"]>().toEqualTypeOf<Revision | undefined>();
  expectTypeOf<ReturnType<Mutex["isOwner"]>>().toEqualTypeOf<Compare>();
  expectTypeOf<ReturnType<Election["isLeader"]>>().toEqualTypeOf<ReturnType<Mutex["isOwner"]>>();
  expectTypeOf(() => stm(client, async () => 5))
    .returns.resolves.toHaveProperty("result")
    .toEqualTypeOf<number>();
});

test("a transaction without conditions has the results of its operations", () => {
  const both = () => client.txn().then(op.get("a"), op.put("b", "1")).commit();
  type Both = Awaited<ReturnType<typeof both>>;
  expectTypeOf<Both["results"][0]["count"]>().toEqualTypeOf<number>();
  expectTypeOf<Both["succeeded"]>().toEqualTypeOf<true>();
});

test("getJson and a map of configurations have the types of their schemas", () => {
  expectTypeOf(() => client.getJson("a")).returns.resolves.toEqualTypeOf<unknown>();
  expectTypeOf(() => client.getJson("a", v.number())).returns.resolves.toEqualTypeOf<number | undefined>();
  const flags = () => Watcher.open(client, "flags/", v.boolean(), { prefix: true });
  expectTypeOf<Awaited<ReturnType<typeof flags>>["current"]>().toEqualTypeOf<ReadonlyMap<string, boolean>>();
});

test("a type guard is no validator", () => {
  const isNumber = (value: unknown): value is number => typeof value === "number";
  // @ts-expect-error its result would replace the value
  void (() => client.getJson("a", isNumber));
  // @ts-expect-error the compiler infers this one
  void (() => client.namespace("a/").getJson("a", (value) => typeof value === "boolean"));
  // @ts-expect-error as for getJson
  void (() => Watcher.open(client, "a", isNumber));
  expectTypeOf(() => client.getJson("a", (value) => Boolean(value))).returns.resolves.toEqualTypeOf<
    boolean | undefined
  >();
  expectTypeOf(() => client.getJson<number>("a", Number)).returns.resolves.toEqualTypeOf<number | undefined>();
  // A wrapper can pass a validator on.
  const wrapper = <T>(validator: Validator<T>) => client.getJson("a", validator);
  expectTypeOf(() => wrapper(v.string())).returns.resolves.toEqualTypeOf<string | undefined>();
});
