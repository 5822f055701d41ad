import { decodeHello, type Hello } from "../../src/raft-host/bootstrap/hello.ts";
import type { SimulatedWorld } from "../../src/testing/world.ts";
import type { Connection } from "../../src/transport/network.ts";
import { isHandshakeFrame } from "../../src/transport/peer/handshake.ts";

/** Where the hello begins, for the kinds "welcome" and "hello" of a handshake's frames. */
const HELLO_AT: Readonly<Record<number, number>> = { 4: 39, 5: 7 };

/** Taps the network of the host's next processes. The result returns the last hello that they have sent. */
export function tapHellos({ network }: SimulatedWorld, host: string): () => Hello | undefined {
  let last: Hello | undefined;
  const tap = (connection: Connection): Connection => {
    const send = connection.send.bind(connection);
    connection.send = (frame) => {
      const at = isHandshakeFrame(frame) ? HELLO_AT[frame[6]!] : undefined;
      if (at !== undefined && frame.length > at) last = decodeHello(frame.subarray(at));
      send(frame);
    };
    return connection;
  };
  const endpoint = network.endpoint.bind(network);
  network.endpoint = (name) => {
    const inner = endpoint(name);
    if (name !== host) return inner;
    return {
      listen: (options) => inner.listen({ ...options, onConnection: (each) => options.onConnection(tap(each)) }),
      dial: (url, options) => inner.dial(url, options).then(tap),
    };
  };
  return () => last;
}
