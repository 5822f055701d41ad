import { randomInt } from "node:crypto";
import { createServer } from "node:net";

export function isFree(port: number, host: string): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", () => resolve(false));
    server.listen({ port, host, exclusive: true }, () => server.close(() => resolve(true)));
  });
}

// Linux's ephemeral ports start at 32768. Below that, no outgoing connection can take a member's port before the member
// listens.
const LOWEST = 12_000;
const HIGHEST = 32_000;

/** The first of `length` consecutive free ports on the loopback address. */
export async function freeBlock(length: number): Promise<number> {
  for (let attempt = 0; attempt < 200; attempt++) {
    const first = randomInt(LOWEST, HIGHEST - length);
    let free = true;
    for (let port = first; free && port < first + length; port++) free = await isFree(port, "127.0.0.1");
    if (free) return first;
  }
  throw new Error(`found no ${length} consecutive free ports on 127.0.0.1`);
}
