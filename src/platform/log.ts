/** A structured logger. A pino logger is compatible. */
export interface Logger {
  /** Logs a detail for debugging. */
  debug(fields: object, message: string): void;
  /** Logs a normal event, such as a new leader. */
  info(fields: object, message: string): void;
  /** Logs a problem that quorate recovers from, such as a lost connection. */
  warn(fields: object, message: string): void;
  /** Logs a failure that needs an operator. */
  error(fields: object, message: string): void;
}

export const silent: Logger = { debug() {}, info() {}, warn() {}, error() {} };

// Without a logger, `Node` turns these messages into warnings of the process.
export const NOT_READY = "this replica is not ready";
export const BACKUP_FAILED = "the backup has failed";
export const QUOTA_NEAR = "the store is near its quota, at which writes will be rejected";
export const QUOTA_EXCEEDED = "quota exceeded: writes are rejected";
export const NO_ZONE_TOLERANCE = "for five minutes, the loss of one zone would have stopped the cluster";
export const GOING_BACK = "the cluster goes back in time";
export const LOST_WRITES = "the recovery lacks writes of the old cluster";
export const MAY_HAVE_LOST_WRITES = "the recovery may lack writes that only this data directory has";
export const SECOND_CLUSTER =
  "found a second cluster: stop one of them (docs/operations/troubleshooting.md#split-brain)";
