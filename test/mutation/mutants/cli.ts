import type { Edit } from "../../support/mutate.ts";
import type { Mutant } from "../mutant.ts";

/** Breaks a rule of `quorate mirror`. */
const mirror = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `mirror-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/integration/mirror.test.ts", name },
});

/** Breaks a rule for the copy of a queue. */
const queueCopy = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  ...mirror(id, what, edit, name),
  probe: { kind: "rule", file: "test/integration/mirror-queues.test.ts", name },
});

export const CLI_MUTANTS: readonly Mutant[] = [
  {
    id: "cli-takes-any-response",
    what: "a command takes one member's response for that of a dead member with the same client URL",
    edits: [{ in: "probeMembers", find: "status.header.memberId === member.id", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/cli/member-probes.test.ts", name: "is not taken for" },
  },
  {
    id: "cli-ignores-demand-for-tls",
    what: "a command sends its password in the clear, although a variable demands TLS",
    edits: [{ in: "tlsOf", find: "isDemanded || ", replace: "" }],
    probe: { kind: "rule", file: "test/unit/cli/environment.test.ts", name: "comes from its flag" },
  },
  {
    id: "cli-ignores-etcd-variables",
    what: "a server ignores etcd's variables",
    edits: [{ in: "settingEnvName", find: 'command.name() === "server"', replace: "false" }],
    probe: { kind: "rule", file: "test/unit/cli/environment.test.ts", name: "each setting of" },
  },
  {
    id: "certificate-name-logs-in",
    what: "a certificate's name logs in, although it would not on etcd",
    edits: [{ in: "withEtcdCertAuth", find: "options.commonNameAuth ?? false", replace: "options.commonNameAuth" }],
    probe: { kind: "rule", file: "test/unit/cli/environment.test.ts", name: "logs in as on etcd" },
  },
  {
    id: "store-in-build-output",
    what: "a store is created where the next build deletes it",
    edits: [{ in: "checkBuildOutput", find: "!hasFiles", replace: "false" }],
    probe: { kind: "rule", file: "test/integration/typing-mistakes.test.ts", name: "created below" },
  },
  {
    id: "stray-character-passes",
    what: "a path with a stray quote or line end starts an empty store",
    edits: [{ in: "checkPath", find: "clean === given", replace: "true" }],
    probe: { kind: "rule", file: "test/integration/typing-mistakes.test.ts", name: "how to move it" },
  },
  {
    id: "shell-syntax-passes",
    what: "a path with a comment or a variable starts an empty store",
    edits: [{ in: "hasShellSyntax", find: "SHELL_SYNTAX.test(text)", replace: "false" }],
    probe: { kind: "rule", file: "test/integration/typing-mistakes.test.ts", name: "created in a bucket" },
  },
  mirror(
    "drops-ttl",
    "a copy never expires",
    { in: "MirrorWriter.flush", find: "expiries.get(source)?.ttl", replace: "undefined" },
    "is copied with its remaining TTL",
  ),
  mirror(
    "once-takes-replaced-for-expired",
    "a copy of some keys gives a key in use a few seconds",
    { in: "Replication.#copyLatest", find: "expiry?.isGone === true", replace: "false" },
    "gives each key the TTL of its value",
  ),
  mirror(
    "takes-replaced-for-expired",
    "the copy of a key in use expires before the watch reports its next value",
    { in: "Expiries.of", find: "expiries.set(source, latest.expiry);", replace: "{}" },
    "gets the TTL of its next lease",
  ),
  mirror(
    "takes-overdue-for-gone",
    "a lease without time left counts as gone",
    { in: "Expiries.#fetchExpiries", find: "ttl < 0 && grantedTtl === 0", replace: "ttl <= 0" },
    "whose lease is overdue",
  ),
  mirror(
    "never-extends",
    "the copy of a renewed key expires",
    { in: "Replication.#extendDue", find: "!this.#expiries.isDue", replace: "true" },
    "is extended before",
  ),
  mirror(
    "misses-last-renewal",
    "a copy expires early after the mirror has stopped",
    { in: "Expiries.renewed", find: "expiries.get(lease)!.earliest > dueAt", replace: "false" },
    "is extended when the mirror stops",
  ),
  mirror(
    "syncs-jobs-by-key",
    "a sync writes the jobs of a group in the order of their clocks",
    { in: "Replication.sync", find: "jobs.sort(compareJobs)", replace: "jobs" },
    "keep their order in a sync",
  ),
  mirror(
    "batch-reorders-jobs",
    "jobs that share a batch run in the order of their clocks",
    { in: "MirrorWriter.add", find: "this.#jobs.wouldReorder(changes)", replace: "false" },
    "several adds share a write",
  ),
  mirror(
    "split-reorders-jobs",
    "the jobs of a split transaction run in the order of its operations",
    { in: "withJobsLast", find: "jobs.sort((a, b) => compareJobs(a.source!, b.source!))", replace: "jobs" },
    "a transaction is split",
  ),
  mirror(
    "replaces-lock",
    "a sync deletes the key of a held lock",
    { in: "Replication.sync", find: "if (isQueueKey(to)) continue;", replace: "" },
    "is neither copied nor deleted",
  ),
  mirror(
    "deletes-lock",
    "a delete event deletes the key of a held lock",
    {
      in: "MirrorWriter.#withLeases",
      find: "endsWithLease({ key, lease }) ? []",
      replace: "true ? { ...write, lease }",
    },
    "events of a plain key",
  ),
  mirror(
    "frees-held-key",
    "the mirror takes every key with a lease for a copy",
    { in: "MirrorWriter.#withLeases", find: "isTtlOf(key, lease)", replace: "true" },
    "stops a sync",
  ),
  mirror(
    "unguarded",
    "the mirror changes a key that got its lease during the run",
    { in: "MirrorWriter.#commit", find: ", ...this.#guardsOf(guarded)", replace: "" },
    "stops the mirror at.*a put",
  ),
  mirror(
    "unguarded-when-full",
    "a full transaction changes a held key",
    { in: "MirrorWriter.#sendAlone", find: "this.#send(guards, ops, call)", replace: "this.#send([], ops, call)" },
    "stops the mirror at.*a transaction",
  ),
  mirror(
    "unguarded-when-large",
    "the largest value overwrites a held key",
    { in: "MirrorWriter.#sendAlone", find: "await this.#withLeases(writes, call)", replace: "writes" },
    "stops the mirror at.*a value",
  ),
  mirror(
    "drops-guarded-write",
    "a transaction whose condition has failed counts as written",
    { in: "MirrorWriter.#commit", find: "marker === this.#markerRevision", replace: "false" },
    "is copied with its remaining TTL",
  ),
  mirror(
    "ignores-inside-marker",
    "two mirrors of a prefix write at once if their users have different permissions",
    { in: "MirrorWriter.#markerConditions", find: "this.#isMarkerOutside", replace: "false" },
    "a batch that was collected earlier",
  ),
  mirror(
    "copies-marker",
    "the watch copies the marker of another mirror",
    { in: "isLeftOut", find: " || isMarker(kv)", replace: "" },
    "of another prefix is not copied",
  ),
  mirror(
    "drops-data-named-marker",
    "data whose name looks like a marker's is not copied",
    { in: "isMarker", find: " || kv.lease === NO_LEASE || kv.value.length > 0", replace: "" },
    "of another prefix is not copied",
  ),
  mirror(
    "once-deletes",
    "a copy of some keys deletes the newer ones",
    { in: "Replication.sync", find: "to === undefined || isOnce", replace: "to === undefined" },
    "deletes nothing",
  ),
  mirror(
    "overwrites-leased",
    "a copy of some keys overwrites a key that has just got a lease",
    { in: "MirrorWriter.#opOf", find: "!skipsLeased", replace: "true" },
    "gets its lease after",
  ),
  mirror(
    "once-overwrites-newer",
    "a copy of the missing keys overwrites a key that has just been created",
    { in: "MirrorWriter.#opOf", find: "skipsExisting === true || hasTtl", replace: "hasTtl" },
    "is created after",
  ),
  mirror(
    "once-puts-largest",
    "a copy of the missing keys puts the largest values without a condition",
    { in: "MirrorWriter.#putLargest", find: "this.#options.skipsExisting === true", replace: "false" },
    "too large for a transaction",
  ),
  mirror(
    "splits-transaction",
    "a transaction arrives in parts",
    { in: "byRevision", find: "last?.[0]?.kv.modRevision === event.kv.modRevision", replace: "last?.length === 0" },
    "arrives whole if.*many wait",
  ),
  queueCopy(
    "merges-groups",
    "a queue is copied although both sides have jobs of groups",
    { in: "planCopy", find: "if (isMixed &&", replace: "if (false &&" },
    "is left out with.*all else is copied",
  ),
  queueCopy(
    "abandons-begun-queue",
    "a second run leaves the groups of an interrupted copy without their heads",
    { in: "planCopy", find: "last > 0 && !head && revisionOf(ends[1]) > 0", replace: "false" },
    "completes a copy that has ended after",
  ),
  queueCopy(
    "fills-taken-group",
    "old jobs are written into a group that a new job has begun",
    { in: "planCopy", find: "...bodyOf(job)], guard, group)", replace: "...bodyOf(job)], [], group)" },
    "a new job has begun since",
  ),
  queueCopy(
    "doubles-id",
    "an id that is added during the copy gets a second index key",
    { in: "planCopy", find: "...all.map(isAsRead), ", replace: "" },
    "keeps a job that is added during",
  ),
];
