/**
 * Runs the same requests twice through in-process clients: once normally, and once by a caller that mutates, reuses and
 * transfers all arguments and results. The two runs must be indistinguishable.
 */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { leaseId, memberId } from "../../../src/base/ids.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { SimulatedCluster, SimulatedWorld } from "../../../src/testing/index.ts";
import { randomOf } from "../../../src/testing/world.ts";
import { inProcessClient } from "../../support/in-process-client.ts";
import { request as ofKeys } from "../../support/requests.ts";
import { scribble } from "../../support/scribble.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes } from "../../support/state.ts";

const seed = testSeed();

const lease = fc.constantFrom(leaseId(1), leaseId(2));
const name = fc.constantFrom("q", "r").map(bytes);
const alarm = { kind: "alarm", member: memberId(7n), alarm: "nospace" } as const;
const leader = fc.record({ name, key: fc.constantFrom("q/1", "r/2").map(bytes), revision: fc.nat(9), lease });
/** Every other kind except `moveLeader`, which would only change the routing. */
const otherRequests: fc.Arbitrary<Request> = fc.oneof(
  fc.record({ kind: fc.constant("leaseGrant" as const), ttl: fc.constant(60), id: lease }),
  fc.record({ kind: fc.constantFrom("leaseRevoke" as const, "leaseKeepAlive" as const), id: lease }),
  fc.record({ kind: fc.constant("leaseTimeToLive" as const), id: lease, keys: fc.boolean() }),
  fc.record({ kind: fc.constant("memberList" as const), linearizable: fc.boolean() }),
  fc.record({
    kind: fc.constant("memberUpdate" as const),
    // An unknown member, so that nothing changes. All members must still decide alike.
    id: fc.constant(memberId(5n)),
    peerUrls: fc.constantFrom(["ws://n1:7401"], ["ws://elsewhere:1", "ws://n2:7401"]),
  }),
  fc.record({
    kind: fc.constantFrom("memberRemove" as const, "memberPromote" as const),
    id: fc.constant(memberId(5n)),
  }),
  fc.constantFrom<Request[]>(
    { kind: "memberAdd", peerUrls: ["ws://n2:7401"], isLearner: true },
    { ...alarm, action: "get" },
    { ...alarm, action: "activate" },
    { ...alarm, action: "deactivate" },
    { ...alarm, action: "deactivate" },
    { kind: "leaseList" },
    { kind: "register" },
    { kind: "status" },
    { kind: "snapshot" },
  ),
  fc.record({ kind: fc.constant("lock" as const), name, lease }),
  fc.record({ kind: fc.constant("campaign" as const), name, value: name, lease }),
  fc.record({ kind: fc.constant("unlock" as const), key: fc.constantFrom("q/1", "r/2").map(bytes) }),
  fc.record({ kind: fc.constant("leader" as const), name }),
  fc.record({ kind: fc.constant("proclaim" as const), leader, value: name }),
  fc.record({ kind: fc.constant("resign" as const), leader }),
);

/** A list of requests, each with the member that gets it. */
type Program = readonly (readonly [number, Request])[];
const program: fc.Arbitrary<Program> = fc.array(fc.tuple(fc.nat(2), fc.oneof(ofKeys, otherRequests)), {
  minLength: 20,
  maxLength: 60,
  size: "max",
});

async function run(
  steps: Program,
  isCareless: boolean,
): Promise<{ readonly told: unknown[]; readonly states: string[] }> {
  const touch = (value: unknown): void => {
    if (isCareless) scribble(value);
  };
  const world = new SimulatedWorld({ seed: 1 });
  const cluster = new SimulatedCluster(world, { nodes: 3 });
  for (const each of cluster.names) cluster.start(each);
  expect(await cluster.ready()).toBe(true);
  const servers = cluster.names.map((each) => cluster.server(each)!);
  const clients = servers.map((server, i) =>
    inProcessClient({ clock: world.clock, random: randomOf(world.random(`program ${i}`)), channel: server.channel() }),
  );
  const told: unknown[] = [];
  const events: unknown[][] = clients.map(() => []);
  const watching = clients.map(async (client, i) => {
    for await (const batch of client.watch("", { fromKey: true, prevKv: true, startRevision: 1 })) {
      events[i]!.push(...structuredClone(batch.events));
      touch(batch);
    }
  });
  for (const ended of watching) ended.catch(() => {}); // fails when its client closes
  for (const [who, request] of steps) {
    const given = structuredClone(request);
    const pending = clients[who]!.request(given, { timeoutMs: 1_000 });
    touch(given);
    const answer = await world.settle(pending.catch(({ code, outcome }) => ({ code, outcome })));
    told.push(structuredClone(answer));
    touch(answer);
  }
  expect(await world.until(() => cluster.converged, 30_000)).toBe(true);
  const states: string[] = [];
  for (const server of servers) {
    const { result } = await world.settle(server.handle({ kind: "hashKv" }, { timeoutMs: 1_000 }));
    const { applied, stateHash } = server.status();
    states.push(`${applied} ${stateHash} ${result.kind === "hashKv" ? result.hash : ""}`);
  }
  for (const client of clients) await client.close();
  for (const each of cluster.names) cluster.kill(each, "process");
  expect(cluster.failures).toEqual([]);
  return { told: [...told, ...events], states };
}

test(`mutating arguments and results has no effect on the cluster (seed ${seed})`, async () => {
  await fc.assert(
    fc.property(program, async (steps) => {
      const careful = await run(steps, false);
      const careless = await run(steps, true);
      expect(careless).toEqual(careful);
      expect(new Set(careless.states).size).toBe(1);
    }),
    { seed, numRuns: 8 },
  );
});
