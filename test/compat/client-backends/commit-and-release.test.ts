/** Faults around `commitAndRelease`, on three members of a real etcd. */
import * as fc from "fast-check";
import { test } from "vitest";
import { budget } from "../../support/budget.ts";
import { programsWith, runProgram } from "../../support/commit-programs.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { realEtcd } from "../../support/real-etcd.ts";
import { testSeed } from "../../support/seed.ts";
import { onEtcd } from "./fault-target.ts";

const RUNS = Number(process.env.QUORATE_RUNS || budget(3, 20));
/** The clients run in this process, so they cannot pause or crash. To the members, a partition looks the same. */
const PROGRAMS = programsWith(["crash member", "pause member", "partition client", "lose responses"]);

test("each success counts once, each rejection not at all, and each holder sees its predecessor's write", async ({
  skip,
}) => {
  const binary = realEtcd();
  if (binary === undefined) return skip("needs etcd from 3.5 on, in PATH or as ETCD_BIN");
  await using cluster = await EtcdCluster.start(binary, 3);
  // A run in real time does not repeat, so shrinking would not help.
  const parameters = { seed: testSeed(), numRuns: RUNS, plugins: [fc.unbiased()], endOnFailure: true };
  await fc.assert(
    fc.property(PROGRAMS, (program) => onEtcd(cluster, (target) => runProgram(target, program))),
    parameters,
  );
}, 900_000);
