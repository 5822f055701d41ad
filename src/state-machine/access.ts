/**
 * Authorization (RBAC): checks whether a user may run a request. The member that receives the request checks first, and
 * every member checks again when it applies the entry.
 */

import { StoreError } from "../base/errors.ts";
import type { LeaseId } from "../base/ids.ts";
import type { KeyIndex } from "../kv/key-index.ts";
import type { Lease } from "../lease/lease.ts";
import type { Lessor } from "../lease/lessor.ts";
import { ANONYMOUS, INVALID_AUTH_TOKEN, SYSTEM_USER, USER_EMPTY } from "../protocol/identity.ts";
import { ROOT } from "../protocol/permission.ts";
import type { Span } from "../protocol/range.ts";
import { requirementOf } from "../protocol/request-table.ts";
import type { Request } from "../protocol/requests.ts";
import { missingPermission, type Permissions } from "../protocol/required-permissions.ts";
import type { User } from "./auth-records.ts";
import type { Users } from "./auth-store.ts";
import type { Command } from "./command.ts";
import type { PermittedRanges } from "./permitted-ranges.ts";

export class Access {
  readonly #users: Users;
  readonly #lessor: Lessor;
  readonly #keys: KeyIndex;

  constructor(users: Users, lessor: Lessor, keys: KeyIndex) {
    this.#users = users;
    this.#lessor = lessor;
    this.#keys = keys;
  }

  /** The error with which to reject a request or command of this user, if any. */
  authorize(number: number, request: Request | Command): StoreError | undefined {
    if (!this.#users.isEnabled || number === SYSTEM_USER) return undefined;
    // Commands that no client can send require `root`.
    const requires = requirementOf(request.kind === "clientRegister" ? "register" : request.kind) ?? "root";
    if (requires === "nothing") return undefined;
    if (number === ANONYMOUS) return new StoreError("UNAUTHENTICATED", { message: USER_EMPTY });
    const permissions = this.permissions(number);
    if (permissions === undefined) return new StoreError("UNAUTHENTICATED", { message: INVALID_AUTH_TOKEN });
    if (requires === "login" || permissions.isRoot) return undefined;
    // A command has the fields of its request.
    const isAllowed = (by: Permissions): boolean => requires !== "root" && requires.of(request as Request, by);
    if (isAllowed(permissions)) return undefined;
    const user = this.#users.userByNumber(number)!.name;
    const lack = missingPermission(isAllowed, permissions);
    const explanation = `the user ${user} needs ${lack}`;
    return new StoreError("PERMISSION_DENIED", { explanation, details: { user, lack } });
  }

  mayReadKeys(number: number, keys: readonly Uint8Array[]): boolean {
    if (!this.#users.isEnabled || number === SYSTEM_USER) return true;
    const permissions = this.permissions(number);
    return keys.every((key) => permissions?.read(key) === true);
  }

  /** A user sees its own leases, and leases with a key that it may read. */
  maySeeLease(number: number, lease: Lease): boolean {
    if (this.#mayReadAll(number)) return true;
    const permissions = this.permissions(number);
    if (permissions === undefined || lease.owner === number) return permissions !== undefined;
    for (const key of lease.keys) if (permissions.read(this.#keys.nameOf(key))) return true;
    return false;
  }

  /** The attached keys that the user may read, by their numbers in the index. */
  readableKeys(number: number, lease: Lease): Pick<Lease, "keys" | "keyCount"> {
    if (this.#mayReadAll(number)) return lease;
    const permissions = this.permissions(number);
    const keys = [...lease.keys].filter((key) => permissions?.read(this.#keys.nameOf(key)));
    return { keys, keyCount: keys.length };
  }

  #mayReadAll(number: number): boolean {
    if (!this.#users.isEnabled || number === SYSTEM_USER) return true;
    return this.permissions(number)?.read(FIRST, TO_THE_END) === true;
  }

  /** The parts of a span that the user may read, ascending. */
  readable(number: number, span: Span): readonly Span[] {
    if (!this.#users.isEnabled || number === SYSTEM_USER) return [span];
    return this.permissions(number)?.readable(span) ?? [];
  }

  /** The permissions of a user; `undefined` if the user was deleted. */
  permissions(number: number): Permissions | undefined {
    const known = this.#users.permissions.get(number);
    if (known !== undefined) return known;
    const user = this.#users.userByNumber(number);
    if (user === undefined) return undefined;
    const permissions = new UserPermissions(user, this.#users.permittedRanges(user), this.#lessor, this.#keys);
    this.#users.permissions.set(number, permissions);
    return permissions;
  }
}

class UserPermissions implements Permissions {
  readonly isRoot: boolean;
  readonly #user: User;
  readonly #permitted: PermittedRanges;
  readonly #lessor: Lessor;
  readonly #keys: KeyIndex;

  constructor(user: User, permitted: PermittedRanges, lessor: Lessor, keys: KeyIndex) {
    this.isRoot = user.roles.includes(ROOT);
    this.#user = user;
    this.#permitted = permitted;
    this.#lessor = lessor;
    this.#keys = keys;
  }

  read(key: Uint8Array, rangeEnd?: Uint8Array): boolean {
    return this.isRoot || this.#permitted.read.covers(key, rangeEnd);
  }

  readable(span: Span): readonly Span[] {
    return this.isRoot ? [span] : this.#permitted.read.intersect(span);
  }

  write(key: Uint8Array, rangeEnd?: Uint8Array): boolean {
    return this.isRoot || this.#permitted.write.covers(key, rangeEnd);
  }

  useLease(id: LeaseId): boolean {
    const lease = this.#lessor.lookup(id);
    // The owner may always use its lease. Otherwise another user could block the renewal by attaching a key to the
    // lease.
    if (lease === undefined || lease.owner === this.#user.number) return true;
    return this.write(FIRST, TO_THE_END) || this.#everyKey(lease, (key) => this.write(key));
  }

  readLease(id?: LeaseId): boolean {
    if (this.read(FIRST, TO_THE_END)) return true;
    const leases = id === undefined ? this.#lessor.leases() : [this.#lessor.lookup(id)];
    for (const lease of leases) if (!this.#everyKey(lease, (key) => this.read(key))) return false;
    return true;
  }

  isUser(name: string): boolean {
    return this.isRoot || name === this.#user.name;
  }

  hasRole(name: string): boolean {
    return this.isRoot || this.#user.roles.includes(name);
  }

  #everyKey(lease: Lease | undefined, isPermitted: (key: Uint8Array) => boolean): boolean {
    for (const key of lease?.keys ?? []) if (!isPermitted(this.#keys.nameOf(key))) return false;
    return true;
  }
}

/** A request with this key and this range end selects all keys. */
const FIRST = Uint8Array.of(0);
const TO_THE_END = FIRST;
