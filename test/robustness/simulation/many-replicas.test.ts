/** A voter outlives the replicas that join and leave beside it, as with an autoscaler, on virtual time. */
import { expect, test } from "vitest";
import { memberId, NO_CLUSTER } from "../../../src/base/ids.ts";
import { SYSTEM_USER } from "../../../src/protocol/identity.ts";
import { encodeHello } from "../../../src/raft-host/bootstrap/hello.ts";
import { openDataDir } from "../../../src/storage/data-dir.ts";
import { PeerMesh } from "../../../src/transport/peer/peers.ts";
import { tapHellos } from "../../support/hellos.ts";
import { type Rig, setUp, THREE } from "../../support/replica-scenario.ts";
import { peerUrlOf, SECRET } from "../../support/simulated-replicas.ts";

async function visitAsReplica(rig: Rig, number: number): Promise<void> {
  await rig.start(["visitor"], { name: `job-${number}` });
  await rig.until(() => rig.stateOf("visitor").role === "standby", 10_000);
  await rig.close("visitor");
  rig.wipe("visitor");
}

/** The voter adds a learner, sees it with data in a handshake, and removes it. The learner copies nothing. */
async function visitBriefly({ world, replicas }: Rig, number: number): Promise<void> {
  const { raftHost } = replicas.get("a").autopilot.member!;
  const id = memberId(BigInt(number));
  const deadline = world.clock.now() + 10_000;
  const learner = { id, name: `job-${number}`, peerUrls: [peerUrlOf("visitor")], clientUrls: [], isLearner: true };
  await raftHost.changeMembers(
    { kind: "memberAdd", ...learner },
    [{ action: "addLearner", id }],
    deadline,
    SYSTEM_USER,
  );
  const up = Promise.withResolvers<void>();
  const mesh = new PeerMesh({
    ...world.host("visitor").boot(),
    self: { id, clusterId: raftHost.peerClusterId, incarnation: 1 },
    secret: SECRET,
    listenUrl: undefined,
    allowedOrigins: [],
    maxFrameBytes: 1 << 20,
    hello: () => encodeHello({ holdsData: true, seenMembers: [], clusterId: NO_CLUSTER }),
    onHello: async () => {},
    onUp: () => up.resolve(),
    onDown() {},
    onMessage() {},
    onRoundTrip() {},
    onStream: (_, connection) => connection.close("done"),
  });
  mesh.setPeers([{ id: raftHost.id, urls: [peerUrlOf("a")] }]);
  await up.promise;
  await mesh.close();
  world.host("visitor").kill("process");
  await raftHost.changeMembers({ kind: "memberRemove", id }, [{ action: "remove", id }], deadline, SYSTEM_USER);
}

/** One in `wholeEvery` is a whole replica. Each of these takes about 60 ms of CPU time. */
async function outlive(visits: number, wholeEvery: number): Promise<void> {
  const rig = setUp(1, ({ platform }) => ({ autopilot: platform, trailingEntries: 10 }));
  const { world, replicas, start, until } = rig;
  const lastHello = tapHellos(world, "a");
  await start(["a"]);
  await rig.ready();
  for (let i = 1; i <= visits; i++) {
    await (i % wholeEvery === 0 ? visitAsReplica(rig, i) : world.settle(visitBriefly(rig, i), 10_000));
    if (lastHello()!.seenMembers.length > 3) expect.fail(`the hello has grown after ${i} replicas`);
  }
  await start(["b", "c"]);
  await until(() => replicas.voters.length === 3, 60_000);
  expect(replicas.get("a").autopilot.member!.raftHost.machine.removedMembers.size).toBe(visits);
  // After a flush, the next record compacts the log.
  for (let i = 0; i < 3; i++) {
    await rig.put("a", "1");
    await world.runFor(2_000);
  }

  for (const host of THREE) replicas.kill(host, "power loss");
  const { disk, checksum } = world.host("a").boot();
  const dir = await world.settle(openDataDir(disk, { checksum }));
  expect(dir.recovered.seenMembers.size).toBeLessThan(10);
  await world.settle(dir.close());
  world.host("a").kill("process");

  // Without "c", the quorum needs the old voter.
  await start(["a", "b"]);
  await rig.ready(10_000);
  await rig.put("b", "2");
  expect([await rig.get("a"), replicas.failures]).toEqual(["2", []]);
}

test("a voter outlives 40 replicas, crashes, and serves again", () => outlive(40, 4));

// More than the 8,190 ids that fit into a frame of the handshake.
test("a voter outlives 10,000 replicas, crashes, and serves again", { tags: ["nightly"] }, () => outlive(10_000, 100));
