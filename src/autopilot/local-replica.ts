/** The replica in this process, as a node and its clients see it. */
import type { Router } from "../client/router.ts";
import type { CloseOptions, Successor } from "./autopilot.ts";

/** `Autopilot` implements this. The replica may run in another thread, so only plain data crosses it. */
export interface LocalReplica extends Successor {
  bootstrap(): Promise<void>;
}

/** Makes the clients of the router follow the role of a replica with the autopilot, until it stops. */
export function followReplica(router: Router, replica: LocalReplica): void {
  const update = (): void => {
    router.setCluster({ clusterId: replica.state.clusterId, peerUrls: replica.state.voterUrls });
    router.setMember(replica.server);
  };
  replica.onChange(update);
  update();
  void replica.stopped.then((error) => (error === undefined ? undefined : router.stop()));
}

export async function closeReplica(router: Router, replica: LocalReplica, options: CloseOptions): Promise<void> {
  const revoking = router.revokeSessions();
  if (revoking !== undefined) await revoking;
  // Calls in flight get their responses while the server drains.
  await replica.close(options);
  await router.close();
}
