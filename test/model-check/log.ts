/**
 * An abstract Raft log with the core's guarantees: one leader per term, which has all committed entries. The messages
 * between cores are not modelled. A deposed leader may continue in its old term, but nothing that it appends is ever
 * committed.
 */
import { Numbered } from "./search.ts";

export interface Entry {
  readonly term: number;
  /** Empty in the first entry of a leader. */
  readonly data: Uint8Array;
}

interface State {
  /** The log of the newest leader: the numbers of its entries. */
  readonly entries: readonly number[];
  readonly commit: number;
  /** What was committed when the newest leader was elected. */
  readonly settled: number;
  /** By term. */
  readonly leaders: readonly number[];
  /** By member, from 1: the newest term that it knows, and its last entry if it has led an older one. */
  readonly members: readonly { readonly term: number; readonly last: number }[];
}

/** Each state of the log has a number. Members are numbers from 1. */
export class Logs {
  readonly #states = new Numbered<State>();
  readonly #entries = new Numbered<Entry>();
  readonly start: number;

  /** All members know these entries of term 1, which are committed. */
  constructor(members: number, leader: number, data: readonly Uint8Array[]) {
    const entries = data.map((each) => this.#entry({ term: 1, data: each }));
    const knows = { term: 1, last: 0 };
    const [commit, settled] = [entries.length, entries.length];
    const all = [knows, ...new Array<typeof knows>(members).fill(knows)];
    this.start = this.#state({ entries, commit, settled, leaders: [0, leader], members: all });
  }

  term(log: number): number {
    return this.#states.all[log]!.leaders.length - 1;
  }

  leader(log: number): number {
    return this.#states.all[log]!.leaders.at(-1)!;
  }

  /** The newest term that the member knows, and its leader. */
  known(log: number, member: number): { readonly term: number; readonly leader: number } {
    const { leaders, members } = this.#states.all[log]!;
    const { term } = members[member]!;
    return { term, leader: leaders[term]! };
  }

  isBehind(log: number, member: number): boolean {
    return this.#states.all[log]!.members[member]!.term < this.term(log);
  }

  /** How many entries are not committed. */
  open(log: number): number {
    const { entries, commit } = this.#states.all[log]!;
    return entries.length - commit;
  }

  /** The member knows that the log is committed up to here. */
  commitOf(log: number, member: number): number {
    const { commit, settled } = this.#states.all[log]!;
    return this.isBehind(log, member) ? settled : commit;
  }

  /** The committed entries that the member has not applied. */
  committed(log: number, member: number, applied: number): readonly number[] {
    return this.#states.all[log]!.entries.slice(applied, this.commitOf(log, member));
  }

  /** The index of the newest leader's first entry. */
  first(log: number): number {
    return this.#states.all[log]!.entries.findIndex((number) => this.entry(number).term === this.term(log)) + 1;
  }

  commit(log: number): number {
    const state = this.#states.all[log]!;
    return this.open(log) === 0 ? log : this.#state({ ...state, commit: state.entries.length });
  }

  /** The index of the next entry of a member that leads, or believes so. */
  next(log: number, member: number): number {
    const { entries, members } = this.#states.all[log]!;
    return 1 + (this.isBehind(log, member) ? members[member]!.last : entries.length);
  }

  /** A member that leads, or believes so, adds an entry. */
  append(log: number, member: number, data: Uint8Array): number {
    const state = this.#states.all[log]!;
    if (this.isBehind(log, member)) return this.#with(state, member, { last: this.next(log, member) });
    return this.#state({ ...state, entries: [...state.entries, this.#entry({ term: this.term(log), data })] });
  }

  /** The member leads the next term. It has `kept` of the entries that are not committed. */
  elect(log: number, member: number, kept: number, dataOf = (_term: number): Uint8Array => new Uint8Array()): number {
    const { entries, commit, leaders, members } = this.#states.all[log]!;
    const first = this.#entry({ term: leaders.length, data: dataOf(leaders.length) });
    const state = {
      entries: [...entries.slice(0, commit + kept), first],
      commit,
      settled: commit,
      members,
      leaders: [...leaders, member],
    };
    const next = this.#with(state, leaders.at(-1)!, { last: entries.length });
    return this.hear(next, member);
  }

  /** The member learns who leads. */
  hear(log: number, member: number): number {
    return this.#with(this.#states.all[log]!, member, { term: this.term(log), last: 0 });
  }

  /** The number of the entry that the member may apply next. */
  toApply(log: number, member: number, applied: number): number | undefined {
    const [number] = this.committed(log, member, applied);
    if (number === undefined || this.entry(number).term > this.#states.all[log]!.members[member]!.term)
      return undefined;
    return number;
  }

  entry(number: number): Entry {
    return this.#entries.all[number]!;
  }

  /** The term of the entry at an index. */
  termAt(log: number, index: number): number {
    return this.entry(this.#states.all[log]!.entries[index - 1]!).term;
  }

  #with(state: State, member: number, change: Partial<State["members"][number]>): number {
    const members = state.members.map((each, i) => (i === member ? { ...each, ...change } : each));
    return this.#state({ ...state, members });
  }

  #state(state: State): number {
    const members = state.members.map(({ term, last }) => `${term} ${last}`);
    const text = `${state.entries}/${state.commit}/${state.settled}/${state.leaders}/${members}`;
    return this.#states.of(text, () => state);
  }

  #entry(entry: Entry): number {
    return this.#entries.of(`${entry.term} ${entry.data.join()}`, () => entry);
  }
}
