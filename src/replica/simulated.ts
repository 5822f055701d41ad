import type { AutopilotOptions } from "../autopilot/options.ts";
import type { Router } from "../client/router.ts";
import type { Server } from "../server/server.ts";
import type { LocalReplica } from "./local-replica.ts";

/** The parts from which `Node.open` builds a `Node` in a simulation. */
export interface SimulatedNode {
  readonly replica: LocalReplica;
  readonly router: Router;
}

export type FixedReplica = (member: Server) => LocalReplica;

/** The options of `Node.open` that the simulation looks at. */
export interface SimulatedNodeOptions {
  readonly dir?: string | undefined;
  readonly peers?: unknown;
  readonly join?: unknown;
  readonly backup?: unknown;
  readonly autopilot?: boolean | AutopilotOptions | undefined;
  /** Whether the node runs the autopilot. Also true if only the option `backup` implies it. */
  readonly hasAutopilot: boolean;
}

/**
 * The seam through which `simulate` takes over `Node.open`, before any option touches a disk, a port or a thread. `open`
 * returns a promise only if the calling code runs on a simulated machine.
 */
export const simulatedNodes: {
  open?: (options: SimulatedNodeOptions, fixed: FixedReplica) => Promise<SimulatedNode> | undefined;
} = {};
