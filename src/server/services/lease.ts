/** The lease handlers. Grants and revokes go through the log. The leader's `LeaseExpirer` renews leases. */
import { compareBytes } from "../../base/bytes.ts";
import { malformedRequest, StoreError } from "../../base/errors.ts";
import type { LeaseId } from "../../base/ids.ts";
import { runSlice, sortInSlices } from "../../kv/time-slicing.ts";
import { ANONYMOUS } from "../../protocol/identity.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { LeaseExpirer } from "../background/lease-expiry.ts";
import type { Handlers, Responder } from "./handlers.ts";

export interface LeaseOptions {
  readonly raftHost: RaftHost;
  readonly responder: Responder;
  readonly leases: LeaseExpirer;
}

export function leaseHandlers({
  raftHost,
  responder,
  leases,
}: LeaseOptions): Pick<
  Handlers,
  "leaseGrant" | "leaseRevoke" | "leaseKeepAlive" | "leaseTimeToLive" | "leaseList" | "leases"
> {
  return {
    leaseGrant: async (request, call) => responder.write(leases.grantCommand(request), call),
    leaseRevoke: ({ id, ifEmpty, createRevision }) => ({ kind: "leaseRevoke", id, ifEmpty, createRevision }),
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
      const sorting = sortInSlices([...result.keys], compareBytes, budget);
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
    leaseList: async ({ onlyReadable }, { user }) => {
      const { access, lessor } = raftHost.machine;
      const leases = lessor.list();
      // etcd's clients get all leases, or an error.
      const isSeen = (id: LeaseId): boolean => access.maySeeLease(user, lessor.lookup(id)!);
      return responder.respond({ kind: "leaseList", leases: onlyReadable === true ? leases.filter(isSeen) : leases });
    },
  };
}
