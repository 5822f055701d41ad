/** main.ts runs this in new namespaces. It starts a cluster, and takes one manifest through its events until one fails. */
import { inspect } from "node:util";
import { Cluster, type Folders } from "./cluster.ts";
import { type Cost, Load } from "./load.ts";
import { NO_OUTAGE } from "./suite.ts";
import { SUITES } from "./suites.ts";

export interface Task {
  readonly manifest: string;
  readonly events: readonly string[];
  readonly folders: Folders;
}

/** The worker prints one for each event, as a line of JSON. */
export type Result = { readonly cost: Cost; readonly seconds: number } | { readonly error: string };

const report = (result: Result): void => console.log(JSON.stringify(result));

// The input ends if main.ts is killed.
process.stdin.on("end", () => process.exit(1)).resume();

const { manifest, events, folders } = JSON.parse(process.env.TASK!) as Task;
const suite = SUITES[manifest]!;
const cluster = await Cluster.start(folders);
try {
  const load = new Load(await suite.deploy(cluster), (text) => cluster.note(text));
  for (const event of events) {
    cluster.note(`== ${event}`);
    const begun = performance.now();
    const cost = await load.during(() => suite.events[event]!(cluster), suite.limits[event] ?? NO_OUTAGE);
    report({ cost, seconds: Math.round((performance.now() - begun) / 1_000) });
  }
} catch (error) {
  report({ error: inspect(error) });
  cluster.logs.collect();
  await cluster.run("kubectl get nodes,pods,pvc,hpa -o wide; kubectl events");
}
process.exit();
