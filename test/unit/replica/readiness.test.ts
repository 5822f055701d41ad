import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import type { Input } from "../../../src/replica/facts.ts";
import { nextReadiness } from "../../../src/replica/readiness.ts";
import { failed } from "../../../src/replica/shutdown.ts";
import type { Role } from "../../../src/replica/status.ts";
import { A, ALONE, B, C, called, given, member, planned, SPARE, SPARE_ID, WAITING } from "./examples.ts";

const learner = { member: member({ conf: { ...member().conf, voters: [B, C], learners: [A] } }) };
const READY = undefined;

test.each<
  [string, Partial<Input>, Role, reason: string | undefined, callsGoTo: "its member" | "the voters" | "nobody"]
>([
  ["a healthy voter", {}, "voter", READY, "its member"],
  ["a voter after handover()", called("handover"), "voter", READY, "the voters"],
  ["a voter after close()", called("close"), "voter", "closing", "the voters"],
  ["a voter behind an MTU black hole", planned({ stalled: [A] }), "voter", "drops large packets", "the voters"],
  ["a voter with a hanging disk", planned({ stalled: [A] }), "voter", "does not keep up with the log", "the voters"],
  ["a voter without a quorum", ALONE, "voter", "no quorum", "its member"],
  ["a voter of a cluster that forms", planned({ isForming: true }), "voter", "is adding its voters", "nobody"],
  ["a learner that catches up", learner, "joining", "joining the cluster", "its member"],
  ["a learner that has caught up", { ...learner, ...planned({ settled: [A] }) }, "standby", READY, "its member"],
  ["a spare that may still need a copy", SPARE, "spare", "joining the cluster", "the voters"],
  ["a spare that needs no data", { ...SPARE, ...planned({ settled: [SPARE_ID] }) }, "spare", READY, "the voters"],
  ["a replica that knows no cluster", WAITING, "waiting", "bootstrap it", "nobody"],
])("%s", (_, changes, role, reason, callsGoTo) => {
  const { state, usesMember } = nextReadiness(undefined, ...given(changes));
  expect(state).toMatchObject({ role, isReady: reason === READY, reason: reason && expect.stringContaining(reason) });
  expect(usesMember ? "its member" : state.voterUrls.length > 0 ? "the voters" : "nobody").toBe(callsGoTo);
});

test("a spare that was ready stays ready when a later plan does not name it", () => {
  const before = nextReadiness(undefined, ...given({ ...SPARE, ...planned({ settled: [SPARE_ID] }) }));
  expect(nextReadiness(before, ...given(SPARE)).state.isReady).toBe(true);
});

test("a replica does not become ready while its calls wait for expired keys, but stays ready", () => {
  const holding = given({ member: member({ awaitsExpiry: true }) });
  expect(nextReadiness(undefined, ...holding).state.reason).toContain("keys that have expired");
  expect(nextReadiness(nextReadiness(undefined, ...given({})), ...holding).state.isReady).toBe(true);
});

test("a spare that has failed is not ready while it stops", () => {
  const state = failed(SPARE.state, new StoreError("DISK_FAILED"));
  const stopping = given({ ...SPARE, ...planned({ settled: [SPARE_ID] }), state });
  expect(nextReadiness(undefined, ...stopping).state.isReady).toBe(false);
});

test("a learner that is stopping does not become ready, but stays ready", () => {
  const standby = { ...learner, ...planned({ settled: [A] }) };
  const stopping = given({ ...standby, member: { ...learner.member, phase: "stopped" } });
  const joining = nextReadiness(undefined, ...given(learner));
  expect(nextReadiness(joining, ...stopping).state).toMatchObject({ isReady: false, reason: "the member is stopping" });
  const ready = nextReadiness(undefined, ...given(standby));
  expect(nextReadiness(ready, ...stopping).state.isReady).toBe(true);
});
