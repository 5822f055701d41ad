/**
 * What a replica does while it knows no cluster, as pure functions. "Nobody responds" is never a reason to bootstrap,
 * because a first start and a network partition look the same (docs/internals/decisions/0047).
 */

import type { ClusterIdentity, Report } from "../autopilot/report.ts";
import { formatId } from "../base/ids.ts";
import { restartAdvice } from "../base/restart-advice.ts";

/** What permits a bootstrap. */
export type Authority =
  /** The replica has no peer port, so no other can find it. */
  | { readonly kind: "alone" }
  /** `names` is sorted. `list` is as in `Report`. */
  | { readonly kind: "list"; readonly names: readonly string[]; readonly list: string }
  /** The backup target, which `successorOf` asks first. */
  | { readonly kind: "target" }
  | { readonly kind: "manual" };

/** The part of a report that matters here. */
export type Peer = Pick<Report, "instance" | "name" | "hasData" | "cluster" | "list" | "confirms"> & {
  readonly view?: object | undefined;
  readonly isFounding?: boolean | undefined;
  /** This replica's own search does not lead to it. */
  readonly hasOnlyDialledIn?: boolean | undefined;
};

/** A replica without data, which has not known a cluster since its process started. */
export interface EmptyReplica {
  readonly instance: string;
  readonly name: string;
  readonly authority: Authority;
  /** What an operator should do, in words. */
  readonly advice: Readonly<Record<"bootstrap" | "recover", string>>;
  readonly isInPod?: boolean | undefined;
  /** Why the search may have missed a cluster. The replica then does not suggest the command. */
  readonly obstacle?: string | undefined;
  /** An `objectionTo` replicas that may be gone by now. The replica then does not suggest the command either. */
  readonly earlierObjection?: string | undefined;
  /** For how many periods of ten seconds it has searched without an error. In the first, a cluster may still be starting. */
  readonly periodsSearched?: number | undefined;
}

export type StartupStep =
  | { readonly kind: "bootstrap" }
  /** Become a spare of this cluster. */
  | { readonly kind: "adopt"; readonly cluster: ClusterIdentity }
  | { readonly kind: "wait"; readonly reason: string };

const wait = (reason: string): StartupStep => ({ kind: "wait", reason });
const isEmpty = ({ hasData, cluster }: Peer): boolean => !hasData && cluster === undefined;

/**
 * The processes of all listed names, if this replica is listed and sees each of them empty. If all of them confirm the
 * same processes, then all were running and empty when the last one started. So no cluster existed then, because only
 * listed names vote. It is not enough that each was empty at some time: the data can move from one to another.
 */
export function confirmedBy({ instance, name, authority }: EmptyReplica, peers: readonly Peer[]): string | undefined {
  if (authority.kind !== "list" || !authority.names.includes(name)) return undefined;
  if (missingOf(name, authority, peers).length > 0) return undefined;
  return authority.names.map((each) => (each === name ? instance : named(peers, each)[0]!.instance)).join();
}

const named = (peers: readonly Peer[], name: string): readonly Peer[] => peers.filter((peer) => peer.name === name);

function missingOf(
  self: string,
  { names, list }: Extract<Authority, { readonly kind: "list" }>,
  peers: readonly Peer[],
): readonly string[] {
  return names.flatMap((name) => {
    const found = named(peers, name);
    if (found.length > (name === self ? 0 : 1)) return [`${name} (two processes have this name)`];
    if (name === self) return [];
    if (found[0] === undefined || !isEmpty(found[0])) return [name];
    return found[0].list === list ? [] : [`${name} (it has other peers)`];
  });
}

/** A cluster keeps dialling the address of a dead member, which a replica of another application may have by now. */
const isJoinable = ({ view, hasOnlyDialledIn }: Peer): boolean => view !== undefined && hasOnlyDialledIn !== true;

/** Why this replica must not bootstrap, whatever its authority says. */
export function objectionTo(peers: readonly Peer[]): string | undefined {
  const other = peers.find((peer) => !isEmpty(peer));
  if (other === undefined) return undefined;
  return `${other.name} ${other.cluster === undefined ? "has data" : `belongs to cluster ${formatId(other.cluster.id)}`}`;
}

export function startupStep(self: EmptyReplica, peers: readonly Peer[]): StartupStep {
  const { authority, name, advice, obstacle, earlierObjection, periodsSearched = 0 } = self;
  const { cluster } = peers.find(isJoinable) ?? {};
  if (cluster !== undefined) return { kind: "adopt", cluster };
  const member = peers.find(({ view }) => view !== undefined);
  const waitForMember = (objection: string): StartupStep => {
    const mayBeLost = periodsSearched > 0 && member === undefined && !peers.some(({ isFounding }) => isFounding);
    const remedy = mayBeLost ? `. ${restartAdvice(self.isInPod)}. If its voters are lost, ${advice.recover}` : "";
    return wait(`${objection}: waiting for a member of that cluster${remedy}`);
  };
  if (member?.hasOnlyDialledIn === true) {
    return wait(obstacle ?? `${objectionTo([member])}, and has connected. But neither discovery nor peers lead to it`);
  }
  const objection = objectionTo(peers);
  if (objection !== undefined) return waitForMember(objection);
  switch (authority.kind) {
    case "alone":
      return { kind: "bootstrap" };
    case "target": {
      if (earlierObjection !== undefined) return waitForMember(earlierObjection);
      if (obstacle !== undefined) return wait(obstacle);
      // The target decides. But if each replica has its own by mistake, all would win. So each waits one period more.
      const ahead = peers.filter((peer) => peer.isFounding === true || peer.instance < self.instance);
      return ahead.length <= periodsSearched
        ? { kind: "bootstrap" }
        : wait(`waiting for ${ahead[0]!.name} to bootstrap`);
    }
    case "manual":
      if (earlierObjection !== undefined) return waitForMember(earlierObjection);
      return wait(obstacle ?? `no cluster was found. If this is the first start, ${advice.bootstrap}`);
    case "list": {
      const missing = missingOf(name, authority, peers);
      if (missing.length > 0) return wait(`a new cluster needs all listed peers: waiting for ${missing.join(", ")}`);
      const [first, ...others] = authority.names;
      const confirmed = confirmedBy(self, peers);
      if (name === first && others.every((each) => named(peers, each)[0]!.confirms === confirmed)) {
        return { kind: "bootstrap" };
      }
      return wait(`${first} bootstraps the cluster when all listed peers have reached each other`);
    }
  }
}
