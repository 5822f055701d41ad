/** A human-readable name for this process, such as `4312@web-7`. */
import { hostname } from "node:os";

export function processName(): string {
  return `${process.pid}@${hostname()}`;
}
