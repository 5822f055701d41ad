import { type Mutant, rollback, target } from "../mutant.ts";

export const EMBED_MUTANTS: readonly Mutant[] = [
  target(
    "nfs-hidden-owner",
    "a cached miss lets root write into another user's target",
    { in: "recoverAt", find: "target.get(", replace: "((..._) => Promise.resolve())(" },
    "nfs",
    "the owner",
  ),
  {
    id: "reads-fixed-window",
    what: "the window for results does not follow the memory limit",
    edits: [{ in: "MemberWorker.#serve", find: "resultsBytes: portResultsBytes", replace: "resultsBytes: 2 << 20" }],
    probe: { kind: "rule", file: "test/integration/thread.test.ts", name: "as its memory limit allows" },
  },
  {
    id: "ready-after-failure",
    what: "a node stays ready while its failed member stops",
    edits: [{ in: "fixedReplica", find: "member.onFailure(({ message }) => stop(message));", replace: "" }],
    probe: { kind: "rule", file: "test/integration/thread.test.ts", name: "a failed member is not ready" },
  },
  rollback(
    "restores-either-history",
    "a restore takes one of two histories without a word",
    { in: "requireOneHistory", find: "other === undefined", replace: "true" },
    "only by its name",
  ),
  {
    id: "pilot-backup-without-autopilot",
    what: "`backup` without the autopilot is not refused",
    edits: [{ in: "usesAutopilot", find: "isSingle && autopilot === undefined", replace: "true" }],
    probe: { kind: "rule", file: "test/integration/backup.test.ts", name: "backup needs the autopilot" },
  },
  {
    id: "pilot-restores-older-state",
    what: "a restore takes the state before a corrupt snapshot, although later writes are lost",
    edits: [{ in: "newestIn", find: "lost === undefined", replace: "newest !== undefined" }],
    probe: { kind: "rule", file: "test/integration/backup.test.ts", name: "goes around a corrupt snapshot" },
  },
];
