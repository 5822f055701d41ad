/** `requestTimeoutMs` bounds only the wait for consensus. The caller's timeout bounds a member's local work. */
import { expect, test } from "vitest";
import { connect, Node, op } from "../../src/index.ts";

const TXNS = 10;
const KEYS_PER_TXN = 1_000;
const KEYS = TXNS * KEYS_PER_TXN;
/** Shorter than any of the reads below, and long enough for an in-memory put. */
const REQUEST_TIMEOUT_MS = 5;
/** Far longer than a read needs, but too short for the former behaviour of retrying after each timeout. */
const CALLER_MS = 20_000;

test("a read, a read-only transaction and a hash succeed although they take longer than requestTimeoutMs", async () => {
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
