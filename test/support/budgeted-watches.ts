import { onTestFinished } from "vitest";
import { Client } from "../../src/client/client.ts";
import { UnreadEvents } from "../../src/client/unread-events.ts";
import { SimulatedCluster } from "../../src/testing/index.ts";
import { inProcessClient } from "./in-process-client.ts";
import type { ScriptedCluster } from "./scripted-cluster.ts";
import { simulatedDial } from "./simulated-client.ts";
import { SimulatedPort } from "./simulated-port.ts";

export const CHANNELS = ["in process", "port", "WebSocket", "gRPC"] as const;

export interface BudgetedClients {
  readonly unreadEvents: UnreadEvents;
  /** The first two use the member n1, and the others all members. */
  readonly clients: Readonly<Record<(typeof CHANNELS)[number], Client>>;
}

/** A client for each kind of channel, on the host "app". Their watches share a budget of `maxBytes`. */
export async function budgetedClients(
  story: ScriptedCluster,
  maxBytes: number,
  portWindowBytes?: number,
  maxRevisionBytes: number = Infinity,
): Promise<BudgetedClients> {
  const { world, cluster } = story;
  const process = world.host("app").boot();
  const { clock, random } = process;
  const unreadEvents = new UnreadEvents(clock, maxBytes, maxRevisionBytes);
  const options = { clock, random, unreadEvents };
  const server = cluster.server("n1")!;
  const urls = cluster.names.map((name) => SimulatedCluster.clientUrl(name));
  const remote = (host: string, endpoints: readonly string[]): Promise<Client> =>
    Client.open({ ...options, endpoints, dial: simulatedDial(world, host, process) });
  const port = new SimulatedPort(server, portWindowBytes);
  const clients = {
    "in process": inProcessClient({ ...options, channel: server.channel() }),
    port: inProcessClient({ ...options, channel: port.channels.open(undefined) }),
    WebSocket: await remote("app", urls),
    // Each simulated call has its own connection, so a ping would not notice that the network has crashed "app".
    gRPC: await remote(
      "grpc",
      urls.map((url) => url.replace(/^ws/, "http")),
    ),
  };
  onTestFinished(async () => {
    await story.settle(Promise.all(Object.values(clients).map((client) => client.close())));
  });
  return { unreadEvents, clients };
}
