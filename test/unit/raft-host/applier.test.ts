import { describe, expect, test } from "vitest";
import { logIndex, term } from "../../../src/base/ids.ts";
import type { Entry } from "../../../src/raft/entry.ts";
import { Applier, type ApplierHost } from "../../../src/raft-host/applier.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { bytes, envelopeOf, MemoryState, openMachine } from "../../support/state.ts";

const KEYS = 5_000;

/** Puts keys one by one, then deletes them all. The delete takes more than one event loop iteration. */
function longDelete(): Entry[] {
  const commands: Command[] = Array.from({ length: KEYS }, (_, i) => ({
    kind: "put",
    key: bytes(`k${i}`),
    value: bytes(""),
  }));
  commands.push({ kind: "deleteRange", key: bytes("k"), rangeEnd: bytes("l") });
  return commands.map((command, i) => ({
    index: logIndex(i + 1),
    term: term(1),
    kind: "normal",
    data: encodeEnvelope(envelopeOf(command)),
  }));
}

function applierOf(onApplied: (index: number) => void, isFull: () => boolean = () => false) {
  const world = new SimulatedWorld({ seed: 1 });
  const state = new MemoryState();
  const failures: unknown[] = [];
  const host: ApplierHost = {
    decoded: () => undefined,
    isAwaited: () => false,
    isFull,
    onApplied: (_, entry) => onApplied(entry.index),
    onIterationEnd: () => {},
    onFailure: (error) => failures.push(error),
  };
  return { world, state, failures, applier: new Applier(openMachine(state), world.clock, host) };
}

/** Counts the records above the state machine's revision. They belong to a partly applied entry. */
const ahead = (state: MemoryState, revision: number): number =>
  [...state.records.keys()].filter((key) => key[0] === "\x01" && bytes(key)[8]! + 256 * bytes(key)[7]! > revision)
    .length;

describe("a callback that waits for an entry boundary runs at one", () => {
  test("even if registered between two entries of one iteration, and the next entry is long", async () => {
    let requested = false;
    let seen: { readonly applied: number; readonly ahead: number } | undefined;
    const rig = applierOf((index) => {
      if (index !== KEYS || requested) return;
      requested = true;
      void new Promise<void>((resolve) => rig.applier.atBoundary(resolve)).then(() => {
        const { machine } = rig.applier;
        seen = { applied: machine.applied.index, ahead: ahead(rig.state, machine.revision) };
      });
    });
    rig.applier.push(longDelete());
    expect(await rig.world.until(() => rig.applier.machine.applied.index === KEYS + 1, 1_000)).toBe(true);
    expect(rig.failures).toEqual([]);
    expect(seen?.ahead).toBe(0);
  });

  test("even if entries arrive in the iteration in which it was registered", async () => {
    const rig = applierOf(() => {});
    const entries = longDelete();
    rig.applier.push(entries.slice(0, KEYS));
    expect(await rig.world.until(() => rig.applier.machine.applied.index === KEYS, 1_000)).toBe(true);
    let seen: number | undefined;
    void new Promise<void>((resolve) => rig.applier.atBoundary(resolve)).then(() => {
      seen = ahead(rig.state, rig.applier.machine.revision);
    });
    rig.applier.push(entries.slice(KEYS));
    expect(await rig.world.until(() => rig.applier.machine.applied.index === KEYS + 1, 1_000)).toBe(true);
    expect(seen).toBe(0);
  });
});

test("applies nothing while too much is unflushed, but still runs boundary callbacks", async () => {
  let full = false;
  let applied = 0;
  const rig = applierOf(
    (index) => {
      applied = index;
      if (index === 100) full = true;
    },
    () => full,
  );
  rig.applier.push(longDelete());
  // A paused applier must not spin, or virtual time would not advance here.
  await rig.world.runFor(1_000);
  expect([applied, rig.applier.backlog]).toEqual([100, KEYS + 1 - 100]);
  await rig.world.settle(new Promise<void>((resolve) => rig.applier.atBoundary(resolve)));
  rig.applier.resume();
  await rig.world.runFor(1_000);
  expect(applied).toBe(100);
  full = false;
  rig.applier.resume();
  expect(await rig.world.until(() => applied === KEYS + 1, 1_000)).toBe(true);
  expect(rig.failures).toEqual([]);
});

test("an iteration takes as long for large transactions as for small writes", () => {
  let applied = 0;
  const rig = applierOf(() => {
    applied += 1;
  });
  const success = Array.from(
    { length: 100 },
    (_, i) => ({ kind: "put", key: bytes(`k${i}`), value: bytes("") }) as const,
  );
  const data = encodeEnvelope(envelopeOf({ kind: "txn", compare: [], success, failure: [] }));
  rig.applier.push(
    Array.from({ length: 200 }, (_, i) => ({ index: logIndex(i + 1), term: term(1), kind: "normal", data })),
  );
  expect(applied).toBeGreaterThan(1);
  expect(applied).toBeLessThan(30);
});
