/**
 * A client of the benchmark `features`. Its argument is a `Target` as JSON. It responds to each line on stdin with one
 * line of JSON. A `Plan` is only read, so that parsing it is not measured. An empty line runs it, and the response is the
 * size of its results, or the text of an error.
 */
import { createInterface } from "node:readline";
import type * as Quorate from "../../../../src/index.ts";
import { commandCaller } from "./command.ts";
import { gatewayCaller } from "./gateway.ts";
import { libraryCaller } from "./library.ts";
import { type Caller, type Plan, runPlan } from "./plan.ts";

export type Target =
  | { readonly kind: "gateway"; readonly endpoint: string }
  | { readonly kind: "command"; readonly command: readonly string[]; readonly file: string }
  | {
      readonly kind: "library";
      readonly library: string;
      readonly endpoint: string;
      readonly protocol?: "quorate" | "etcd";
      /** Embeds this member. */
      readonly node?: Quorate.NodeOptions;
    };

async function callerOf(target: Target): Promise<Caller> {
  if (target.kind === "gateway") return gatewayCaller(target.endpoint);
  if (target.kind === "command") return commandCaller(target.command, target.file);
  const library = (await import(target.library)) as typeof Quorate;
  const { endpoint, protocol, node } = target;
  const client =
    node === undefined
      ? await library.connect({ endpoints: [endpoint], protocol, timeoutMs: 60_000 })
      : (await library.Node.open(node)).client();
  return libraryCaller(library, client, endpoint);
}

const caller = await callerOf(JSON.parse(process.argv[2]!) as Target);
let plan: Plan = { calls: [], callers: 1 };
for await (const line of createInterface({ input: process.stdin })) {
  if (line !== "") plan = JSON.parse(line) as Plan;
  console.log(JSON.stringify(line === "" ? await runPlan(plan, caller).catch(String) : 0));
}
process.exit(0);
