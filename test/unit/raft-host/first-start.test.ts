import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { clusterId, memberId } from "../../../src/base/ids.ts";
import { FirstStart } from "../../../src/raft-host/bootstrap/check-rules.ts";
import { joinState } from "../../../src/raft-host/bootstrap/initial-state.ts";

const member = (id: bigint, name: string) =>
  ({ id: memberId(id), name, peerUrls: [`ws://n${id}:7401`], clientUrls: [], isLearner: false }) as const;

// Found by `npm run sim -- --seed 3885610908 --workload exactly-once`.
test.for([
  { cluster: 7n, rejection: "UNAVAILABLE", step: { kind: "wait" } },
  { cluster: 7n, rejection: "MEMBER_REMOVED", step: { kind: "fail", error: { code: "MEMBER_REMOVED" } } },
  { cluster: 8n, rejection: "CLUSTER_MISMATCH", step: { kind: "fail", error: { code: "BAD_CONFIG" } } },
] as const)(
  "a new member that is missing from a peer's stale list waits, unless it cannot join: $rejection",
  (each) => {
    const [peer, self] = [member(1n, "n1"), member(2n, "")];
    const initial = joinState({ id: self.id, clusterId: clusterId(7n), members: [peer, self] });
    const start = new FirstStart("n2", self.peerUrls[0], initial);
    start.onRejected(peer.peerUrls[0], new StoreError(each.rejection));
    expect(start.onMemberList(clusterId(each.cluster), [peer])).toMatchObject(each.step);
  },
);
