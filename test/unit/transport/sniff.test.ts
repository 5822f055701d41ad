import { Socket } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { sniffProtocol } from "../../../src/transport/node/sniff.ts";

// One read of a TLS socket can bring several records.
test("the protocol is known if its first bytes wait in several chunks", async () => {
  const socket = new Socket();
  onTestFinished(() => void socket.destroy());
  const onKnown = vi.fn();
  sniffProtocol(socket, onKnown);
  for (const chunk of ["P", "R", "I *", " HTTP/2.0"]) socket.push(chunk);
  await new Promise(setImmediate);
  expect(onKnown.mock.calls).toEqual([["http2"]]);
  socket.push(null);
  expect(Buffer.concat(await socket.toArray()).toString()).toBe("PRI * HTTP/2.0");
});
