import { connect } from "quorate";

await using client = await connect();

const { members } = await client.members.list();
console.log("members:", members.length);

// Keys that are attached to the lease expire after 30 seconds, unless the lease is kept alive.
const lease = await client.lease.grant(30);
console.log(`lease granted for ${lease.ttl} s`);

const watch = client.watch("services/", { prefix: true });
await watch.opened();

await client.put("services/7", JSON.stringify({ host: "10.0.0.7", port: 80 }), { lease: lease.id });
const { kvs } = await client.get("services/", { prefix: true });
for (const kv of kvs) console.log("get", kv.keyText(), kv.json());

await client.lease.revoke(lease.id);

for await (const { events } of watch) {
  for (const { type, kv } of events) console.log(type, kv.keyText());
  if (events.some(({ type }) => type === "delete")) break;
}
