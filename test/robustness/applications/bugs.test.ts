/**
 * The short form of `npm run test:applications`, with one member and shorter runs.
 *
 * @module-tag nightly
 */
import { expect, test } from "vitest";
import { simulate } from "../../../src/testing/index.ts";
import { failureOf, withOwnSeeds } from "../../support/simulation.ts";
import { BUGS } from "./bugs.ts";

withOwnSeeds();

test.each(BUGS)(
  "$name is found and shrunk, and its correction survives the same faults",
  async ({ scenario, check, durationMs = 20_000 }) => {
    const options = { members: 1, durationMs, quiet: true, checks: { determinism: false } };
    const failure = await failureOf(simulate((sim) => scenario(sim, false), options));
    expect(failure.check).toBe(check);
    expect(failure.faults.length).toBeLessThanOrEqual(3);
    await simulate((sim) => scenario(sim, true), { ...options, seeds: [failure.seed], faults: failure.faults });
  },
);
