/**
 * Workloads that each test one guarantee. They use the clients of `KvWorkload`, so the general checkers check their
 * histories too.
 */
import { randomInt } from "../../../../src/base/prng.ts";
import type { Verdict } from "../../../../src/testing/checkers/verdict.ts";
import type { HistoryKeyValue, HistoryOp, HistoryResult, Operation } from "../../../../src/testing/history.ts";
import { checkBank, checkSet, checkUniqueIds } from "../checkers/invariants.ts";
import { checkAppend, parseList } from "../checkers/transactions.ts";
import type { Turn } from "./kv.ts";

export interface TurnWorkload {
  /** Called once for each run, because a turn may remember what its clients did. */
  readonly turn: () => Turn;
  /** Members pause for up to this many milliseconds while they apply entries (`ClusterOptions.applyMs`). Default 0. */
  readonly applyMs?: number;
  /** A verdict for each guarantee. `final` is the store at the end. */
  readonly check: (
    operations: readonly Operation[],
    final: ReadonlyMap<string, string>,
  ) => Readonly<Record<string, Verdict>>;
}

/** A list or set gets about this many elements. Then the next one begins. */
const ELEMENTS_MAX = 40;
const ACCOUNTS = 5;
const MONEY = 100;
/** How many keys are deleted at once. That is enough for members to apply the deletion in several steps. */
const SWEPT = 50;

/** Workloads that run one turn after another. To add one, append a row. */
export const TURN_WORKLOADS: Readonly<Record<string, TurnWorkload>> = {
  register: { turn: register, check: () => ({}) },
  set: {
    turn: casSet,
    check: (operations, final) => ({ "sets keep what was added": checkSet(operations, final) }),
  },
  append: {
    turn: append,
    check: (operations) => ({ "transactions are serializable": checkAppend(operations.filter(isOfLists)) }),
  },
  ids: { turn: ids, check: (operations) => ({ "ids are unique": checkUniqueIds(operations) }) },
  sweep: { turn: sweep, applyMs: 40, check: () => ({}) },
  bank: {
    turn: bank,
    check: (operations) => ({ "the total balance is constant": checkBank(operations, MONEY * ACCOUNTS, ACCOUNTS) }),
  },
};

/** Many clients write and read a few keys: the classic test of linearizability. */
function register(): Turn {
  let values = 0;
  const seen = new Map<string, string>();
  return async (perform, random) => {
    const key = `r${randomInt(random, 0, 2)}`;
    const dice = random();
    const value = `v${++values}`;
    let result: HistoryResult | undefined;
    if (dice < 0.4) result = await perform({ kind: "get", key });
    else if (dice < 0.7) await perform({ kind: "put", key, value });
    else {
      const expected = seen.get(key) ?? "";
      const compare = [{ key, target: "value", is: expected }] as const;
      const get: HistoryOp = { kind: "get", key };
      await perform({ kind: "txn", compare, success: [{ kind: "put", key, value }], failure: [get] });
    }
    const kv = only(result);
    if (kv !== undefined) seen.set(key, kv.value);
  };
}

function casSet(): Turn {
  let elements = 0;
  return async (perform) => {
    const element = ++elements;
    const key = `set/${Math.floor(element / ELEMENTS_MAX)}`;
    const old = await perform({ kind: "get", key });
    if (old === undefined) return;
    const kv = only(old);
    const value = [...parseList(kv?.value), `e${element}`].join(",");
    await perform({
      kind: "txn",
      compare: [{ key, target: "mod", is: kv?.mod ?? 0 }],
      success: [{ kind: "put", key, value }],
      failure: [],
    });
  };
}

/** Reads up to three lists, then appends to one of them if it has not changed. */
function append(): Turn {
  let elements = 0;
  return async (perform, random) => {
    const generation = Math.floor(elements / (3 * ELEMENTS_MAX));
    const names = ["x", "y", "z"].filter(() => random() < 0.7).map((name) => `l${generation}/${name}`);
    if (names.length === 0) return;
    const reads = names.map((key): HistoryOp => ({ kind: "get", key }));
    const before = await perform({ kind: "txn", compare: [], success: reads, failure: [] });
    if (before?.kind !== "txn" || random() < 0.3) return;
    const target = randomInt(random, 0, names.length - 1);
    const kvs = before.results.map((result) => (result.kind === "get" ? result.kvs[0] : undefined));
    const value = [...parseList(kvs[target]?.value), `e${++elements}`].join(",");
    await perform({
      kind: "txn",
      // Compare only the list that is written. The other lists are read again in the same transaction.
      compare: [{ key: names[target]!, target: "mod", is: kvs[target]?.mod ?? 0 }],
      success: [...reads, { kind: "put", key: names[target]!, value }],
      failure: [],
    });
  };
}

function ids(): Turn {
  let values = 0;
  return async (perform, random) => {
    await perform({ kind: "put", key: `id${randomInt(random, 0, 3)}`, value: `v${++values}` });
  };
}

/** One client writes many keys and deletes them at once. The others read and write meanwhile. */
function sweep(): Turn {
  let values = 0;
  const key = (i: number): string => `s/${i}`;
  return async (perform, random, process) => {
    if (process === 0) {
      const success = Array.from(
        { length: SWEPT },
        (_, i): HistoryOp => ({
          kind: "put",
          key: key(i),
          value: `v${++values}`,
        }),
      );
      await perform({ kind: "txn", compare: [], success, failure: [] });
      await perform({ kind: "delete", key: "s/", end: "s0" });
      return;
    }
    const one = random() < 0.7 ? key(randomInt(random, 0, SWEPT - 1)) : "other";
    const dice = random();
    if (dice < 0.6) await perform({ kind: "get", key: one });
    else if (dice < 0.7) await perform({ kind: "get", key: "s/", end: "s0" });
    else await perform({ kind: "put", key: one, value: `v${++values}` });
  };
}

/** Moves money between two accounts, if neither has changed since it was read. */
function bank(): Turn {
  const account = (i: number): string => `bank/${i}`;
  return async (perform, random) => {
    const seen = await perform({ kind: "get", key: "bank/", end: "bank0" });
    if (seen?.kind !== "get") return;
    if (seen.kvs.length === 0) {
      const all = Array.from({ length: ACCOUNTS }, (_, i) => account(i));
      await perform({
        kind: "txn",
        compare: [{ key: account(0), target: "create", is: 0 }],
        success: all.map((key): HistoryOp => ({ kind: "put", key, value: `${MONEY}` })),
        failure: [],
      });
      return;
    }
    const [from, to] = [randomInt(random, 0, ACCOUNTS - 1), randomInt(random, 0, ACCOUNTS - 1)].map((i) => seen.kvs[i]);
    if (from === undefined || to === undefined || from === to) return;
    const amount = randomInt(random, 1, 20);
    if (Number(from.value) < amount) return;
    await perform({
      kind: "txn",
      compare: [from, to].map(({ key, mod }) => ({ key, target: "mod", is: mod })),
      success: [
        { kind: "put", key: from.key, value: `${Number(from.value) - amount}` },
        { kind: "put", key: to.key, value: `${Number(to.value) + amount}` },
      ],
      failure: [],
    });
  };
}

function isOfLists({ request }: Operation): boolean {
  return request.kind === "txn" && request.success.every(({ key }) => /^l\d+\//.test(key));
}

function only(result: HistoryResult | undefined): HistoryKeyValue | undefined {
  return result?.kind === "get" ? result.kvs[0] : undefined;
}
