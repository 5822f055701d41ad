import { onTestFinished } from "vitest";
import { type Client, type ConnectOptions, connect, Node, type NodeOptions } from "../../src/index.ts";

/** `onTestFinished`, or `afterAll` for what all tests of a file share. */
type AtEnd = (close: () => Promise<void>) => void;

/** A test may end while it holds locks. `close()` would wait ten seconds for their release. */
export function abandonLocks({ host }: Client): void {
  if (host.sessions.hasJobs) host.sessions.loseAll(new Error("the test is over"));
}

/** Opens a member that clients reach at its `clientUrl`. It closes when the test ends. */
export async function openNode(options: NodeOptions = {}, atEnd: AtEnd = onTestFinished): Promise<Node> {
  const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0", ...options });
  // Weak, because some tests check that closed clients are collected.
  const clients: WeakRef<Client>[] = [];
  const newClient = node.client.bind(node);
  node.client = (...options) => {
    const client = newClient(...options);
    clients.push(new WeakRef(client));
    return client;
  };
  atEnd(() => {
    for (const client of clients.flatMap((each) => each.deref() ?? [])) abandonLocks(client);
    return node.close({ transferLeadership: false });
  });
  return node;
}

/** Connects a client, which closes when the test ends. */
export async function openClient(options: ConnectOptions, atEnd: AtEnd = onTestFinished): Promise<Client> {
  const client = await connect(options);
  atEnd(() => {
    abandonLocks(client);
    return client.close();
  });
  return client;
}
