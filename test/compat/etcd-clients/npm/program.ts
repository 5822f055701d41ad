/**
 * Typical uses of the unmodified npm package `etcd3`. Each prints its results, with relative revisions and without ids:
 * `ETCD_ENDPOINTS=127.0.0.1:2379 node program.ts`. The server must be empty.
 */
import { once } from "node:events";
import { Etcd3, type IKeyValue, type Watcher } from "etcd3";

const hosts = process.env.ETCD_ENDPOINTS!.split(",").map((endpoint) => `http://${endpoint}`);
const user = process.env.ETCD_USER;
const client = new Etcd3({ hosts, ...(user === undefined ? {} : { auth: { username: user, password: user } }) });
const print = (...parts: readonly unknown[]): void => console.log(...parts);
/** This package's builders are thenables, not promises. */
interface Call {
  exec(): Promise<unknown>;
}
const rejection = async (call: Call | Promise<unknown>): Promise<string> => {
  try {
    await ("exec" in call ? call.exec() : call);
    return "no error";
  } catch (error) {
    return `${(error as Error).name}: ${(error as Error).message}`;
  }
};

let base = 0;
const rel = (revision: string): string => `+${Number(revision) - base}`;
const show = ({ key, value, version, create_revision, mod_revision, lease }: IKeyValue): string =>
  `${key}=${value} v${version} created ${rel(create_revision)} changed ${rel(mod_revision)}${lease === "0" ? "" : " leased"}`;

async function part(name: string, run: () => Promise<void>): Promise<void> {
  print(`== ${name}`);
  base = Number((await client.get("start").exec()).header.revision);
  await run();
}

/** Waits for `count` events. */
async function next(watcher: Watcher, count: number): Promise<string> {
  const seen: string[] = [];
  while (seen.length < count) {
    const [{ events }] = (await once(watcher, "data")) as [
      { readonly events: readonly { readonly type: string | number; readonly kv: IKeyValue }[] },
    ];
    for (const { type, kv } of events) {
      const isDelete = type === "Delete" || type === "DELETE" || type === 1;
      seen.push(isDelete ? `DELETE ${kv.key} ${rel(kv.mod_revision)}` : `PUT ${show(kv)}`);
    }
  }
  return seen.join("\n");
}

await part("status, lease, put, watch by prefix", async () => {
  const status = await client.maintenance.status();
  print("has a leader:", status.leader !== "0", "version:", /^3\.\d+\.\d+$/.test(status.version));
  const lease = client.lease(30, { autoKeepAlive: false });
  const watcher = await client.watch().prefix("services/").create();
  const events = next(watcher, 2);
  await lease.put("services/7").value('{"host":"10.0.0.7"}');
  print(await client.getAll().prefix("services/").strings());
  await lease.revoke();
  print(await events);
  await watcher.cancel();
});

await part("keys", async () => {
  for (const [i, key] of ["b", "a", "c"].entries()) await client.put(`k/${key}`).value(i);
  print(await client.getAll().prefix("k/").sort("Mod", "Descend").keys());
  print(await client.getAll().prefix("k/").limit(2).numbers());
  print("count:", await client.getAll().prefix("k/").count());
  const found = await client.get("k/a").exec();
  print(found.kvs.map(show).join());
  print("missing:", await client.get("k/none").string());
  print("before:", show((await client.put("k/a").value("new").getPrevious())!));
  const { deleted, prev_kvs } = await client
    .delete()
    .prefix("k/")
    .getPrevious()
    .then((kvs) => ({ deleted: kvs.length, prev_kvs: kvs }));
  print("deleted:", deleted, prev_kvs.map(show).join("; "));
  const inside = client.namespace("tenant/");
  await inside.put("a").value("1");
  print("namespace:", await inside.getAll().strings(), await client.get("tenant/a").string());
  print("no key:", await rejection(client.put("").value("x")));
});

await part("transactions", async () => {
  const create = () =>
    client.if("t/a", "Create", "==", 0).then(client.put("t/a").value("1")).else(client.get("t/a")).commit();
  for (let i = 0; i < 2; i++) {
    const { succeeded, responses } = await create();
    print(
      "succeeded:",
      succeeded,
      "answered with:",
      Object.keys(responses[0]!)
        .filter((name) => name.startsWith("response_"))
        .join(),
    );
  }
  await client.put("balance").value(0);
  const add = () =>
    client.stm({ retries: 100 }).transact(async (tx) => {
      await tx.put("balance").value((await tx.get("balance").number())! + 1);
    });
  await Promise.all(Array.from({ length: 10 }, add));
  print("balance:", await client.get("balance").number());
});

await part("leases", async () => {
  const lease = client.lease(30);
  await lease.put("l/a").value("1");
  print("renewed for", (await lease.keepaliveOnce()).TTL);
  const id = await lease.grant();
  const { TTL, grantedTTL, keys } = await client.leaseClient.leaseTimeToLive({ ID: id, keys: true });
  print("granted", grantedTTL, "left more than 20:", Number(TTL) > 20, "keys", keys.map(String));
  await lease.revoke();
  print("left:", await client.get("l/a").string(), (await client.leaseClient.leaseTimeToLive({ ID: id })).TTL);
  // Revoke through the raw client, so that the lease object notices only at its next renewal.
  const short = client.lease(2);
  const lost = once(short, "lost");
  await client.leaseClient.leaseRevoke({ ID: await short.grant() });
  print("lost:", ((await lost)[0] as Error).name);
  print("put:", await rejection(client.put("l/b").value("1").lease("123456")));
});

await part("watches", async () => {
  const [all, deletes] = await Promise.all([
    client.watch().prefix("w/").withPreviousKV().create(),
    client.watch().prefix("w/").only("delete").create(),
  ]);
  const seen = next(all, 3);
  await client.put("w/a").value("1");
  await client.put("w/a").value("2");
  await client.delete().key("w/a");
  print(await seen);
  await all.cancel();
  await deletes.cancel();
  const past = await client
    .watch()
    .key("w/a")
    .startRevision(String(base + 2))
    .create();
  print(await next(past, 2));
  await past.cancel();
  await client.kv.compact({ revision: String(base + 3), physical: true });
  const behind = client
    .watch()
    .key("w/a")
    .startRevision(String(base + 1))
    .watcher();
  print("compacted:", ((await once(behind, "error"))[0] as Error).name);
});

await part("lock and election", async () => {
  const lock = client.lock("mutex").ttl(30);
  await lock.acquire();
  print("taken:", await rejection(client.lock("mutex").acquire()));
  await lock.release();
  print("then free:", await client.lock("mutex").do(() => "held"));
  const election = client.election("office", 30);
  const a = election.campaign("a");
  await a.wait();
  const observer = await election.observe();
  print("leads:", observer.leader());
  const b = election.campaign("b");
  await b.getCampaignKey();
  const changed = new Promise<void>((resolve) => {
    observer.on("change", (leader) => leader === "b" && resolve());
  });
  const elected = b.wait();
  await a.resign();
  await elected;
  await changed;
  print("leads:", observer.leader());
  await observer.cancel();
  await b.resign();
});

await part("cluster and maintenance", async () => {
  const { members } = await client.cluster.memberList({} as never);
  print(
    "every member has a name and addresses:",
    members.every(({ name, clientURLs }) => name !== "" && clientURLs.length > 0),
  );
  print("alarms:", (await client.maintenance.alarm({ action: "Get" } as never)).alarms.length);
  const snapshot = await client.maintenance.snapshot();
  let bytes = 0;
  snapshot.on("data", ({ blob }: { readonly blob: Buffer }) => (bytes += blob.length));
  await new Promise<void>((resolve) => snapshot.on("end", () => resolve()));
  print("snapshot: pages and a checksum:", bytes % 512 === 32);
  await client.maintenance.defragment({});
});

client.close();
