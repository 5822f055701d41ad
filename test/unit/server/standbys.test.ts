/**
 * Learners and etcd's clients, over real sockets. test/robustness/simulation/standbys.test.ts has the other flows.
 *
 * @module-tag slow
 */
import { once } from "node:events";
import { connect } from "node:http2";
import { Etcd3 } from "etcd3";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { silent } from "../../../src/platform/log.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { hmac, NodeRandom } from "../../../src/platform/node/random.ts";
import { FRAME_PREFIX_BYTES } from "../../../src/protocol/etcd/framing.ts";
import { Listeners } from "../../../src/server/listeners/listeners.ts";
import { MemoryTarget } from "../../../src/testing/memory-target.ts";
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import { dialHttp2 } from "../../../src/transport/node/http2-client.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { outcome } from "../../support/failure.ts";
import { GrpcClient } from "../../support/grpc-client.ts";
import { openClient, openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { serviceOf } from "../../support/service.ts";
import { TcpProxy } from "../../support/tcp-proxy.ts";

const PUT = ["/etcdserverpb.KV/Put", ["PutRequest", "PutResponse"], { key: btoa("k"), value: btoa("v") }] as const;
const hostOf = ({ clientUrl }: { readonly clientUrl: string | undefined }): string => new URL(clientUrl!).host;

test("npm etcd3 writes, watches and locks with only the address of a standby", async () => {
  const options = { listenPeerUrl: "ws://127.0.0.1:0", log: silent };
  const voter = await openNode({ ...options, name: "voter", autopilot: { voters: 1 } });
  await voter.bootstrap();
  const standby = await openNode({
    ...options,
    name: "standby",
    autopilot: { voters: 1, discovery: [voter.peerUrl!] },
  });
  await vi.waitFor(() => expect(standby.role).toBe("standby"), 20_000);
  const etcd = new Etcd3({ hosts: hostOf(standby) });
  onTestFinished(() => etcd.close());
  const watcher = await etcd.watch().key("k").create();
  const event = new Promise((resolve) => watcher.once("put", ({ value }) => resolve(String(value))));
  await etcd.lock("lock").do(() => etcd.put("k").value("v").exec());
  expect([await event, await etcd.get("k").string()]).toEqual(["v", "v"]);
  await watcher.cancel();
  expect((await fetch(`http://${hostOf(standby)}/readyz`)).status).toBe(200);
});

test("behind one address, a gRPC client leaves a sealed replica", async () => {
  const [sealing, upload] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const store = new MemoryTarget().through(new NodeClock());
  const put: typeof store.put = async (name, ...rest) => {
    if (name.includes("sealed")) {
      sealing.resolve();
      await upload.promise;
    }
    return store.put(name, ...rest);
  };
  const autopilot = { closeTimeoutMs: 600_000 };
  const sealed = await openNode({ autopilot, backup: { target: { ...store, put } }, log: silent });
  onTestFinished(() => upload.resolve());
  await sealed.ready();
  const other = await openNode();
  const [first, later] = [sealed, other].map(({ clientUrl }) => Number(new URL(clientUrl!).port));
  const proxy = await TcpProxy.open((connection) => (connection === 0 ? first! : later!));
  using grpc = new GrpcClient(`127.0.0.1:${proxy.port}`);
  await grpc.call(...PUT);
  void sealed.close();
  await sealing.promise;
  await expect(grpc.call(...PUT)).rejects.toMatchObject({ code: 14, details: "there is no connection available" });
  await expect(grpc.call(...PUT)).resolves.toMatchObject({ header: { member_id: String(other.id) } });
  // A new connection still gets the data.
  const direct = await dialHttp2(`http://${hostOf(sealed)}`, { timeoutMs: 30_000 });
  onTestFinished(() => direct.close());
  const snapshot = direct.request("/etcdserverpb.Maintenance/Snapshot", { "content-type": "application/grpc" });
  const ended = new Promise((resolve) => (snapshot.onEnd = (_, fields) => resolve(fields["grpc-status"])));
  snapshot.end(new Uint8Array(FRAME_PREFIX_BYTES));
  expect(await ended).toBe("0");
});

describe("a replica that cannot serve", () => {
  const clock = new NodeClock();

  /** `dial` resolves with the server's settings, as in every gRPC client. */
  async function unavailable(isForming: boolean) {
    const state = { isUnavailable: true, bootstrapped: isForming ? new Promise<void>(() => {}) : undefined };
    const service = serviceOf(clock, state);
    const listeners = new Listeners(service, {
      clock,
      random: new NodeRandom(),
      hmac,
      network: new WebSocketNetwork(),
      budget: new MemoryBudget(Infinity),
      maxMessageBytes: 1 << 20,
      listenClientUrl: "ws://127.0.0.1:0",
    });
    await listeners.open();
    onTestFinished(() => listeners.close());
    const url = `http://${hostOf({ clientUrl: listeners.url })}`;
    const dial = async (): Promise<void> => (await dialHttp2(url, { timeoutMs: 30_000 })).close();
    return { url, dial, serve: () => Object.assign(service, { isUnavailable: false, bootstrapped: undefined }) };
  }

  test("accepts no gRPC connection while it has no data or its cluster forms", async () => {
    const { dial, serve } = await unavailable(true);
    await expect(dial()).rejects.toMatchObject({ code: "UNAVAILABLE" });
    serve();
    await dial();
  });

  test("otherwise delays each gRPC connection, so that a client's retries last", async () => {
    const { dial } = await unavailable(false);
    const since = clock.now();
    expect(await outcome(dial())).toBe("done");
    expect(clock.now() - since).toBeGreaterThan(900);
  });

  test("still serves its metrics, also over HTTP/2", async () => {
    const { url } = await unavailable(true);
    expect((await fetch(`${url}/metrics`)).status).toBe(200);
    const session = connect(url);
    onTestFinished(() => session.destroy());
    const [head] = await once(session.request({ ":path": "/metrics" }), "response");
    expect(head).toMatchObject({ ":status": 200 });
  });
});

test("a learner that an operator has added rejects what etcd's learners reject", async () => {
  const voter = await openNode({ name: "voter", listenPeerUrl: "ws://127.0.0.1:0" });
  const listenPeerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  await voter.client().members.add([listenPeerUrl], { isLearner: true });
  await voter.client().put("k", "v");
  const learner = await openNode({ name: "learner", listenPeerUrl, join: { endpoints: voter.clientUrl! } });
  const client = await openClient({ endpoints: learner.clientUrl! });
  await vi.waitFor(async () => expect(await client.getText("k", { serializable: true })).toBe("v"), 20_000);
  const rejected = { code: "NOT_SUPPORTED_FOR_LEARNER", outcome: "rejected" };
  await expect(client.get("k")).rejects.toMatchObject(rejected);
  await expect(client.request({ kind: "lock", name: encodeUtf8("lock") })).rejects.toMatchObject(rejected);
  await expect(client.watch("k").opened()).rejects.toMatchObject(rejected);
  using grpc = new GrpcClient(hostOf(learner));
  await expect(grpc.call(...PUT)).rejects.toMatchObject({
    code: 9,
    details: "etcdserver: rpc not supported for learner",
  });
  expect(await (await fetch(`http://${hostOf(learner)}/readyz/non_learner`)).text()).toContain("non_learner failed");
});
