/**
 * The encoding of users, roles and auth settings in the state database (docs/internals/file-format.md). A record's key
 * has the bytes `KEY_SPACE.users` and `SUBSPACE`, and then the name of the user or the role. The values:
 *
 *    settings     version: 1 byte | on: 1 byte | revision: 8 bytes | signing key
 *    user         version: 1 byte | number: 8 bytes | password number: 8 bytes | has password: 1 byte | hash | roles
 *    role         version: 1 byte | number of permissions: 4 bytes | permissions
 *    permission   type: 1 byte | key | range end
 */
import { ByteReader, type ByteWriter, encode } from "../base/binary.ts";
import { concatBytes, decodeUtf8, EMPTY, encodeUtf8 } from "../base/bytes.ts";
import type { Permission, PermissionType } from "../protocol/permission.ts";
import { decode } from "./records.ts";
import { KEY_SPACE } from "./state-store.ts";

const FORMAT = 1;
/** A type is stored as its index in this list, so only append. */
const TYPES: readonly PermissionType[] = ["read", "write", "readwrite"];

export interface AuthSettings {
  /** Authentication is enabled. */
  readonly isEnabled: boolean;
  /** etcd's auth revision. */
  readonly revision: number;
  /** Signs tokens, but only together with a secret that no snapshot has. Empty until authentication is first enabled. */
  readonly signingKey: Uint8Array;
}

export interface User {
  /** The auth revision that added this user. A user that is deleted and added again has another number. */
  readonly number: number;
  readonly name: string;
  /** The auth revision that set the password. */
  readonly passwordNumber: number;
  /** The bcrypt hash. An empty string matches no password. Undefined if the user has no password. */
  readonly hash: string | undefined;
  /** Sorted by bytes. */
  readonly roles: readonly string[];
}

export interface Role {
  readonly name: string;
  /** Sorted by key and range end, without duplicates. */
  readonly permissions: readonly Permission[];
}

export type UsersRecord =
  | { readonly kind: "settings"; readonly settings: AuthSettings }
  | { readonly kind: "user"; readonly user: User }
  | { readonly kind: "role"; readonly role: Role };

const SUBSPACE = { settings: 0, user: 1, role: 2 } as const;

const SETTINGS_KEY: Uint8Array = Uint8Array.of(KEY_SPACE.users, SUBSPACE.settings);

export function namedKey(kind: "user" | "role", name: string): Uint8Array {
  return concatBytes([Uint8Array.of(KEY_SPACE.users, SUBSPACE[kind]), encodeUtf8(name)]);
}

export function keyOfRecord(record: UsersRecord): Uint8Array {
  if (record.kind === "settings") return SETTINGS_KEY;
  return namedKey(record.kind, record.kind === "user" ? record.user.name : record.role.name);
}

export function encodeUsersRecord(record: UsersRecord): Uint8Array {
  return encode(write, record);
}

function write(writer: ByteWriter, record: UsersRecord): void {
  writer.u8(FORMAT);
  if (record.kind === "settings") {
    const { isEnabled, revision, signingKey } = record.settings;
    writer.flag(isEnabled);
    writer.counter(revision);
    writer.bytes(signingKey);
  } else if (record.kind === "user") {
    const { number, passwordNumber, hash, roles } = record.user;
    writer.counter(number);
    writer.counter(passwordNumber);
    writer.flag(hash !== undefined);
    writer.text(hash ?? "");
    writer.texts(roles);
  } else {
    writer.u32(record.role.permissions.length);
    for (const permission of record.role.permissions) writePermission(writer, permission);
  }
}

/** Copies what it needs of `bytes`. */
export function decodeUsersRecord(key: Uint8Array, bytes: Uint8Array): UsersRecord {
  const name = decodeUtf8(key.subarray(2));
  return decode("users'", FORMAT, bytes, (reader): UsersRecord => {
    switch (new ByteReader(key, 1).u8()) {
      case SUBSPACE.settings:
        return {
          kind: "settings",
          settings: { isEnabled: reader.flag(), revision: reader.counter(), signingKey: reader.bytes().slice() },
        };
      case SUBSPACE.user: {
        const [number, passwordNumber, hasPassword, hash] = [
          reader.counter(),
          reader.counter(),
          reader.flag(),
          reader.text(),
        ];
        const user = { number, name, passwordNumber, hash: hasPassword ? hash : undefined, roles: reader.texts() };
        return { kind: "user", user };
      }
      case SUBSPACE.role: {
        const permissions = Array.from({ length: reader.count(9) }, () => readPermission(reader));
        return { kind: "role", role: { name, permissions } };
      }
      default:
        throw new RangeError("unknown kind of record");
    }
  });
}

function writePermission(writer: ByteWriter, { type, key, rangeEnd }: Permission): void {
  writer.choice(TYPES, type);
  writer.bytes(key);
  writer.bytes(rangeEnd ?? EMPTY);
}

function readPermission(reader: ByteReader): Permission {
  const type = reader.choice(TYPES, "permission");
  const key = reader.bytes().slice();
  const rangeEnd = reader.bytes().slice();
  return rangeEnd.length === 0 ? { type, key } : { type, key, rangeEnd };
}
