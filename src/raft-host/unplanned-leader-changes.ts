/**
 * Counts the leaders that were elected because the last one was lost, even if the same member has won again. A leadership
 * transfer does not count, and neither does the first leader after a start, so a rolling deploy adds nothing.
 *
 * Only a vote request shows which kind of election it was. A member that has seen none, such as a learner, counts nothing.
 * Each election needs a quorum of voters, and those count it.
 */
import type { Term } from "../base/ids.ts";
import type { Message } from "../raft/message.ts";
import type { SoftState } from "../raft/ready.ts";

export class UnplannedLeaderChanges {
  count = 0;
  /** The term of the last known leader. */
  #leaderTerm: Term | undefined;
  /** The newest term with an election that was no transfer. */
  #electionTerm = 0;

  /** Call this for each message that the member sends or receives. */
  onMessage(message: Message): void {
    if (message.kind !== "requestVote" || message.transfer) return;
    this.#electionTerm = Math.max(this.#electionTerm, message.term);
  }

  onSoftState({ leader, term }: SoftState): void {
    // A member that was only cut off finds its leader again in the same term.
    if (leader === undefined || term === this.#leaderTerm) return;
    if (this.#leaderTerm !== undefined && this.#electionTerm > this.#leaderTerm) this.count += 1;
    this.#leaderTerm = term;
  }
}
