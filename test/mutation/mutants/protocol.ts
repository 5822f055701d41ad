import { handover, type Mutant, PERMISSIONS, standby } from "../mutant.ts";

export const PROTOCOL_MUTANTS: readonly Mutant[] = [
  {
    id: "ttl-quota",
    what: "the quota does not count the lease of a put",
    edits: [{ in: "addedByPut", find: "ttl === undefined ? 0 : ADDED_BY_GRANT", replace: "0" }],
    probe: { kind: "rule", file: "test/unit/state-machine/put-leases.test.ts", name: "the quota counts the lease" },
  },
  {
    id: "q-poll-permission",
    what: "a poll needs no permission for the queue",
    edits: [
      { in: "mayReadQueue", find: "permissions.read(prefix, prefixEnd(prefix))", replace: "true" },
      {
        in: "LockService.awaitTurn",
        find: "const { user, signal, timeoutMs } = options;",
        replace: "options = { ...options, user: SYSTEM_USER };\nconst { user, signal, timeoutMs } = options;",
      },
    ],
    probe: handover("requires permission to read the queue"),
  },
  {
    id: "u-forgotten-branch",
    what: "a transaction needs no permission for the branch that is not taken",
    edits: [{ in: "mayRunTxn", find: "&& failure.every(mayRun)", replace: "" }],
    probe: PERMISSIONS,
  },
  standby(
    "retries-proposed",
    "a client is told to retry a write that may have been applied",
    { in: "grpcErrorOf", find: "new GrpcError(GRPC.UNAVAILABLE, ERRORS.TIMEOUT.message)", replace: "neverProposed()" },
    "may have been applied is not retried",
  ),
  {
    id: "e-watch-id-rounded",
    what: "a watch id above 2^53 is rounded",
    edits: [{ in: "watchIdOf", find: "Number.isSafeInteger(number)", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/server/grpc.test.ts", name: "may have any int64 as their id" },
  },
];
