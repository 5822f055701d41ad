/** A base for models whose whole state is one small JSON value, and whose events are functions that change it. */
import { type Model, Numbered, type World } from "./search.ts";

/** The line for a trace, and the change. It throws an error that names a violated invariant. */
export type Action<S> = readonly [what: string, change: (state: S) => unknown];

/** Takes one event out of the budget. */
export function spend<K extends string, S extends { budget: Partial<Record<K, number>> }>(state: S, event: K): S {
  state.budget[event] = state.budget[event]! - 1;
  return state;
}

/** The last event of each world. It changes nothing. */
const PROGRESS = 0xffff;

export abstract class ActionModel<S> implements Model {
  readonly start: World;
  readonly #states = new Numbered<string>();
  #current: { readonly number: number; readonly actions: readonly Action<S>[] } | undefined;

  constructor(start: S) {
    this.start = this.#worldOf(start);
  }

  protected abstract actions(state: S): Action<S>[];
  /** Throws if the model cannot reach its goal from this state, even without further faults. May change the state. */
  protected abstract checkProgress(state: S): void;
  /** Throws if the state violates an invariant. */
  protected checkState(_state: S): void {}

  events(world: World): readonly number[] {
    return [...this.#actionsOf(world).keys(), PROGRESS];
  }

  after(world: World, event: number): number[] | undefined {
    const state = this.#stateOf(world);
    if (event === PROGRESS) return void this.checkProgress(state);
    this.#actionsOf(world)[event]![1](state);
    this.checkState(state);
    const next = this.#worldOf(state);
    return next[0] === world[0] ? undefined : next;
  }

  describe(world: World, event: number): string {
    return event === PROGRESS ? "no more faults happen" : this.#actionsOf(world)[event]![0];
  }

  #actionsOf(world: World): readonly Action<S>[] {
    const number = world[0]!;
    if (this.#current?.number !== number) this.#current = { number, actions: this.actions(this.#stateOf(world)) };
    return this.#current.actions;
  }

  #stateOf(world: World): S {
    return JSON.parse(this.#states.all[world[0]!]!);
  }

  #worldOf(state: S): number[] {
    const text = JSON.stringify(state);
    return [this.#states.of(text, () => text)];
  }
}
