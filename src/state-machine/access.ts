/**
 * Authorization (RBAC): checks whether a user may run a request. The member that receives the request checks first, and
 * every member checks again when it applies the entry.
 */
import type { Permitted } from "../auth/permissions.ts";
import { FAILURES, StoreError } from "../base/errors.ts";
import type { LeaseId } from "../base/ids.ts";
import type { KeyIndex } from "../kv/key-index.ts";
import type { Lease } from "../lease/lease.ts";
import type { Lessor } from "../lease/lessor.ts";
import { NO_LOGIN, NOBODY, THE_MEMBER, TOKEN_OVER } from "../protocol/identity.ts";
import { ROOT } from "../protocol/permission.ts";
import type { Span } from "../protocol/range.ts";
import { needsOf } from "../protocol/request-table.ts";
import type { Request } from "../protocol/requests.ts";
import { lackOf, type Rights } from "../protocol/required-permissions.ts";
import type { User } from "./auth-records.ts";
import type { Users } from "./auth-store.ts";
import type { Command } from "./command.ts";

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
  refusal(number: number, request: Request | Command): StoreError | undefined {
    if (!this.#users.isOn || number === THE_MEMBER) return undefined;
    // Commands that no client can send require `root`.
    const needs = needsOf(request.kind === "clientRegister" ? "register" : request.kind) ?? "root";
    if (needs === "nothing") return undefined;
    if (number === NOBODY) return new StoreError("UNAUTHENTICATED", { message: NO_LOGIN });
    const rights = this.rights(number);
    if (rights === undefined) return new StoreError("UNAUTHENTICATED", { message: TOKEN_OVER });
    if (needs === "login" || rights.isRoot) return undefined;
    // A command has the fields of its request.
    const isAllowed = (by: Rights): boolean => needs !== "root" && needs.of(request as Request, by);
    if (isAllowed(rights)) return undefined;
    const user = this.#users.withNumber(number)!.name;
    const lack = lackOf(isAllowed, rights);
    const message = `${FAILURES.PERMISSION_DENIED.message}: the user ${user} needs ${lack}`;
    return new StoreError("PERMISSION_DENIED", { message, details: { user, lack } });
  }

  mayReadKeys(number: number, keys: readonly Uint8Array[]): boolean {
    if (!this.#users.isOn || number === THE_MEMBER) return true;
    const rights = this.rights(number);
    return keys.every((key) => rights?.read(key) === true);
  }

  /** A user sees its own leases, and leases with a key that it may read. */
  seesLease(number: number, lease: Lease): boolean {
    if (this.#readsAll(number)) return true;
    const rights = this.rights(number);
    if (rights === undefined || lease.owner === number) return rights !== undefined;
    for (const key of lease.keys ?? []) if (rights.read(this.#keys.nameOf(key))) return true;
    return false;
  }

  /** The attached keys that the user may read, by their numbers in the index. */
  readableKeys(number: number, { keys = new Set() }: Lease): ReadonlySet<number> {
    if (this.#readsAll(number)) return keys;
    const rights = this.rights(number);
    return new Set([...keys].filter((key) => rights?.read(this.#keys.nameOf(key))));
  }

  #readsAll(number: number): boolean {
    if (!this.#users.isOn || number === THE_MEMBER) return true;
    return this.rights(number)?.read(FIRST, TO_THE_END) === true;
  }

  /** The parts of a span that the user may read, ascending. */
  readable(number: number, span: Span): readonly Span[] {
    if (!this.#users.isOn || number === THE_MEMBER) return [span];
    return this.rights(number)?.readable(span) ?? [];
  }

  /** The permissions of a user; `undefined` if the user was deleted. */
  rights(number: number): Rights | undefined {
    const known = this.#users.permissions.get(number);
    if (known !== undefined) return known;
    const user = this.#users.withNumber(number);
    if (user === undefined) return undefined;
    const rights = new UserRights(user, this.#users.permitted(user), this.#lessor, this.#keys);
    this.#users.permissions.set(number, rights);
    return rights;
  }
}

class UserRights implements Rights {
  readonly isRoot: boolean;
  readonly #user: User;
  readonly #permitted: Permitted;
  readonly #lessor: Lessor;
  readonly #keys: KeyIndex;

  constructor(user: User, permitted: Permitted, lessor: Lessor, keys: KeyIndex) {
    this.isRoot = user.roles.includes(ROOT);
    this.#user = user;
    this.#permitted = permitted;
    this.#lessor = lessor;
    this.#keys = keys;
  }

  read(key: Uint8Array, rangeEnd?: Uint8Array): boolean {
    return this.isRoot || this.#permitted.read.cover(key, rangeEnd);
  }

  readable(span: Span): readonly Span[] {
    return this.isRoot ? [span] : this.#permitted.read.within(span);
  }

  write(key: Uint8Array, rangeEnd?: Uint8Array): boolean {
    return this.isRoot || this.#permitted.write.cover(key, rangeEnd);
  }

  useLease(id: LeaseId): boolean {
    const lease = this.#lessor.lookup(id);
    // The owner may always use its lease. Otherwise another user could block the renewal by attaching a key to the
    // lease.
    if (lease === undefined || lease.owner === this.#user.number) return true;
    return this.write(FIRST, TO_THE_END) || this.#each(lease, (key) => this.write(key));
  }

  readLease(id?: LeaseId): boolean {
    if (this.read(FIRST, TO_THE_END)) return true;
    const leases = id === undefined ? this.#lessor.leases() : [this.#lessor.lookup(id)];
    for (const lease of leases) if (!this.#each(lease, (key) => this.read(key))) return false;
    return true;
  }

  isUser(name: string): boolean {
    return this.isRoot || name === this.#user.name;
  }

  hasRole(name: string): boolean {
    return this.isRoot || this.#user.roles.includes(name);
  }

  #each(lease: Lease | undefined, isPermitted: (key: Uint8Array) => boolean): boolean {
    for (const key of lease?.keys ?? []) if (!isPermitted(this.#keys.nameOf(key))) return false;
    return true;
  }
}

/** A request with this key and this range end selects all keys. */
const FIRST = Uint8Array.of(0);
const TO_THE_END = FIRST;
