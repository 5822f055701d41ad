/** How responses look when an application logs them. */
import { inspect } from "node:util";
import { afterAll, describe, expect, it } from "vitest";
import { type Client, compare, Election, Mutex, op, Session, type StoreError, stm } from "../../src/index.ts";
import { openClient, openNode } from "../support/node.ts";

const node = await openNode({}, afterAll);
const client = node.client();
const remote = await openClient({ endpoints: [node.clientUrl!] }, afterAll);
await client.put("greeting", "hello");
await client.put("bytes", Uint8Array.of(0xff, 0x00, 0x12));

/** One response of every kind. */
async function responses(of: Client): Promise<Readonly<Record<string, unknown>>> {
  const session = await Session.open(of);
  const mutex = new Mutex(session, "mutex");
  await mutex.lock();
  const { lease } = session;
  const leading = new Election(session, "election");
  await leading.campaign("me");
  const watch = of.watch("greeting", { startRevision: 1 });
  const batch = await watch.next();
  await watch.close();
  const members = await of.members.list();
  const result = {
    get: await of.get("greeting"),
    level: await of.children(""),
    put: await of.put("other", "x", { prevKv: true }),
    delete: await of.delete("other", { prevKv: true }),
    txn: await of
      .txn()
      .if(compare.version("greeting", "=", 1))
      .then(op.get("greeting"))
      .commit(),
    watch: batch.value,
    grant: await of.lease.grant(60),
    keepAlive: await of.lease.keepAliveOnce(lease),
    timeToLive: await of.lease.timeToLive(lease, { keys: true }),
    leases: await of.lease.list(),
    "details of leases": await of.lease.details(),
    members,
    member: members.members[0],
    header: members.header,
    "members of the node": node.members,
    alarms: await of.alarms.list(),
    status: await of.status(node.clientUrl!),
    stats: await of.stats(),
    hash: await of.hashKv(node.clientUrl!),
    leader: await leading.leader(),
    stm: await stm(of, (tx) => tx.getText("greeting")),
    session,
    mutex,
    election: new Election(session, "x"),
    error: await of.lease.revoke(77n as typeof lease).catch((error: StoreError) => error),
  };
  await session.close();
  return result;
}

describe.each(["in process", "over a socket"])("responses %s", (way) => {
  const of = (): Client => (way === "in process" ? client : remote);

  it("can all be serialized by JSON.stringify", async () => {
    const failed = Object.entries(await responses(of())).flatMap(([name, response]) => {
      try {
        JSON.stringify(response);
        return [];
      } catch (error) {
        return [`${name}: ${error}`];
      }
    });
    expect(failed).toEqual([]);
  });

  it("have ids as in etcd's JSON, and keys and values as text", async () => {
    const { header, kvs } = await of().get("greeting");
    const written = JSON.parse(JSON.stringify({ header, kvs }));
    expect(written.header).toMatchObject({
      memberId: String(node.id),
      revision: header.revision,
    });
    expect(written.kvs).toMatchObject([{ key: "greeting", value: "hello", lease: "0" }]);
  });

  it("have binary values in base64", async () => {
    const { kvs } = await of().get("bytes");
    expect(JSON.parse(JSON.stringify(kvs))).toMatchObject([{ key: "bytes", value: { base64: "/wAS" } }]);
  });

  it("show text in console.log, also within a txn and a watch", async () => {
    const all = await responses(of());
    for (const name of ["get", "txn", "watch"]) {
      expect(inspect(all[name]), name).toContain("'greeting'");
      expect(inspect(all[name]), name).toContain("'hello'");
    }
  });

  it("show binary values in hexadecimal, and truncate long ones", async () => {
    expect(inspect((await of().get("bytes")).kvs)).toContain("<ff 00 12>");
    await of().put("long", "é".repeat(50_000));
    const shown = inspect((await of().get("long")).kvs);
    expect(shown).toContain("ééé");
    expect(shown.length).toBeLessThan(1_000);
  });
});
