/**
 * Long results through each interface of a real member, compared with a model: with namespaces, old revisions, compactions,
 * restarts, aborts and readers that stall.
 *
 * @module-tag slow
 */
import { expect, test } from "vitest";
import {
  type Client,
  ConfigWatcher,
  type GetOptions,
  type KeyValue,
  type LeaseId,
  op,
  type StoredKeyValue,
  type StoreError,
} from "../../src/index.ts";
import { budget } from "../support/budget.ts";
import { fastDirectory, temporaryDir } from "../support/directory.ts";
import { openClient, openNode } from "../support/node.ts";
import { seededRandom } from "../support/random.ts";
import { testSeed } from "../support/seed.ts";

const seed = testSeed();
const KEYS = 1_500;
const PREFIX = "app/";
const ALL = { prefix: true } as const;
const timeoutMs = 60_000;

/** Each character of `value` is one byte. */
type Row = Omit<KeyValue, "key" | "value"> & { readonly key: string; readonly value: string };
type Rows = ReadonlyMap<string, Row>;

const latin1 = (bytes: Uint8Array): string => Buffer.from(bytes).toString("latin1");
const lineOf = ({ key, createRevision, modRevision, version, lease, value }: Row): string =>
  [key, createRevision, modRevision, version, lease, value].join();
const linesOf = (kvs: readonly KeyValue[], prefix = ""): string[] =>
  kvs.map((kv) => lineOf({ ...kv, key: prefix + latin1(kv.key), value: latin1(kv.value) }));

function modelOf(rows: Rows, prefix: string, { keysOnly, limit, sort }: GetOptions = {}): string[] {
  const { by = "key", order } = sort ?? {};
  const ordered = (field: keyof Row, sign: number) => (a: Row, b: Row) =>
    sign * (Number(a[field] > b[field]) - Number(a[field] < b[field]));
  return [...rows.values()]
    .filter(({ key }) => key.startsWith(prefix))
    .sort(ordered("key", 1))
    .sort(ordered(by === "key" || by === "value" ? by : "modRevision", order === "descend" ? -1 : 1))
    .slice(0, limit)
    .map((row) => lineOf(keysOnly ? { ...row, value: "" } : row));
}

function expectSame(got: readonly string[], wanted: readonly string[], what: string): void {
  const at = wanted.findIndex((line, i) => line !== got[i]);
  expect([got.length, got[at]?.slice(0, 200)], what).toEqual([wanted.length, wanted[at]?.slice(0, 200)]);
  expect(at, what).toBe(-1);
}

/** The response waits until the returned function is called. */
async function gatewayRange(url: string, revision: number): Promise<() => Promise<string[]>> {
  const body = JSON.stringify({ key: btoa(PREFIX), range_end: btoa("app0"), revision });
  const headers = { connection: "close" };
  const response = await fetch(`${url.replace("ws:", "http:")}/v3/kv/range`, { method: "POST", body, headers });
  return async () => {
    const { kvs } = (await response.json()) as { kvs: Record<string, string>[] };
    return kvs.map(({ key, create_revision, mod_revision, version, lease = 0, value = "" }) =>
      [atob(key!), create_revision, mod_revision, version, lease, atob(value)].join(),
    );
  };
}

test.each([false, true])(
  `long results equal the model (thread: %s, seed ${seed})`,
  { timeout: 300_000 },
  async (thread) => {
    const source = seededRandom(seed + Number(thread));
    const random = (below: number): number => Math.floor(source.next() * below);
    const pick = <T>(...items: readonly T[]): T => items[random(items.length)]!;
    const dir = temporaryDir(undefined, fastDirectory());
    /** The rows at some revisions that are not compacted, oldest first. */
    const history: (readonly [revision: number, Rows])[] = [];
    const rows = new Map<string, Row>();
    let lease: LeaseId | undefined;

    async function write(client: Client, count: number): Promise<void> {
      const start = random(KEYS);
      for (let done = 0; done < count; done += 100) {
        const puts = Array.from({ length: 100 }, (_, i) => {
          const number = ((start + done + i) * 7_919) % KEYS;
          const length = random(300) === 0 ? 70_000 : random(20) === 0 ? 3_000 : pick(0, 3, 64, 65, 200, 600);
          const value = latin1(
            Buffer.alloc(length, pick<string | number>("a", "ab", "é", "\ufeff", 0xff, `${random(1e6)}`)),
          );
          return { key: `${PREFIX}${number % 3}/${number}`, value, lease: random(5) === 0 ? lease! : (0n as LeaseId) };
        });
        const ops = puts.map(({ key, value, lease }) =>
          op.put(key, Buffer.from(value, "latin1"), lease ? { lease } : {}),
        );
        const { revision } = (
          await client
            .txn()
            .then(...ops)
            .commit()
        ).header;
        for (const put of puts) {
          const { createRevision = revision, version = 0 } = rows.get(put.key) ?? {};
          rows.set(put.key, { ...put, createRevision, modRevision: revision, version: version + 1 });
        }
        history.push([revision, new Map(rows)]);
      }
    }

    async function read(name: string, client: Client): Promise<void> {
      const [revision, then] = pick(...history);
      const [within, prefix] = [pick("", PREFIX), pick(PREFIX, PREFIX, `${PREFIX}1/`)];
      const [view, key] = [within === "" ? client : client.namespace(within), prefix.slice(within.length)];
      const sort = { by: pick("key", "value", "value", "mod"), order: pick("ascend", "descend") } as const;
      const options = {
        keysOnly: random(5) === 0,
        sort: pick(undefined, sort),
        limit: pick(undefined, undefined, 1_100),
      };
      const [at, wanted] = [{ ...ALL, revision }, modelOf(then, prefix, options)];
      const what = JSON.stringify({ name, within, prefix, revision, options });
      const controller = new AbortController();
      const aborted = client.get(PREFIX, { ...at, signal: controller.signal }).catch((error: StoreError) => error.code);
      const reads = Promise.all([
        view.get(key, { ...at, ...options }),
        view
          .txn()
          .then(op.get("none"), op.get(key, { ...at, ...options }), op.get(key, at))
          .commit(),
        Array.fromAsync(view.list(key, { revision })),
      ]);
      for (let i = random(20); i > 0; i--) await new Promise(setImmediate);
      controller.abort();
      const [[got, { results }, listed], late] = [await reads, await aborted];
      if (typeof late === "string") expect(late).toBe("CANCELLED");
      else expectSame(linesOf(late.kvs), modelOf(then, PREFIX), what);
      for (const { kvs } of [got, results[1]]) expectSame(linesOf(kvs, within), wanted, what);
      for (const kvs of [listed, results[2].kvs]) expectSame(linesOf(kvs, within), modelOf(then, prefix), what);
      expect(got.kvs.filter((kv) => kv.text() !== Buffer.from(kv.value).toString())).toEqual([]);
    }

    // After each start, the values are only on the disk.
    for (let start = 0; start < budget(2, 10); start++) {
      const node = await openNode({ dir, thread });
      const remote = { endpoints: [node.clientUrl!.replace("ws:", "http:")], timeoutMs };
      const clients = {
        embedded: node.client(),
        websocket: await openClient(remote),
        grpc: await openClient({ ...remote, protocol: "etcd" }),
      };
      lease ??= (await clients.embedded.lease.grant(3_600)).id;
      if (start === 0) await write(clients.embedded, KEYS);
      for (const [name, client] of Object.entries(clients)) {
        const [revision, then] = history.at(-1)!;
        const stalled = await gatewayRange(node.clientUrl!, revision);
        await Promise.all([read(name, client), read(name, client), write(clients.embedded, 200)]);
        const prefix = pick(PREFIX, `${PREFIX}2/`);
        const deleted = await client.delete(prefix, { ...ALL, prevKv: true });
        expectSame(linesOf(deleted.prevKvs), modelOf(rows, prefix), `${name}: a delete`);
        for (const key of rows.keys()) if (key.startsWith(prefix)) rows.delete(key);
        await write(clients.embedded, KEYS);
        history.splice(0, history.length - 3);
        await client.compact(history[0]![0], { physical: true });
        await expect(client.get(PREFIX, { ...ALL, revision })).rejects.toMatchObject({ code: "COMPACTED" });
        expectSame(await stalled(), modelOf(then, PREFIX), "the gateway");
      }
      await Promise.all(Object.values(clients).map((client) => client.close()));
      await node.close();
    }
  },
);

test.each([false, true])(
  "a ConfigWatcher reads pages in place, and `parse` gets bytes of its own (thread: %s)",
  async (thread) => {
    const node = await openNode({ thread });
    const embedded = node.client();
    const values = new Map(
      Array.from({ length: KEYS }, (_, i) => [`${i}`, `é${i}`.repeat(i === 7 ? 15_000 : i % 200)]),
    );
    const puts = [...values].map(([name, value]) => op.put(`${PREFIX}config/${name}`, JSON.stringify(value)));
    while (puts.length > 0)
      await embedded
        .txn()
        .then(...puts.splice(0, 100))
        .commit();
    const parse = (kv: StoredKeyValue): unknown => {
      const isOwn = kv.key.buffer.byteLength === kv.key.length && kv.value.buffer.byteLength === kv.value.length;
      return isOwn ? kv.json() : "shared";
    };
    for (const client of [embedded, await openClient({ endpoints: [node.clientUrl!], timeoutMs })]) {
      for (const [view, key] of [
        [client, `${PREFIX}config/`],
        [client.namespace(PREFIX), "config/"],
      ] as const) {
        for (const options of [ALL, { ...ALL, parse }]) {
          await using config = await ConfigWatcher.open(view, key, String, options);
          expect([...values].filter(([name, value]) => config.current.get(name) !== value)).toEqual([]);
          expect(config.current.size).toBe(KEYS);
        }
      }
    }
  },
);
