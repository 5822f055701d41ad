/** The record of one run. The checks, the story and the timeline all read it. */
import { decodeUtf8, fromByteString } from "../../base/bytes.ts";
import type { LeaseId } from "../../base/ids.ts";
import type { Span } from "../../protocol/range.ts";
import type { Fault } from "./faults.ts";

/** Something that happened on a machine. */
export interface Entry {
  /** Milliseconds after the programs have started. */
  readonly atMs: number;
  readonly machine: string;
  readonly type: "process" | "fault" | "lock" | "lease" | "read" | "write" | "watch" | "log";
  /** Completes a sentence that starts with the machine's name. */
  readonly text: string;
  readonly access?: Access | undefined;
}

/** The keys that a successful request of the application has read and written. */
export interface Access {
  readonly reads: readonly Span[];
  readonly writes: readonly Span[];
  /** Whether any of the writes is a put. */
  readonly hasPut: boolean;
  /** False for a transaction with a condition. */
  readonly isBlind: boolean;
  readonly revision: number;
  /** The exclusive locks that the machine had acquired, and not released, when it issued the request. */
  readonly under: readonly Tenure[];
}

/** The time from acquiring a lock or a leadership until the application releases it, or its process ends. */
export interface Tenure {
  readonly machine: string;
  readonly kind: "lock" | "election";
  readonly name: string;
  /** The holder's key in the queue. */
  readonly key: Uint8Array;
  readonly lease: LeaseId;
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
  /** When code that the tenure had started ran after the signal had aborted. */
  readonly lateSteps: number[];
}

/** A fault that has struck. */
export interface Strike {
  /** The fault of the schedule. */
  readonly fault: Fault;
  readonly machines: readonly string[];
  readonly began: Entry;
  readonly endsAtMs: number;
  ended?: Entry;
}

/** Why a run has failed. */
export interface Problem {
  readonly check: "unfencedWrite" | "twoLeaders" | "idle" | "determinism" | "program" | "setup" | "finally" | "member";
  readonly summary: string;
  /** What to change. */
  readonly advice?: string | undefined;
  readonly cause?: unknown;
  /** The story includes these entries. */
  readonly entries?: readonly Entry[];
}

export class Journal {
  readonly entries: Entry[] = [];
  readonly tenures: Tenure[] = [];
  readonly strikes: Strike[] = [];
  readonly problems: Problem[] = [];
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

export const overlap = (a: Span, b: Span): boolean =>
  a.low === b.low || (a.low < b.low ? !a.single && b.low < a.high : !b.single && a.low < b.high);
