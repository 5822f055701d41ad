import { onTestFinished } from "vitest";
import { type Client, type ConnectOptions, connect, Node, type NodeOptions } from "../../src/index.ts";

/** `onTestFinished`, or `afterAll` for what all tests of a file share. */
type AtEnd = (close: () => Promise<void>) => void;

/** Opens a member that clients reach at its `clientUrl`. It closes when the test ends. */
export async function openNode(options: NodeOptions = {}, atEnd: AtEnd = onTestFinished): Promise<Node> {
  const node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0", ...options });
  atEnd(() => node.close({ transferLeadership: false }));
  return node;
}

/** Connects a client, which closes when the test ends. */
export async function openClient(options: ConnectOptions, atEnd: AtEnd = onTestFinished): Promise<Client> {
  const client = await connect(options);
  atEnd(() => client.close());
  return client;
}
