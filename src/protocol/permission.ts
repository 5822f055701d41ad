export type PermissionType = "read" | "write" | "readwrite";

/** `key` and `rangeEnd` select keys as they do in a request. */
export interface Permission {
  readonly type: PermissionType;
  readonly key: Uint8Array;
  readonly rangeEnd?: Uint8Array | undefined;
}

/**
 * This role has all permissions. While authentication is enabled, the user of this name cannot be deleted, and cannot
 * lose the role.
 */
export const ROOT = "root";
