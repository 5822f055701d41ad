import { badConfig } from "../base/errors.ts";
import { aboveZero, count, listOf, object, type Schema, schema, text } from "../base/validate.ts";
import { ABORT_MS, GIVE_BACK_MS, GRACE_MS, JOB_WAIT_MS_MIN } from "../client/open-sessions.ts";
import type { StopTimes } from "../client/router.ts";

/** The options of the autopilot. All replicas should have the same ones, except for `zone`. */
export interface AutopilotOptions {
  /** How many replicas vote: 1, 3, 5 or 7. Default 3. */
  readonly voters?: number | undefined;
  /**
   * How many more replicas keep the data without voting, so that they can take over a vote at once: 0 to 5. The newest
   * replicas are preferred. The others are spares without data. Default 2.
   */
  readonly standbys?: number | undefined;
  /**
   * What this replica may fail together with: the name of its machine, or of its availability zone. The voters are
   * spread over the zones, and so are the standbys. Default: the host of its peer address.
   */
  readonly zone?: string | undefined;
  /**
   * Where to look for the other replicas, besides `peers`:
   * - a list of addresses, such as "ws://10.0.0.7:7401", "10.0.0.7:7401" or "10.0.0.7". The default scheme and port
   *   are those of this replica. The list may be one string with commas, as in an environment variable;
   * - "dns:HOST" or "dns:HOST:PORT", for all A and AAAA records of a host name;
   * - "srv:NAME", for the SRV records of a name;
   * - a function that returns a list of addresses. It is called again while it fails.
   *
   * Discovery is only a hint: finding nobody never bootstraps a cluster.
   */
  readonly discovery?: string | readonly string[] | (() => Promise<readonly string[]>) | undefined;
  /**
   * With "manual", only `node.bootstrap()` or `quorate bootstrap` bootstraps the cluster.
   *
   * Default with `peers`: the agreement of all of them. Only they may then vote. Default without `peers`: the target
   * of `backup` decides, or else "manual". A replica without a peer address bootstraps alone.
   */
  readonly bootstrap?: "manual" | undefined;
  /**
   * Milliseconds after which a voter that is silent, or whose log does not grow, is swapped for a standby. If that voter
   * turns out to run, the time doubles, up to eight times this value, until ten minutes have passed without such a swap. Without a successor, a
   * voter is never removed. Default 5,000.
   */
  readonly swapAfterMs?: number | undefined;
  /**
   * Milliseconds for which two more replicas must run before the cluster grows from one voter to three, or from three
   * to five. A standby must also run this long before it gets the vote of a voter that works. A new cluster does not
   * wait. Default 10,000.
   */
  readonly stabilizationMs?: number | undefined;
  /**
   * Milliseconds for a whole shutdown, from the first call of `handover()` or `close()`. The replica tries to give its vote
   * away, or to upload the sealed data if no replica can take over. With `backup`, the last quarter is reserved for that upload,
   * and a late `close()` still gets a quarter for it. Default 20,000.
   */
  readonly closeTimeoutMs?: number | undefined;
  /**
   * The milliseconds that requests and jobs get to finish at a stop. Then their signals abort, and they have two more seconds.
   * Both must fit into three quarters of `closeTimeoutMs`. Default 5,000, or a quarter of `closeTimeoutMs` if that is more.
   */
  readonly graceMs?: number | undefined;
}

const addresses = listOf(text);

const DNS = /^(dns:[^\s/:,]+(:\d+)?|srv:[^\s/:,]+)$/;

/** The addresses in a string of `discovery`. Undefined if the string names DNS records. */
export function addressesIn(source: string): readonly string[] | undefined {
  return DNS.test(source) ? undefined : source.split(/[\s,]+/).filter((address) => address !== "");
}

function isDiscoveryText(source: string): boolean {
  const list = addressesIn(source);
  if (list === undefined) return true;
  // Reject a single host name, which probably lacks its "dns:". As an address, it would lead to only one of the
  // replicas behind that name.
  return list.length > 0 && /[,:]|^[\d.]+$/.test(source) && !list.some((address) => /^(dns|srv):/.test(address));
}

export const AUTOPILOT_OPTIONS: Schema<AutopilotOptions> = object<AutopilotOptions>({
  voters: schema("1, 3, 5 or 7", (value) => value === 1 || value === 3 || value === 5 || value === 7),
  standbys: schema("a whole number from 0 to 5", (value) => [0, 1, 2, 3, 4, 5].includes(value as number)),
  zone: schema("a string of 1 to 253 characters", (value) => typeof value === "string" && /^.{1,253}$/s.test(value)),
  discovery: schema(
    '"dns:HOST[:PORT]", "srv:NAME", "HOST:PORT,HOST:PORT", a list of addresses, a function or undefined',
    (value) =>
      typeof value === "function" ||
      (typeof value === "string" ? isDiscoveryText(value) : addresses.validate(value) === undefined),
  ),
  bootstrap: schema(
    '"manual" or undefined (to bootstrap without a command, use the option peers or backup)',
    (value) => value === "manual",
  ),
  swapAfterMs: aboveZero,
  stabilizationMs: count,
  closeTimeoutMs: count,
  graceMs: count,
});

export const AUTOPILOT_DEFAULTS = {
  voters: 3,
  standbys: 2,
  swapAfterMs: 5_000,
  stabilizationMs: 10_000,
  // Fits the 30 s that Kubernetes grants. If a platform kills the process sooner, that is no worse than giving up.
  closeTimeoutMs: 20_000,
} as const;

/** The last quarter of `closeTimeoutMs` is for the upload of the seal. */
const WORK_SHARE = 0.75;

/** The defaults leave time for the seal within Docker's grace period of ten seconds. Throws `BAD_CONFIG`. */
export function stopTimesOf(options: AutopilotOptions): StopTimes {
  const { closeTimeoutMs = AUTOPILOT_DEFAULTS.closeTimeoutMs, graceMs = Math.max(GRACE_MS, closeTimeoutMs / 4) } =
    options;
  const jobWaitMs = Math.min(graceMs + ABORT_MS, WORK_SHARE * closeTimeoutMs);
  if (options.graceMs === undefined || jobWaitMs === graceMs + ABORT_MS) return { graceMs, jobWaitMs };
  const least = Math.ceil((graceMs + ABORT_MS) / WORK_SHARE);
  throw badConfig(`an autopilot.graceMs of ${graceMs} needs an autopilot.closeTimeoutMs of at least ${least}`);
}

/** How long a stopping replica puts off the seal for its jobs. A late `close()` extends the wait for them a little. */
export function sealWaitMsOf(options: AutopilotOptions): number {
  return stopTimesOf(options).jobWaitMs + JOB_WAIT_MS_MIN + GIVE_BACK_MS;
}

/**
 * The autopilot's options as the replica gets them: a string in `discovery` has already become a list, or a function
 * that asks DNS.
 */
export interface AutopilotSettings extends AutopilotOptions {
  readonly discovery?: Exclude<AutopilotOptions["discovery"], string>;
}

/** Throws `BAD_CONFIG` for options that only make sense with a peer port. */
export function requireAlone({ discovery, bootstrap }: AutopilotSettings, hasPeers: boolean): void {
  if (discovery === undefined && bootstrap === undefined && !hasPeers) return;
  throw badConfig("a replica that looks for others needs a peer address (listenPeerUrl, --listen-peer-urls)");
}
