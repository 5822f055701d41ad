import type { Channel } from "../protocol/channel.ts";
import { Client } from "./client.ts";
import type { Route } from "./route.ts";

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
    size: 0,
    current: channel,
    switchToLeader() {},
    connect: async () => channel,
    connectTo: async () => channel,
    failed() {},
    findAnother: async () => false,
    endpointOf: () => undefined,
    close: () => channel.close(),
  };
  return new Client(route, options);
}
