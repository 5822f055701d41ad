/** A watch id may be any int64. Each test also runs on a real etcd, which shows that its expectation is etcd's. */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import type { WatchId } from "../../../src/protocol/watch.ts";
import { bytes } from "../../support/state.ts";
import { Etcd, findEtcd } from "./etcd.ts";
import { QuorateViaEtcdApi } from "./quorate-etcd-api.ts";
import type { Side } from "./response.ts";
import { SideStream } from "./watching.ts";

const NANOSECONDS = 1_799_067_600_123_456_789n;
/** As doubles, several of these would be equal. */
const IDS: readonly WatchId[] = [
  ...[NANOSECONDS, NANOSECONDS + 1n, 2n ** 63n - 1n, -(2n ** 63n), 1n - 2n ** 63n],
  ...[2 ** 53 - 1, 2n ** 53n, 2n ** 53n + 1n, 1 - 2 ** 53, -(2n ** 53n), 1, -1, -2],
];
const DUPLICATE = {
  watchId: -1,
  created: true,
  canceled: true,
  cancelReason: "mvcc: duplicate watch ID provided on the WatchStream",
};

const binary = findEtcd();
const SIDES: readonly [name: string, start: () => Promise<Side>][] = [
  ["gRPC", () => QuorateViaEtcdApi.start("grpc")],
  ["the gateway", () => QuorateViaEtcdApi.start("gateway")],
  ["etcd", () => Etcd.start(binary ?? "etcd")],
];

for (const [name, start] of SIDES) {
  const lacksEtcd = name === "etcd" && binary === undefined && process.env.QUORATE_REQUIRE_ETCD !== "1";

  describe.skipIf(lacksEtcd)(`watch ids on ${name}`, () => {
    let side: Side;
    beforeAll(async () => {
      side = await start();
    });
    afterAll(() => side[Symbol.asyncDispose]());

    async function open(): Promise<SideStream> {
      const stream = new SideStream(await side.watch());
      onTestFinished(() => stream.close());
      return stream;
    }

    /** Returns the revision of the put. */
    async function put(key: string, value: string = ""): Promise<number> {
      const response = await side.ask({ kind: "put", key: bytes(key), value: bytes(value) });
      if (response.kind !== "granted") throw new Error(`the put failed: ${JSON.stringify(response)}`);
      return response.revision;
    }

    test("are exact in each response, and are taken until they are cancelled", async () => {
      const stream = await open();
      const create = (watchId: WatchId) => stream.request({ kind: "create", key: bytes(`${watchId}`), watchId });
      for (const watchId of IDS) {
        expect(await create(watchId)).toMatchObject([{ watchId, created: true, canceled: false }]);
      }
      for (const watchId of IDS) {
        await put(`${watchId}`);
        expect(await stream.look(watchId, () => true)).toMatchObject([{ events: [{ kv: { key: `${watchId}` } }] }]);
      }
      for (const watchId of IDS) {
        expect(await create(watchId)).toMatchObject([DUPLICATE]);
        expect(await stream.request({ kind: "cancel", watchId })).toMatchObject([{ watchId, canceled: true }]);
        expect(await stream.request({ kind: "cancel", watchId })).toEqual([]);
        expect(await create(watchId)).toMatchObject([{ watchId, created: true, canceled: false }]);
      }
    });

    test("count from 0 if the client gives none, and skip only the client's own", async () => {
      const stream = await open();
      const ids = [];
      for (const watchId of [NANOSECONDS, 0, 2, -1, 0, 0]) {
        const [response] = await stream.request({ kind: "create", key: bytes("a"), watchId });
        ids.push(response!.watchId);
      }
      expect(ids).toEqual([NANOSECONDS, 0, 2, -1, 1, 3]);
    });

    test("are -1 in a rejection, and in the response to a progress request", async () => {
      const stream = await open();
      const create = { kind: "create", key: bytes("b"), watchId: NANOSECONDS } as const;
      expect(await stream.request({ ...create, rangeEnd: bytes("a") })).toMatchObject([
        { watchId: -1, created: true, canceled: true, cancelReason: "mvcc: watcher range is empty" },
      ]);
      expect(await stream.request(create)).toMatchObject([{ watchId: NANOSECONDS, canceled: false }]);
      const feed = await side.watch();
      onTestFinished(() => feed.close());
      feed.request(create);
      await feed.next();
      feed.request({ kind: "progress" });
      expect(await feed.next()).toMatchObject({ watchId: -1, created: false, canceled: false, events: [] });
    });

    test("can be used again before the response to the cancellation has arrived", async () => {
      const feed = await side.watch();
      onTestFinished(() => feed.close());
      const watchId = NANOSECONDS;
      feed.request({ kind: "create", key: bytes("old"), watchId });
      feed.request({ kind: "cancel", watchId });
      feed.request({ kind: "create", key: bytes("new"), watchId });
      expect([await feed.next(), await feed.next(), await feed.next()]).toMatchObject([
        { watchId, created: true, canceled: false },
        { watchId, created: false, canceled: true },
        { watchId, created: true, canceled: false },
      ]);
      await put("old");
      await put("new");
      expect(await feed.next()).toMatchObject({ watchId, events: [{ kv: { key: "new" } }] });
    });

    test("are in the cancellation by a compaction, and stay taken after it", async () => {
      const stream = await open();
      await put("c");
      const revision = await put("c");
      await side.ask({ kind: "compact", revision });
      const watchId = NANOSECONDS;
      const create = { kind: "create", key: bytes("c"), watchId } as const;
      await stream.request({ ...create, startRevision: 1 });
      expect(await stream.look(watchId, () => true)).toMatchObject([{ canceled: true, compactRevision: revision }]);
      expect(await stream.request(create)).toMatchObject([DUPLICATE]);
      await stream.request({ kind: "cancel", watchId });
      expect(await stream.request(create)).toMatchObject([{ watchId, canceled: false }]);
    });

    test("are in each fragment", async () => {
      const stream = await open();
      for (const key of ["f/1", "f/2", "f/3"]) await put(key, "x".repeat(800_000));
      const range = { key: bytes("f/"), rangeEnd: bytes("f0") };
      await stream.request({ kind: "create", ...range, prevKv: true, fragment: true, watchId: NANOSECONDS });
      await side.ask({ kind: "deleteRange", ...range });
      const fragments = await stream.look(NANOSECONDS, ({ fragment }) => !fragment);
      expect(fragments.length).toBeGreaterThan(1);
      expect(fragments.flatMap(({ events }) => events)).toHaveLength(3);
    });
  });
}
