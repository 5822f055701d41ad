/** Which entries a keep-alive may overtake. test/robustness/simulation/leases.test.ts covers the whole path. */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { type LogIndex, leaseId, logIndex, term } from "../../../src/base/ids.ts";
import { Slab } from "../../../src/base/slab.ts";
import type { Entry } from "../../../src/raft/entry.ts";
import { PendingRevokes } from "../../../src/raft-host/pending-revokes.ts";
import type { Command } from "../../../src/state-machine/command.ts";
import { encodeEntry, encodeEnvelope } from "../../../src/state-machine/entry-codec.ts";
import { envelopeOf } from "../../support/state.ts";

const [ONE, OTHER] = [leaseId(1n), leaseId(2n)];
const put: Command = { kind: "put", key: encodeUtf8("k"), value: encodeUtf8("") };
const revoke: Command = { kind: "leaseRevoke", id: ONE };

/** A log that begins at index 1, and may grow. */
function revokesOf(log: readonly (Command | Command[])[]): (lease: bigint, applied: number, index: number) => boolean {
  const revokes = new PendingRevokes((index: LogIndex): Entry | undefined => {
    const command = log[index - 1];
    if (command === undefined) return undefined;
    const envelopes = [command].flat().map((one) => encodeEnvelope(envelopeOf(one)));
    return { index, term: term(1), kind: "normal", data: encodeEntry(envelopes, new Slab()) };
  });
  return (lease, applied, index) => revokes.mayRevoke(leaseId(lease), logIndex(applied), logIndex(index));
}

test("only a lease's own unapplied revokes may revoke it", () => {
  const mayRevoke = revokesOf([put, revoke, put, revoke, put]);
  expect([mayRevoke(ONE, 0, 1), mayRevoke(OTHER, 0, 1)]).toEqual([false, false]);
  expect([mayRevoke(ONE, 0, 3), mayRevoke(OTHER, 0, 3)]).toEqual([true, false]);
  expect([mayRevoke(ONE, 1, 5), mayRevoke(ONE, 3, 5), mayRevoke(ONE, 4, 5)]).toEqual([true, true, false]);
});

test("an entry that is not known to be committed may be a revoke", () => {
  const log = [put];
  const mayRevoke = revokesOf(log);
  expect(mayRevoke(ONE, 0, 2)).toBe(true);
  log.push(put);
  expect(mayRevoke(ONE, 0, 2)).toBe(false);
});

test("the revokes in a group are found, wherever they are in it", () => {
  const third: Command = { kind: "leaseExpire", id: leaseId(3n), serial: 1, term: term(1) };
  const mayRevoke = revokesOf([[put, put], [revoke, put, third], put]);
  expect([1n, 2n, 3n].map((lease) => mayRevoke(lease, 0, 1))).toEqual([false, false, false]);
  expect([1n, 2n, 3n].map((lease) => mayRevoke(lease, 0, 3))).toEqual([true, false, true]);
  expect([1n, 2n, 3n].map((lease) => mayRevoke(lease, 2, 3))).toEqual([false, false, false]);
});
