/** Loads a member's state machine and Raft configuration from its state database. */

import { StoreError } from "../../base/errors.ts";
import { type Budget, runSlice, type Slices } from "../../kv/time-slicing.ts";
import type { Clock } from "../../platform/clock.ts";
import { limitsOf } from "../../platform/limits.ts";
import type { Resources, World } from "../../platform/world.ts";
import { decodeConfState } from "../../raft/codec.ts";
import type { ConfState } from "../../raft/membership-types.ts";
import { StateMachineLoader } from "../../state-machine/loader.ts";
import type { Indexes, StateMachine } from "../../state-machine/state-machine.ts";
import { KEY_SPACE } from "../../state-machine/state-store.ts";
import type { StateBackend } from "../../storage/state-backend.ts";
import type { Inventory } from "../../storage/state-inventory.ts";

/** The key of the Raft configuration at the applied index. */
export const CONF_KEY: Uint8Array = Uint8Array.of(KEY_SPACE.conf);

/** This many steps take a few milliseconds. */
export const LOAD_STEPS_PER_SLICE = 8_192;

export function stateMachineLoader({ random, hashSeed }: Pick<World, "random" | "hashSeed">): StateMachineLoader {
  return new StateMachineLoader(hashSeed?.() ?? random.bytes(8));
}

/** Time-sliced, so that it does not block the event loop. */
export async function loadStateMachine(
  state: StateBackend,
  world: Pick<World, "clock" | "random" | "hashSeed"> & Resources,
): Promise<StateMachine> {
  const loader = stateMachineLoader(world);
  await state.scan((key, value) => loader.record(key, value));
  return await finishStateMachine(loader, state, world);
}

/** What this process still has in memory of a state that it has flushed and closed. */
export interface Preloaded {
  readonly indexes: Indexes;
  readonly inventory: Inventory;
}

/** Like `loadStateMachine`, but reads no revision and no lease. A scrub must verify them later. */
export async function loadPreloaded(
  state: StateBackend,
  world: Pick<World, "clock" | "random" | "hashSeed"> & Resources,
  { indexes, inventory }: Preloaded,
): Promise<StateMachine> {
  const loader = stateMachineLoader(world);
  await state.scanFrom(Uint8Array.of(KEY_SPACE.lease + 1), inventory, (key, value) => loader.record(key, value));
  return await finishStateMachine(loader, state, world, indexes);
}

/** The rest of `loadStateMachine`, once `loader` has got all records of the state. */
export function finishStateMachine(
  loader: StateMachineLoader,
  state: StateBackend,
  world: Pick<World, "clock"> & Resources,
  known?: Indexes,
): Promise<StateMachine> {
  const applied = { index: state.appliedIndex, term: state.appliedTerm };
  const options = { store: state, applied, limits: limitsOf(world) };
  return loadInSlices(world.clock, (budget) => loader.finishInSlices(options, budget, known));
}

export async function loadInSlices<T>(clock: Clock, start: (budget: Budget) => Slices<T>): Promise<T> {
  const budget: Budget = { left: 0 };
  const work = start(budget);
  for (;;) {
    const result = runSlice(work, budget, LOAD_STEPS_PER_SLICE);
    if (result !== undefined) return result;
    await new Promise<void>((resolve) => clock.defer(resolve));
  }
}

/** Throws if `bytes` is missing, because every state database has a configuration from the start. */
export function decodeConf(bytes: Uint8Array | undefined): ConfState {
  if (bytes === undefined) {
    throw new StoreError("STATE_CORRUPT", {
      message: "quorate: the state database is corrupt: the configuration is missing",
    });
  }
  return decodeConfState(bytes);
}

export function confOf(state: StateBackend): ConfState {
  return decodeConf(state.read(CONF_KEY));
}
