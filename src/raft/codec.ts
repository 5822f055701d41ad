/**
 * The encoding of Raft messages, entries and configurations. It is written by hand for speed, because every append goes
 * through it. Numbers are big-endian. Malformed bytes throw a `RangeError` (J7).
 *
 * A name's position in the lists below is its number on the wire: only append to them.
 */
import { ByteReader, type ByteWriter, encode } from "../base/binary.ts";
import type { LogIndex, MemberId, Term } from "../base/ids.ts";
import type { Entry, EntryKind } from "./entry.ts";
import { ENTRY_OVERHEAD } from "./log.ts";
import { validateConf } from "./membership.ts";
import type { ConfChange, ConfChangeStep, ConfState } from "./membership-types.ts";
import type { DropReason, Message } from "./message.ts";

const VERSION = 1;

const KINDS: readonly Message["kind"][] = [
  "requestVote",
  "requestPreVote",
  "voteResponse",
  "preVoteResponse",
  "append",
  "appendResponse",
  "heartbeat",
  "heartbeatResponse",
  "installSnapshot",
  "timeoutNow",
  "forwardPropose",
  "proposeRejected",
  "forwardRead",
  "readResponse",
];
const ENTRY_KINDS: readonly EntryKind[] = ["normal", "confChange"];
const REASONS: readonly DropReason[] = [
  "noLeader",
  "transferring",
  "busy",
  "notMember",
  "confChangePending",
  "invalid",
];
const ACTIONS: readonly ConfChangeStep["action"][] = ["addVoter", "addLearner", "remove", "updateNode"];
const TRANSITIONS: readonly ConfChange["transition"][] = ["auto", "joint"];

const HAS_BLOBS: ReadonlySet<Message["kind"]> = new Set(["append", "forwardPropose"]);

/** A longer message is never copied. The rest of its buffer is mostly entries too, which also stay in memory. */
const COPIED_BYTES = 16 << 10;

/** Bytes of a forwarded proposal without its data. */
const PROPOSAL_HEADER = 13;

function writeEntry(w: ByteWriter, entry: Entry): void {
  w.choice(ENTRY_KINDS, entry.kind);
  w.counter(entry.term);
  w.counter(entry.index);
  w.bytes(entry.data);
}

function readEntry(r: ByteReader): Entry {
  const kind = r.choice(ENTRY_KINDS, "entry kind");
  const term = r.counter<Term>();
  const index = r.counter<LogIndex>();
  if (term === 0 || index === 0) throw new RangeError(`an entry at index ${index} of term ${term}`);
  return { term, index, kind, data: r.bytes() };
}

/** The first election begins term 1, so no message has term 0. */
function readMessageTerm(r: ByteReader): Term {
  const term = r.counter<Term>();
  if (term === 0) throw new RangeError("a message of term 0");
  // A member that adopted the highest term could never campaign again.
  if (term === Number.MAX_SAFE_INTEGER) throw new RangeError("a message of the last term");
  return term;
}

function writeIds(w: ByteWriter, ids: readonly MemberId[]): void {
  w.u32(ids.length);
  for (const id of ids) w.u64(id);
}

function readIds(r: ByteReader): MemberId[] {
  const ids: MemberId[] = [];
  for (let left = r.count(8); left > 0; left--) ids.push(r.member());
  return ids;
}

function writeConfState(w: ByteWriter, conf: ConfState): void {
  writeIds(w, conf.voters);
  writeIds(w, conf.votersOutgoing);
  writeIds(w, conf.learners);
  writeIds(w, conf.learnersNext);
  w.flag(conf.autoLeave);
}

function readConfState(r: ByteReader): ConfState {
  const conf = {
    voters: readIds(r),
    votersOutgoing: readIds(r),
    learners: readIds(r),
    learnersNext: readIds(r),
    autoLeave: r.flag(),
  };
  const issue = validateConf(conf);
  if (issue !== undefined) throw new RangeError(`configuration: ${issue}`);
  return conf;
}

function readVersion(r: ByteReader): void {
  const version = r.u8();
  if (version !== VERSION) throw new RangeError(`unknown version: ${version}`);
}

/** Not `slice`, which for a `Buffer` returns a view of the same memory. */
function copied(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes);
}

export function encodeMessage(message: Message): Uint8Array {
  return encode(writeMessage, message);
}

export function writeMessage(w: ByteWriter, message: Message): void {
  w.u8(VERSION);
  w.choice(KINDS, message.kind);
  switch (message.kind) {
    case "requestVote":
    case "requestPreVote":
      w.counter(message.term);
      w.counter(message.lastIndex);
      w.counter(message.lastTerm);
      w.flag(message.transfer);
      w.counter(message.commit);
      w.counter(message.commitTerm);
      break;
    case "voteResponse":
    case "preVoteResponse":
      w.counter(message.term);
      w.flag(message.granted);
      w.counter(message.commit);
      w.counter(message.commitTerm);
      break;
    case "append":
      w.counter(message.term);
      w.counter(message.prevIndex);
      w.counter(message.prevTerm);
      w.counter(message.commit);
      w.counter(message.session);
      w.u32(message.entries.length);
      for (const entry of message.entries) writeEntry(w, entry);
      break;
    case "appendResponse":
      w.counter(message.term);
      w.counter(message.session);
      w.counter(message.index);
      w.flag(message.rejected);
      w.counter(message.hintIndex);
      w.counter(message.hintTerm);
      break;
    case "heartbeat":
      w.counter(message.term);
      w.counter(message.commit);
      w.counter(message.readRound);
      break;
    case "heartbeatResponse":
      w.counter(message.term);
      w.counter(message.readRound);
      break;
    case "installSnapshot":
      w.counter(message.term);
      w.counter(message.index);
      w.counter(message.snapshotTerm);
      w.counter(message.session);
      writeConfState(w, message.conf);
      break;
    case "timeoutNow":
      w.counter(message.term);
      w.counter(message.lastIndex);
      w.counter(message.lastTerm);
      break;
    case "forwardPropose":
      w.u32(message.proposals.length);
      for (const { ref, kind, data } of message.proposals) {
        w.counter(ref);
        w.choice(ENTRY_KINDS, kind);
        w.bytes(data);
      }
      break;
    case "proposeRejected":
      w.choice(REASONS, message.reason);
      w.u32(message.refs.length);
      for (const ref of message.refs) w.counter(ref);
      break;
    case "forwardRead":
      w.counter(message.ref);
      break;
    case "readResponse":
      w.counter(message.ref);
      w.flag(message.index !== undefined);
      if (message.index !== undefined) w.counter(message.index);
  }
}

/**
 * The decoded entries are views of `bytes`, so `bytes` must not change afterwards. A small message is copied out of a
 * large buffer first, because a view would keep the whole buffer in memory.
 */
export function decodeMessage(bytes: Uint8Array): Message {
  const { length, buffer } = bytes;
  const needsCopy = HAS_BLOBS.has(KINDS[bytes[1] ?? 0]!) && length < COPIED_BYTES && 2 * length < buffer.byteLength;
  const r = new ByteReader(needsCopy ? copied(bytes) : bytes);
  readVersion(r);
  const message = readMessage(r, r.choice(KINDS, "message kind"));
  r.end();
  const issue = validateMessage(message);
  if (issue !== undefined) throw new RangeError(`${message.kind}: ${issue}`);
  return message;
}

function readMessage(r: ByteReader, kind: Message["kind"]): Message {
  switch (kind) {
    case "requestVote":
    case "requestPreVote": {
      const term = readMessageTerm(r);
      const lastIndex = r.counter<LogIndex>();
      const lastTerm = r.counter<Term>();
      const transfer = r.flag();
      return {
        kind,
        term,
        lastIndex,
        lastTerm,
        transfer,
        commit: r.counter<LogIndex>(),
        commitTerm: r.counter<Term>(),
      };
    }
    case "voteResponse":
    case "preVoteResponse":
      return {
        kind,
        term: readMessageTerm(r),
        granted: r.flag(),
        commit: r.counter<LogIndex>(),
        commitTerm: r.counter<Term>(),
      };
    case "append": {
      const term = readMessageTerm(r);
      const prevIndex = r.counter<LogIndex>();
      const prevTerm = r.counter<Term>();
      const commit = r.counter<LogIndex>();
      const session = r.counter();
      const entries: Entry[] = [];
      for (let left = r.count(ENTRY_OVERHEAD); left > 0; left--) entries.push(readEntry(r));
      return { kind, term, prevIndex, prevTerm, entries, commit, session };
    }
    case "appendResponse": {
      const term = readMessageTerm(r);
      const session = r.counter();
      const index = r.counter<LogIndex>();
      return {
        kind,
        term,
        session,
        index,
        rejected: r.flag(),
        hintIndex: r.counter<LogIndex>(),
        hintTerm: r.counter<Term>(),
      };
    }
    case "heartbeat":
      return { kind, term: readMessageTerm(r), commit: r.counter<LogIndex>(), readRound: r.counter() };
    case "heartbeatResponse":
      return { kind, term: readMessageTerm(r), readRound: r.counter() };
    case "installSnapshot": {
      const term = readMessageTerm(r);
      const index = r.counter<LogIndex>();
      const snapshotTerm = r.counter<Term>();
      const session = r.counter();
      return { kind, term, index, snapshotTerm, conf: readConfState(r), session };
    }
    case "timeoutNow":
      return { kind, term: readMessageTerm(r), lastIndex: r.counter<LogIndex>(), lastTerm: r.counter<Term>() };
    case "forwardPropose": {
      const proposals: { ref: number; kind: EntryKind; data: Uint8Array }[] = [];
      for (let left = r.count(PROPOSAL_HEADER); left > 0; left--) {
        proposals.push({ ref: r.counter(), kind: r.choice(ENTRY_KINDS, "entry kind"), data: r.bytes() });
      }
      return { kind, proposals };
    }
    case "proposeRejected": {
      const reason = r.choice(REASONS, "reason");
      const refs: number[] = [];
      for (let left = r.count(8); left > 0; left--) refs.push(r.counter());
      return { kind, refs, reason };
    }
    case "forwardRead":
      return { kind, ref: r.counter() };
    case "readResponse":
      return { kind, ref: r.counter(), index: r.flag() ? r.counter<LogIndex>() : undefined };
  }
}

/** Returns why a message is invalid, if it is. No correct member sends an invalid message (J7). */
export function validateMessage(message: Message): string | undefined {
  switch (message.kind) {
    case "append": {
      const { term, prevIndex, prevTerm, entries } = message;
      if ((prevIndex === 0) !== (prevTerm === 0)) return "index 0 and term 0 belong together";
      let index: number = prevIndex;
      let at = prevTerm;
      for (const entry of entries) {
        index += 1;
        if (entry.index !== index) return `entry ${entry.index} where ${index} was expected`;
        if (entry.term < at) return `term ${entry.term} after ${at}`;
        at = entry.term;
      }
      return at > term ? `an entry of term ${at} in a message of term ${term}` : undefined;
    }
    case "requestVote":
    case "requestPreVote":
      if (message.lastTerm >= message.term) return "the candidate's last entry is not from an earlier term";
      if (message.commit > message.lastIndex) return "its commit index is above its last entry";
      return message.commitTerm > message.lastTerm ? "committed in a later term than its last entry's" : undefined;
    case "voteResponse":
    case "preVoteResponse":
      return message.commitTerm > message.term ? "committed in a later term" : undefined;
    case "timeoutNow":
      return message.lastTerm > message.term ? "the last entry is of a later term" : undefined;
    case "installSnapshot":
      if (message.index === 0 || message.snapshotTerm === 0) return "an empty snapshot";
      if (message.snapshotTerm > message.term) return "the snapshot is of a later term";
      return validateConf(message.conf);
    default:
      return undefined;
  }
}

export function encodeConfChange(change: ConfChange): Uint8Array {
  return encode((w, { transition, steps, context }) => {
    w.u8(VERSION);
    w.choice(TRANSITIONS, transition);
    w.u32(steps.length);
    for (const { action, id } of steps) {
      w.choice(ACTIONS, action);
      w.u64(id);
    }
    w.bytes(context);
  }, change);
}

export function decodeConfChange(bytes: Uint8Array): ConfChange {
  const r = new ByteReader(copied(bytes));
  readVersion(r);
  const transition = r.choice(TRANSITIONS, "transition");
  const steps: ConfChangeStep[] = [];
  for (let left = r.count(9); left > 0; left--) steps.push({ action: r.choice(ACTIONS, "action"), id: r.member() });
  const context = r.bytes();
  r.end();
  return { steps, transition, context };
}

export function encodeConfState(conf: ConfState): Uint8Array {
  return encode((w, state) => {
    w.u8(VERSION);
    writeConfState(w, state);
  }, conf);
}

export function decodeConfState(bytes: Uint8Array): ConfState {
  const r = new ByteReader(bytes);
  readVersion(r);
  const conf = readConfState(r);
  r.end();
  return conf;
}
