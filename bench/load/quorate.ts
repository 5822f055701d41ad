/** quorate's counterpart of `bench/load/etcd`. It uses the built client, as users do. */
import type { LeaseId } from "../../src/base/ids.ts";
import { clientTls } from "../../test/support/certificate-paths.ts";
import { generateLoad, LIBRARY } from "./closed-loop.ts";

const { compare, connect, Mutex, op, Session, withLock } = (await import(
  LIBRARY
)) as typeof import("../../src/index.ts");

const CALL = { timeoutMs: 30_000 };
const SERIALIZABLE = { ...CALL, serializable: true };

await generateLoad(async (endpoints, certs) => {
  const client = await connect({ endpoints, tls: certs === undefined ? undefined : clientTls(certs) });
  return {
    put: (key, value, ttl) => client.put(key, value, ttl === undefined ? CALL : { timeoutMs: CALL.timeoutMs, ttl }),
    get: (key, serializable) => client.get(key, serializable ? SERIALIZABLE : CALL),
    range: (start, end) => client.get(start, { ...CALL, rangeEnd: end }),
    putIf: async (key, revision, value) => {
      const { succeeded, header } = await client
        .txn(CALL)
        .if(compare.modRevision(key, "=", revision))
        .then(op.put(key, value))
        .else(op.get(key))
        .commit();
      if (!succeeded) throw new Error("another client wrote the key");
      return header.revision;
    },
    grant: async (ttl) => (await client.lease.grant(ttl, CALL)).id,
    keepAlive: (lease) => client.lease.keepAliveOnce(lease as LeaseId, CALL),
    count: async (prefix) => (await client.get(prefix, { ...CALL, prefix: true, countOnly: true })).count,
    withLock: (name, held) => withLock(client, name, ({ fencingToken }) => held(fencingToken)),
    putWithLock: (name, key) =>
      withLock(client, name, async ({ commitAndRelease, isOwner }) => {
        const put = op.put(key, "1");
        // A baseline may lack this method.
        if (commitAndRelease !== undefined) await commitAndRelease(put);
        else if (!(await client.txn().if(isOwner()).then(put).commit()).succeeded) throw new Error("the lock was lost");
      }),
    mutex: async (name) => {
      const mutex = new Mutex(await Session.open(client), name);
      return async () => {
        await mutex.lock();
        await mutex.unlock();
      };
    },
    watch: async (key, onPut) => {
      const watch = client.watch(key);
      await watch.opened();
      void (async () => {
        for await (const { events } of watch) for (let i = 0; i < events.length; i++) onPut();
      })();
    },
    close: () => client.close(),
  };
});
process.exit(0);
