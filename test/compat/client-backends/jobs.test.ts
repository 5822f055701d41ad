/** Jobs, counters and rate limits on a real etcd. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { increment, type Job, op, Queue, rateLimit } from "../../../src/index.ts";
import { budget } from "../../support/budget.ts";
import { quorate } from "../../support/cli.ts";
import { EtcdCluster } from "../../support/etcd-cluster.ts";
import { GroupService } from "../../support/group-service.ts";
import { GROUP_SCRIPTS, runService, SCRIPTS, type Strike, strikesWith } from "../../support/job-programs.ts";
import { abandonLocks, openClient, openNode } from "../../support/node.ts";
import { failedOf, NONE, untilAborted } from "../../support/queues.ts";
import { realEtcd } from "../../support/real-etcd.ts";
import { testSeed } from "../../support/seed.ts";
import { onEtcd } from "./fault-target.ts";

const RUNS = Number(process.env.QUORATE_RUNS || budget(1, 20));
const STRIKES = strikesWith(["crash member", "pause member", "crash client", "partition client", "lose responses"]);
const NO_ETCD = "needs etcd from 3.5 on, in PATH or as ETCD_BIN";

test("each job commits once or is failed, no number is given twice, and no limit is exceeded", async ({ skip }) => {
  const binary = realEtcd();
  if (binary === undefined) return skip(NO_ETCD);
  await using cluster = await EtcdCluster.start(binary, 3);
  const examples = budget([], SCRIPTS).map((strikes): [Strike[]] => [strikes]);
  // A run in real time does not repeat, so shrinking would not help.
  await fc.assert(
    fc.property(STRIKES, (strikes) => onEtcd(cluster, (target) => runService(target, strikes))),
    { seed: testSeed(), numRuns: RUNS, examples, plugins: [fc.unbiased()], endOnFailure: true },
  );
}, 900_000);

test("with groups, priorities, repeated ids, bulk adds and removals, no add is lost or starts early, and each group keeps its order", async ({
  skip,
}) => {
  const binary = realEtcd();
  if (binary === undefined) return skip(NO_ETCD);
  await using cluster = await EtcdCluster.start(binary, 3);
  const examples = budget([], GROUP_SCRIPTS).map((strikes): [Strike[]] => [strikes]);
  await fc.assert(
    fc.property(STRIKES, (strikes) => onEtcd(cluster, (target) => runService(target, strikes, new GroupService()))),
    { seed: testSeed(), numRuns: RUNS, examples, plugins: [fc.unbiased()], endOnFailure: true },
  );
}, 900_000);

test("mirror carries a backlog, a counter and a spent limit to etcd, and each job commits once", async ({ skip }) => {
  const binary = realEtcd();
  if (binary === undefined) return skip(NO_ETCD);
  await using etcd = await EtcdCluster.start(binary);
  const node = await openNode();
  const [old, fresh] = [node.client(), await openClient({ endpoints: etcd.endpoints })];
  Object.assign(old.host, { warn() {} });
  const [from, to, limit] = [new Queue(old, "q"), new Queue(fresh, "q"), { limit: 1, windowMs: 600_000 }];
  // Jobs of the same millisecond run in the order of their ids.
  const ids = ["commits", "fails", "running", "waiting"];
  for (const id of ids) await from.add(0, { id });
  await from.add(0, { id: "delayed", delayMs: 1_000 });
  await Promise.all([increment(old, "counter", { by: 50 }), rateLimit(old, "rate", limit)]);
  const send = ({ id, commit }: Job) => commit([op.put(`sent/${id}`, "")]);
  const started: string[] = [];
  const runOld = (job: Job): unknown => {
    started.push(job.id);
    if (job.id === "fails") throw new Error("boom");
    return job.id === "commits" ? send(job) : untilAborted(job);
  };
  const working = from.work(runOld, { attempts: 1 }).catch(() => {});
  await expect.poll(() => started).toContain("running");

  const copied = await quorate(["mirror", "--from", node.clientUrl!, "--to", etcd.endpoints[0]!, "--once"]);
  expect(copied).toMatchObject({ code: 0 });
  const stop = new AbortController();
  const draining = to.work(send, { signal: stop.signal });
  await expect.poll(() => to.counts()).toEqual({ ...NONE, failed: 1 });
  await (await failedOf(to))[0]!.retry();
  const sent = async () => (await fresh.get("sent/", { prefix: true })).kvs.map(({ version }) => version);
  await expect.poll(sent).toEqual([1, 1, 1, 1, 1]);
  expect([await increment(fresh, "counter"), (await rateLimit(fresh, "rate", limit)).allowed]).toEqual([51, false]);
  stop.abort();
  abandonLocks(old);
  await Promise.all([draining, working, old.close()]);
});
