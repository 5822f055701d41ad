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
