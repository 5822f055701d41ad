/** A job queue, tested with fault injection: each job is done exactly once (docs/guide/testing.md). */
import { type Client, compare, op } from "quorate";
import { FAULT_KINDS, Nemesis, SimulatedCluster } from "quorate/testing";

type Claim = { id: string; fencingToken: number };

class JobQueue {
  #client: Client;
  #worker: string;

  constructor(client: Client, worker: string) {
    this.#client = client;
    this.#worker = worker;
  }

  /**
   * Claims a free job. If this worker dies, its lease expires, and another worker can claim the job. After ten
   * attempts, a job is not claimed again: it may be a poison job that crashes its workers.
   */
  async claim(): Promise<Claim | undefined> {
    for (const job of (await this.#client.get("jobs/", { prefix: true })).kvs) {
      const id = job.keyText().slice("jobs/".length);
      const lease = (await this.#client.lease.grant(3)).id;
      // Each put increments the version of a key, so the version counts the attempts.
      const canRetry = compare.version(`tries/${id}`, "<", 10);
      const free = [compare.version(`claims/${id}`, "=", 0), compare.version(`jobs/${id}`, ">", 0), canRetry];
      const claimed = await this.#client
        .txn()
        .if(...free)
        .then(op.put(`claims/${id}`, this.#worker, { lease }), op.put(`tries/${id}`, this.#worker))
        .commit();
      if (claimed.succeeded) return { id, fencingToken: claimed.header.revision };
      await this.#client.lease.revoke(lease);
    }
    return undefined;
  }

  /** The fencing token is the revision of the claim. Does nothing if the claim has expired or was replaced. */
  async finish({ id, fencingToken }: Claim): Promise<boolean> {
    const isOwner = compare.createRevision(`claims/${id}`, "=", fencingToken);
    const deletes = ["jobs", "claims", "tries"].map((prefix) => op.delete(`${prefix}/${id}`));
    return (
      await this.#client
        .txn()
        .if(isOwner)
        .then(...deletes, op.put(`done/${id}`, this.#worker))
        .commit()
    ).succeeded;
  }
}

const cluster = await SimulatedCluster.open({ seed: 7 });
const { world } = cluster;
const admin = await cluster.client("admin");
for (let id = 1; id <= 20; id++) await world.settle(admin.put(`jobs/${id}`, "work"));
await world.settle(admin.put("jobs/0", "poison: no worker finishes this job"));

const random = world.random("pauses");
const sleep = (ms: number) => new Promise<void>((resolve) => world.clock.after(ms, resolve));
const work = async (queue: JobQueue): Promise<never> => {
  for (;;) {
    await sleep(100 * random());
    const claim = await queue.claim().catch(() => undefined); // the next iteration retries
    if (claim === undefined || claim.id === "0") continue;
    await sleep(500);
    await queue.finish(claim).catch(() => false); // if the job is not done, another worker claims it
  }
};
for (const worker of ["w1", "w2", "w3"]) void work(new JobQueue(await cluster.client(worker), worker));

const nemesis = new Nemesis({
  clock: world.clock,
  random: world.random("nemesis"),
  controls: cluster,
  kinds: FAULT_KINDS,
  onFault() {},
});
nemesis.start();
await world.runFor(20_000);
await world.settle(nemesis.stop());
await world.runFor(60_000);
const left = (await world.settle(admin.get("jobs/", { prefix: true }))).kvs;
const [tries] = (await world.settle(admin.get("tries/", { prefix: true }))).kvs;
const done = (await world.settle(admin.get("done/", { prefix: true }))).kvs;
console.log(
  `${done.length} jobs done, ${done.every(({ version }) => version === 1) ? "each once" : "some TWICE"}; ${left.length} left after ${tries?.version} tries`,
);
process.exit(0);
