/** Clients in a simulated world that speak quorate's protocol or etcd's. */
import type { Client, ClientOptions } from "../../src/client/client.ts";
import { openEtcdChannel } from "../../src/client/etcd/channel.ts";
import { TtlWrites } from "../../src/client/ttl-writes.ts";
import { silent } from "../../src/platform/log.ts";
import type { Credentials } from "../../src/protocol/identity.ts";
import { MAX_FRAME_BYTES, simulatedClient as plainClient } from "../../src/testing/cluster.ts";
import type { ProcessWorld, SimulatedWorld } from "../../src/testing/world.ts";
import { connectChannel } from "../../src/transport/channel/client-channel.ts";
import type { Connection } from "../../src/transport/network.ts";
import { simulatedCaller } from "./grpc-caller.ts";

/** `through` may wrap the connections. If the endpoints begin with `http://`, the client speaks etcd's gRPC. */
export function simulatedClient(
  world: SimulatedWorld,
  name: string,
  endpoints: readonly string[],
  through: (connection: Connection) => Connection = (connection) => connection,
  exactlyOnce: boolean = true,
  preferLeader?: boolean,
  credentials?: Credentials,
): Promise<Client> {
  return plainClient(world, name, endpoints, (process) => ({
    exactlyOnce,
    TtlWrites,
    ...(preferLeader === undefined ? {} : { preferLeader }),
    dial: simulatedDial(world, name, process, through, credentials),
  }));
}

/** The `dial` of such a client, in a process of the host `name`. */
export function simulatedDial(
  world: SimulatedWorld,
  name: string,
  { clock, network }: ProcessWorld,
  through: (connection: Connection) => Connection = (connection) => connection,
  credentials?: Credentials,
): ClientOptions["dial"] {
  return async (endpoint, timeoutMs) => {
    if (endpoint.startsWith("http:")) {
      return openEtcdChannel(await simulatedCaller(world, name, clock, endpoint), { clock, timeoutMs, credentials });
    }
    const connection = await network.dial(endpoint, { maxFrameBytes: MAX_FRAME_BYTES, timeoutMs });
    return connectChannel(through(connection), { clock, log: silent, timeoutMs, credentials });
  };
}
