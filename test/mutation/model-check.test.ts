/**
 * The larger model checking cases, and the mutants that the cases of the Raft core must detect.
 *
 * @module-tag nightly
 */
import { describe, expect, test } from "vitest";
import { CASES } from "../model-check/cases.ts";
import { checkAll } from "../model-check/check.ts";
import { raftModel } from "../model-check/raft-cases.ts";
import { search } from "../model-check/search.ts";
import { applyMutant, readSources } from "../support/mutate.ts";
import { MUTANTS } from "./table.ts";

checkAll(CASES.filter(({ long }) => long));

/** The mutants, by the case that detects them. */
const FOUND: Readonly<Record<string, readonly string[]>> = {
  "raft/first-election": ["a15-count-unsynced-self", "w10-apply-undurable", "w2-forget-vote", "w-ack-before-write"],
  "raft/restart": ["e5-two-votes", "e9-clear-vote"],
  "raft/elections": ["w2-term-without-vote", "e5-no-log-check", "e5-longest-log", "m13-hint-without-term"],
  "raft/old-entries": ["a13-commit-older-term"],
  "raft/overtaking": ["a3-cut-always"],
  "raft/heartbeats": ["a14-heartbeat-commit"],
  "raft/last-member": ["e6-lead-on-undurable-vote", "t6-heed-old-leader"],
  "raft/reads": ["e7-pre-votes-elect", "r1-read-before-own-commit", "r2-read-without-quorum", "r11-before-own-commit"],
  "raft/learner-read": ["r11-learner-confirms"],
  "raft/two-of-five": ["r11-two-of-five"],
  "raft/late-read": ["r11-confirms-others", "r8-any-response"],
  "raft/late-answer": ["r4-any-heartbeat-confirms"],
  "raft/read-rounds": ["r3-position-reused"],
  "raft/removal": ["r6-answers-alone"],
  "raft/replacement": ["m1-no-joint-phase", "m3-one-half"],
  "raft/swapped-follower": ["pilot-stops-early"],
  "raft/removals": ["m9-campaign-unapplied"],
  "raft/late-apply-crash": ["q4-applied-jumps"],
  "raft/slow-disks": ["w5-no-clip"],
  "raft/late-vote": ["e14-early-vote-request"],
};

/** The mutants of the core that the search cannot detect, and why. */
const UNSEEN: Readonly<Record<string, string>> = {
  "m4-no-barrier":
    "needs a new leader between two changes that are not applied yet: more events than a complete case can have",
  "f2-stuck-window": "violates no invariant: the group only stalls",
  "f3-stuck-probe": "violates no invariant: the group only stalls",
  "a18-never-responds": "violates no invariant: the leader only misses an acknowledgement",
  "r12-commit-held-back": "violates no invariant: the read only takes longer",
  "r12-lost-commit-not-repeated": "violates no invariant: the read only waits for a heartbeat",
  "r12-read-repeats-probe": "violates no invariant: the leader only sends more",
  "m5-no-auto-leave": "violates no invariant: the group only stays in the joint phase",
  "t4-ignore-refusal-term": "violates no invariant: the group only finds no leader",
  "u2-leak": "concerns a bound on memory, which the small entries do not reach",
  "a8-stale-rejections": "the leader only sends entries again, until an invariant notices",
  "a12-ignore-sessions": "members keep their disks here, so an acknowledgement from before a removal stays true",
  "a5-ack-last-index":
    "needs an empty append to a follower with a longer log: more events than a complete case can have",
  "a6-clamp-by-last":
    "needs an empty append to a follower with a longer log: more events than a complete case can have",
  "n9-keep-old-tail": "needs a snapshot for a follower with a longer log: more events than a complete case can have",
  "v10-keep-withdrawn-acks": "needs a new leader while two disks are slow: more events than a complete case can have",
};

describe("model checking detects mutants of the Raft core", () => {
  const sources = readSources(process.cwd());
  for (const [name, ids] of Object.entries(FOUND)) {
    test.each(ids)(`${name} finds %s`, async (id) => {
      const mutant = MUTANTS.find((one) => one.id === id)!;
      const begun = raftModel(name, applyMutant(mutant, sources)).then((model) => search(model, { seconds: 60 }));
      // A mutant may violate an invariant in the first election, before the case begins.
      const guarantee = await begun.then(
        ({ violation: broken }) => broken?.invariant,
        (error: Error) => error.message,
      );
      expect(guarantee).toMatch(/^(quorate: an invariant was violated: )?[A-Z]\d+: /);
    });
  }

  test("every undetected mutant has a documented reason", () => {
    const known = new Set([...Object.values(FOUND).flat(), ...Object.keys(UNSEEN)]);
    const missing = MUTANTS.filter(({ probe }) => {
      const { kind } = probe;
      return kind === "core" || (kind === "rule" && probe.file.startsWith("test/unit/raft/"));
    }).filter(({ id }) => !known.has(id));
    expect(missing.map(({ id }) => id)).toEqual([]);
  });
});
