/** One transaction cannot stop the writes of a cluster, and members never disagree about its limit. */
import { expect, test } from "vitest";
import { leaseId } from "../../../src/base/ids.ts";
import { checkHealth } from "../../../src/health/checks.ts";
import type { RangeRequest, Request } from "../../../src/protocol/requests.ts";
import { healthResponse } from "../../../src/server/etcd/http.ts";
import type { ClusterOptions } from "../../../src/testing/index.ts";
import { outcome } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, del, put, txn } from "../../support/state.ts";

const all: RangeRequest = { kind: "range", key: bytes("k"), rangeEnd: bytes("l") };
const puts = (count: number, more = {}) => Array.from({ length: count }, (_, i) => put(`k${i}`, "", more));

async function members(options: Partial<ClusterOptions>) {
  const story = await new ScriptedCluster(testSeed(), options).ready();
  const send = (name: string, request: Request): Promise<string> =>
    outcome(story.cluster.server(name)!.handle(request, { timeoutMs: 60_000 }));
  return { story, send, ask: (name: string, request: Request) => story.settle(send(name, request)) };
}

test("the limit of the member that received the transaction applies on all members, also in a replay", async () => {
  // Nothing is flushed, so each restart applies the whole log again.
  const server = { maxTxnKeys: 4, flushIntervalMs: 3_600_000 };
  const { story, ask } = await members({ server });
  const { cluster, world } = story;
  const restart = async (name: string, maxTxnKeys: number): Promise<void> => {
    cluster.kill(name, "power loss");
    server.maxTxnKeys = maxTxnKeys;
    cluster.start(name);
    await story.ready();
    await world.runFor(1_000);
  };
  const states = async (): Promise<unknown[]> => {
    expect(await world.until(() => cluster.converged, 10_000)).toBe(true);
    const read = { kind: "range", key: bytes("by"), rangeEnd: bytes("c"), countOnly: true } as const;
    const reads = cluster.names.map((name) => cluster.server(name)!.handle(read, { timeoutMs: 5_000 }));
    return (await story.settle(Promise.all(reads))).map(({ result }) => result);
  };
  await restart("n2", 5);
  expect(await ask("n1", txn(puts(5)))).toBe("done");
  expect(await ask("n1", txn([put("by n1"), all]))).toBe("TOO_MANY_KEYS");
  expect(await ask("n2", txn([put("by n2"), all]))).toBe("done");
  const before = await states();
  expect(before).toMatchObject(Array(3).fill({ count: 1, revision: 3 }));
  await restart("n1", 1_000);
  await restart("n2", 1);
  expect(await states()).toEqual(before);
  const hashes = cluster.names.map((name) => cluster.server(name)!.handle({ kind: "status" }, { timeoutMs: 5_000 }));
  const statuses = await story.settle(Promise.all(hashes));
  expect(new Set(statuses.map(({ result }) => result.kind === "status" && result.stateHash)).size).toBe(1);
});

test("the limit holds right after a restart, although another member is down", async () => {
  const { story, ask } = await members({ server: { maxTxnKeys: 4 } });
  const { cluster, world } = story;
  expect(await ask("n1", txn(puts(5)))).toBe("done");
  cluster.kill("n3", "process");
  cluster.kill("n1", "process");
  cluster.start("n1");
  await world.until(() => cluster.server("n1") !== undefined, 10_000);
  expect(await ask("n1", txn([put("a"), all]))).toBe("TOO_MANY_KEYS");
});

test("a revoke, an expiry, a plain delete and a read-only transaction have no limit of keys", async () => {
  const { story, ask } = await members({ nodes: 1, server: { maxTxnKeys: 4 } });
  const lease = leaseId(7);
  const { world, cluster } = story;
  const count = async (): Promise<unknown> =>
    (await story.settle(cluster.server("n1")!.handle(all, { timeoutMs: 5_000 }))).result;
  for (const remove of [{ kind: "leaseRevoke", id: lease } as const, undefined, del("k", "l")]) {
    expect(await ask("n1", { kind: "leaseGrant", id: lease, ttl: 5 })).toBe("done");
    expect(await ask("n1", txn(puts(5, { lease })))).toBe("done");
    expect(await ask("n1", txn([del("k", "l")]))).toBe("TOO_MANY_KEYS");
    expect(await ask("n1", txn([all]))).toBe("done");
    if (remove === undefined) await world.runFor(7_000);
    else expect(await ask("n1", remove)).toBe("done");
    expect(await count()).toMatchObject({ count: 0 });
  }
});

test("while applying is stalled, /readyz and /health fail at once, and doctor names the members", async () => {
  let pauseMs = 0;
  const { story, send, ask } = await members({ applyMs: () => pauseMs });
  const { cluster, world } = story;
  const probe = (path: string) => story.settle(healthResponse(path, cluster.server("n1")!));
  const stalled = async (): Promise<unknown[]> => {
    const client = await story.settle(cluster.client(`doctor-${story.now}`));
    const { members } = await story.settle(client.stats());
    await story.settle(client.close());
    return checkHealth(members).flatMap(({ id, member }) => (id === "ApplyStalled" ? [member] : []));
  };
  expect(await ask("n1", txn(puts(128)))).toBe("done");
  pauseMs = 1_000;
  const deleting = send("n1", del("k", "l"));
  await world.runFor(4_000);
  expect(await stalled()).toEqual([]);
  await world.runFor(2_000);
  const begunAt = story.now;
  for (const path of ["/readyz", "/health"]) {
    expect(await probe(path)).toMatchObject({ status: 503, body: expect.stringContaining("applying is stalled") });
  }
  // A restart would only apply the same entry again.
  expect(await probe("/livez")).toMatchObject({ status: 200 });
  expect(story.now).toBe(begunAt);
  expect((await stalled()).sort()).toEqual(["n1", "n2", "n3"]);
  pauseMs = 0;
  await story.settle(deleting);
  await world.runFor(2_000);
  expect(await probe("/readyz")).toMatchObject({ status: 200 });
  expect(await stalled()).toEqual([]);
});
