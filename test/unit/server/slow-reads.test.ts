/** A read that spans many event loop iterations stops when its caller gives up, and unpins its revision. */
import { expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import type { CallOptions } from "../../../src/protocol/channel.ts";
import type { PutRequest, Request } from "../../../src/protocol/requests.ts";
import type { Response } from "../../../src/protocol/responses.ts";
import type { SimulatedWorld } from "../../../src/testing/index.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const KEYS = 10_000;
const PUTS_PER_TXN = 100;
/** All keys are on this lease. */
const lease = leaseId(7);
const all: Request = { kind: "range", key: encodeUtf8("k"), rangeEnd: encodeUtf8("l"), serializable: true };

async function member(): Promise<{
  readonly ask: (request: Request, call?: Partial<CallOptions>) => Promise<Response>;
  readonly begin: (request: Request, call?: Partial<CallOptions>) => Promise<unknown>;
  readonly world: SimulatedWorld;
}> {
  const { cluster, world } = await new ScriptedCluster(1, { nodes: 1 }).ready();
  const handle = (request: Request, call: Partial<CallOptions> = {}): Promise<Response> =>
    cluster.server("n1")!.handle(request, { timeoutMs: 60_000, ...call });
  const ask = (request: Request, call?: Partial<CallOptions>): Promise<Response> => world.settle(handle(request, call));
  const put = (i: number): PutRequest => ({ kind: "put", key: encodeUtf8(`k${i}`), value: encodeUtf8("v"), lease });
  await ask({ kind: "leaseGrant", id: lease, ttl: 60_000 });
  for (let first = 0; first < KEYS; first += PUTS_PER_TXN) {
    const puts = Array.from({ length: PUTS_PER_TXN }, (_, i) => put(first + i));
    await ask({ kind: "txn", compare: [], success: puts, failure: [] });
  }
  return {
    world,
    ask,
    begin: (request, call) =>
      handle(request, call).then(
        ({ result }) => (result.kind === "range" ? result.count : result),
        (error: unknown) => error,
      ),
  };
}

test("a slow read completes for a caller that waits", async () => {
  const { world, begin } = await member();
  expect(await world.settle(begin(all))).toBe(KEYS);
});

test("the caller's signal cancels it between two iterations", async () => {
  const { world, begin, ask } = await member();
  const stop = new AbortController();
  const reading = begin(all, { signal: stop.signal });
  stop.abort(new Error("enough"));
  expect(await world.settle(reading)).toMatchObject({ code: "CANCELLED", outcome: "rejected" });
  // A revision that was still pinned would block this compaction.
  const at = (await ask({ kind: "put", key: encodeUtf8("k0"), value: encodeUtf8("w") })).header.revision;
  await ask({ kind: "compact", revision: at, physical: true });
});

test("its deadline cancels it between two iterations", async () => {
  const { world, begin, ask } = await member();
  // Virtual time does not advance while code runs, so the deadline passes only after the first iteration.
  expect(await world.settle(begin(all, { timeoutMs: 0 }))).toMatchObject({ code: "TIMEOUT", outcome: "rejected" });
  const at = (await ask({ kind: "put", key: encodeUtf8("k0"), value: encodeUtf8("w") })).header.revision;
  await ask({ kind: "compact", revision: at, physical: true });
});

test("the keys of a lease are also sorted over many iterations", async () => {
  const { world, begin, ask } = await member();
  const request = { kind: "leaseTimeToLive", id: lease, keys: true } as const;
  const { result } = await ask(request);
  const names = result.kind === "leaseTimeToLive" ? result.keys.map(decodeUtf8) : [];
  expect(names).toEqual(Array.from({ length: KEYS }, (_, i) => `k${i}`).sort());
  const stop = new AbortController();
  const reading = begin(request, { signal: stop.signal });
  stop.abort(new Error("enough"));
  expect(await world.settle(reading)).toMatchObject({ code: "CANCELLED" });
});
