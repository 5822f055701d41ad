/** What a response of the JSON gateway keeps in memory while its client does not read. */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { NO_LEASE, revision } from "../../../src/base/ids.ts";
import { CALLS } from "../../../src/protocol/etcd/messages.ts";
import { Gateway } from "../../../src/server/etcd/gateway.ts";
import { unaryHandlers } from "../../../src/server/etcd/unary.ts";
import type { HttpExchange } from "../../../src/transport/http-exchange.ts";
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import { responseOf } from "../../support/client-rig.ts";
import { survivorsOf } from "../../support/memory.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const KEYS = 10_000;

test("a stalled response keeps none of the store's slabs alive", async () => {
  const { cluster, world } = await new ScriptedCluster(1).ready();
  const service = cluster.server("n1")!;
  const slabs: WeakRef<object>[] = [];
  const handle = async () => {
    const [slab, at] = [new Uint8Array(16 << 20), revision(2)];
    slabs.push(new WeakRef(slab.buffer));
    const kvs = Array.from({ length: KEYS }, (_, i) => {
      const [key, value] = [slab.subarray(i << 10, (i << 10) + 8), slab.subarray(i << 10, (i << 10) + 100)];
      return { key, value, createRevision: at, modRevision: at, version: 1, lease: NO_LEASE };
    });
    return responseOf({ kind: "range", revision: at, count: KEYS, more: false, kvs });
  };
  const range = unaryHandlers(service).find(({ method }) => method.path === CALLS.range.path)!;
  const gateway = new Gateway({ service, handlers: [{ ...range, handle }], maxMessageBytes: 1 << 20 });

  let [body, isEnded] = ["", false];
  const ignore = () => {};
  const exchange = {
    request: { version: "1.1", method: "POST", path: "/v3/kv/range", headers: {}, remote: "client" },
    account: new MemoryBudget(1 << 30).open(ignore),
    ...{ onData: (_: Uint8Array) => {}, onEnd: ignore, onAbort: ignore, onWritable: ignore },
    ...{ consumed: ignore, respond: ignore, abort: ignore, bufferedBytes: 0, capacityBytes: 0 },
    writable: false as boolean,
    write: (bytes) => void (body += Buffer.from(bytes).toString()),
    end: () => void (isEnded = true),
  } satisfies HttpExchange;
  gateway.serve(exchange);
  exchange.onData(encodeUtf8('{"key":"YQ=="}'));
  exchange.onEnd();
  await world.runFor(100);
  expect([body === "", isEnded, slabs.length]).toEqual([false, false, 1]);
  expect(await survivorsOf(slabs)).toBe(0);

  exchange.writable = true;
  exchange.onWritable();
  await world.until(() => isEnded, 1_000);
  expect(JSON.parse(body).kvs).toHaveLength(KEYS);
});
