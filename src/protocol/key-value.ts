/** Key-values, members, and the response header. */
import { copyBytes } from "../base/bytes.ts";
import type { ClusterId, LeaseId, MemberId, Revision, Term } from "../base/ids.ts";
import { Printable } from "../base/printable.ts";

/** A key-value at one revision. */
export interface KeyValue {
  readonly key: Uint8Array;
  /** The revision that created the key. A key that is deleted and put again gets a new one. */
  readonly createRevision: Revision;
  /** The revision of the last put. */
  readonly modRevision: Revision;
  /** The number of puts since the key was created, starting at 1. */
  readonly version: number;
  readonly value: Uint8Array;
  /** The lease that the key is attached to, or 0n for none. */
  readonly lease: LeaseId;
}

export function copyKeyValue(kv: KeyValue): KeyValue {
  const { key, createRevision, modRevision, version, value, lease } = kv;
  return { key: copyBytes(key), createRevision, modRevision, version, value: copyBytes(value), lease };
}

/** Identifies the member that responded, and its revision and term at that time. */
export interface ResponseHeader {
  readonly clusterId: ClusterId;
  readonly memberId: MemberId;
  /** The store's revision after the call: the current revision, or that of the write. 0 for membership calls. */
  readonly revision: Revision;
  /** The Raft term of the last entry that the member had applied. */
  readonly raftTerm: Term;
}

/** The header that callers get. Unlike a plain object with a bigint, it works with `JSON.stringify`. */
export class Header extends Printable implements ResponseHeader {
  readonly clusterId: ClusterId;
  readonly memberId: MemberId;
  readonly revision: Revision;
  readonly raftTerm: Term;

  constructor(clusterId: ClusterId, memberId: MemberId, revision: Revision, raftTerm: Term) {
    super();
    this.clusterId = clusterId;
    this.memberId = memberId;
    this.revision = revision;
    this.raftTerm = raftTerm;
  }
}

/** One member of the cluster. */
export interface Member {
  readonly id: MemberId;
  /** Empty if the member was added, but has never started. */
  readonly name: string;
  /** The URLs at which the other members reach this member. */
  readonly peerUrls: readonly string[];
  /** The URLs at which clients reach this member. */
  readonly clientUrls: readonly string[];
  /** A learner replicates all data, but does not vote. */
  readonly isLearner: boolean;
}
