/** Reads the metrics of a process that has used all its file descriptors, and again when they are free. Prints both. */
import { closeSync, openSync } from "node:fs";
import { devNull } from "node:os";
import { setImmediate } from "node:timers/promises";
import { NodeMetrics } from "../../src/embed/metrics.ts";

const metrics = new NodeMetrics();
const read = async () => ({ stats: metrics.process(), text: await metrics.render(() => "of the member\n") });
await read();
// That has started reads in the background, whose descriptors would become free later.
while (process.getActiveResourcesInfo().some((kind) => kind.startsWith("FSReq"))) await setImmediate();
const open: number[] = [];
try {
  for (;;) open.push(openSync(devNull, "r"));
} catch {
  // The limit is reached.
}
const during = await read();
for (const fd of open) closeSync(fd);
const after = await read();
metrics.close();
process.stdout.write(JSON.stringify({ during, after }));
