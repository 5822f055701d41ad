/** How long a member's own work may take is its caller's to say: `requestTimeoutMs` bounds the wait for consensus alone. */
import { expect, test } from "vitest";
import { connect, Node, op } from "../../src/index.ts";

const TXNS = 10;
const KEYS_PER_TXN = 1_000;
const KEYS = TXNS * KEYS_PER_TXN;
/** Less than one of the reads below takes anywhere, and enough for a put that waits for no disk. */
const REQUEST_TIMEOUT_MS = 5;
/** Less than an attempt to go on until it is over would need in the old way, and far more than a read needs. */
const CALLER_MS = 20_000;

test("a read, a transaction of reads and a hash take longer than requestTimeoutMs and are answered", async () => {
  await using node = await Node.open({
    listenClientUrl: "ws://127.0.0.1:0",
    requestTimeoutMs: REQUEST_TIMEOUT_MS,
    maxTxnOps: KEYS_PER_TXN,
  });
  await using client = await connect({ endpoints: [node.clientUrl!] });
  for (let first = 0; first < KEYS; first += KEYS_PER_TXN) {
    const puts = Array.from({ length: KEYS_PER_TXN }, (_, i) => op.put(`k${first + i}`, "v"));
    await client
      .txn({ timeoutMs: CALLER_MS })
      .then(...puts)
      .commit();
  }
  const call = { timeoutMs: CALLER_MS };
  const { count } = await client.get("k", { prefix: true, ...call });
  const txn = await client
    .txn(call)
    .then(op.get("k", { prefix: true }))
    .commit();
  const hash = await client.hashKv(node.clientUrl!, call);
  const inside = await node.client().get("k", { prefix: true, keysOnly: true, ...call });
  expect([count, txn.results[0]?.count, inside.count]).toEqual([KEYS, KEYS, KEYS]);
  expect(hash.hash).toBeGreaterThan(0);
});
