/** Describes the machine. Results mean nothing without it. */
import { cpus, totalmem } from "node:os";

export function machineLine(): string {
  const [first] = cpus();
  return `Node ${process.version}, ${first?.model ?? "unknown CPU"}, ${cpus().length} cores, ${Math.round(totalmem() / 2 ** 30)} GB`;
}
