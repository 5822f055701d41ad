import { expect } from "vitest";
import type { Node } from "../../src/index.ts";
import { openNode } from "./node.ts";

/** A cluster with the autopilot and one voter, "b", which has taken over from "a". "c" is a spare. Returns "b". */
export async function afterSwap(): Promise<Node> {
  const open = (name: string, discovery?: Node): Promise<Node> =>
    openNode({
      name,
      listenPeerUrl: "ws://127.0.0.1:0",
      secret: "the cluster secret",
      autopilot: {
        voters: 1,
        standbys: 0,
        zone: name,
        closeTimeoutMs: 30_000,
        discovery: discovery && [discovery.peerUrl!],
      },
    });
  const a = await open("a");
  await a.bootstrap();
  const b = await open("b", a);
  await b.ready();
  await a.close();
  await b.ready();
  await open("c", b);
  await expect.poll(() => b.status.autopilot?.spares.length, { timeout: 30_000 }).toBe(1);
  return b;
}
