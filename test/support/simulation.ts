/** Helpers for tests of `simulate`. */
import { rmSync } from "node:fs";
import { afterAll, beforeAll, expect, onTestFinished, vi } from "vitest";
import { SimulationFailure } from "../../src/testing/index.ts";

/** `QUORATE_SEED` is also the seed of our property tests. It must not override the seeds that this file names. */
export function withOwnSeeds(): void {
  beforeAll(() => void vi.stubEnv("QUORATE_SEED", ""));
  afterAll(() => void vi.unstubAllEnvs());
}

/** The simulation must fail. Its timeline is removed after the test. */
export async function failureOf(simulation: Promise<unknown>): Promise<SimulationFailure> {
  const failure = await simulation.then(
    () => expect.fail("the simulation has passed"),
    (error: unknown) => error,
  );
  if (!(failure instanceof SimulationFailure)) throw failure;
  onTestFinished(() => rmSync(failure.timeline!, { force: true }));
  return failure;
}
