/**
 * For the commands that visit all members. A member's client URL need not lead to it from here: replicas on separate hosts
 * all have 127.0.0.1:7400. So a response counts only if it has the member's id. Otherwise the member's peers are asked.
 */
import { StoreError } from "../base/errors.ts";
import { alarmText, formatId, revision, term } from "../base/ids.ts";
import type { Client, StatsResponse, StatusResponse } from "../client/client.ts";
import type { MemberStats, Stats } from "../health/stats.ts";
import type { Member, ResponseHeader } from "../protocol/key-value.ts";
import { isLoopbackUrl } from "../transport/address.ts";
import { displayUrlOf } from "../transport/member-addresses.ts";
import type { CallLimits } from "./connection.ts";

/**
 * "direct": the member has responded at its client URL. "relayed": it has responded to a peer. "denied": its client URL,
 * which no other member has, has rejected the user.
 */
export type MemberProbe = {
  readonly member: Member;
  /** The client URL. If the peers were asked, the URL that tells the member from the others. */
  readonly url: string;
} & (
  | { readonly kind: "direct"; readonly status: StatusResponse }
  | { readonly kind: "relayed"; readonly status: StatusResponse; readonly stats: Stats }
  | { readonly kind: "denied"; readonly error: unknown }
  | { readonly kind: "failed"; readonly error: unknown }
);

export interface ClusterProbe {
  readonly probes: readonly MemberProbe[];
  /** Empty on etcd, which has no stats, and if the user lacks the permission. */
  readonly stats: readonly MemberStats[];
}

export async function probeMembers(client: Client, call: CallLimits): Promise<ClusterProbe> {
  // A linearizable list needs a quorum, and these commands are needed most when there is none.
  const { members } = await client.members.list({ ...call, linearizable: false });
  const stats = client.stats(call).catch(() => undefined);
  const probes = members.map(async (member): Promise<MemberProbe> => {
    const [url] = member.clientUrls;
    // An embedded member may have no client port.
    if (url === undefined) return fromPeers(member, await stats, new StoreError("UNAVAILABLE"));
    try {
      const status = await client.status(url, call);
      if (status.header.memberId === member.id) return { kind: "direct", member, url, status };
      const message = `quorate: another member, ${formatId(status.header.memberId)}, responds at ${url}`;
      return fromPeers(member, await stats, new StoreError("MEMBER_MISMATCH", { message }));
    } catch (error) {
      const isShared = members.some((other) => other !== member && other.clientUrls.includes(url));
      if (isDenial(error) && !isShared) return { kind: "denied", member, url, error };
      // Other URLs are meant for clients on all hosts. So a failure there counts, even if the member runs.
      return isLoopbackUrl(url) ? fromPeers(member, await stats, error) : { kind: "failed", member, url, error };
    }
  });
  return { probes: await Promise.all(probes), stats: (await stats)?.members ?? [] };
}

function isDenial(error: unknown): boolean {
  return StoreError.is(error, "UNAUTHENTICATED") || StoreError.is(error, "PERMISSION_DENIED");
}

/** `error` says why the client URL has not helped. It is the result if the peers cannot be asked. */
function fromPeers(member: Member, response: StatsResponse | undefined, error: unknown): MemberProbe {
  const url = displayUrlOf(member);
  const own = response?.members.find((each) => each.member.id === member.id);
  if (response === undefined || own === undefined) return { kind: "failed", member, url, error };
  if (own.now !== undefined) {
    return { kind: "relayed", member, url, status: statusOf(own, own.now, response.header), stats: own.now };
  }
  // On a single host, the client URL is the member's own, and its error says more.
  if (url === member.clientUrls[0] && !StoreError.is(error, "MEMBER_MISMATCH"))
    return { kind: "failed", member, url, error };
  const message = `quorate: ${member.name} does not respond to its peers`;
  return { kind: "failed", member, url, error: new StoreError("UNAVAILABLE", { message }) };
}

/** The stats lack the commit index, and all alarms other than that for space. No command prints the state hash. */
function statusOf({ member, version, leader }: MemberStats, now: Stats, { clusterId }: ResponseHeader): StatusResponse {
  const errors = leader === undefined ? ["etcdserver: no leader"] : [];
  if (now.noSpaceAlarm === 1) errors.push(alarmText({ member: member.id, alarm: "nospace" }));
  return {
    kind: "status",
    header: { clusterId, memberId: member.id, revision: revision(now.revision), raftTerm: term(now.term) },
    revision: revision(now.revision),
    version,
    dbSize: now.dbSizeBytes,
    dbSizeInUse: now.dbSizeInUseBytes,
    dbSizeQuota: now.quotaBackendBytes,
    leader,
    raftIndex: now.lastIndex,
    raftTerm: now.term,
    raftAppliedIndex: now.appliedIndex,
    errors,
    isLearner: member.isLearner,
    stateHash: "",
  };
}
