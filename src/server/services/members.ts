/** Membership changes and leadership transfer, with etcd's checks in etcd's order (etcd-semantics 7.1 and 7.2). */
import { badConfig, StoreError } from "../../base/errors.ts";
import { type MemberId, memberId } from "../../base/ids.ts";
import { majority } from "../../base/majority.ts";
import { type Clock, sleep } from "../../platform/clock.ts";
import type { Random } from "../../platform/random.ts";
import { SYSTEM_USER } from "../../protocol/identity.ts";
import type { Member } from "../../protocol/key-value.ts";
import type { MemberAddRequest, MemberPromoteRequest, Request } from "../../protocol/requests.ts";
import type { MembersResult } from "../../protocol/responses.ts";
import { randomId } from "../../raft-host/bootstrap/initial-state.ts";
import { checkPeerUrls } from "../../raft-host/membership/membership.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { Call, Handlers, Responder } from "./handlers.ts";

export interface MembersOptions {
  readonly raftHost: RaftHost;
  readonly responder: Responder;
  readonly clock: Clock;
  readonly random: Random;
}

/** A connection counts as healthy after this time (etcd's HealthInterval, etcd-semantics 13.2). */
const HEALTHY_AFTER_MS = 5_000;
const CHANGE_MS = 500;

type Caller = Pick<Call, "deadline" | "user">;

export class MemberService {
  readonly #options: MembersOptions;

  constructor(options: MembersOptions) {
    this.#options = options;
  }

  get handlers(): Pick<
    Handlers,
    "memberList" | "memberAdd" | "memberRemove" | "memberUpdate" | "memberPromote" | "moveLeader"
  > {
    const { raftHost, responder } = this.#options;
    return {
      memberList: async ({ linearizable }, { deadline }) => {
        if (linearizable) await raftHost.linearizable(deadline);
        const { machine, peerClusterId } = raftHost;
        return responder.respondWithoutRevision({ kind: "members", members: machine.members(), peerClusterId });
      },
      memberAdd: async (request, call) => responder.respondWithoutRevision(await this.#add(request, call)),
      memberRemove: async ({ id }, call) => responder.respondWithoutRevision(await this.#remove(id, call)),
      memberUpdate: async ({ id, peerUrls }, { deadline, user }) => {
        // etcd looks up the member before it validates the URLs.
        await raftHost.linearizable(deadline);
        requireMember(raftHost.machine.members(), id);
        const command = { kind: "memberUpdate", id, peerUrls } as const;
        const steps = [{ action: "updateNode", id }] as const;
        return responder.respondWithoutRevision(await raftHost.changeMembers(command, steps, deadline, user));
      },
      memberPromote: async (request, call) => responder.respondWithoutRevision(await this.#promote(request, call)),
      moveLeader: async (request, call) => {
        // A new leader may not have applied the current users yet, and no log entry checks this request.
        const { role, term } = raftHost.soft;
        if (role === "leader" && raftHost.machine.applied.term !== term) await this.#authorizeAfterRead(request, call);
        await this.#moveLeader(request.target, call.deadline);
        return responder.respondWithoutRevision({ kind: "moveLeader" });
      },
    };
  }

  /** Handles a request that another member has forwarded. */
  async servePromote(request: MemberPromoteRequest, deadline: number): Promise<MembersResult> {
    if (this.#options.raftHost.soft.role !== "leader") throw new StoreError("NOT_LEADER");
    // That member has checked the caller's permissions.
    return this.#promote(request, { deadline, user: SYSTEM_USER });
  }

  async #add({ peerUrls, isLearner = false }: MemberAddRequest, { deadline, user }: Caller): Promise<MembersResult> {
    const { raftHost, random } = this.#options;
    checkPeerUrls(peerUrls);
    // The new member could never reach this one. It would still count towards the quorum, so all writes would fail.
    if (raftHost.peerUrl === undefined) {
      throw badConfig(
        "this member has no peer URL: restart it with --listen-peer-urls (listenPeerUrl), then add the new one",
      );
    }
    const voters = votersOf(raftHost.machine.members());
    const quorum = majority(voters.length + 1);
    const started = startedOf(voters);
    // A single member may add a second voter, although the second voter cannot have started yet (etcd-semantics 7.1).
    if (!isLearner && started < quorum && !(started === 1 && voters.length === 1)) {
      throw new StoreError("MEMBER_NOT_ENOUGH_STARTED");
    }
    if (voters.length > 1) await this.#requireHealthy(voters, quorum, deadline);
    const id = memberId(randomId(random));
    return raftHost.changeMembers(
      { kind: "memberAdd", id, name: "", peerUrls, clientUrls: [], isLearner },
      [{ action: isLearner ? "addLearner" : "addVoter", id }],
      deadline,
      user,
    );
  }

  async #remove(id: MemberId, { deadline, user }: Caller): Promise<MembersResult> {
    const { raftHost } = this.#options;
    const members = raftHost.machine.members();
    const target = requireMember(members, id);
    if (!target.isLearner) {
      const left = votersOf(members).filter((member) => member.id !== id);
      const quorum = majority(left.length);
      if (startedOf(left) < quorum) throw new StoreError("MEMBER_NOT_ENOUGH_STARTED");
      if (this.#isConnected(id)) await this.#requireHealthy(left, quorum, deadline);
    }
    return raftHost.changeMembers({ kind: "memberRemove", id }, [{ action: "remove", id }], deadline, user);
  }

  /** Only the leader knows how far a learner has caught up, so other members forward the request (thesis 4.2.1). */
  async #promote(request: MemberPromoteRequest, { deadline, user }: Caller): Promise<MembersResult> {
    const { raftHost } = this.#options;
    const { id } = request;
    if (raftHost.soft.role !== "leader" && user !== SYSTEM_USER) {
      // The leader does not know the caller, and this member's users may be outdated, or still missing.
      if (raftHost.soft.leader === undefined) throw new StoreError("NO_LEADER");
      await this.#authorizeAfterRead(request, { deadline, user });
    }
    const { role, leader } = raftHost.soft;
    if (role !== "leader") {
      if (leader === undefined) throw new StoreError("NO_LEADER");
      return raftHost.callPeer(leader, request, deadline);
    }
    await raftHost.linearizable(deadline);
    const members = raftHost.machine.members();
    const target = requireMember(members, id);
    if (target.isLearner) {
      const { progress, lastIndex } = raftHost.status();
      const match = progress.find((peer) => peer.id === id)?.match ?? 0;
      if (match < 0.9 * lastIndex) throw new StoreError("MEMBER_LEARNER_NOT_READY");
      const voters = votersOf(members);
      if (startedOf([...voters, target]) < majority(voters.length + 1)) {
        throw new StoreError("MEMBER_NOT_ENOUGH_STARTED");
      }
    }
    return raftHost.changeMembers({ kind: "memberPromote", id }, [{ action: "addVoter", id }], deadline, user);
  }

  async #authorizeAfterRead(request: Request, { deadline, user }: Caller): Promise<void> {
    const { raftHost } = this.#options;
    await raftHost.linearizable(deadline);
    const denial = raftHost.machine.access.authorize(user, request);
    if (denial !== undefined) throw denial;
  }

  async #moveLeader(target: MemberId, deadline: number): Promise<void> {
    const { raftHost, clock } = this.#options;
    if (raftHost.soft.role !== "leader") throw new StoreError("NOT_LEADER");
    if (target === raftHost.id) return;
    if (raftHost.conf.voters.includes(target)) {
      // The transfer needs time too.
      await raftHost.prepareLeadershipHandover((deadline - clock.now()) / 2);
      raftHost.requireRunning();
      if (raftHost.soft.role !== "leader") throw new StoreError("NOT_LEADER");
    }
    if (!raftHost.conf.voters.includes(target) || !raftHost.transferLeader(target)) {
      throw new StoreError("BAD_LEADER_TRANSFEREE");
    }
    await new Promise<void>((resolve, reject) => {
      const timer = clock.every(10, () => {
        if (raftHost.soft.leader === target) {
          timer.cancel();
          resolve();
        } else if (clock.now() >= deadline) {
          timer.cancel();
          reject(new StoreError("LEADER_TRANSFER_TIMEOUT", { outcome: "unknown" }));
        }
      });
    });
  }

  #isConnected(id: MemberId): boolean {
    const { raftHost } = this.#options;
    return id === raftHost.id || raftHost.connectedSince(id) !== undefined;
  }

  /**
   * Throws `UNHEALTHY` unless enough of these members are connected. If their connections are too recent, waits as long
   * as the deadline allows: an operator may replace a lost member right after a restart of the whole cluster.
   */
  async #requireHealthy(members: readonly Member[], needed: number, deadline: number): Promise<void> {
    const { clock, raftHost } = this.#options;
    for (;;) {
      const others = members.filter(({ id }) => id !== raftHost.id).map(({ id }) => raftHost.connectedSince(id));
      const selfCount = members.length - others.length;
      // The time at which the quorum got its last connection.
      const since = others.filter((at) => at !== undefined).sort((a, b) => a - b)[needed - selfCount - 1];
      if (needed <= selfCount) return;
      const wait = since === undefined ? Number.POSITIVE_INFINITY : since + HEALTHY_AFTER_MS - clock.now();
      if (wait <= 0) return;
      // Leave enough time for the change itself.
      if (clock.now() + wait > deadline - CHANGE_MS) throw new StoreError("UNHEALTHY");
      await sleep(clock, wait);
    }
  }
}

function requireMember(members: readonly Member[], id: MemberId): Member {
  const member = members.find((each) => each.id === id);
  if (member === undefined) throw new StoreError("MEMBER_NOT_FOUND");
  return member;
}

const votersOf = (members: readonly Member[]): readonly Member[] => members.filter(({ isLearner }) => !isLearner);
/** A member has no name until it has run for the first time. */
const startedOf = (members: readonly Member[]): number => members.filter(({ name }) => name !== "").length;
