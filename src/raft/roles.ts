import { fail } from "../base/assert.ts";
import type { MemberId, Term } from "../base/ids.ts";
import type { CoreState } from "./state.ts";

/** Only a new term clears the vote (E9). A follower's election timeout keeps running, even in a new term (E2). */
export function becomeFollower(core: CoreState, term: Term, leader: MemberId | undefined): void {
  if (term < core.term) fail("V1", `term ${term} below ${core.term}`);
  if (term > core.term) {
    core.term = term;
    core.votedFor = undefined;
  }
  if (core.role === "leader") stepDown(core);
  if (core.role !== "follower") core.resetElectionTimer();
  core.role = "follower";
  core.tally.clear();
  core.setLeader(leader);
}

function stepDown(core: CoreState): void {
  for (const peer of core.peers) {
    if (peer.snapshotSession !== 0) core.abortSnapshots.push({ to: peer.id, session: peer.snapshotSession });
  }
  core.peers = [];
  core.uncommittedBytes = 0;
  core.leadTransferee = undefined;
  core.removedAt = 0;
  core.sendDue = false;
  for (const { ref, from } of core.reads.takeAll()) {
    if (from === undefined) core.readsDropped.push({ ref, reason: "noLeader" });
    else core.send(from, { kind: "readResponse", ref, index: undefined });
  }
}
