/** Leadership transfer, on the leader (thesis 3.10; X1 to X6). */
import type { MemberId } from "../base/ids.ts";
import type { CoreState } from "./state.ts";

/** A second call for the same target does not extend the timeout of the transfer (X1). */
export function transferLeader(core: CoreState, target: MemberId): boolean {
  if (core.role !== "leader") return false;
  if (target === core.id) {
    const pending = core.leadTransferee !== undefined;
    core.leadTransferee = undefined;
    return pending;
  }
  const peer = core.peer(target);
  if (peer === undefined || !(peer.isVoter || peer.isVoterOutgoing)) return false;
  if (core.leadTransferee === target) return true;
  core.leadTransferee = target;
  core.transferElapsed = 0;
  core.sendDue = true;
  sendTimeoutNow(core, target);
  return true;
}

/**
 * If the target has the whole log, sends it `timeoutNow`, so that it campaigns at once. Otherwise does nothing, and the
 * leader retries after each acknowledgement. A duplicate message does no harm (X2).
 */
export function sendTimeoutNow(core: CoreState, target: MemberId): void {
  const peer = core.peer(target);
  const { lastId, term: at } = core;
  if (peer === undefined || peer.match !== lastId.index) return;
  core.send(peer.id, { kind: "timeoutNow", term: at, lastIndex: lastId.index, lastTerm: lastId.term });
}
