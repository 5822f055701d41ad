/** A backup target after months, on virtual time: its listings take long, or it has lost everything. */
import { describe, expect, test } from "vitest";
import { AUTOPILOT_DEFAULTS } from "../../../src/autopilot/options.ts";
import { recoverThroughTarget } from "../../../src/replica/recovery/requests.ts";
import { backupsOf, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { type Rig, started } from "../../support/replica-scenario.ts";

const PAGE_MS = 400;

/** "a" has stopped. From now on, a listing takes this long. */
async function stopped(how: "close" | "kill", listingMs: number): Promise<Rig> {
  const rig = await started(1, ["a"], withBackup());
  await rig.world.runFor(2 * INTERVAL_MS);
  if (how === "close") await rig.close("a");
  else rig.replicas.kill("a");
  rig.world.backupTarget.latencyMs = PAGE_MS / 2;
  rig.world.backupTarget.emptyPages = listingMs / PAGE_MS;
  return rig;
}

function recover({ world }: Rig, signal?: AbortSignal) {
  const process = world.host("operator").boot();
  return recoverThroughTarget(process, world.backupTarget.through(process.clock), {}, signal);
}

describe("a long listing", () => {
  test.each(["a", "x"])("goes on while it makes progress, so %s starts after a clean stop", async (host) => {
    const rig = await stopped("close", 30_000);
    await rig.start([host]);
    await rig.ready(120_000);
    expect(await rig.get(host)).toBe("1");
    expect(rig.warnings.filter((line) => /has failed/.test(line))).toEqual([]);
  });

  test("fails when its pages stop", async () => {
    const rig = await stopped("close", 30_000);
    await rig.start(["a"]);
    await rig.world.runFor(15_000);
    rig.world.backupTarget.fault = "hanging";
    await rig.until(() => /no response within 8000 ms/.test(rig.stateOf("a").reason!), 9_000);
  });

  test.each([10_000, 45_000])("does not delay a stop that comes %i ms after the start", async (ms) => {
    const rig = await stopped("close", 30_000);
    await rig.start(["x"]);
    await rig.world.runFor(ms);
    await rig.close("x");
  });

  test("does not keep a leader from stopping within its timeout", async () => {
    const rig = await started(1, ["a"], withBackup());
    await rig.world.runFor(INTERVAL_MS);
    rig.world.backupTarget.emptyPages = 100_000;
    await rig.world.settle(rig.replicas.close("a"), AUTOPILOT_DEFAULTS.closeTimeoutMs + 1_000);
    expect([backupsOf(rig)[0], rig.replicas.failures]).toMatchObject([{ isSealed: true }, []]);
  });

  test("does not hide a request to recover, although it takes longer than the request waits", async () => {
    const rig = await stopped("kill", 100_000);
    await rig.start(["x"]);
    await rig.world.runFor(20_000);
    expect(await rig.world.settle(recover(rig), 1_000_000)).toMatchObject({ generation: 2 });
  });

  test("ends when the operator withdraws the command", async () => {
    const rig = await stopped("kill", 100_000);
    const call = new AbortController();
    rig.world.clock.after(1_000, () => call.abort());
    await expect(rig.world.settle(recover(rig, call.signal), 2_000)).rejects.toMatchObject({ code: "CANCELLED" });
  });
});

test.each([false, true])("a leader warns once if its marker and all backups are gone (writes: %s)", async (writes) => {
  const rig = await started(1, ["a"], withBackup());
  const warnings = (): string[] => rig.warnings.filter((line) => line.includes("lost its marker and all backups"));
  await rig.world.runFor(2 * INTERVAL_MS);
  rig.world.backupTarget.objects.delete("generations/1");
  await rig.world.runFor(70_000);
  expect(warnings()).toEqual([]);
  rig.world.backupTarget.objects.clear();
  if (writes) await rig.put("a", "2");
  await rig.world.runFor(140_000);
  expect(warnings()).toHaveLength(1);
  expect(backupsOf(rig)).not.toEqual([]);
});
