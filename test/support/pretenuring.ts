/** Prints where V8 allocates a response after many earlier ones have survived. Run it with `--allow-natives-syntax`. */
import { decodeResponse, encodeResponse } from "../../src/protocol/codec.ts";
import type { Response } from "../../src/protocol/responses.ts";

const isYoung = new Function("value", "return %InYoungGeneration(value)") as (value: unknown) => boolean;

const bytes = encodeResponse({
  header: { clusterId: 1n, memberId: 1n, revision: 1, raftTerm: 1 },
  result: { kind: "put", revision: 1 },
} as Response);
const responses: Response[] = [];
let isLastYoung = false;
for (let i = 0; i < 500_000; i++) {
  responses.push(decodeResponse(bytes));
  // A collection may move a single response before it is checked.
  if (i >= 499_900) isLastYoung ||= isYoung(responses[i]);
}
console.log(isLastYoung ? "young" : "old");
