/** Regression seeds, each with one line on the bug that it found. They are never removed. */
import type { SimOptions } from "./simulate.ts";

export const REGRESSIONS: readonly (SimOptions & { readonly found: string })[] = [
  { seed: 3, found: "a duplicated frame with a forwarded proposal was appended twice, so a put was applied twice" },
  { seed: 2_556_289_919, found: "the same, with another fault schedule" },
  {
    seed: 3_917_678_931,
    workload: "election",
    found: "a leader whose resign request got no response kept its token, which the checker reported as a violation",
  },
  {
    seed: 3_568_948_196,
    workload: "watches",
    found:
      "the leader, whose own disk was slow, applied after its followers: the check for convergence looked only at the leader",
  },
  {
    seed: 727_453_356,
    workload: "election-service",
    found: "a temporary member's disk was full when it was removed, and its exit was reported as unexplained",
  },
  {
    seed: 1_077_612_798,
    workload: "leases",
    found: "a member that was still a learner at the end was asked for its leases, which learners do not serve",
  },
  {
    seed: 8015,
    workload: "bank",
    found: "the second put of a transaction was missing after a restart, if its value was large",
  },
  {
    seed: 3_283_200_867,
    workload: "election-service",
    found: "a wait so short that virtual time was rounded down: the run never ended",
  },
  {
    seed: 2_731_402_111,
    workload: "leases",
    found: "a new member read a duplicated handshake frame as the member list, and failed to start instead of retrying",
  },
];
