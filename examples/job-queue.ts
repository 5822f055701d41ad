/** A small job queue on quorate, and its author's test: whatever fails, each job is done once (docs/guide/testing.md). */
import { type Client, compare, op } from "quorate";
import { FAULT_KINDS, Nemesis, SimulatedCluster } from "quorate/testing";

class JobQueue {
  #client: Client;
  #worker: string;

  constructor(client: Client, worker: string) {
    this.#client = client;
    this.#worker = worker;
  }

  /**
   * Takes a job that nobody works on. If this worker dies, its lease ends, and another worker can take the job. A job
   * that was taken ten times stays in the queue, because it may be the reason why its workers die.
   */
  async claim(): Promise<{ id: string; token: number } | undefined> {
    for (const job of (await this.#client.get("jobs/", { prefix: true })).kvs) {
      const id = job.keyText().slice("jobs/".length);
      const lease = (await this.#client.lease.grant(3)).id;
      // Each put of a key raises its version.
      const isHarmless = compare.version(`tries/${id}`, "<", 10);
      const free = [compare.version(`claims/${id}`, "=", 0), compare.version(`jobs/${id}`, ">", 0), isHarmless];
      const taken = await this.#client
        .txn()
        .if(...free)
        .then(op.put(`claims/${id}`, this.#worker, { lease }), op.put(`tries/${id}`, this.#worker))
        .commit();
      if (taken.succeeded) return { id, token: taken.header.revision };
      await this.#client.lease.revoke(lease);
    }
    return undefined;
  }

  /** `token` is the revision of the claim. Does nothing if the claim is gone, or if another worker has a newer one. */
  async finish({ id, token }: { id: string; token: number }): Promise<boolean> {
    const mine = compare.createRevision(`claims/${id}`, "=", token);
    const gone = ["jobs", "claims", "tries"].map((folder) => op.delete(`${folder}/${id}`));
    return (
      await this.#client
        .txn()
        .if(mine)
        .then(...gone, op.put(`done/${id}`, this.#worker))
        .commit()
    ).succeeded;
  }
}

const cluster = await SimulatedCluster.open({ seed: 7 });
const { world } = cluster;
const admin = await cluster.client("admin");
for (let id = 1; id <= 20; id++) await world.settle(admin.put(`jobs/${id}`, "work"));
await world.settle(admin.put("jobs/0", "this kills its workers"));

const chance = world.random("pauses");
const sleep = (ms: number) => new Promise<void>((resolve) => world.clock.after(ms, resolve));
const work = async (queue: JobQueue): Promise<never> => {
  for (;;) {
    await sleep(100 * chance());
    const claim = await queue.claim().catch(() => undefined); // the next turn tries again
    if (claim === undefined || claim.id === "0") continue;
    await sleep(500);
    await queue.finish(claim).catch(() => false); // if the job is not done, another worker takes it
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
