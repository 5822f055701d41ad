import { expect, test } from "vitest";
import { displayUrlOf, usableClientUrls } from "../../../src/transport/member-addresses.ts";

const member = (client: string, peer: string) => ({ clientUrls: [`ws://${client}`], peerUrls: [`ws://${peer}`] });

test.each([
  ["127.0.0.1:7400", "10.0.0.2:7401", "10.0.0.2:7401"],
  ["127.0.0.1:7400", "127.0.0.1:7401", "127.0.0.1:7400"],
  ["n2:7400", "10.0.0.2:7401", "n2:7400"],
])("a member with the client URL %s and the peer URL %s is shown as %s", (client, peer, shown) => {
  expect(displayUrlOf(member(client, peer))).toBe(`ws://${shown}`);
});

test.each([
  ["not on loopback", member("n2:7400", "10.0.0.2:7401"), "proxy:80", true],
  ["on the same host", member("127.0.0.1:7402", "10.0.0.1:7403"), "localhost:7400", true],
  ["on the same host, for a client elsewhere", member("127.0.0.1:7402", "10.0.0.1:7403"), "proxy:80", false],
  ["on another host", member("127.0.0.1:7402", "10.0.0.2:7401"), "127.0.0.1:7400", false],
  ["of the member behind a tunnel", member("127.0.0.1:7400", "10.0.0.1:7401"), "127.0.0.1:9000", false],
  ["with a peer URL that is no address", member("127.0.0.1:7402", ""), "127.0.0.1:7400", false],
])("a client URL %s", (_, other, dialed, isUsable) => {
  const via = member("127.0.0.1:7400", "10.0.0.1:7401");
  expect(usableClientUrls(other, via, `ws://${dialed}`)).toEqual(isUsable ? other.clientUrls : []);
});
