/** Counters and rate limits on a real etcd. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { budget } from "../../support/budget.ts";
import { COUNTER_SCRIPT, CounterService } from "../../support/counter-service.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { runService, strikesWith } from "../../support/job-programs.ts";
import { realEtcd } from "../../support/real-etcd.ts";
import { testSeed } from "../../support/seed.ts";
import { onEtcd } from "./fault-target.ts";

const RUNS = Number(process.env.QUORATE_RUNS || budget(0, 20));
const STRIKES = strikesWith(["crash member", "pause member", "crash client", "partition client", "lose responses"]);

test("guesses and denials from memory repeat no number, exceed no limit, and outlast no delete", async ({ skip }) => {
  const binary = realEtcd();
  if (binary === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
  await using cluster = await EtcdCluster.start(binary, 3);
  const scripted = new CounterService();
  await onEtcd(cluster, (target) => runService(target, COUNTER_SCRIPT, scripted));
  // How many calls fit into a run depends on the machine, and only the simulator is sure to meet each path.
  expect(scripted.reached.rightGuesses).toBeGreaterThan(0);
  if (RUNS === 0) return;
  // A run in real time does not repeat, so shrinking would not help.
  await fc.assert(
    fc.property(STRIKES, (strikes) => onEtcd(cluster, (target) => runService(target, strikes, new CounterService()))),
    { seed: testSeed(), numRuns: RUNS, plugins: [fc.unbiased()], endOnFailure: true },
  );
}, 900_000);
