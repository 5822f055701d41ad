import { Client } from "../../src/client/client.ts";
import type { Route } from "../../src/client/route.ts";
import type { Channel } from "../../src/protocol/channel.ts";

/**
 * Creates a client of the embedded member, without a socket. `status` and `hashKv` query that member, whatever endpoint
 * the caller names.
 */
export function inProcessClient({
  channel,
  ...options
}: { readonly channel: Channel } & ConstructorParameters<typeof Client>[1]): Client {
  // There is no other member to fail over to.
  const route: Route = {
    isInProcess: true,
    size: 0,
    current: channel,
    channelFor: () => channel,
    connect: async () => channel,
    connectTo: async () => channel,
    failed() {},
    findAnother: async () => false,
    endpointOf: () => undefined,
    close: () => channel.close(),
  };
  return new Client(route, options);
}
