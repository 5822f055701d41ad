/**
 * The first start: decides whether a member without data may join the cluster. Either this is its first start, or it
 * has run before, voted, and lost its data. So it joins only when all other members have confirmed that they never saw
 * it with data. If the cluster is already running, its member list replaces the configured one.
 *
 * This class does no I/O. `BootstrapCheck` talks to the other members, and executes each step.
 */
import { type ErrorDetails, StoreError } from "../../base/errors.ts";
import { type ClusterId, formatId, type MemberId } from "../../base/ids.ts";
import type { Member } from "../../protocol/key-value.ts";
import type { Hello } from "./hello.ts";
import { dataLost, findSelfIn, type InitialState, joinState } from "./initial-state.ts";

export type FirstStartStep =
  | { readonly kind: "wait" }
  /** Request the member list of the running cluster from the member at this address. Then call `onMemberList` or `onMemberListError`. */
  | { readonly kind: "query"; readonly url: string }
  /** Start with this state. */
  | { readonly kind: "begin"; readonly initial: InitialState }
  /** The running cluster has another initial state for this member. Check it like the first one. */
  | { readonly kind: "checkAgain"; readonly initial: InitialState }
  | { readonly kind: "fail"; readonly error: StoreError };

const WAIT: FirstStartStep = { kind: "wait" };

export class FirstStart {
  readonly #name: string;
  readonly #peerUrl: string | undefined;
  readonly #initial: InitialState;
  /** Members that have not responded yet. */
  readonly #missing: Set<MemberId>;
  /** Members that have seen this one with data. */
  readonly #sawData = new Set<MemberId>();
  /** The request in flight for the member list. `rejection` is its cause, if a member has rejected this one. */
  #pendingRequest: { readonly rejection: StoreError | undefined } | undefined;
  /** A running cluster may know this member by another id. */
  #isRejected = false;
  /** The error with which this member fails, because another one has seen it with data. */
  #dataLostError: StoreError | undefined;

  constructor(name: string, peerUrl: string | undefined, initial: InitialState) {
    this.#name = name;
    this.#peerUrl = peerUrl;
    this.#initial = initial;
    this.#missing = new Set(initial.peersToCheck.map(({ id }) => id));
  }

  /** The names of the members that have not responded yet. */
  get waitingFor(): readonly string[] {
    return this.#initial.members.filter(({ id }) => this.#missing.has(id)).map(({ name }) => name);
  }

  /**
   * False once a member has reported that it has seen this one with data. So check again right before the member
   * starts: a member that was added later may have reported it at the last moment.
   */
  get mayStart(): boolean {
    return this.#dataLostError === undefined;
  }

  /**
   * The peer's hello lists the members that it has seen with data. That counts only once the connection is up, because
   * a member also sends its hello to a removed member, and then rejects the connection.
   */
  onHello(peer: MemberId, { seenMembers }: Hello): void {
    if (seenMembers.includes(this.#initial.memberId)) this.#sawData.add(peer);
  }

  connected(peer: MemberId): FirstStartStep {
    this.#missing.delete(peer);
    if (this.#sawData.has(peer)) {
      this.#dataLostError = seenWithDataError(this.#name, this.#initial, peer);
      // The cluster may have removed this member and added it again with another id. So request the member list. This
      // member has no address of a peer that it does not know.
      const { peersToCheck } = this.#initial;
      return this.#requestMembers((peersToCheck.find(({ id }) => id === peer) ?? peersToCheck[0]!).urls[0]!);
    }
    return this.#missing.size === 0 && this.#dataLostError === undefined
      ? { kind: "begin", initial: this.#initial }
      : WAIT;
  }

  /** The cluster may know this member by another id. */
  onRejected(url: string, rejection: StoreError): FirstStartStep {
    this.#isRejected = true;
    return this.#requestMembers(url, rejection);
  }

  /** Call this periodically. The cluster may have removed a member whose response is still missing. */
  recheck(): FirstStartStep {
    const responded = this.#initial.peersToCheck.find(({ id }) => !this.#missing.has(id));
    return responded?.urls[0] === undefined ? WAIT : this.#requestMembers(responded.urls[0]);
  }

  /**
   * Call this if the operator is sure that this member never had data. Members that do not respond may be lost
   * permanently, and the others may need this one for a quorum.
   */
  skipWait(): FirstStartStep {
    const mayStart = this.mayStart && !this.#isRejected && this.#pendingRequest === undefined;
    return mayStart ? { kind: "begin", initial: this.#initial } : this.recheck();
  }

  #requestMembers(url: string, rejection?: StoreError): FirstStartStep {
    if (this.#pendingRequest !== undefined) return WAIT;
    this.#pendingRequest = { rejection };
    return { kind: "query", url };
  }

  onMemberList(clusterId: ClusterId, members: readonly Member[]): FirstStartStep {
    const { rejection } = this.#pendingRequest!;
    this.#isRejected = false;
    const self = members.find(({ id }) => id === this.#initial.memberId);
    if (self !== undefined && this.#dataLostError !== undefined) return this.onMemberListError(this.#dataLostError);
    const isRemoved = this.#dataLostError !== undefined || rejection?.code === "MEMBER_REMOVED";
    try {
      const { id } = self ?? findSelfIn(this.#name, this.#peerUrl, members, isRemoved);
      this.#pendingRequest = undefined;
      const initial = joinState({ id, clusterId, members });
      return isSame(this.#initial, initial) ? WAIT : { kind: "checkAgain", initial };
    } catch (error) {
      // The cluster has added this member, but a peer without a leader may not know that yet.
      const wasAdded = this.#initial.conf.voters.length === 0 && clusterId === this.#initial.clusterId;
      if (wasAdded && StoreError.is(error, "BAD_CONFIG")) return this.onMemberListError(new StoreError("UNAVAILABLE"));
      return this.onMemberListError(StoreError.is(error) ? error : new StoreError("INTERNAL", { cause: error }));
    }
  }

  onMemberListError(error: StoreError): FirstStartStep {
    this.#pendingRequest = undefined;
    // The peer is also waiting, has stopped, or has no leader. Retry after the next rejection or `recheck`.
    const isRetryable = error.status === "UNAVAILABLE" || error.status === "RESOURCE_EXHAUSTED";
    if (!isRetryable) return { kind: "fail", error };
    return this.#dataLostError === undefined ? WAIT : { kind: "fail", error: this.#dataLostError };
  }
}

function seenWithDataError(name: string, { memberId: id, members }: InitialState, peer: MemberId): StoreError {
  const reason =
    `member ${name} (${formatId(id)}) has no data, but member ${formatId(peer)} has seen it with data. ` +
    "It may have lost a vote that it has cast, so it must not participate";
  const details: ErrorDetails = { member: formatId(id), peer: formatId(peer) };
  return dataLost(reason, name, members, details);
}

function isSame(a: InitialState, b: InitialState): boolean {
  const text = ({ memberId, clusterId, peersToCheck }: InitialState): string =>
    [memberId, clusterId, ...peersToCheck.map(({ id, urls }) => `${id} ${urls.join()}`).sort()].join("\n");
  return text(a) === text(b);
}
