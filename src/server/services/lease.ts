/** The lease handlers. Grants and revokes go through the log. The leader's `PrimaryLessorService` renews leases. */
import { malformedRequest, StoreError } from "../../base/errors.ts";
import { compareIds, type LeaseId, leaseId, NO_LEASE } from "../../base/ids.ts";
import { type Budget, runSlice, type Slices, sortByBytes, sortInSlices } from "../../kv/time-slicing.ts";
import type { Lease } from "../../lease/lease.ts";
import type { Lessor } from "../../lease/lessor.ts";
import { effectiveTtl } from "../../lease/ttl.ts";
import type { Random } from "../../platform/random.ts";
import { ANONYMOUS } from "../../protocol/identity.ts";
import type { LeaseGrantRequest } from "../../protocol/requests.ts";
import type { LeaseListResult } from "../../protocol/responses.ts";
import { randomId } from "../../raft-host/bootstrap/initial-state.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { LeaseGrantCommand } from "../../state-machine/command.ts";
import type { SlicedRead } from "../../state-machine/state-machine.ts";
import type { Handlers, Responder } from "./handlers.ts";
import type { PrimaryLessorService } from "./primary-lessor.ts";
import type { ReadBudget } from "./read-budget.ts";
import { READ_STEPS_PER_SLICE } from "./read-scheduler.ts";

/** Collecting or sorting this many ids takes as long as one step of a read, which visits a key. */
const IDS_PER_STEP = 16;
/** The memory of a `bigint`, and of its places in the arrays of a sort. */
const LISTED_ID_BYTES = 48;

export interface LeaseOptions {
  readonly raftHost: RaftHost;
  readonly responder: Responder;
  readonly leases: PrimaryLessorService;
  readonly reads: ReadBudget;
  readonly random: Random;
  readonly electionTimeoutMs: number;
}

/** Throws `LEASE_TTL_TOO_LARGE`. */
export function grantCommand(
  request: LeaseGrantRequest,
  lessor: Lessor,
  { random, electionTimeoutMs }: Pick<LeaseOptions, "random" | "electionTimeoutMs">,
): LeaseGrantCommand {
  const ttl = effectiveTtl(request.ttl, electionTimeoutMs);
  let id = request.id ?? NO_LEASE;
  const isChosenHere = id === NO_LEASE;
  while (id === NO_LEASE || (isChosenHere && lessor.lookup(id) !== undefined)) {
    id = leaseId(BigInt.asUintN(63, randomId(random)));
  }
  return { kind: "leaseGrant", id, ttl };
}

export function leaseHandlers(
  options: LeaseOptions,
): Pick<Handlers, "leaseGrant" | "leaseRevoke" | "leaseKeepAlive" | "leaseTimeToLive" | "leaseList" | "leases"> {
  const { raftHost, responder, leases } = options;
  return {
    leaseGrant: async (request, call) => responder.write(grantCommand(request, raftHost.machine.lessor, options), call),
    leaseRevoke: ({ id, createRevision }) => ({ kind: "leaseRevoke", id, createRevision }),
    leaseKeepAlive: async (request, { deadline, user }) => {
      if (raftHost.machine.users.isEnabled && raftHost.soft.role !== "leader") {
        // The leader does not know the caller, so this member checks the permissions. After this read, it knows all
        // keys attached to the lease.
        await raftHost.linearizable(deadline);
        const denial = raftHost.machine.access.authorize(user, request);
        if (denial !== undefined) throw denial;
      }
      // etcd's header has the revision before the renewal.
      const { revision } = raftHost.machine;
      return responder.respond(await leases.keepAlive(request, deadline, user === ANONYMOUS), revision);
    },
    leaseTimeToLive: async (request, call) => {
      const result = await leases.handle(request, call.deadline, call.user === ANONYMOUS);
      // The leader has sent the keys. Only this member knows the caller, so it checks the permissions.
      if (!raftHost.machine.access.mayReadKeys(call.user, result.keys)) throw new StoreError("PERMISSION_DENIED");
      const budget = { left: 0 };
      const sorting = sortByBytes(result.keys, (key) => key, 1, budget);
      const keys = await responder.inSlices({ step: (steps) => runSlice(sorting, budget, steps), close() {} }, call);
      return responder.respond({ ...result, keys });
    },
    leases: async (request, { deadline, user }) => {
      if (request.by === "expiry" && request.startAfter !== undefined) {
        throw malformedRequest("`startAfter` requires ordering by id");
      }
      // Only this member knows the caller, and only the leader knows the remaining TTLs.
      return responder.respond(await leases.handle({ ...request, user }, deadline, user === ANONYMOUS));
    },
    leaseList: async ({ onlyReadable }, call) => {
      let { revision } = raftHost.machine;
      const result = await options.reads.run((heldBytesMax) => {
        // A snapshot may replace the state machine between two slices, and the keys have other numbers in the new one.
        const { access, lessor } = raftHost.machine;
        revision = raftHost.machine.revision;
        // etcd's clients get all leases, or an error.
        const isSeen = (lease: Lease): boolean => onlyReadable !== true || access.maySeeLease(call.user, lease);
        return startListing(lessor, isSeen, heldBytesMax);
      }, call);
      return responder.respond(result, revision);
    },
  };
}

function startListing(
  lessor: Lessor,
  isSeen: (lease: Lease) => boolean,
  heldBytesMax: number,
): SlicedRead<LeaseListResult> {
  const heldBytes = LISTED_ID_BYTES * lessor.size;
  const budget = { left: 0 };
  const listing = listLeases(lessor, isSeen, budget);
  const step = (steps: number): LeaseListResult | undefined => {
    if (heldBytes <= heldBytesMax) return runSlice(listing, budget, IDS_PER_STEP * steps);
    const message =
      "quorate: the list of leases is larger than the memory limit of this member allows. Read it in pages, with lease.details()";
    throw new StoreError("RESPONSE_TOO_LARGE", { message });
  };
  return { step, heldBytes, usedSteps: READ_STEPS_PER_SLICE, close() {} };
}

/** Ascending. A lease that is granted or revoked between two slices may be listed or not. */
function* listLeases(lessor: Lessor, isSeen: (lease: Lease) => boolean, budget: Budget): Slices<LeaseListResult> {
  const ids: LeaseId[] = [];
  for (let slot = 1; slot <= lessor.lastSlot; slot++) {
    const lease = lessor.at(slot);
    if (lease !== undefined && isSeen(lease)) ids.push(lease.id);
    budget.left -= 1 + IDS_PER_STEP * (lease?.keyCount ?? 0);
    if (budget.left <= 0) yield;
  }
  const leases: LeaseId[] = [];
  for (const id of yield* sortInSlices(ids, compareIds, budget)) {
    // An id may have been revoked, and granted again in a later slot.
    if (id !== leases.at(-1)) leases.push(id);
    if (--budget.left <= 0) yield;
  }
  return { kind: "leaseList", leases };
}
