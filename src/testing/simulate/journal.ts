/** The record of one run. The checks, the story and the timeline all read it. */
import { decodeUtf8, fromByteString } from "../../base/bytes.ts";
import type { LeaseId } from "../../base/ids.ts";
import type { Span } from "../../protocol/range.ts";
import type { Fault, Trigger } from "./faults.ts";

/** Something that happened on a machine. */
export interface Entry {
  /** Milliseconds after the programs have started. */
  readonly atMs: number;
  readonly machine: string;
  readonly type: "process" | "fault" | "lock" | "lease" | "read" | "write" | "watch" | "request" | "log";
  /** Completes a sentence that starts with the machine's name. */
  readonly text: string;
  readonly access?: Access | undefined;
}

/** The keys that a successful request of the application has read and written. */
export interface Access {
  readonly reads: readonly Span[];
  readonly writes: readonly Span[];
  /** The value of each write. Undefined for a delete. */
  readonly values: readonly (Uint8Array | undefined)[];
  /** False for a transaction with a condition. */
  readonly isBlind: boolean;
  readonly revision: number;
  /** The exclusive locks that the machine had acquired, and not released, when it issued the request. */
  readonly under: readonly Tenure[];
  /** The tenure whose code has issued the request. */
  readonly cause: Tenure | undefined;
}

/** The time from acquiring a lock or a leadership until the application releases it, or its process ends. */
export interface Tenure {
  readonly machine: string;
  readonly kind: "lock" | "election";
  readonly name: string;
  /** The holder's key in the queue. */
  readonly key: Uint8Array;
  readonly lease: LeaseId;
  /** True for semaphores and read locks. These exclude no other writer, so they guard no key. */
  readonly isShared: boolean;
  readonly acquired: Entry;
  endedAtMs?: number;
  /** When the key was deleted, and in which revision. */
  deleted?: { readonly atMs: number; readonly revision: number };
  /** Set if the key was deleted before the application released the lock. */
  lost?: Entry;
  /** When the signal aborted. */
  abortedAtMs?: number;
  /** Whether a transaction had the key in its condition. */
  isFencing?: boolean;
  /** Whether a transaction that deletes the key was sent, as by `commitAndRelease`. */
  isCommitting?: boolean;
  /** Whether its code has sent an HTTP request, or has passed a point. */
  callsOutside?: boolean;
  /** When code that the tenure had started ran after the signal had aborted. */
  readonly lateSteps: number[];
  /** The requests of code that a leader had started, after the leadership was released. */
  readonly leftovers: { readonly atMs: number; readonly site: string }[];
}

/** A lock or a leadership that a process holds while it takes a step. */
export interface HeldLock {
  readonly tenure: Tenure;
  /** False if another task of the process takes the step. */
  readonly isCause: boolean;
}

/** A fault that has struck. */
export interface Strike {
  /** The fault of the schedule. */
  readonly fault: Fault;
  readonly machines: readonly string[];
  readonly moment: Trigger | undefined;
  readonly began: Entry;
  readonly endsAtMs: number;
  ended?: Entry;
}

/** Why a run has failed. */
export interface Problem {
  readonly check:
    | ("unfencedWrite" | "twoLeaders" | "idle" | "crashLoop" | "determinism" | "schedule" | "sometimes")
    | ("program" | "setup" | "finally" | "member");
  readonly summary: string;
  /** What to change. */
  readonly advice?: string | undefined;
  readonly cause?: unknown;
  /** The story includes these entries. */
  readonly entries?: readonly Entry[];
}

/** A timer that is long enough to outlast the run. */
export interface LongTimer {
  /** The program, and the place in its code. */
  readonly site: string;
  readonly ms: number;
  readonly dueAtMs: number;
  /** When it is due by the machine's wall clock. */
  readonly dueAtWall: number;
  isCleared(): boolean;
}

export class Journal {
  readonly entries: Entry[] = [];
  readonly tenures: Tenure[] = [];
  readonly strikes: Strike[] = [];
  readonly problems: Problem[] = [];
  /** When programs have exited with an error, or have thrown one. */
  readonly exits: Entry[] = [];
  readonly timers: LongTimer[] = [];
  /** For each kind of request of a program: true while only leaders have sent it. */
  readonly isLeadersWork: Map<string, boolean> = new Map();
  /** For each HTTP server, such as "web:80": how many responses had which status code. */
  readonly servers: Record<string, Record<string, number>> = {};
  readonly sometimes: Map<string, boolean> = new Map();
  /** How the run differs from a deployment. */
  readonly notSimulated: Set<string> = new Set();
  /** The requests of the application that have succeeded, and the locks that it has acquired. */
  operations = 0;
  /** The last real I/O that a machine has started. */
  realIo: string | undefined;
  readonly now: () => number;

  constructor(now: () => number) {
    this.now = now;
  }

  add(machine: string, type: Entry["type"], text: string, access?: Access): Entry {
    const entry = { atMs: this.now(), machine, type, text, access };
    this.entries.push(entry);
    return entry;
  }
}

export const seconds = (ms: number): string => `${Number((ms / 1_000).toFixed(ms < 1_000 ? 3 : 1))} s`;

export const keyText = (key: string): string => (/^[ -~]*$/.test(key) ? key : decodeUtf8(fromByteString(key)));

export const nameOf = ({ kind, name }: Pick<Tenure, "kind" | "name">): string =>
  `the ${kind === "lock" ? "lock" : "leadership of"} "${name}"`;

/** The key up to its last slash. A key without a slash counts up to its first digit. */
export const folderOf = (key: string): string => /^.*\/|^\D*/s.exec(key)![0];

/** Ids would make each key a kind of its own. */
export const withoutIds = (key: string): string => key.replace(/[\w-]*\d[\w-]*/g, "*");

export const overlap = (a: Span, b: Span): boolean =>
  a.low === b.low || (a.low < b.low ? !a.single && b.low < a.high : !b.single && a.low < b.high);
