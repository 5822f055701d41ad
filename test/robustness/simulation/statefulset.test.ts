/** What an autoscaler does to the example's StatefulSet, on virtual time. */
import { describe, expect, test } from "vitest";
import { withBackup } from "../../support/backup-scenario.ts";
import { setUp, THREE } from "../../support/replica-scenario.ts";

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
