/**
 * The disk writes in flight, in order. When the log is truncated, `truncateAfter` lowers `last` in each write, so that the
 * truncated entries do not count as durable when the write completes (W5, B17). An example:
 *
 *                                                              last of write 1   of write 2   durable
 *     write 1 begins, with entries 8 and 9                     9                              7
 *     a new leader replaces entries 8 and 9 by another 8       7                              7
 *     write 2 begins, with the new entry 8                     7                 8            7
 *     write 1 completes. The disk has the old entries 8 and 9                    8            7
 *     write 2 completes                                                                       8
 */
import { fail } from "../base/assert.ts";
import type { MemberId, Term } from "../base/ids.ts";
import type { SnapshotMeta } from "./membership-types.ts";
import type { HardState } from "./ready.ts";

interface Write {
  readonly seq: number;
  readonly term: Term;
  readonly votedFor: MemberId | undefined;
  readonly install: SnapshotMeta | undefined;
  /** The last entry that is durable after this write. */
  last: number;
}

export class Writes {
  #inFlight: Write[] = [];
  #lastSeq = 0;
  /** The term in the newest write, which may be in flight. */
  term: Term;
  votedFor: MemberId | undefined;
  /** The last entry of the log that is durable. */
  durableIndex: number;
  durableTerm: Term;
  #durableVote: MemberId | undefined;

  constructor(hardState: HardState, lastIndex: number) {
    this.term = hardState.term;
    this.votedFor = hardState.votedFor;
    this.durableTerm = hardState.term;
    this.#durableVote = hardState.votedFor;
    this.durableIndex = lastIndex;
  }

  get idle(): boolean {
    return this.#inFlight.length === 0;
  }

  voteDurable(term: Term, id: MemberId): boolean {
    return this.durableTerm === term && this.#durableVote === id;
  }

  /** The log was truncated after `last`: later entries on disk no longer belong to it. */
  truncateAfter(last: number): void {
    if (this.durableIndex > last) this.durableIndex = last;
    for (const write of this.#inFlight) if (write.last > last) write.last = last;
  }

  add(term: Term, votedFor: MemberId | undefined, install: SnapshotMeta | undefined, last: number): number {
    this.#lastSeq += 1;
    this.term = term;
    this.votedFor = votedFor;
    this.#inFlight.push({ seq: this.#lastSeq, term, votedFor, install, last });
    return this.#lastSeq;
  }

  /** The writes up to `seq` are durable (W4). Returns the newest snapshot that they installed, if any. */
  persisted(seq: number): SnapshotMeta | undefined {
    if (seq > this.#lastSeq) fail("V13", `batch ${seq} was never handed out, the last is ${this.#lastSeq}`);
    let done = 0;
    let install: SnapshotMeta | undefined;
    for (const write of this.#inFlight) {
      if (write.seq > seq) break;
      done += 1;
      if (write.last > this.durableIndex) this.durableIndex = write.last;
      this.durableTerm = write.term;
      this.#durableVote = write.votedFor;
      if (write.install !== undefined) install = write.install;
    }
    if (done > 0) this.#inFlight.splice(0, done);
    return install;
  }
}
