/** The maintenance handlers: status, stats, alarms, `hashKv` and snapshots. */

import { malformedRequest } from "../../base/errors.ts";
import { EVERY_MEMBER } from "../../base/ids.ts";
import type { Clock } from "../../platform/clock.ts";
import { ANONYMOUS } from "../../protocol/identity.ts";
import type { AlarmRequest, StatsRequest } from "../../protocol/requests.ts";
import type { HashKvResult, Response, StatsResult } from "../../protocol/responses.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { Call, Handlers, Responder } from "./handlers.ts";
import type { ReadCall } from "./read-scheduler.ts";
import { READ_STEPS_PER_SLICE } from "./read-scheduler.ts";
import type { SnapshotSessions } from "./snapshot-sessions.ts";
import type { MemberStatus } from "./status.ts";

export interface MaintenanceOptions {
  readonly clock: Clock;
  readonly raftHost: RaftHost;
  readonly responder: Responder;
  readonly snapshots: SnapshotSessions;
  readonly memberStatus: MemberStatus;
  readonly stats: {
    own(request: StatsRequest): StatsResult;
    all(request: StatsRequest, isAnonymous: boolean): Promise<StatsResult>;
  };
}

export function maintenanceHandlers({
  clock,
  raftHost,
  responder,
  snapshots,
  memberStatus,
  stats,
}: MaintenanceOptions): Pick<Handlers, "alarm" | "hashKv" | "snapshot" | "status" | "stats"> {
  return {
    alarm: async (request, call) => alarm(raftHost, responder, request, call),
    hashKv: async (request, call) => {
      return responder.respond(await hashKv(raftHost, responder, request.revision ?? 0, call));
    },
    snapshot: async (request, { signal }) => responder.respond(await snapshots.handle(request, signal)),
    status: async () => {
      // Respond in a later iteration. Otherwise an embedding application that polls in a loop would block the event
      // loop.
      await new Promise<void>((resolve) => clock.defer(resolve));
      return responder.respond(memberStatus.statusResult());
    },
    stats: async (request, { user }) => {
      await new Promise<void>((resolve) => clock.defer(resolve));
      const result = request.own === true ? stats.own(request) : await stats.all(request, user === ANONYMOUS);
      return responder.respondWithoutRevision(result);
    },
  };
}

/** `get` needs no log entry: a linearizable read sees the same alarms (etcd-semantics 7.3). */
async function alarm(
  raftHost: RaftHost,
  responder: Responder,
  { action, member = EVERY_MEMBER, alarm }: AlarmRequest,
  { deadline, signal, user }: Call,
): Promise<Response> {
  if (action === "get") {
    await raftHost.linearizable(deadline);
    const { list } = raftHost.machine.alarms;
    return responder.respond({
      kind: "alarm",
      alarms: list.filter((one) => alarm === undefined || one.alarm === alarm),
    });
  }
  if (alarm === undefined) return responder.respond({ kind: "alarm", alarms: [] });
  // No member acts on this alarm, so it must not be raised.
  if (action === "activate" && alarm === "corrupt") throw malformedRequest("a corrupt alarm cannot be raised");
  return responder.write({ kind: "alarm", action, member, alarm }, { deadline, signal, user });
}

/** Hashes the records in the order in which the state stores them, so they can be read in bulk. */
export async function hashKv(
  raftHost: RaftHost,
  responder: Responder,
  revision: number,
  call: ReadCall,
): Promise<HashKvResult> {
  const read = raftHost.machine.startHashKv(revision);
  return responder.inSlices(read, call, async () => {
    const { next } = read.cursor;
    // `readAhead` finds nothing if the next records are still in memory.
    return (next && (await raftHost.readAhead(next.main, next.sub))) || READ_STEPS_PER_SLICE;
  });
}
