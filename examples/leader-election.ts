/** Leader election. Run `leader-election.ts NAME` several times: only the leader works. On Ctrl-C it resigns. */
import { setTimeout as delay } from "node:timers/promises";
import { connect, type LockHandle, op, runInBackground, withLeadership } from "quorate";

const name = process.argv[2] ?? `process ${process.pid}`;
const client = await connect();
client.exitOnSignals();

async function work({ isOwner, signal }: LockHandle): Promise<void> {
  console.log(`${name} leads`);
  while (!signal.aborted) {
    // Fencing: the transaction writes nothing if another process has become the leader.
    const { succeeded } = await client.txn().if(isOwner()).then(op.put("example/worked", name)).commit();
    if (!succeeded) break;
    await delay(200, undefined, { signal }).catch(() => {});
  }
  console.log(`${name} leads no more`);
}

void runInBackground(client, (signal) => withLeadership(client, "locks/leader", work, { value: name, ttl: 5, signal }));
