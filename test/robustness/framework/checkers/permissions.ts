/**
 * The RBAC checker: users can do exactly what their roles allow. While a permission is being changed, both outcomes are
 * correct.
 */
import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";

export interface GrantedPermission {
  readonly user: string;
  /** The keys that the permission covers. */
  readonly area: string;
  readonly reads: boolean;
  readonly writes: boolean;
  /** Writes under this permission have a revision above `after`, and up to `upTo`. */
  readonly after: number;
  readonly upTo: number;
  /**
   * When the user may have the permission, and when it certainly has it. Only the possible interval includes the time
   * in which the permission is being granted or revoked. Infinity means never.
   */
  readonly possibleFrom: number;
  readonly certainFrom: number;
  readonly certainUntil: number;
  readonly possibleUntil: number;
}

/** A user's call, which needs all of these permissions. */
export interface UserCall {
  readonly user: string;
  readonly needs: readonly { readonly area: string; readonly write: boolean }[];
  readonly invoked: number;
  readonly returned: number;
  /** "denied": a permission was missing. "failed": another error. */
  readonly end: "ok" | "denied" | "failed";
  /** For a serializable read, a member may still use stale roles. */
  readonly isSerializable: boolean;
}

/** A write of a user, or an event that a user's watch reported. */
export interface UserEffect {
  readonly user: string;
  readonly area: string;
  readonly revision: number;
  /** When the watch reported the event. Undefined for a write. */
  readonly seenAt?: number;
}

export interface PermissionsRecord {
  readonly permissions: readonly GrantedPermission[];
  readonly calls: readonly UserCall[];
  readonly effects: readonly UserEffect[];
}

export function checkPermissions({ permissions: rights, calls, effects }: PermissionsRecord): Verdict {
  const rightsOf = (user: string, area: string, write: boolean): GrantedPermission[] =>
    rights.filter((one) => one.user === user && one.area === area && (write ? one.writes : one.reads));
  for (const { user, area, revision, seenAt } of effects) {
    const isAllowed = rightsOf(user, area, seenAt === undefined).some((right) =>
      seenAt === undefined
        ? right.after < revision && revision <= right.upTo
        : right.possibleFrom <= seenAt && revision <= right.upTo,
    );
    if (isAllowed) continue;
    const what = seenAt === undefined ? "wrote" : "watched";
    return violation(`${user} ${what} ${area} at revision ${revision} without permission`);
  }
  for (const call of calls) {
    const { user, needs, invoked, returned, end, isSerializable } = call;
    const lacks = needs.find(
      ({ area, write }) =>
        !rightsOf(user, area, write).some(
          (right) => right.possibleFrom <= returned && (isSerializable || right.possibleUntil >= invoked),
        ),
    );
    const text = `${user}, from ${invoked} to ${returned} ms, with ${JSON.stringify(needs)}`;
    if (end === "ok" && lacks !== undefined)
      return violation(`succeeded without permission for ${lacks.area}: ${text}`);
    const isCertain = needs.every(({ area, write }) =>
      rightsOf(user, area, write).some((right) => right.certainFrom <= invoked && returned <= right.certainUntil),
    );
    if (end === "denied" && isCertain && !isSerializable)
      return violation(`denied although it had permission: ${text}`);
  }
  return OK;
}
