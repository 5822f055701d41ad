import type { Client } from "./client.ts";
import type { ConnectionOptions } from "./connection.ts";

/**
 * The seam through which `simulate` takes over `connect`, so that an application needs no change for its test.
 * `connector` returns a function only if the calling code runs on a simulated machine.
 */
export const simulation: {
  connector?: () => ((options: ConnectionOptions) => Promise<Client>) | undefined;
} = {};
