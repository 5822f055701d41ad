import { expect, test } from "vitest";
import { leaseId, logIndex, term } from "../../../src/base/ids.ts";
import { type Budget, runSlice } from "../../../src/kv/time-slicing.ts";
import { LARGEST_LIMITS } from "../../../src/platform/limits.ts";
import type { PutRequest } from "../../../src/protocol/requests.ts";
import { StateMachineLoader } from "../../../src/state-machine/loader.ts";
import { encodeClient } from "../../../src/state-machine/records.ts";
import type { StateMachine } from "../../../src/state-machine/state-machine.ts";
import { bytes, Member } from "../../support/state.ts";

test("loading keys and leases in time slices gives the same state as loading at once", () => {
  const member = new Member();
  member.apply({ kind: "leaseGrant", id: leaseId(7), ttl: 60 });
  const put = (i: number): PutRequest => ({
    kind: "put",
    // Unsorted.
    key: bytes(`k${(i * 7_919) % 3_001}`),
    value: bytes("v"),
    ...(i % 2 === 0 ? { lease: leaseId(7) } : {}),
  });
  for (let i = 0; i < 3_001; i++) member.apply(put(i));
  const applied = { index: logIndex(member.machine.applied.index), term: term(1) };
  const loader = new StateMachineLoader(new Uint8Array(8));
  member.machine.save();
  const names = [...member.state.records.keys()].sort();
  for (const name of names) loader.record(bytes(name), member.state.records.get(name)!);

  const budget: Budget = { left: 0 };
  const work = loader.finishInSlices({ store: member.state, applied, limits: LARGEST_LIMITS }, budget);
  let slices = 0;
  for (;;) {
    slices += 1;
    const machine = runSlice(work, budget, 500);
    // A slice overruns by a handful of leased keys.
    expect(budget.left).toBeGreaterThan(-300);
    if (machine === undefined) continue;
    expect(machine.stateHash).toBe(member.machine.stateHash);
    expect(machine.metrics.keys).toBe(3_001);
    expect(machine.leaseKeys(leaseId(7))).toEqual(member.machine.leaseKeys(leaseId(7)));
    const names = ({ store: { keys } }: StateMachine): Uint8Array[] =>
      keys.page(bytes(""), undefined, 5_000).map((key) => keys.nameOf(key));
    expect(names(machine)).toEqual(names(member.machine));
    break;
  }
  // Keys are hashed as their records arrive. It remains to look up the leases of the 3,001 keys, to insert the keys into
  // the B+ tree at two steps each, and to count their records for the quotas.
  expect(slices).toBe(7 + 12 + 6);
});

test("client sessions are also loaded in slices, and written in parts rather than all at the flush", () => {
  const member = new Member();
  const clients = 1_200;
  const ids: number[] = [];
  for (let i = 0; i < clients; i++) {
    member.apply({ kind: "clientRegister" });
    ids.push(member.machine.applied.index);
  }
  const written = (): number => [...member.state.records.keys()].filter((key) => key[0] === "\x05").length;
  expect(written()).toBe(1_000);
  ids.forEach((clientId, i) => {
    const swap: PutRequest = { kind: "put", key: bytes("k"), value: bytes(`${i}`), prevKv: true };
    for (const sequence of [1, 2]) {
      member.apply(swap, 1_000, undefined, false, { clientId, sequence, lowestUnacknowledged: 1 });
    }
  });
  member.machine.save();
  const applied = { index: logIndex(member.machine.applied.index), term: term(1) };
  const loader = new StateMachineLoader(new Uint8Array(8));
  for (const [name, value] of member.state.records) loader.record(bytes(name), value);
  const budget: Budget = { left: 0 };
  const work = loader.finishInSlices({ store: member.state, applied, limits: LARGEST_LIMITS }, budget);
  let slices = 0;
  for (;;) {
    slices += 1;
    const machine = runSlice(work, budget, 500);
    expect(budget.left).toBeGreaterThan(-300);
    if (machine === undefined) continue;
    expect(machine.metrics.clientSessions).toMatchObject({ clients, operations: 2 * clients });
    const record = ({ clientSessions }: StateMachine, id: number): Uint8Array =>
      encodeClient(clientSessions.record(id)!);
    for (const id of ids) expect(record(machine, id)).toEqual(record(member.machine, id));
    expect(machine.clientSessions.idleSince(1e9, clients)).toEqual(
      member.machine.clientSessions.idleSince(1e9, clients),
    );
    break;
  }
  expect(slices).toBeGreaterThan(10);
});
