/** Limits of a member (docs/reference/limits.md) that have no test beside the code that they protect. */
import { expect, test } from "vitest";
import { leaseId } from "../../../src/base/ids.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { type UsersOptions, userHandlers } from "../../../src/server/services/auth.ts";
import type { Call } from "../../../src/server/services/handlers.ts";
import type { ClusterOptions } from "../../../src/testing/index.ts";
import { outcome } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes, Member, put } from "../../support/state.ts";

async function member(options: Partial<ClusterOptions> = {}) {
  const { cluster, world } = await new ScriptedCluster(testSeed(), { nodes: 1, ...options }).ready();
  await world.runFor(1_000);
  const send = (request: Request): Promise<string> =>
    outcome(cluster.server("n1")!.handle(request, { timeoutMs: 60_000 }));
  return { world, send, ask: (request: Request): Promise<string> => world.settle(send(request)) };
}

test.each([{ maxPendingProposals: 2 }, { maxPendingBytes: 2_500 }])(
  "writes in flight are limited in number and in bytes: %j",
  async (server) => {
    const { world, send, ask } = await member({ server });
    const write = put("k", "v".repeat(1_000));
    const outcomes = await world.settle(Promise.all([write, write, write].map(send)));
    expect(outcomes).toEqual(["done", "done", "TOO_MANY_REQUESTS"]);
    expect(await ask(write)).toBe("done");
  },
);

test("a member with too many unapplied writes rejects new ones", async () => {
  let pauseMs = 0;
  const { world, send, ask } = await member({ applyMs: () => pauseMs });
  pauseMs = 2_000;
  // The first writes begin the pause, so that all later ones are committed but not applied.
  const writes = Array.from({ length: 100 }, () => send(put("k")));
  await world.runFor(100);
  writes.push(...Array.from({ length: 5_001 }, () => send(put("k"))));
  await world.runFor(500);
  expect(await ask(put("k"))).toBe("TOO_MANY_REQUESTS");
  pauseMs = 0;
  expect(new Set(await world.settle(Promise.all(writes)))).toEqual(new Set(["done"]));
  expect(await ask({ kind: "leaseGrant", id: leaseId(1), ttl: 5 })).toBe("done");
});

test("names and passwords are limited in length", async () => {
  const { ask } = await member();
  const user = (name: number, password: number): Promise<string> =>
    ask({ kind: "userAdd", name: "n".repeat(name), password: "p".repeat(password) });
  const role = (name: number): Promise<string> => ask({ kind: "roleAdd", name: "n".repeat(name) });
  expect([await user(1_025, 1), await user(1, 73), await role(1_025)]).toEqual(Array(3).fill("INVALID_REQUEST"));
  expect([await user(1_024, 72), await role(1_024)]).toEqual(["done", "done"]);
});

test("permissions per role and roles per user are limited", async () => {
  // Loaded as after a restart, because 4,096 single grants take seconds.
  const { machine } = new Member();
  const names = Array.from({ length: 4_096 }, (_, i) => `${i}`);
  const permission = { type: "read", key: bytes("k") } as const;
  const permissions = names.map((name) => ({ ...permission, key: bytes(name) }));
  machine.users.load({ kind: "role", role: { name: "r", permissions } });
  machine.users.load({ kind: "user", user: { name: "u", hash: "", roles: names, number: 2, passwordNumber: 2 } });
  const handlers = userHandlers({ raftHost: { machine } } as UsersOptions);
  await expect(
    handlers.roleGrantPermission?.({ kind: "roleGrantPermission", name: "r", permission }, {} as Call),
  ).rejects.toMatchObject({ code: "INVALID_REQUEST", message: expect.stringContaining("4096 permissions") });
  await expect(
    handlers.userGrantRole?.({ kind: "userGrantRole", name: "u", role: "r" }, {} as Call),
  ).rejects.toMatchObject({ code: "INVALID_REQUEST", message: expect.stringContaining("4096 roles") });
});
