/** A job queue, tested with fault injection: each job commits exactly once (docs/guide/jobs.md, docs/guide/testing.md). */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, op, Queue } from "quorate";
import { simulate } from "quorate/testing";
import * as v from "valibot";

const mailsOf = (client: Client) => new Queue(client, "queues/mail", v.object({ invoice: v.number() }));

/** The invoice and its job are written together, or not at all. */
async function createInvoice(client: Client, invoice: number): Promise<void> {
  await client
    .txn()
    .then(op.put(`invoices/${invoice}`, "99.00"), mailsOf(client).op.add({ invoice }))
    .commit();
}

function sendMails(client: Client, stop: AbortSignal): Promise<void> {
  return mailsOf(client).work(
    async ({ data, signal, commit }) => {
      if (data.invoice === 0) throw new Error("no such address");
      await sleep(4_000 * Math.random(), undefined, { signal }); // sends the mail
      await commit([op.put(`sent/${data.invoice}`, "")]);
    },
    { concurrency: 4, attempts: 3, signal: stop },
  );
}

const runs = await simulate(
  (sim) => {
    sim.setup(async (client) => {
      for (let invoice = 0; invoice <= 20; invoice++) await createInvoice(client, invoice);
    });
    sim.machines("worker", 3, ({ client, signal }) => sendMails(client, signal));
    sim.finally(async (client) => {
      // A second commit would have written its key a second time.
      const { kvs: sent } = await client.get("sent/", { prefix: true });
      assert.deepEqual(
        sent.map(({ createRevision, modRevision }) => createRevision === modRevision),
        Array(20).fill(true),
      );
      assert.partialDeepStrictEqual(await mailsOf(client).counts(), { ready: 0, delayed: 0, running: 0, failed: 1 });
    });
  },
  { seeds: 2, quiet: true },
);
console.log(`${runs.length} seeds: 20 jobs done, each once`);
