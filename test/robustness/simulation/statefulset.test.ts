/**
 * What an autoscaler does to the example's StatefulSet, on virtual time.
 *
 * @module-tag nightly
 */
import { describe, expect, test } from "vitest";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { readManifest } from "../../support/manifests.ts";
import { setUp, THREE } from "../../support/replica-scenario.ts";

describe("a scale-down from eight pods to three, which have no data and need 20 seconds for a copy", () => {
  const STAYING = ["web-0", "web-1", "web-2"];
  const GOING = ["web-7", "web-6", "web-5", "web-4", "web-3"];

  /** Returns whether the voters have sealed the data, so that the others had to load the backup. */
  async function stops(step: number, periodSeconds: number): Promise<boolean> {
    const { world, replicas, start, until } = setUp(1, withBackup());
    await start(GOING.slice(2));
    await until(() => replicas.areReady && replicas.voters.length === 3, 10_000);
    // The newest replicas become the standbys.
    for (const hosts of [STAYING, GOING.slice(0, 2)]) {
      await start(hosts);
      await world.runFor(15_000);
    }
    expect(replicas.withRole("spare")).toEqual(STAYING);
    const random = world.random("values");
    const { client } = replicas.get("web-0");
    const newValue = () => new Uint8Array(100_000).map(() => random() * 256);
    for (let i = 0; i < 10; i++) await world.settle(client.put(`key${i}`, newValue()));
    for (const from of replicas.running.keys()) {
      for (const to of STAYING) if (from !== to) world.network.throttle(from, to, 50_000);
    }

    for (let i = 0; i < GOING.length; i += step) {
      for (const host of GOING.slice(i, i + step)) replicas.close(host).catch(() => {});
      await world.runFor(1_000 * periodSeconds);
    }
    await until(() => replicas.areReady && replicas.voters.join() === STAYING.join(), 180_000);
    return backupsOf({ world }).some(({ isSealed, generation }) => isSealed || generation > 1);
  }

  test("stops the cluster in one step", async () => {
    expect(await stops(GOING.length, 0)).toBe(true);
  });

  test("does not with the manifest's policy", async () => {
    const { value, periodSeconds } = readManifest("statefulset.yaml").scaleDown.policies[0]!;
    expect(await stops(value, periodSeconds)).toBe(false);
  });
});

describe("the autoscaler has removed the voters in an outage", () => {
  /** Returns the advice of `host`, which waits for the `removed` voters. Then they come back. */
  async function adviceOf(host: string, removed: readonly string[], isInPod: boolean): Promise<string> {
    const { replicas, start, until, stateOf, ready, put, get } = setUp(1, withBackup());
    replicas.isInPod = isInPod;
    await start(THREE);
    await until(() => replicas.areReady && replicas.voters.length === 3, 10_000);
    await put("a", "kept");
    for (const voter of removed) replicas.kill(voter);
    if (!replicas.running.has(host)) await start([host]);
    await until(() => stateOf(host).reason?.includes("quorate recover") === true, 60_000);
    const advice = stateOf(host).reason!;
    await start(removed);
    await ready(10_000);
    expect(await get(host)).toBe("kept");
    return advice;
  }

  test.for([
    ["the last voter", "c", ["a", "b"]],
    ["an empty replica", "x", THREE],
  ] as const)("only in a pod, %s advises minReplicas before a recovery", async ([, host, removed]) => {
    expect(await adviceOf(host, removed, true)).toMatch(/StatefulSet must run .*`minReplicas`.*quorate recover/);
    expect(await adviceOf(host, removed, false)).not.toContain("StatefulSet");
  });
});
