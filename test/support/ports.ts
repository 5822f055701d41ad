/** Ports for tests that must know an address before something listens on it. */
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { isFree } from "../../src/platform/node/ports.ts";

// Below the ports that `quorate cluster` chooses, and above the last one that browsers block.
const LOWEST = 10_100;
const HIGHEST = 12_000;

/** Binds the UDP port of this number until the process ends. That excludes other tests, and leaves the TCP port free. */
function reserve(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = createSocket("udp4").unref();
    socket.once("error", () => socket.close(() => resolve(false)));
    socket.bind({ port, address: "127.0.0.1", exclusive: true }, () => resolve(true));
  });
}

/** The first of `length` consecutive free ports on the loopback address. No other test gets them, even while nothing listens there. */
export async function freeBlock(length: number): Promise<number> {
  let first = randomInt(LOWEST, HIGHEST);
  for (let tried = 0, port = first; tried < HIGHEST - LOWEST; tried++, port++) {
    if (port === HIGHEST) first = port = LOWEST;
    if (!(await reserve(port)) || !(await isFree(port, "127.0.0.1"))) first = port + 1;
    else if (port >= first + length - 1) return first;
  }
  throw new Error(`found no ${length} consecutive free ports on 127.0.0.1`);
}
