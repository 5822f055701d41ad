/** RBAC permissions. Merges the permissions of all roles of a user into readable and writable key ranges. */
import type { Permission } from "../protocol/permission.ts";
import { spanOf } from "../protocol/range.ts";
import { Ranges } from "./ranges.ts";

export interface PermittedRanges {
  readonly read: Ranges;
  readonly write: Ranges;
}

export function mergePermissions(permissions: readonly Permission[]): PermittedRanges {
  const spansExcept = (type: Permission["type"]) =>
    permissions.filter((one) => one.type !== type).map(({ key, rangeEnd }) => spanOf(key, rangeEnd));
  return { read: new Ranges(spansExcept("write")), write: new Ranges(spansExcept("read")) };
}
