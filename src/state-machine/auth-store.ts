/**
 * The auth store: users and roles, with etcd's rules. As in etcd, each change except `authEnable` increments the auth
 * revision. A new user or password gets the new revision as its number.
 */

import { compareBytes, EMPTY, encodeUtf8, equalBytes } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { type Permission, ROOT } from "../protocol/permission.ts";
import type { Permissions } from "../protocol/required-permissions.ts";
import {
  type AuthSettings,
  encodeUsersRecord,
  keyOfRecord,
  namedKey,
  type Role,
  type User,
  type UsersRecord,
} from "./auth-records.ts";
import type { UsersCommand } from "./command.ts";
import { mergePermissions, type PermittedRanges } from "./permitted-ranges.ts";
import type { StateHash } from "./state-hash.ts";
import type { StateStore } from "./state-store.ts";

export class Users {
  readonly #store: StateStore;
  readonly #hash: StateHash;
  readonly #users = new Map<string, User>();
  readonly #byNumber = new Map<number, User>();
  readonly #roles = new Map<string, Role>();
  #settings: AuthSettings = { isEnabled: false, revision: 1, signingKey: EMPTY };
  /** Authentication is enabled. */
  isEnabled: boolean = false;
  /**
   * A cache of each user's permissions, by user number. `Access` fills it at a user's first request. Each change to
   * users or roles replaces it with an empty map.
   */
  permissions: Map<number, Permissions> = new Map();

  constructor(store: StateStore, hash: StateHash) {
    this.#store = store;
    this.#hash = hash;
  }

  /** Loads one record from the persisted state. */
  load(record: UsersRecord): void {
    if (record.kind === "settings") {
      this.#settings = record.settings;
      this.isEnabled = record.settings.isEnabled;
    } else if (record.kind === "role") this.#roles.set(record.role.name, record.role);
    else {
      this.#users.set(record.user.name, record.user);
      this.#byNumber.set(record.user.number, record.user);
    }
  }

  get revision(): number {
    return this.#settings.revision;
  }

  get signingKey(): Uint8Array {
    return this.#settings.signingKey;
  }

  user(name: string): User | undefined {
    return this.#users.get(name);
  }

  userByNumber(number: number): User | undefined {
    return this.#byNumber.get(number);
  }

  role(name: string): Role | undefined {
    return this.#roles.get(name);
  }

  userNames(): string[] {
    return [...this.#users.keys()].sort(byBytes);
  }

  roleNames(): string[] {
    return [...this.#roles.keys()].sort(byBytes);
  }

  permittedRanges(user: User): PermittedRanges {
    return mergePermissions(user.roles.flatMap((name) => this.#roles.get(name)?.permissions ?? []));
  }

  /** Applies a change, or throws and changes nothing. The checks are etcd's, in etcd's order. */
  apply(command: UsersCommand): void {
    if (command.kind === "authEnable") this.#enable(command.signingKey);
    else if (this.#change(command)) {
      const isEnabled = this.isEnabled && command.kind !== "authDisable";
      this.#saveSettings({ ...this.#settings, isEnabled, revision: this.revision + 1 });
    }
  }

  #enable(signingKey: Uint8Array): void {
    if (this.isEnabled) return;
    const root = this.#users.get(ROOT);
    if (root === undefined) throw new StoreError("ROOT_USER_MISSING");
    if (!root.roles.includes(ROOT)) throw new StoreError("ROOT_ROLE_MISSING");
    this.#saveSettings({ ...this.#settings, isEnabled: true, signingKey: signingKey.slice() });
  }

  /** Returns false if nothing changed. */
  #change(command: Exclude<UsersCommand, { readonly kind: "authEnable" }>): boolean {
    switch (command.kind) {
      case "authDisable":
        return this.isEnabled;
      case "userAdd": {
        const { name, hash } = command;
        if (this.#users.has(name)) throw new StoreError("USER_EXISTS");
        this.#saveUser({ name, hash, roles: [], number: this.revision + 1, passwordNumber: this.revision + 1 });
        return true;
      }
      case "userDelete":
        if (command.name === ROOT) this.#requireAuthDisabled();
        this.#delete("user", this.#requireUser(command.name).name);
        return true;
      case "userChangePassword": {
        const user = this.#requireUser(command.name);
        const hash = user.hash === undefined ? undefined : command.hash;
        this.#saveUser({ ...user, hash, passwordNumber: this.revision + 1 });
        return true;
      }
      case "userGrantRole":
        return this.#grantRole(this.#requireUser(command.name), command.role);
      case "userRevokeRole": {
        const { name, role } = command;
        if (name === ROOT && role === ROOT) this.#requireAuthDisabled();
        const user = this.#requireUser(name);
        if (!user.roles.includes(role)) throw new StoreError("ROLE_NOT_GRANTED");
        this.#saveUser(without(user, role));
        return true;
      }
      case "roleAdd":
        if (this.#roles.has(command.name)) throw new StoreError("ROLE_EXISTS");
        this.#saveRole({ name: command.name, permissions: [] });
        return true;
      case "roleDelete": {
        const { name } = command;
        if (name === ROOT) this.#requireAuthDisabled();
        this.#delete("role", this.#requireRole(name).name);
        // Iterate by name: the order of the map differs after a restart, and the state hash depends on the order.
        for (const user of this.userNames().map((one) => this.#requireUser(one))) {
          if (user.roles.includes(name)) this.#saveUser(without(user, name));
        }
        return true;
      }
      case "roleGrantPermission": {
        const { name, permissions } = this.#requireRole(command.name);
        const { permission } = command;
        // The proposing member has already checked that the command has a permission.
        if (permission === undefined) throw new StoreError("INVALID_AUTH_MANAGEMENT");
        const others = permissions.filter((one) => !isSameRange(one, permission));
        this.#saveRole({ name, permissions: [...others, permission].sort(byRange) });
        return true;
      }
      case "roleRevokePermission": {
        const { name, permissions } = this.#requireRole(command.name);
        const others = permissions.filter((one) => !isSameRange(one, command));
        if (others.length === permissions.length) throw new StoreError("PERMISSION_NOT_GRANTED");
        this.#saveRole({ name, permissions: others });
        return true;
      }
    }
  }

  #grantRole(user: User, role: string): boolean {
    // The role `root` need not exist.
    if (role !== ROOT) this.#requireRole(role);
    if (user.roles.includes(role)) return false;
    this.#saveUser({ ...user, roles: [...user.roles, role].sort(byBytes) });
    return true;
  }

  #requireUser(name: string): User {
    const user = this.#users.get(name);
    if (user === undefined) throw new StoreError("USER_NOT_FOUND");
    return user;
  }

  #requireRole(name: string): Role {
    const role = this.#roles.get(name);
    if (role === undefined) throw new StoreError("ROLE_NOT_FOUND");
    return role;
  }

  /** While authentication is enabled, the user `root` stays and keeps its role, so that users can always be managed. */
  #requireAuthDisabled(): void {
    if (this.isEnabled) throw new StoreError("INVALID_AUTH_MANAGEMENT");
  }

  #saveSettings(settings: AuthSettings): void {
    this.#save({ kind: "settings", settings });
  }

  #saveUser(user: User): void {
    this.#save({ kind: "user", user });
  }

  #saveRole(role: Role): void {
    this.#save({ kind: "role", role });
  }

  #save(record: UsersRecord): void {
    const key = keyOfRecord(record);
    const bytes = encodeUsersRecord(record);
    this.load(record);
    this.permissions = new Map();
    this.#hash.bytes(key);
    this.#hash.bytes(bytes);
    this.#store.write(key, bytes);
  }

  #delete(kind: "user" | "role", name: string): void {
    const key = namedKey(kind, name);
    if (kind === "role") this.#roles.delete(name);
    else {
      this.#byNumber.delete(this.#users.get(name)!.number);
      this.#users.delete(name);
    }
    this.permissions = new Map();
    this.#hash.bytes(key);
    this.#hash.word(0);
    this.#store.delete(key);
  }
}

function without(user: User, role: string): User {
  return { ...user, roles: user.roles.filter((one) => one !== role) };
}

type KeyRange = Pick<Permission, "key" | "rangeEnd">;

function isSameRange(a: KeyRange, b: KeyRange): boolean {
  return equalBytes(a.key, b.key) && equalBytes(a.rangeEnd ?? EMPTY, b.rangeEnd ?? EMPTY);
}

const byRange = (a: KeyRange, b: KeyRange): number =>
  compareBytes(a.key, b.key) || compareBytes(a.rangeEnd ?? EMPTY, b.rangeEnd ?? EMPTY);

const byBytes = (a: string, b: string): number => compareBytes(encodeUtf8(a), encodeUtf8(b));
