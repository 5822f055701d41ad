/** A job queue, tested with fault injection: each job is done exactly once (docs/guide/testing.md). */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, compare, op } from "quorate";
import { simulate } from "quorate/testing";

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

const runs = await simulate(
  (sim) => {
    sim.setup(async (client) => {
      for (let id = 0; id <= 20; id++) await client.put(`jobs/${id}`, "work");
    });
    sim.machines("worker", 3, async ({ client, name, signal }) => {
      const queue = new JobQueue(client, name);
      while (!signal.aborted) {
        const claim = await queue.claim();
        await sleep(2_000 * Math.random()); // the work
        // Job 0 is a poison job: no worker finishes it.
        if (claim !== undefined && claim.id !== "0") await queue.finish(claim);
      }
    });
    sim.finally(async (client) => {
      const { kvs: done } = await client.get("done/", { prefix: true });
      assert.deepEqual(
        done.map(({ version }) => version),
        Array(20).fill(1),
      );
      assert.ok((await client.get("tries/0")).kvs[0]!.version <= 10);
    });
  },
  { seeds: 2, quiet: true },
);
console.log(`${runs.length} seeds: 20 jobs done, each once`);
