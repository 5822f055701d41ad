import type { Member } from "../../protocol/key-value.ts";

export interface LostQuorum {
  /** Such as "1 of 3 members responds (n2). There is no quorum until n1 or n3 runs". */
  readonly text: string;
  /** The members that do not respond. */
  readonly names: readonly string[];
}

/** Describes a lost quorum. Undefined if the members that are up form a quorum. */
export function lostQuorum(members: readonly Member[], isUp: (member: Member) => boolean): LostQuorum | undefined {
  const voters = members.filter(({ isLearner }) => !isLearner).sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1));
  const up = voters.filter(isUp).map(nameOf);
  const names = voters.filter((member) => !isUp(member)).map(nameOf);
  const lacking = Math.floor(voters.length / 2) + 1 - up.length;
  if (lacking <= 0) return undefined;
  const responding = `${up.length} of ${voters.length} members ${up.length === 1 ? "responds" : "respond"}`;
  const who = up.length === 0 ? "" : ` (${up.join(", ")})`;
  return { text: `${responding}${who}. There is no quorum until ${needed(lacking, names)}`, names };
}

function needed(count: number, names: readonly string[]): string {
  if (count === names.length) return `${listed(names, "and")} ${count === 1 ? "runs" : "run"}`;
  return count === 1 ? `${listed(names, "or")} runs` : `${count} of ${listed(names, "and")} run`;
}

function listed(names: readonly string[], word: string): string {
  return names.length < 2 ? names.join() : `${names.slice(0, -1).join(", ")} ${word} ${names.at(-1)}`;
}

/** A member that was added but never started has no name. */
function nameOf({ name, peerUrls }: Member): string {
  return name || (peerUrls[0] ?? "an unstarted member");
}
