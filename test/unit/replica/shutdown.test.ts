import { expect, test } from "vitest";
import type { Input } from "../../../src/replica/facts.ts";
import { isHandedOver, nextExit, stoppingOf } from "../../../src/replica/shutdown.ts";
import { A, ALONE, CONFIG, called, given, planned, RUNNING, report } from "./examples.ts";

const WITH_BACKUP = { ...CONFIG, hasBackup: true };
const released = planned({ released: [A] });
const sealing = { ...called("close", WITH_BACKUP), ...planned({ isSealing: true }) };

test.each<[string, Partial<Input>, number, number]>([
  ["without a target, a replica waits the whole 20 s for a successor", { config: CONFIG }, 20_000, 20_000],
  ["with a target, the last quarter is for the upload", { config: WITH_BACKUP }, 15_000, 20_000],
  ["a close() 10 s after handover() gets no new time", { ...called("handover"), now: 10_000 }, 20_000, 20_000],
  [
    "a very late close() still gets time for the upload",
    { ...called("handover", WITH_BACKUP), now: 60_000 },
    15_000,
    65_000,
  ],
  ["a removed member does not wait", { state: { ...RUNNING, isRemoved: true } }, 0, 0],
])("%s", (_, changes, deadline, uploadDeadline) => {
  const [facts] = given(changes);
  expect(nextExit(facts, "close", {}, facts.now)).toMatchObject({ deadline, uploadDeadline });
});

test.each<[string, Partial<Input>, "waits" | "is handed over" | "stops" | "stops overdue"]>([
  ["a voter waits until the leader releases it", called("close"), "waits"],
  ["a released voter stays after handover()", { ...called("handover"), ...released }, "is handed over"],
  ["a released voter stops after close()", { ...called("close"), ...released }, "stops"],
  ["a voter without a successor stops at its deadline", { ...called("close"), now: 20_000 }, "stops overdue"],
  ["a voter stays in the last quarter while the leader seals", { ...sealing, now: 16_000 }, "is handed over"],
  ["a voter stops if the leader has not sealed in time", { ...sealing, now: 20_000 }, "stops overdue"],
  [
    "a released voter stays while a closing replica still uses the quorum",
    { ...called("close"), reports: [released.reports[0]!, report("c", { shutdown: "closing", isInUse: true })] },
    "is handed over",
  ],
  ["a voter without a quorum stops if no replica stays", { ...called("close"), ...ALONE }, "stops"],
])("%s", (_, changes, expected) => {
  const stopping = stoppingOf(...given(changes));
  if (stopping === undefined) expect(isHandedOver(...given(changes)) ? "is handed over" : "waits").toBe(expected);
  else expect(stopping.isOverdue ? "stops overdue" : "stops").toBe(expected);
});
