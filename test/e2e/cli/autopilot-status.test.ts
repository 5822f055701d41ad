/** `status`, `doctor` and `/metrics` show the roles, the spares, and what the autopilot did and why. */
import { expect, test } from "vitest";
import { afterSwap } from "../../support/after-swap.ts";
import { quorate } from "../../support/cli.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";

test("after a swap", async () => {
  const { clientUrl } = await afterSwap();
  const run = async (...args: string[]) => (await quorate(["--endpoints", clientUrl!, ...args])).stdout;
  const steps =
    /\nautopilot: target 1 voter, 0 standbys, 1 spare, tolerates no failure, nothing to do\n.+Z {2}added b: a is shutting down\n.+Z {2}swapped a for b: a is shutting down\n$/;

  const status = await run("status");
  expect(status).toMatch(/^b +127\.0\.0\.1:\d+ +leader\nc +127\.0\.0\.1:\d+ +spare$/m);
  expect(status).toMatch(steps);
  expect(await run("doctor")).toMatch(steps);
  expect(JSON.parse(await run("doctor", "-w", "json")).autopilot).toMatchObject({
    failureTolerance: 0,
    zoneFailureTolerance: 0,
    standbys: [],
    spares: [{ name: "c", mayVote: true }],
    steps: [{ action: "add" }, { action: "swap", name: "b", replaces: "a", reason: "a is shutting down" }],
  });

  const metrics = await (await fetch(`${clientUrl!.replace("ws:", "http:")}/metrics`)).text();
  expect(metrics.match(/^quorate_autopilot.*/gm)).toEqual([
    "quorate_autopilot_target_voters 1",
    "quorate_autopilot_failure_tolerance 0",
    "quorate_autopilot_zone_failure_tolerance 0",
    "quorate_autopilot_standbys 0",
    "quorate_autopilot_spares 1",
    "quorate_autopilot_pending 0",
    "quorate_autopilot_other_cluster_members 0",
    expect.stringMatching(/_last_step_seconds\{action="add"\} \d{10}\b/),
    expect.stringMatching(/_last_step_seconds\{action="swap"\} \d{10}\b/),
  ]);
});

test("status shows the role of an embedded member that has no client port", async () => {
  const port = await freeBlock(2);
  const peers = ["a", "b"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const [a] = await Promise.all([
    openNode({ name: "a", peers }),
    openNode({ name: "b", peers, listenClientUrl: undefined }),
  ]);
  await a.client().put("a", "1");
  const { stdout } = await quorate(["--endpoints", a.clientUrl!, "status"]);
  expect(stdout).toMatch(/^b +\S+ +(leader|follower)$/m);
});
