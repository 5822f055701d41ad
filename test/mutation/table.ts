/**
 * The mutants, and the probe that must detect each. An edit names a function and replaces the smallest expression that
 * causes the bug, so files may move and functions may be reordered. An edit that no longer matches is an error. `npm
 * run test:mutation` runs them all. `mutants/` has one file for each folder of `src`. Keep the ids.
 */
import type { Mutant } from "./mutant.ts";
import { AUTOPILOT_MUTANTS } from "./mutants/autopilot.ts";
import { BACKUP_MUTANTS } from "./mutants/backup.ts";
import { CLI_MUTANTS } from "./mutants/cli.ts";
import { CLIENT_MUTANTS } from "./mutants/client.ts";
import { CONCURRENCY_MUTANTS } from "./mutants/concurrency.ts";
import { ELECTION_MUTANTS } from "./mutants/election.ts";
import { EMBED_MUTANTS } from "./mutants/embed.ts";
import { JOBS_MUTANTS } from "./mutants/jobs.ts";
import { KV_MUTANTS } from "./mutants/kv.ts";
import { LEASE_MUTANTS } from "./mutants/lease.ts";
import { LOCK_QUEUE_MUTANTS } from "./mutants/lock-queue.ts";
import { PLATFORM_MUTANTS } from "./mutants/platform.ts";
import { PROTOCOL_MUTANTS } from "./mutants/protocol.ts";
import { RAFT_MUTANTS } from "./mutants/raft.ts";
import { RAFT_HOST_MUTANTS } from "./mutants/raft-host.ts";
import { REPLICA_MUTANTS } from "./mutants/replica.ts";
import { REPLICA_RECOVERY_MUTANTS } from "./mutants/replica-recovery.ts";
import { SERVER_MUTANTS } from "./mutants/server.ts";
import { SERVER_BACKUP_MUTANTS } from "./mutants/server-backup.ts";
import { STATE_MACHINE_MUTANTS } from "./mutants/state-machine.ts";
import { STORAGE_MUTANTS } from "./mutants/storage.ts";
import { TRANSPORT_MUTANTS } from "./mutants/transport.ts";

export const MUTANTS: readonly Mutant[] = [
  ...AUTOPILOT_MUTANTS,
  ...BACKUP_MUTANTS,
  ...CLI_MUTANTS,
  ...CLIENT_MUTANTS,
  ...CONCURRENCY_MUTANTS,
  ...ELECTION_MUTANTS,
  ...EMBED_MUTANTS,
  ...JOBS_MUTANTS,
  ...KV_MUTANTS,
  ...LEASE_MUTANTS,
  ...LOCK_QUEUE_MUTANTS,
  ...PLATFORM_MUTANTS,
  ...PROTOCOL_MUTANTS,
  ...RAFT_MUTANTS,
  ...RAFT_HOST_MUTANTS,
  ...REPLICA_MUTANTS,
  ...REPLICA_RECOVERY_MUTANTS,
  ...SERVER_MUTANTS,
  ...SERVER_BACKUP_MUTANTS,
  ...STATE_MACHINE_MUTANTS,
  ...STORAGE_MUTANTS,
  ...TRANSPORT_MUTANTS,
];
