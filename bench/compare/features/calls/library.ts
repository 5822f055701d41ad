/** The calls through quorate's client. */
import type * as Quorate from "../../../../src/index.ts";
import { type Caller, countRead, LEASE_TTL, total } from "./plan.ts";

const BY_VALUE = { by: "value" } as const;

const readText = (kv: Quorate.StoredKeyValue): number => kv.keyText().length + kv.text().length;
const readBytes = (kv: Quorate.StoredKeyValue): number => kv.key.length + kv.value.length;
const readEvent = ({ kv }: Quorate.WatchEvent): number => readText(kv);

export function libraryCaller(library: typeof Quorate, client: Quorate.Client, endpoint: string): Caller {
  const { ConfigWatcher, compare, leaseId, op, withLock } = library;
  return async (call) => {
    switch (call.op) {
      case "put":
        await client.put(call.key, call.value);
        return 1;
      case "get": {
        const { key, prefix, keysOnly, byValue } = call;
        const { kvs } = await client.get(key, { prefix, keysOnly, sort: byValue ? BY_VALUE : undefined });
        return countRead(kvs, call.asBytes ? readBytes : readText);
      }
      case "list":
        return total(client.list(call.key), (kv) => Math.sign(readText(kv)));
      case "delete":
        return countRead((await client.delete(call.key, { prefix: true, prevKv: true })).prevKvs, readText);
      case "txn": {
        const txn = client.txn().if(compare.version(call.key, "=", 0));
        return (await txn.then(...call.puts.map(({ key, value }) => op.put(key, value))).commit()).results.length;
      }
      case "watch": {
        const watch = client.watch(call.key, { prefix: true, startRevision: call.revision });
        return total(watch, ({ events }) => countRead(events, readEvent), call.count);
      }
      case "config": {
        await using config = await ConfigWatcher.open(client, call.key, String, { prefix: true });
        if (config.current.size < call.count) await total(config.updates(), () => 1, call.count);
        return config.current.size;
      }
      case "lease": {
        const { id } = await client.lease.grant(LEASE_TTL);
        await client.lease.keepAliveOnce(id);
        await client.lease.revoke(id);
        return 1;
      }
      case "revoke": {
        const id = leaseId(BigInt(call.lease));
        const { keys } = await client.lease.timeToLive(id, { keys: true });
        await client.lease.revoke(id);
        return keys.length;
      }
      case "lock":
        return withLock(client, call.key, () => 1);
      case "compact":
        await client.compact(call.revision, { physical: true });
        return 1;
      case "hash":
        await client.hashKv(endpoint);
        return 1;
      case "snapshot":
        return total(client.snapshot(), (chunk) => chunk.length);
    }
  };
}
