/** Three embedded members in this process, with a check that their states are equal. */
import { afterAll, expect, onTestFailed } from "vitest";
import { type Client, Node, StoreError } from "../../src/index.ts";
import { freeBlock } from "./ports.ts";

export interface State {
  /** 16 digits over everything replicated. */
  readonly stateHash: string;
  /** etcd's hash of the keys' history. */
  readonly hashKv: number;
}

export class EmbeddedCluster implements AsyncDisposable {
  readonly nodes: readonly Node[];
  /** An in-process client of the leader. */
  readonly leading: Client;
  /** An in-process client of a follower. */
  readonly following: Client;

  private constructor(nodes: readonly Node[], leader: Node) {
    this.nodes = nodes;
    this.leading = leader.client();
    this.following = nodes.find((node) => node !== leader)!.client();
  }

  static async open(): Promise<EmbeddedCluster> {
    const port = await freeBlock(3);
    const peers = ["n1", "n2", "n3"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
    const nodes = await Promise.all(peers.map(({ name }) => Node.open({ name, peers })));
    // Once this put succeeds, the leader is known.
    await nodes[0]!.client().put("first", "1", { timeoutMs: 60_000 });
    let leader: Node | undefined;
    while (leader === undefined) {
      leader = nodes.find((node) => node.leader === node.id);
      await new Promise((resolve) => setImmediate(resolve));
    }
    return new EmbeddedCluster(nodes, leader);
  }

  /** Each member's state, once all have applied the same entries. Rejects if one has stopped. */
  async states(): Promise<readonly State[]> {
    const clients = this.nodes.map((node) => node.client());
    try {
      const { header } = await this.leading.get("first", { timeoutMs: 60_000 });
      for (;;) {
        const all = await Promise.all(clients.map((client) => client.status("this member")));
        if (new Set(all.map(({ raftAppliedIndex }) => raftAppliedIndex)).size > 1) continue;
        const { revision } = header;
        const hashes = await Promise.all(clients.map((client) => client.hashKv("this member", { revision })));
        return all.map(({ stateHash }, i) => ({ stateHash, hashKv: hashes[i]!.hash }));
      }
    } finally {
      for (const client of clients) await client.close();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.nodes) await node.close({ transferLeadership: false });
  }
}

/** All cases share one cluster until one fails. The next case then gets a new one. */
let shared: EmbeddedCluster | undefined;

export async function sharedCluster(): Promise<EmbeddedCluster> {
  const members = (shared ??= await EmbeddedCluster.open());
  onTestFailed(async () => {
    shared = undefined;
    await members[Symbol.asyncDispose]();
  });
  return members;
}

export async function expectSame(members: EmbeddedCluster): Promise<void> {
  const states = await members.states().catch((error: unknown) => [String(error)]);
  expect(states).toEqual([states[0], states[0], states[0]]);
}

afterAll(() => shared?.[Symbol.asyncDispose]());

/**
 * Makes the call on the leader and on a follower. It must have the same effect on all members, or be rejected before it
 * is proposed.
 */
export async function expectSameOrRejected(call: (client: Client) => Promise<unknown>): Promise<void> {
  const members = await sharedCluster();
  await members.leading.put("odd", "1");
  for (const client of [members.leading, members.following]) {
    // An invalid txn operation throws synchronously, before there is a promise.
    const error: unknown = await (async () => call(client))().then(
      () => undefined,
      (reason) => reason,
    );
    if (error === undefined) continue;
    expect(error).toBeInstanceOf(StoreError);
    expect(error).toMatchObject({ outcome: "rejected" });
  }
  await expectSame(members);
}

/** As JavaScript gives it: nothing is checked. */
// biome-ignore lint/suspicious/noExplicitAny: the very point
export const untyped = (value: unknown): any => value;

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
