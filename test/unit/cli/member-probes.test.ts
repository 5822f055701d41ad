/** As on etcd, these members have no stats. test/e2e/cli/shared-client-url.test.ts has members whose peers are asked. */
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { memberId } from "../../../src/base/ids.ts";
import { probeMembers } from "../../../src/cli/member-probes.ts";
import type { Response, StatusResult } from "../../../src/protocol/responses.ts";
import { responseOf, Script } from "../client/scripted.ts";

/** Probes three members. The third has the client URL of the second. */
async function kindsOf(status: (id: number) => Promise<Response>): Promise<readonly string[]> {
  const script = await Script.open(2);
  const members = ["m1", "m2", "m2"].map((url, i) => ({
    id: memberId(i + 1),
    name: `n${i + 1}`,
    isLearner: false,
    clientUrls: [url],
    peerUrls: [],
  }));
  for (const member of script.members) {
    member.respond = async ({ kind }) => {
      if (kind === "stats") throw new StoreError("INVALID_REQUEST");
      return kind === "status" ? status(member.id) : responseOf({ kind: "members", members });
    };
  }
  const call = { timeoutMs: 5_000, signal: new AbortController().signal };
  const { probes } = await script.settle(probeMembers(script.client, call));
  return probes.map(({ kind }) => kind);
}

test("one member's response is not taken for another's", async () => {
  const kinds = await kindsOf(async (id) => responseOf({ kind: "status" } as StatusResult, id));
  expect(kinds).toEqual(["direct", "direct", "failed"]);
});

test("a rejected user shows that a member runs only if no other member has that client URL", async () => {
  const kinds = await kindsOf(() => Promise.reject(new StoreError("PERMISSION_DENIED")));
  expect(kinds).toEqual(["denied", "failed", "failed"]);
});
