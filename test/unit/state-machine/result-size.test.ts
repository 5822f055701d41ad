/** The state hash covers the size of each cached response. That size must be the same in every release. */
import { expect, test } from "vitest";
import { leaseId } from "../../../src/base/ids.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { FROZEN } from "../../support/frozen.ts";
import { bytes, del, Member, put } from "../../support/state.ts";

test("writes with a sequence number give the same state hash as in 0.1.0", () => {
  const txn = (...success: Extract<Command, { kind: "txn" }>["success"]) =>
    ({ kind: "txn", compare: [], success, failure: [] }) as const;
  const lease = leaseId(7);
  const many = Array.from({ length: 20 }, (_, i) => put(`many/${i}`, "v".repeat(15 * i), { lease }));
  const commands: readonly Command[] = [
    { kind: "leaseGrant", id: lease, ttl: 70_000 },
    ...Array.from({ length: 130 }, (_, i) => put("a", "v".repeat(3 * i), { prevKv: true })),
    txn(...many),
    txn(put("b"), { kind: "range", key: bytes("a"), rangeEnd: bytes("z") }, txn({ ...del("a"), prevKv: true })),
    // Around the size from which a response is not cached.
    ...Array.from({ length: 40 }, (_, i) => put("c", "v".repeat(16_350 + i), { prevKv: true })),
    del("b"),
    { kind: "compact", revision: 5 },
    { kind: "leaseRevoke", id: lease },
    { kind: "roleAdd", name: "reader" },
  ];
  const member = new Member();
  member.apply({ kind: "clientRegister", id: 9 });
  for (const [i, command] of commands.entries()) {
    const operation = { clientId: 9, sequence: i + 1, lowestUnacknowledged: 1 };
    expect(member.apply(command, 1_000, () => {}, true, operation).outcome).toMatchObject({ ok: true });
  }
  expect(member.machine.stateHash, FROZEN).toBe("830c1dfb65d4c4d2");
});
