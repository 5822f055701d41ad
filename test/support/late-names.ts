/**
 * Two members and a client use host names. The first DNS server is silent, so the resolver tries the second only after
 * a timeout. Prints what the client reads.
 */
import { createSocket } from "node:dgram";
import { connect, Node } from "../../src/index.ts";

const [silent, answers] = process.argv.slice(2);
const A = 1;
/** An A record for the queried name: 127.0.0.1, with a TTL of one second. */
const RECORD = Buffer.from("c00c000100010000000100047f000001", "hex");

const servers = [silent, answers].map((address) => {
  const socket = createSocket("udp4").bind(53, address);
  if (address === answers) {
    socket.on("message", (query, from) => {
      const end = query.indexOf(0, 12) + 5;
      const isAsked = query.readUInt16BE(end - 4) === A;
      const head = Buffer.from([query[0]!, query[1]!, 0x81, 0x80, 0, 1, 0, isAsked ? 1 : 0, 0, 0, 0, 0]);
      socket.send(
        Buffer.concat([head, query.subarray(12, end), ...(isAsked ? [RECORD] : [])]),
        from.port,
        from.address,
      );
    });
  }
  return socket;
});

const peers = [1, 2].map((n) => ({
  name: `n${n}`,
  peerUrl: `ws://n${n}.test:740${n}`,
  clientUrl: `ws://n${n}.test:750${n}`,
}));
const members = await Promise.all(
  peers.map(({ name }, i) => {
    const listen = { listenPeerUrl: `ws://127.0.0.1:740${i + 1}`, listenClientUrl: `ws://127.0.0.1:750${i + 1}` };
    return Node.open({ name, peers, ...listen });
  }),
);
const client = await connect({ endpoints: peers.map(({ clientUrl }) => clientUrl) });
await client.put("a", "1", { timeoutMs: 20_000 });
process.stdout.write((await client.get("a")).kvs[0]!.text());
await client.close();
for (const member of members) await member.close({ transferLeadership: false });
for (const server of servers) server.close();
