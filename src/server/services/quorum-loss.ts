import { formatId, type MemberId } from "../../base/ids.ts";
import { majority } from "../../base/majority.ts";
import type { Member } from "../../protocol/key-value.ts";

export interface LostQuorum {
  /** Such as "1 of 3 members responds (n2). There is no quorum until n1 or n3 runs". */
  readonly text: string;
  /** The members that do not respond. */
  readonly names: readonly string[];
}

/** The members, as one of them knows them. */
export interface Configuration {
  readonly members: readonly Member[];
  /** The old voters of a joint configuration. One that is being removed is no longer among `members`. */
  readonly votersOutgoing?: readonly MemberId[] | undefined;
}

/** Describes a lost quorum. Undefined if the members that are up form one, also among the old voters (M3). */
export function lostQuorum(
  { members, votersOutgoing = [] }: Configuration,
  isUp: (id: MemberId) => boolean,
): LostQuorum | undefined {
  const describe = (ids: readonly MemberId[], noun: string): LostQuorum | undefined => {
    const namesOf = (some: readonly MemberId[]): string[] => some.map((id) => nameOf(id, members)).sort();
    const up = namesOf(ids.filter(isUp));
    const names = namesOf(ids.filter((id) => !isUp(id)));
    const lacking = majority(ids.length) - up.length;
    if (ids.length === 0 || lacking <= 0) return undefined;
    const responding = `${up.length} of ${ids.length} ${noun} ${up.length === 1 ? "responds" : "respond"}`;
    const who = up.length === 0 ? "" : ` (${up.join(", ")})`;
    return { text: `${responding}${who}. There is no quorum until ${needed(lacking, names)}`, names };
  };
  const voters = members.flatMap(({ id, isLearner }) => (isLearner ? [] : [id]));
  return describe(voters, "members") ?? describe(votersOutgoing, "old voters");
}

function needed(count: number, names: readonly string[]): string {
  if (count === names.length) return `${listed(names, "and")} ${count === 1 ? "runs" : "run"}`;
  return count === 1 ? `${listed(names, "or")} runs` : `${count} of ${listed(names, "and")} run`;
}

function listed(names: readonly string[], word: string): string {
  return names.length < 2 ? names.join() : `${names.slice(0, -1).join(", ")} ${word} ${names.at(-1)}`;
}

function nameOf(id: MemberId, members: readonly Member[]): string {
  const member = members.find((each) => each.id === id);
  if (member === undefined) return `the removed member ${formatId(id)}`;
  // A member that was added but never started has no name.
  return member.name || (member.peerUrls[0] ?? "an unstarted member");
}
