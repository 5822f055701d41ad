/**
 * Pending proposals: commands that were proposed on this member, and whose callers wait for them.
 *
 *     add --> outbox --> Raft core --+--> entry 7 of term 3 in the log of this member, the leader --+--> applied
 *               ^            |       +--> forwarded to the leader of term 3 ------------------------+
 *               +-- parked <-+ dropped for now, for example because there is no leader
 *
 * What the caller gets depends on where the proposal is:
 *
 *                                     in the outbox, or parked     entry 7 of term 3          forwarded in term 3
 *     the command is applied          -                            its result                 its result
 *     the deadline passes             DEADLINE_EXCEEDED, rejected  TIMEOUT, unknown           TIMEOUT, unknown
 *     an entry of term 4 is applied   -                            LEADER_CHANGED, rejected   LEADER_CHANGED, unknown
 *     a snapshot replaces entry 7     -                            LEADER_CHANGED, unknown    LEADER_CHANGED, unknown
 */

import { type ErrorCode, StoreError } from "../base/errors.ts";
import type { LogIndex, Term } from "../base/ids.ts";
import { NumberMap } from "../base/number-map.ts";
import type { Waiter } from "../base/waiter.ts";
import type { EntryId } from "../raft/entry.ts";
import type { ConfChange } from "../raft/membership-types.ts";
import type { DropReason } from "../raft/message.ts";
import type { Envelope } from "../state-machine/command.ts";
import type { PreparedEnvelope } from "../state-machine/entry-codec.ts";
import type { Applied } from "../state-machine/state-machine.ts";
import { firstRef, refAfter } from "./request-ids.ts";

export interface Proposal {
  readonly ref: number;
  /** The bytes for the entry. */
  readonly data: Uint8Array;
  /** The envelope that was decoded from `data`. So the caller may mutate its own objects. */
  readonly envelope: Envelope;
  /** Set for a membership change. The entry then has the change, and the envelope is the change's context. */
  readonly change: ConfChange | undefined;
  readonly deadline: number;
  /** Only the leader of this term may propose the command. The command is never forwarded. */
  readonly onlyInTerm: Term | undefined;
  /** The member proposes the command by itself, and not for a client. */
  readonly isOwn: boolean;
  readonly caller: Waiter<Applied>;
  /** The result or the error, once the proposal is settled. */
  settlement: Applied | StoreError | undefined;
  /**
   * Undefined while the Raft core does not have the proposal. If the caller gives up then, the command is never
   * applied.
   */
  group: ProposalGroup | undefined;
}

/** A batch of proposals that the Raft core got as one entry. A proposal that is retried gets a new group. */
export interface ProposalGroup {
  /** The id by which the Raft core reports on this group. */
  readonly ref: number;
  readonly proposals: readonly Proposal[];
  /** The term in which the group was forwarded to the leader. Undefined if this member is the leader. */
  readonly forwardedInTerm: Term | undefined;
  /** The index and term of the group's entry, if this member is the leader and has appended it. */
  appended: EntryId | undefined;
  /** Callers that still wait. */
  waiting: number;
}

export class Proposals {
  readonly #byRef = new NumberMap<Proposal>();
  /** Groups that the Raft core may still drop. */
  readonly #groups = new NumberMap<ProposalGroup>();
  readonly #byIndex = new NumberMap<ProposalGroup>();
  /** Proposals that were dropped for a temporary reason, such as a missing leader. They are retried. */
  #parked: Proposal[] = [];
  /** Proposals that are settled, but whose callers are not notified yet. */
  #settled: Proposal[] = [];
  bytes: number = 0;
  /** The share of the member's own proposals in `count` and `bytes`. */
  readonly own: { count: number; bytes: number } = { count: 0, bytes: 0 };
  nextRef: number;
  #nextGroup: number;
  failed = 0;

  constructor(incarnation: number) {
    this.nextRef = firstRef(incarnation);
    this.#nextGroup = firstRef(incarnation);
  }

  get count(): number {
    return this.#byRef.size;
  }

  add(
    { data, envelope }: PreparedEnvelope,
    deadline: number,
    caller: Waiter<Applied>,
    more: Partial<Pick<Proposal, "change" | "onlyInTerm" | "isOwn">> = {},
  ): Proposal {
    const { ref } = envelope;
    const proposal: Proposal = {
      ref,
      data,
      envelope,
      change: more.change,
      deadline,
      onlyInTerm: more.onlyInTerm,
      isOwn: more.isOwn === true,
      caller,
      settlement: undefined,
      group: undefined,
    };
    this.#byRef.set(ref, proposal);
    this.bytes += data.length;
    if (proposal.isOwn) {
      this.own.count += 1;
      this.own.bytes += data.length;
    }
    return proposal;
  }

  /** Call this before the Raft core gets the proposals, because the core may drop them at once. */
  proposeBatch(proposals: readonly Proposal[], forwardedInTerm: Term | undefined): ProposalGroup {
    const group = {
      ref: this.#nextGroup,
      proposals,
      forwardedInTerm,
      appended: undefined,
      waiting: proposals.length,
    };
    this.#nextGroup = refAfter(group.ref);
    this.#groups.set(group.ref, group);
    for (const proposal of proposals) proposal.group = group;
    return group;
  }

  appended(ref: number, id: EntryId): void {
    const group = this.#groups.get(ref);
    if (group === undefined) return;
    this.#groups.delete(ref);
    group.appended = id;
    this.#byIndex.set(id.index, group);
  }

  /** The envelopes of an entry that this member proposed itself, so that they need not be decoded again. */
  readonly decoded = (index: LogIndex, term: Term): readonly Envelope[] | undefined => {
    const group = this.#byIndex.get(index);
    return group?.appended?.term === term ? group.proposals.map(({ envelope }) => envelope) : undefined;
  };

  readonly isPending = ({ ref, proposer, incarnation }: Envelope): boolean => {
    const own = this.#byRef.get(ref)?.envelope;
    return own !== undefined && own.proposer === proposer && own.incarnation === incarnation;
  };

  /**
   * The core dropped the group, so none of it will be applied (U3). If the reason is temporary, the proposals are
   * retried, so that callers do not notice an election.
   */
  dropped(ref: number, reason: DropReason): void {
    const group = this.#groups.get(ref);
    if (group === undefined) return;
    this.#groups.delete(ref);
    for (const proposal of group.proposals) {
      if (this.#byRef.get(proposal.ref) === undefined) continue;
      proposal.group = undefined;
      switch (reason) {
        case "noLeader":
        case "transferring":
        case "confChangePending":
          this.#parked.push(proposal);
          break;
        case "busy":
          this.#reject(proposal, new StoreError("TOO_MANY_REQUESTS"));
          break;
        case "notMember":
          this.#reject(proposal, new StoreError("MEMBER_REMOVED"));
          break;
        case "invalid":
          this.#reject(proposal, new StoreError("UNHEALTHY"));
      }
    }
  }

  takeParked(): Proposal[] {
    if (this.#parked.length === 0) return [];
    const parked = this.#parked.filter((proposal) => this.#byRef.get(proposal.ref) !== undefined);
    this.#parked = [];
    return parked;
  }

  get parkedCount(): number {
    return this.#parked.length;
  }

  applied(applied: Applied): void {
    const appended = this.#byIndex.get(applied.index);
    if (appended !== undefined) {
      this.#byIndex.delete(applied.index);
      // An entry of another term was committed at the group's index, so the group is lost (U4).
      if (appended.appended?.term !== applied.term) {
        for (const lost of appended.proposals) {
          if (this.#byRef.get(lost.ref) !== undefined)
            this.#reject(lost, new StoreError("LEADER_CHANGED", { outcome: "rejected" }));
        }
      }
    }
    const { envelope } = applied;
    if (envelope !== undefined && this.isPending(envelope)) this.#settle(this.#byRef.get(envelope.ref)!, applied);
  }

  /**
   * An entry of a newer term was applied, so all committed entries of older terms are applied too. A proposal of an
   * older term that was not among them is lost. A forwarded proposal is only probably lost, so its outcome is unknown.
   * The callers get these errors now, and need not wait for their deadline.
   */
  newTermApplied(term: Term): void {
    for (const proposal of this.#all()) {
      const { group } = proposal;
      if (group === undefined) continue;
      const { appended, forwardedInTerm } = group;
      if (appended !== undefined && appended.term < term) {
        this.#reject(proposal, new StoreError("LEADER_CHANGED", { outcome: "rejected" }));
      } else if (appended === undefined && forwardedInTerm !== undefined && forwardedInTerm < term) {
        this.#reject(proposal, new StoreError("LEADER_CHANGED", { outcome: "unknown" }));
      }
    }
    for (const at of this.#byIndex.keys()) if (this.#byIndex.get(at)!.appended!.term < term) this.#byIndex.delete(at);
  }

  /**
   * A snapshot has replaced the log up to `index`. This member cannot know whether the snapshot contains its proposals,
   * so their outcome is unknown.
   */
  replaced(index: LogIndex, term: Term): void {
    for (const proposal of this.#all()) {
      const { group } = proposal;
      if (group === undefined) continue;
      const { appended, forwardedInTerm } = group;
      if (appended === undefined ? forwardedInTerm === undefined : appended.index > index) continue;
      this.#reject(proposal, new StoreError("LEADER_CHANGED", { outcome: "unknown" }));
    }
    for (const at of this.#byIndex.keys()) if (at <= index) this.#byIndex.delete(at);
    this.newTermApplied(term);
  }

  /** The command may be proposed only by the leader of one term, and this member does not lead that term. */
  rejectWrongTerm(proposal: Proposal): void {
    if (this.#byRef.get(proposal.ref) !== undefined) this.#reject(proposal, new StoreError("NOT_LEADER"));
  }

  expire(now: number): void {
    // First pick the few proposals that are due, then sort them. Sorting all would take longer than the rest of the
    // tick.
    for (const proposal of this.#all((each) => each.deadline <= now)) {
      this.#reject(
        proposal,
        proposal.group !== undefined
          ? new StoreError("TIMEOUT", { outcome: "unknown" })
          : new StoreError("DEADLINE_EXCEEDED", { outcome: "rejected" }),
      );
    }
    // There may be no leader for a long time. Proposals without a waiting caller must not pile up meanwhile.
    if (this.#parked.length > 0) this.#parked = this.#parked.filter(({ ref }) => this.#byRef.get(ref) !== undefined);
  }

  failAll(code: ErrorCode, cause: unknown): void {
    for (const proposal of this.#all()) {
      this.#reject(
        proposal,
        new StoreError(code, { outcome: proposal.group !== undefined ? "unknown" : "rejected", cause }),
      );
    }
    this.#parked = [];
    this.#byIndex.clear();
  }

  /** The member's own proposals stay. */
  failThoseOfClients({ code, message }: StoreError): void {
    for (const proposal of this.#all(({ isOwn }) => !isOwn)) {
      const outcome = proposal.group !== undefined ? "unknown" : "rejected";
      this.#reject(proposal, new StoreError(code, { outcome, message }));
    }
  }

  /** The matching proposals, oldest first. */
  #all(matches: (proposal: Proposal) => boolean = () => true): Proposal[] {
    return this.#byRef
      .values()
      .filter(matches)
      .sort((a, b) => a.ref - b.ref);
  }

  #reject(proposal: Proposal, error: StoreError): void {
    this.failed += 1;
    this.#settle(proposal, error);
  }

  /** Notifies the callers together in a microtask, because messages and WAL writes are more urgent. */
  #settle(proposal: Proposal, settlement: Applied | StoreError): void {
    this.#byRef.delete(proposal.ref);
    this.bytes -= proposal.data.length;
    if (proposal.isOwn) {
      this.own.count -= 1;
      this.own.bytes -= proposal.data.length;
    }
    const { group } = proposal;
    // If the leader accepts a forwarded group, the Raft core reports nothing about it. So forget the group here.
    if (group !== undefined && --group.waiting === 0) this.#groups.delete(group.ref);
    proposal.settlement = settlement;
    if (this.#settled.length === 0) void Promise.resolve().then(() => this.#notifyCallers());
    this.#settled.push(proposal);
  }

  #notifyCallers(): void {
    const settled = this.#settled;
    this.#settled = [];
    for (const { caller, settlement } of settled) {
      if (settlement instanceof StoreError) caller.reject(settlement);
      else caller.resolve(settlement!);
    }
  }
}
