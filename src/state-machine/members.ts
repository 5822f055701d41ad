/** Cluster membership as clients see it. Raft keeps its own configuration. */
import { StoreError } from "../base/errors.ts";
import { compareIds, type MemberId } from "../base/ids.ts";
import type { Member } from "../protocol/key-value.ts";
import type { MembershipCommand, PublishCommand } from "./command.ts";
import { encodeMember, type MemberRecord, memberKey } from "./records.ts";
import type { StateHash } from "./state-hash.ts";
import type { StateStore } from "./state-store.ts";

/** The autopilot needs one for each standby and each missing voter. etcd's default for `max-learners` is 1. */
export const LEARNERS_MAX = 16;

export class MemberStore {
  readonly #store: Pick<StateStore, "write">;
  readonly #hash: StateHash;
  readonly #byId = new Map<MemberId, Member>();
  /** The ids of removed members. They may never be reused. */
  readonly removed: Set<MemberId> = new Set();
  #list: readonly Member[] | undefined;

  constructor(store: Pick<StateStore, "write">, hash: StateHash) {
    this.#store = store;
    this.#hash = hash;
  }

  /** Loads one record from the persisted state. */
  load(record: MemberRecord): void {
    if (record.kind === "removed") this.removed.add(record.id);
    else this.#byId.set(record.member.id, record.member);
    this.#list = undefined;
  }

  /** Replaces the records that came from this member's options. From now on, all records come from the log. */
  bootstrap(initialMembers: readonly Member[]): void {
    for (const member of initialMembers) this.#save({ kind: "member", member });
  }

  /** Sorted by id, ascending. */
  list(): readonly Member[] {
    this.#list ??= [...this.#byId.values()].sort((a, b) => compareIds(a.id, b.id));
    return this.#list;
  }

  /**
   * Applies a change, or throws and changes nothing (etcd-semantics 7.1). Returns the added member, if any. Depends
   * only on replicated state, so all members decide the same (M6).
   */
  apply(command: MembershipCommand | PublishCommand): Member | undefined {
    switch (command.kind) {
      case "memberAdd": {
        const { id, name, peerUrls, clientUrls, isLearner } = command;
        if (this.removed.has(id)) throw new StoreError("MEMBER_NOT_FOUND");
        if (this.#byId.has(id)) throw new StoreError("MEMBER_EXISTS");
        this.#requireUnusedUrls(peerUrls, undefined);
        if (isLearner && this.list().filter((member) => member.isLearner).length >= LEARNERS_MAX) {
          throw new StoreError("TOO_MANY_LEARNERS");
        }
        const member = { id, name, peerUrls, clientUrls, isLearner };
        this.#save({ kind: "member", member });
        return member;
      }
      case "memberRemove":
        this.#require(command.id);
        this.#byId.delete(command.id);
        this.#save({ kind: "removed", id: command.id });
        return undefined;
      case "memberUpdate": {
        const member = this.#require(command.id);
        this.#requireUnusedUrls(command.peerUrls, command.id);
        this.#save({ kind: "member", member: { ...member, peerUrls: command.peerUrls } });
        return undefined;
      }
      case "memberPromote": {
        const member = this.#require(command.id);
        if (!member.isLearner) throw new StoreError("MEMBER_NOT_LEARNER");
        this.#save({ kind: "member", member: { ...member, isLearner: false } });
        return undefined;
      }
      case "memberReconfigure": {
        const { promote, remove } = command;
        const voters = this.list().flatMap(({ id, isLearner }) => (isLearner ? [] : [id]));
        if (voters.join() !== command.voters.join()) throw new StoreError("MEMBER_NOT_FOUND");
        // Check first, so that a rejected command changes nothing.
        for (const id of remove) this.#require(id);
        if (promote.some((id) => !this.#require(id).isLearner)) throw new StoreError("MEMBER_NOT_LEARNER");
        for (const id of promote) this.apply({ kind: "memberPromote", id });
        for (const id of remove) this.apply({ kind: "memberRemove", id });
        return undefined;
      }
      case "memberPublish": {
        const member = this.#byId.get(command.id);
        // The member was removed after it had proposed this.
        if (member === undefined) return undefined;
        this.#save({ kind: "member", member: { ...member, name: command.name, clientUrls: command.clientUrls } });
        return undefined;
      }
    }
  }

  #require(id: MemberId): Member {
    const member = this.#byId.get(id);
    if (member === undefined) throw new StoreError("MEMBER_NOT_FOUND");
    return member;
  }

  #requireUnusedUrls(peerUrls: readonly string[], except: MemberId | undefined): void {
    for (const { id, peerUrls: used } of this.#byId.values()) {
      if (id !== except && used.some((url) => peerUrls.includes(url))) throw new StoreError("PEER_URL_EXISTS");
    }
  }

  #save(record: MemberRecord): void {
    const key = memberKey(record.kind === "member" ? record.member.id : record.id);
    const bytes = encodeMember(record);
    this.load(record);
    this.#hash.bytes(key);
    this.#hash.bytes(bytes);
    this.#store.write(key, bytes);
  }
}
