/** HTTP requests in the simulated world: the same listeners, with virtual time and injected faults. */
import { expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { type MemoryCall, requestIn } from "../../support/memory-exchange.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";

async function cluster(seed: number) {
  const { cluster, world } = await new ScriptedCluster(seed).ready();
  /** With `headers`, the caller may send further messages on this call. */
  const open = (name: string, path: string, body: unknown, headers?: Record<string, string>): Promise<MemoryCall> =>
    world.settle(
      requestIn(world, "client", SimulatedCluster.clientUrl(name), {
        method: "POST",
        path,
        headers: headers ?? {},
      }).then((call) => {
        call.write(encodeUtf8(JSON.stringify(body)));
        if (headers === undefined) call.end();
        return call;
      }),
    );
  const ask = async (name: string, path: string, body: unknown, headers?: Record<string, string>): Promise<string> => {
    const call = await open(name, path, body, headers);
    if (headers !== undefined) call.end();
    return world.settle(
      new Promise<string>((resolve) => {
        let answer = "";
        call.onHead = (status) => {
          answer = `${status} `;
        };
        call.onData = (bytes) => {
          answer += decodeUtf8(bytes);
        };
        call.onEnd = () => resolve(answer);
        call.onAbort = resolve;
      }),
    );
  };
  return { world, cluster, open, ask };
}

test("a key put as JSON at one member is read at another, deterministically for a seed", async () => {
  const seed = testSeed();
  const runs = [];
  for (let run = 0; run < 2; run++) {
    const { world, ask } = await cluster(seed);
    const put = await ask("n1", "/v3/kv/put", { key: "YQ==", value: "MQ==" });
    const got = await ask("n2", "/v3/kv/range", { key: "YQ==" });
    expect(put).toMatch(/^200 .*"revision":/);
    expect(got).toMatch(/^200 .*"value":\s?"MQ=="/);
    runs.push([put, got, world.clock.now()]);
  }
  expect(runs[1]).toEqual(runs[0]);
});

test("a watch over HTTP notices that its member died", async () => {
  const { world, cluster: members, open, ask } = await cluster(testSeed());
  const heard: string[] = [];
  const watch = await open("n1", "/v3/watch", { create_request: { key: "YQ==" } });
  watch.onData = (bytes) => heard.push(decodeUtf8(bytes));
  watch.onAbort = (reason) => heard.push(reason);
  expect(await world.until(() => heard.length === 1, 5_000)).toBe(true);
  await ask("n2", "/v3/kv/put", { key: "YQ==", value: "MQ==" });
  expect(await world.until(() => heard.length === 2, 5_000)).toBe(true);
  members.kill("n1", "process");
  expect(await world.until(() => heard.length === 3, 5_000)).toBe(true);
  expect(heard).toEqual([
    expect.stringContaining('"created"'),
    expect.stringContaining('"MQ=="'),
    "connection lost: the other side died",
  ]);
});

test("keep-alives fail when their member loses its leader, if the caller requires a leader", async () => {
  const { world, cluster: members, open, ask } = await cluster(testSeed());
  const granted = await ask("n1", "/v3/lease/grant", { ID: "7", TTL: "60" });
  expect(granted).toMatch(/^200 .*"ID":\s?"7"/);
  const renew = async (headers: Record<string, string>): Promise<string[]> => {
    const heard: string[] = [];
    const call = await open("n1", "/v3/lease/keepalive", { ID: "7" }, headers);
    call.onData = (bytes) => heard.push(decodeUtf8(bytes));
    call.onEnd = () => heard.push("the end");
    expect(await world.until(() => heard.length === 1, 5_000)).toBe(true);
    expect(heard[0]).toMatch(/"TTL":\s?"60"/);
    return heard;
  };
  const [strict, lax] = [await renew({ "grpc-metadata-hasleader": "true" }), await renew({})];
  for (const name of ["n2", "n3"]) members.kill(name, "process");
  expect(await world.until(() => strict.length === 3, 60_000)).toBe(true);
  expect(strict.slice(1)).toEqual([expect.stringContaining("etcdserver: no leader"), "the end"]);
  expect(lax).toHaveLength(1);
  const headers = { "grpc-metadata-hasleader": "true" };
  expect(await ask("n1", "/v3/kv/range", { key: "YQ==", serializable: true }, headers)).toContain("no leader");
});
