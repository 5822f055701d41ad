/**
 * What a replica does while it knows no cluster, as pure functions. "Nobody responds" is never a reason to bootstrap,
 * because a first start and a network partition look the same (docs/internals/design/replicas.md#bootstrap).
 */

import type { ClusterIdentity, Report } from "../autopilot/report.ts";
import { formatId } from "../base/ids.ts";
import { restartAdvice } from "../base/restart-advice.ts";

/** What allows a replica to bootstrap a new cluster. It follows from the replica's options. */
export type Authority =
  /** The replica has no peer port, so no other replica can find it. It bootstraps at once. */
  | { readonly kind: "alone" }
  /**
   * All replicas in the option `peers` must agree to the bootstrap. `names` is sorted, and `list` is the same names as
   * JSON, as in `Report.list`.
   */
  | { readonly kind: "list"; readonly names: readonly string[]; readonly list: string }
  /** The backup target decides: if it is empty, the replica that creates the first marker bootstraps. */
  | { readonly kind: "target" }
  | { readonly kind: "manual" };

/** Another replica, with the fields of its report that the rules for a bootstrap read. */
export type Peer = Pick<Report, "instance" | "name" | "hasData" | "cluster" | "list" | "confirms"> & {
  readonly view?: object | undefined;
  readonly isFounding?: boolean | undefined;
  /** The peer has dialled this replica, but this replica's own discovery and peers do not lead to it. */
  readonly hasOnlyDialledIn?: boolean | undefined;
};

/** A replica without data, which has not known a cluster since its process started. */
export interface EmptyReplica {
  readonly instance: string;
  readonly name: string;
  readonly authority: Authority;
  /** The texts that tell an operator how to bootstrap a cluster, and how to recover one. */
  readonly advice: Readonly<Record<"bootstrap" | "recover", string>>;
  readonly isInPod?: boolean | undefined;
  /**
   * Why the search for other replicas may have missed a cluster. While this is set, the replica does not suggest a
   * bootstrap to the operator.
   */
  readonly obstacle?: string | undefined;
  /**
   * Says which replica was seen earlier with a cluster (`objectionTo`). That replica may be gone by now, but this one
   * still does not suggest a bootstrap.
   */
  readonly earlierObjection?: string | undefined;
  /**
   * For how many whole periods of ten seconds the replica has searched for others without an error. While this is 0, a
   * cluster may still be starting.
   */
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
 * This replica's consent to a bootstrap from a fixed list: the instances of all listed replicas. Undefined unless this
 * replica is listed, and sees each of them without data.
 *
 * If all listed replicas confirm the same instances, then all were running and empty when the last one started. So no
 * cluster existed then, because only listed names vote. It is not enough that each was empty at some time: the data can
 * move from one replica to another.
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

/**
 * Whether an empty replica may join this peer's cluster: the peer has the cluster's data, and this replica has found it
 * by itself. A cluster keeps dialling the address of a dead member, and a replica of another application may have that
 * address by now.
 */
const isJoinable = ({ view, hasOnlyDialledIn }: Peer): boolean => view !== undefined && hasOnlyDialledIn !== true;

/**
 * Names a peer that has data or belongs to a cluster, which forbids any bootstrap. Undefined if all peers are empty.
 */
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
      // The marker in the backup target decides who bootstraps. But if each replica has its own target by mistake, all
      // would win. So a replica waits one search period for each peer that is ahead of it.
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
