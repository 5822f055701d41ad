/**
 * Cluster membership: the members and their addresses. This member persists a removal before it notifies the removed
 * peer. The peer may stop at once. If this member then lost the change in a crash, no member could send it again in a
 * cluster of two (M14).
 */
import { StoreError } from "../../base/errors.ts";
import { formatId, type MemberId, NO_CLUSTER } from "../../base/ids.ts";
import type { Logger } from "../../platform/log.ts";
import type { Member } from "../../protocol/key-value.ts";
import { encodeConfState } from "../../raft/codec.ts";
import type { Entry } from "../../raft/entry.ts";
import { isMember } from "../../raft/membership.ts";
import type { ConfChange, ConfState } from "../../raft/membership-types.ts";
import { membersOf } from "../../raft/progress.ts";
import type { Raft } from "../../raft/raft.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import type { StateBackend } from "../../storage/state-backend.ts";
import { parseReachableAddress } from "../../transport/address.ts";
import type { Peer } from "../../transport/peer/handshake.ts";
import type { PeerMesh } from "../../transport/peer/peers.ts";
import { CONF_KEY, confOf } from "../state/loading.ts";

/** As in etcd, an address must have a port. */
export const hasPort = (url: string): boolean => /^\w+:\/\/[^/]*:\d+(\/|$)/.test(url);

/** As in DNS. URLs are checked before authentication, so their length is limited before they are parsed. */
const HOST_LENGTH_MAX = 253;
/** For a URL with a port. */
const hasShortHost = (url: string): boolean => url.split("/", 3)[2]!.replace(/:\d+$/, "").length <= HOST_LENGTH_MAX;

export interface MembershipOptions {
  readonly self: MemberId;
  readonly log: Logger;
  /** The members that the operator listed at the start. */
  readonly listed: readonly Member[];
  readonly addressOf?: ((id: MemberId) => string | undefined) | undefined;
  readonly raft: () => Raft;
  readonly machine: () => StateMachine;
  /** Absent if this member does not listen for other members. */
  readonly mesh: () => PeerMesh | undefined;
  /** Resolves when everything that the Raft core has now is durable. */
  readonly written: () => Promise<void>;
  /** The mesh has got the current members. */
  readonly onPeersChanged: () => void;
  /** This member has applied its own removal. */
  readonly onRemoved: () => void;
}

export class Membership {
  readonly #options: MembershipOptions;
  #state: StateBackend;
  conf: ConfState;
  /** How many applied configuration changes may not be persisted yet. */
  #unwritten = 0;
  /**
   * The last known addresses of each member, also of removed ones: they still vote until the cluster leaves the joint
   * configuration.
   */
  readonly #lastUrls = new Map<MemberId, readonly string[]>();

  constructor(state: StateBackend, options: MembershipOptions) {
    this.#options = options;
    this.#state = state;
    this.conf = confOf(state);
  }

  /** Whether to reject connections from this peer, because it was removed. */
  rejects(peer: MemberId): boolean {
    return this.#unwritten === 0 && this.#options.machine().removedMembers.has(peer);
  }

  /** Whether this member never admits the peer again. In a joint configuration, a removed member still counts. */
  isGone(peer: MemberId): boolean {
    return this.rejects(peer) && !isMember(this.conf, peer);
  }

  /**
   * Whether this unknown peer may have been added while this member was down. If all other members were replaced since,
   * only such a peer can send the changes, and may need this member's vote to do so (thesis 4.1; M16).
   */
  mayHaveMissed({ id, incarnation }: Peer): boolean {
    const { self, machine } = this.#options;
    if (incarnation === 0 || machine().removedMembers.has(id)) return false;
    const { voters } = this.conf;
    // A founder without a log may have lost its data, and a lone voter misses no change. To both, the peer may belong
    // to another cluster.
    if (machine().clusterId === NO_CLUSTER) return !voters.includes(self);
    return voters.some((voter) => voter !== self);
  }

  /** `change` is undefined if the state machine rejected it. */
  applied({ index }: Entry, change: ConfChange | undefined): void {
    const { log, written } = this.#options;
    const wasJoint = this.conf.votersOutgoing.length > 0;
    this.conf = this.#options.raft().applyConfChange(index, change);
    const { voters, learners, votersOutgoing } = this.conf;
    log.info(
      { voters: voters.map(formatId), learners: learners.map(formatId) },
      wasJoint && votersOutgoing.length === 0 ? "left the joint configuration" : "configuration changed",
    );
    this.#state.write(CONF_KEY, encodeConfState(this.conf));
    this.#unwritten += 1;
    written().then(
      () => {
        this.#unwritten -= 1;
        this.updatePeers();
      },
      () => {}, // The member stops.
    );
  }

  /** A snapshot has replaced the state. */
  replaced(state: StateBackend): void {
    this.#state = state;
    this.conf = confOf(state);
  }

  /** Connects to the members that belong to the cluster now. */
  updatePeers(): void {
    const { self, machine, mesh, onRemoved } = this.#options;
    const connections = mesh();
    if (connections === undefined || this.#unwritten > 0) return;
    const peers = new Map<MemberId, readonly string[]>();
    for (const { id, name, peerUrls } of machine().members()) {
      // The operator's list may be older than a `member update`, so the recorded addresses come first. If all members
      // have moved at once, only the list has the new ones.
      const reported = this.#options.addressOf?.(id) ?? [];
      const urls = [...new Set([reported, peerUrls, this.#listedUrls(id, name)].flat())];
      this.#lastUrls.set(id, urls);
      peers.set(id, urls);
    }
    // In a joint configuration, a removed member still counts for quorums.
    for (const id of membersOf(this.conf)) {
      if (!peers.has(id)) peers.set(id, this.#lastUrls.get(id) ?? this.#listedUrls(id, ""));
    }
    for (const id of this.#lastUrls.keys()) if (!peers.has(id)) this.#lastUrls.delete(id);
    peers.delete(self);
    connections.setPeers([...peers].map(([id, urls]) => ({ id, urls })));
    if (machine().removedMembers.has(self)) onRemoved();
    this.#options.onPeersChanged();
  }

  /** Also matches by name: after `member replace`, the member's id is no longer derived from the list. */
  #listedUrls(id: MemberId, name: string): readonly string[] {
    const found = this.#options.listed.find((member) => member.id === id || (name !== "" && member.name === name));
    return found?.peerUrls ?? [];
  }
}

/** Throws `MEMBER_BAD_URLS`. A bad address would isolate a member from its cluster. */
export function checkPeerUrls(urls: readonly string[]): void {
  if (urls.length === 0 || !urls.every((url) => hasPort(url) && hasShortHost(url)))
    throw new StoreError("MEMBER_BAD_URLS");
  try {
    for (const url of urls) parseReachableAddress(url);
  } catch (cause) {
    throw new StoreError("MEMBER_BAD_URLS", { cause });
  }
}
