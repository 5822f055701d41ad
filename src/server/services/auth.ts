/** The auth handlers: users, roles and permissions. Passwords are hashed here, so the log never contains one. */

import { decodeUtf8, encodeUtf8 } from "../../base/bytes.ts";
import { malformedRequest, StoreError } from "../../base/errors.ts";
import type { Logger } from "../../platform/log.ts";
import { MAX_PASSWORD_BYTES, type Passwords } from "../../platform/passwords.ts";
import type { Random } from "../../platform/random.ts";
import { ANONYMOUS } from "../../protocol/identity.ts";
import { type Permission, ROOT } from "../../protocol/permission.ts";
import { spanOf } from "../../protocol/range.ts";
import type { AuthRequest } from "../../protocol/requests.ts";
import type { Response } from "../../protocol/responses.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { UsersCommand } from "../../state-machine/command.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { Call, Handlers, Responder } from "./handlers.ts";

/**
 * Names and lists have limits, because each member keeps all users and roles in memory, and each change rewrites a
 * whole record.
 */
const NAME_BYTES_MAX = 1_024;
const LIST_MAX = 4_096;

export interface UsersOptions {
  readonly raftHost: RaftHost;
  readonly responder: Responder;
  readonly authenticator: Authenticator;
  readonly passwords: Passwords;
  readonly random: Random;
  readonly log: Logger;
}

export function userHandlers(options: UsersOptions): Pick<Handlers, AuthRequest["kind"]> {
  const { raftHost, responder, authenticator, passwords, random } = options;
  const change = (command: UsersCommand, call: Call): Promise<Response> => proposeChange(options, command, call);
  const users = async ({ deadline }: Call): Promise<RaftHost["machine"]["users"]> => {
    await raftHost.linearizable(deadline);
    return raftHost.machine.users;
  };
  return {
    authStatus: async (_, { user, deadline }) => {
      const isUnauthenticated = user === ANONYMOUS && raftHost.machine.users.isEnabled;
      await (isUnauthenticated
        ? authenticator.linearizableForUnauthenticated(deadline)
        : raftHost.linearizable(deadline));
      const { isEnabled, revision } = raftHost.machine.users;
      return responder.respond({ kind: "authStatus", enabled: isEnabled, authRevision: revision });
    },
    authenticate: async ({ name, password }, { deadline }) =>
      responder.respond({ kind: "authenticate", token: await authenticator.login(name, password, deadline) }),
    // Not even root gets the keys: they would let it sign tokens after it has lost its role.
    tokenKeys: () => Promise.reject(malformedRequest("only members exchange token keys")),
    authEnable: (_, call) => change({ kind: "authEnable", signingKey: random.bytes(32) }, call),
    authDisable: (_, call) => change({ kind: "authDisable" }, call),

    userAdd: async ({ name, password, options }, call) => {
      checkName(name, "user");
      const hash = options?.noPassword === true ? undefined : await hashPassword(passwords, password);
      return change({ kind: "userAdd", name, hash }, call);
    },
    userGet: async ({ name }, call) => {
      const user = (await users(call)).user(name);
      if (user === undefined) throw new StoreError("USER_NOT_FOUND");
      return responder.respond({ kind: "userGet", roles: user.roles });
    },
    userList: async (_, call) => responder.respond({ kind: "userList", users: (await users(call)).userNames() }),
    userDelete: ({ name }, call) => change({ kind: "userDelete", name }, call),
    userChangePassword: async ({ name, password, hashedPassword = "" }, call) => {
      const hash = password === "" ? decodeHash(hashedPassword) : await hashPassword(passwords, password);
      return change({ kind: "userChangePassword", name, hash }, call);
    },
    userGrantRole: async ({ name, role }, call) => {
      checkCapacity(raftHost.machine.users.user(name)?.roles, "roles");
      return change({ kind: "userGrantRole", name, role }, call);
    },
    userRevokeRole: ({ name, role }, call) => change({ kind: "userRevokeRole", name, role }, call),

    roleAdd: async ({ name }, call) => {
      checkName(name, "role");
      return change({ kind: "roleAdd", name }, call);
    },
    roleGet: async ({ name }, call) => {
      const role = (await users(call)).role(name);
      if (role === undefined) throw new StoreError("ROLE_NOT_FOUND");
      return responder.respond({ kind: "roleGet", permissions: name === ROOT ? EVERYTHING : role.permissions });
    },
    roleList: async (_, call) => responder.respond({ kind: "roleList", roles: (await users(call)).roleNames() }),
    roleDelete: ({ name }, call) => change({ kind: "roleDelete", name }, call),
    roleGrantPermission: async ({ name, permission }, call) => {
      const checked = checkPermission(permission);
      checkCapacity(raftHost.machine.users.role(name)?.permissions, "permissions");
      return change({ kind: "roleGrantPermission", name, permission: checked }, call);
    },
    roleRevokePermission: ({ name, key, rangeEnd }, call) =>
      change({ kind: "roleRevokePermission", name, key, rangeEnd }, call),
  };
}

/** etcd shows these for the role `root`, whatever was granted to it. */
const EVERYTHING: readonly Permission[] = [{ type: "readwrite", key: Uint8Array.of(), rangeEnd: Uint8Array.of(0) }];

async function proposeChange(
  { raftHost, responder, log }: UsersOptions,
  command: UsersCommand,
  call: Call,
): Promise<Response> {
  const by = raftHost.machine.users.userByNumber(call.user)?.name;
  const response = await responder.write(command, call);
  const { kind: change, ...rest } = command;
  const { name, role } = rest as { readonly name?: string; readonly role?: string };
  log.info({ change, name, role, by }, "users changed");
  return response;
}

/** The error text for an empty name is etcd's. */
function checkName(name: string, of: "user" | "role"): void {
  if (name === "") throw new StoreError("INVALID_REQUEST", { message: `etcdserver: ${of} name is empty` });
  if (encodeUtf8(name).length > NAME_BYTES_MAX) throw malformedRequest(`a name of more than ${NAME_BYTES_MAX} bytes`);
}

function checkCapacity(list: readonly unknown[] | undefined, what: string): void {
  if (list !== undefined && list.length >= LIST_MAX) throw malformedRequest(`more than ${LIST_MAX} ${what}`);
}

function checkPermission(permission: Permission | undefined): Permission {
  if (permission === undefined) {
    throw new StoreError("INVALID_REQUEST", { message: "etcdserver: permission not given" });
  }
  const { single, low, high } = spanOf(permission.key, permission.rangeEnd);
  if (low === "" || (!single && high <= low)) throw new StoreError("INVALID_AUTH_MANAGEMENT");
  return permission;
}

async function hashPassword(passwords: Passwords, password: string): Promise<string> {
  if (encodeUtf8(password).length > MAX_PASSWORD_BYTES) {
    throw new StoreError("INVALID_REQUEST", { message: `bcrypt: password length exceeds ${MAX_PASSWORD_BYTES} bytes` });
  }
  return passwords.hash(password);
}

/** bcrypt hashes whose cost a member can afford. */
const BCRYPT = /^\$2[aby]?\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{53}$/;

/**
 * Decodes and checks a hash that the caller has sent instead of a password, for example one from an etcd. An empty one
 * matches no password.
 */
function decodeHash(base64: string): string {
  let hash = "";
  try {
    hash = decodeUtf8(Uint8Array.fromBase64(base64));
  } catch {
    // The check below rejects it.
  }
  if (base64 !== "" && !BCRYPT.test(hash)) throw malformedRequest("the password's hash is not a bcrypt hash");
  return hash;
}
