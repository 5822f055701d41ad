/** The lease handlers. Grants and revokes go through the log. The leader's `LeaseExpirer` renews leases. */
import { compareBytes } from "../../base/bytes.ts";
import { malformedRequest, StoreError } from "../../base/errors.ts";
import type { LeaseId } from "../../base/ids.ts";
import { runSlice, sortInSlices } from "../../kv/time-slicing.ts";
import { ANONYMOUS } from "../../protocol/identity.ts";
import type { Replica } from "../../replica/replica.ts";
import type { LeaseExpirer } from "../background/lease-expiry.ts";
import type { Handlers, Responder } from "./handlers.ts";

export interface LeaseOptions {
  readonly replica: Replica;
  readonly responder: Responder;
  readonly leases: LeaseExpirer;
}

export function leaseHandlers({
  replica,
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
      if (replica.machine.users.isEnabled && replica.soft.role !== "leader") {
        // The leader does not know the caller, so this member checks the permissions. After this read, it knows all
        // keys attached to the lease.
        await replica.linearizable(deadline);
        const denial = replica.machine.access.authorize(user, request);
        if (denial !== undefined) throw denial;
      }
      // etcd's header has the revision before the renewal.
      const { revision } = replica.machine;
      return responder.respond(await leases.keepAlive(request, deadline, user === ANONYMOUS), revision);
    },
    leaseTimeToLive: async (request, call) => {
      const result = await leases.handle(request, call.deadline, call.user === ANONYMOUS);
      // The leader has sent the keys. Only this member knows the caller, so it checks the permissions.
      if (!replica.machine.access.mayReadKeys(call.user, result.keys)) throw new StoreError("PERMISSION_DENIED");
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
      const { access, lessor } = replica.machine;
      const leases = lessor.list();
      // etcd's clients get all leases, or an error.
      const isSeen = (id: LeaseId): boolean => access.maySeeLease(user, lessor.lookup(id)!);
      return responder.respond({ kind: "leaseList", leases: onlyReadable === true ? leases.filter(isSeen) : leases });
    },
  };
}
