/** The rows of the table of features: for each feature a small and a large input, as calls that each interface has. */
import { setTimeout as delay } from "node:timers/promises";
import { connect } from "../../../src/index.ts";
import type { Member } from "../cluster.ts";
import { type Call, LEASE_TTL, type Plan } from "./calls/plan.ts";
import { directoryOf, type Store, TXN_PUTS } from "./store.ts";

export interface Work extends Plan {
  /** The size of each call's result. Of a snapshot, it is the lowest size. */
  readonly size: number;
  /** Runs beside the calls. A member that it adds counts too, and is removed afterwards. */
  readonly meanwhile?: () => Promise<Learner | undefined>;
}
type Learner = { readonly member: Member } & AsyncDisposable;

export interface Row {
  readonly feature: string;
  readonly isLarge: boolean;
  /** Writes what the calls need. */
  readonly prepare: (store: Store) => Promise<Work>;
  /** The interfaces that lack the feature. */
  readonly without?: readonly string[];
  /** The row writes much, so a measurement includes the members' next flush. */
  readonly flushes?: boolean;
}

const BYTES = 256;
/** The prefix, number of keys, and mean size of the values that the rows share. */
type Data = readonly [prefix: string, count: number, bytes: number];
const FEW: Data = ["few/", 1_000, BYTES];
const MANY: Data = ["many/", 50_000, BYTES];
const LONG: Data = ["long/", 2_000, 8_192];
const HUGE: Data = ["huge/", 200, 65_536];
const CALLERS = 10;
const WATCHERS = 5;
const POLL_MS = 50;

const times = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i));
const work = (calls: readonly Call[], size = 1, callers = CALLERS): Work => ({ calls, size, callers });

/** A feature's two rows. */
function feature<T>(
  name: string,
  inputs: readonly [small: T, large: T],
  prepare: (store: Store, input: T) => Promise<Work> | Work,
  { without = [], flushes = false }: Pick<Row, "without" | "flushes"> = {},
): Row[] {
  return inputs.map((input, i) => ({
    feature: name,
    isLarge: i === 1,
    prepare: async (store) => prepare(store, input),
    without,
    flushes: flushes && i === 1,
  }));
}

/** Reads of a prefix. The small input is many directories of 100 keys, and the large one is all keys at once. */
function reads(name: string, data: Data, callOf: (key: string) => Call, without: readonly string[] = []): Row[] {
  const [prefix, count, bytes] = data;
  const prepare = async (store: Store, isLarge: boolean): Promise<Work> => {
    await store.fill(...data);
    const directories = times(bytes > BYTES ? 10 : 100, () => directoryOf(prefix, store.random(count / 100)));
    return isLarge ? work([callOf(prefix)], count) : work(directories.map(callOf), 100);
  };
  return feature(name, [false, true], prepare, { without });
}

/** The input is the whole store. */
function ofStore(name: string, workOf: (store: Store, data: Data) => Work, without: readonly string[] = []): Row[] {
  const prepare = (store: Store, data: Data) => store.fill(...data).then(() => workOf(store, data));
  return feature(name, [FEW, MANY], prepare, { without });
}

/** Readers of a new prefix, while another client writes it. */
function live(name: string, callOf: (key: string, count: number, revision: number) => Call, without: string[] = []) {
  const prepare = async (store: Store, [count, each]: readonly [count: number, each: number]): Promise<Work> => {
    const prefix = store.newPrefix();
    const call = callOf(prefix, count, (await store.revision()) + 1);
    const meanwhile = async (): Promise<undefined> => {
      // Let the readers catch up first.
      await delay(POLL_MS);
      await store.write(store.puts(prefix, count, BYTES), { each });
    };
    return { ...work(Array(WATCHERS).fill(call), count), meanwhile };
  };
  return feature<readonly [number, number]>(
    name,
    [
      [100, 1],
      [5_000, TXN_PUTS],
    ],
    prepare,
    { without },
  );
}

async function addLearner({ cluster, protocol }: Store, [prefix, count]: Data): Promise<Learner> {
  const learner = await cluster.addLearner();
  const hasAll = async (): Promise<boolean> => {
    await using client = await connect({ endpoints: [learner.member.endpoint], protocol });
    return (await client.get(prefix, { prefix: true, countOnly: true, serializable: true })).count === count;
  };
  for (const limit = performance.now() + 60_000; !(await hasAll().catch(() => false)); await delay(2 * POLL_MS)) {
    if (performance.now() > limit) throw new Error("the new member did not catch up");
  }
  return learner;
}

/** Lets V8 compile the code that all calls share. It adds no history, which only some stores would get. */
export async function warmUp(store: Store): Promise<Plan> {
  await store.fill(...FEW);
  const key = directoryOf(FEW[0], 0);
  const calls: Call[] = [
    { op: "get", key, prefix: true },
    { op: "lease" },
    ...Array(4).fill({ op: "get", key: `${key}0` }),
  ];
  return { calls: times(300, () => calls).flat(), callers: 50 };
}

const NO_CONFIG = ["gateway", "cli"];

/** These rows come first, while the stores of both contenders have the same history. */
const WHOLE_STORE: readonly Row[] = [
  ...ofStore("hash", () => work([{ op: "hash" }])),
  ...ofStore("snapshot", (_, [, count, bytes]) => work([{ op: "snapshot" }], count * bytes), ["on-etcd"]),
  // No client takes part, so one column is enough.
  ...ofStore("new-member", (store, data) => ({ ...work([]), meanwhile: () => addLearner(store, data) }), [
    "embedded",
    "thread",
    "grpc",
    "gateway",
    "on-etcd",
    "cli",
  ]),
];

export const ROWS: readonly Row[] = [
  ...WHOLE_STORE.filter(({ isLarge }) => !isLarge),
  ...WHOLE_STORE.filter(({ isLarge }) => isLarge),
  ...feature("get", [MANY, HUGE], async (store, data) => {
    await store.fill(...data);
    const [prefix, count] = data;
    const keyOf = (): string => `${directoryOf(prefix, store.random(count / 100))}${store.random(100)}`;
    return work(times(Math.min(500, count), () => ({ op: "get", key: keyOf() })));
  }),
  ...reads("range", MANY, (key) => ({ op: "get", key, prefix: true })),
  ...reads("range-bytes", MANY, (key) => ({ op: "get", key, prefix: true, asBytes: true }), ["cli"]),
  ...reads("range-8k", LONG, (key) => ({ op: "get", key, prefix: true })),
  ...reads("sorted", MANY, (key) => ({ op: "get", key, prefix: true, byValue: true })),
  ...reads("keys-only", MANY, (key) => ({ op: "get", key, prefix: true, keysOnly: true })),
  ...reads("list", MANY, (key) => ({ op: "list", key })),
  ...reads("config-open", MANY, (key) => ({ op: "config", key, count: key === MANY[0] ? MANY[1] : 100 }), NO_CONFIG),
  ...feature("replay", [FEW, MANY], async (store, data) => {
    const [key, count] = data;
    return work([{ op: "watch", key, count, revision: await store.fill(...data) }], count);
  }),
  ...feature(
    "put",
    [
      ["put/", 300, BYTES],
      ["put/", 100, 65_536],
    ] as const,
    (store, data: Data) => work(store.puts(...data).map((put) => ({ op: "put", ...put }))),
    { flushes: true },
  ),
  ...feature(
    "txn",
    [
      [300, 2],
      [50, TXN_PUTS],
    ] as const,
    (store, [count, each]: readonly [number, number]) => {
      const puts = store.puts("txn/", count * each, BYTES);
      return work(
        times(count, (i) => ({ op: "txn", key: "none", puts: puts.slice(i * each, (i + 1) * each) })),
        each,
      );
    },
    { flushes: true },
  ),
  // Before the rows that add keys, because etcd's compaction reads all keys.
  ...feature(
    "compact",
    [100, 5_000],
    async (store, count) => {
      await store.write(store.puts("txn/", count, BYTES));
      return work([{ op: "compact", revision: await store.revision() }]);
    },
    { flushes: true },
  ),
  ...feature(
    "lease",
    [
      [50, 1],
      [500, 100],
    ] as const,
    (_, [count, callers]: readonly [number, number]) => work(Array(count).fill({ op: "lease" }), 1, callers),
  ),
  ...feature("lock", [false, true], (_, isContended) =>
    work(
      times(100, (i) => ({ op: "lock", key: isContended ? "lock" : `lock-${i}` })),
      1,
      isContended ? 50 : CALLERS,
    ),
  ),
  ...feature(
    "delete",
    [
      [10, 100],
      [1, 10_000],
    ] as const,
    async (store, [count, each]: readonly [number, number]) => {
      const prefix = store.newPrefix();
      await store.write(store.puts(prefix, count * each, BYTES));
      return work(
        times(count, (i) => ({ op: "delete", key: count === 1 ? prefix : directoryOf(prefix, i) })),
        each,
      );
    },
    { flushes: true },
  ),
  ...feature(
    "revoke",
    [
      [20, 10],
      [1, 10_000],
    ] as const,
    async (store, [count, each]: readonly [number, number]) => {
      const attach = async (): Promise<Call> => {
        const { id } = await store.client.lease.grant(LEASE_TTL);
        await store.write(store.puts(store.newPrefix(), each, BYTES), { lease: id });
        return { op: "revoke", lease: String(id) };
      };
      return work(await Promise.all(times(count, attach)), each);
    },
    { flushes: true },
  ),
  ...live("watch", (key, count, revision) => ({ op: "watch", key, count, revision })),
  ...live("config-updates", (key, count) => ({ op: "config", key, count }), NO_CONFIG),
];
