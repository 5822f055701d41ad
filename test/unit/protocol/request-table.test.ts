/** An incomplete row of request-table.ts does not compile. `npm run typecheck` checks the expected errors below. */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { flag, key, optional, rangeEnd, text } from "../../../src/protocol/fields.ts";
import { type RequestKind, ruleOf } from "../../../src/protocol/request-table.ts";
import type { DeleteRangeRequest, Request, StatusRequest, TxnRequest } from "../../../src/protocol/requests.ts";

const rules = {
  changes: "store",
  adds: 0,
  needsLeader: true,
  allowedOnLearner: false,
  waits: false,
  requires: "root",
  ui: "edit",
} as const;

const whole: RequestKind<DeleteRangeRequest> = {
  wire: [3, { key, rangeEnd: optional(rangeEnd), prevKv: flag }],
  ...rules,
};

// @ts-expect-error: A field is missing.
const withoutField: RequestKind<DeleteRangeRequest> = { wire: [3, { key, rangeEnd: optional(rangeEnd) }], ...rules };

const withoutKey: RequestKind<DeleteRangeRequest> = {
  // @ts-expect-error: The key has the form of a text, so no namespace would move it.
  wire: [3, { key: text, rangeEnd: optional(rangeEnd), prevKv: flag }],
  ...rules,
};

const { allowedOnLearner: _, ...unruled } = rules;
// @ts-expect-error: Whether a learner answers is missing.
const withoutLearner: RequestKind<StatusRequest> = { wire: [12, {}], ...unruled };

const { adds: __, ...free } = rules;
// @ts-expect-error: How many bytes it adds is missing. A full store would take it.
const withoutBytes: RequestKind<StatusRequest> = { wire: [12, {}], ...free };

test("each row states its rules", () => {
  for (const row of [whole, withoutField, withoutKey]) expect(row.wire[0]).toBe(3);
  for (const row of [withoutLearner, withoutBytes]) expect(row.wire[0]).toBe(12);
});

const a = encodeUtf8("a");
const txn = (...success: TxnRequest["success"]): Request => ({ kind: "txn", compare: [], success, failure: [] });

test.each<[string, Request, readonly string[]]>([
  ["a linearizable range", { kind: "range", key: a }, ["changes nothing", "needsLeader"]],
  ["a serializable range", { kind: "range", key: a, serializable: true }, ["changes nothing", "allowedOnLearner"]],
  ["a put", { kind: "put", key: a, value: a }, ["changes store", "needsLeader"]],
  ["a txn of reads", txn({ kind: "range", key: a }), ["changes nothing", "needsLeader"]],
  ["a txn that writes", txn({ kind: "put", key: a, value: a }), ["changes store", "needsLeader"]],
  ["a question about alarms", { kind: "alarm", action: "get" }, ["changes nothing", "needsLeader"]],
  ["a change of the members", { kind: "memberAdd", peerUrls: [] }, ["changes cluster", "needsLeader"]],
  ["a lock", { kind: "lock", name: a }, ["changes cluster", "waits"]],
  ["the status", { kind: "status" }, ["changes nothing", "allowedOnLearner"]],
])("%s", (_name, request, expected) => {
  const held = (["needsLeader", "allowedOnLearner", "waits"] as const).filter((name) => ruleOf(request, name));
  const changes = ruleOf(request, "changes");
  expect([`changes ${changes}`, ...held]).toEqual(expected);
});

test("rejects an unknown kind with a specific error", () => {
  const request = { kind: "constructor" } as unknown as Request;
  expect(() => ruleOf(request, "changes")).toThrow("unknown kind of request");
});
