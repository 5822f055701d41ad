/**
 * `quorate auth`, `user` and `role`: authentication and role-based access control (RBAC). The output matches etcdctl's.
 */
import { Option } from "commander";
import { decodeUtf8 } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { selection } from "../../client/kv.ts";
import { textOf } from "../../platform/node/files.ts";
import { type PermissionType, ROOT } from "../../protocol/permission.ts";
import type { AuthRequest } from "../../protocol/requests.ts";
import type { QuorateCommand } from "../command.ts";
import { print, requestAndPrint, withClient } from "../connection.ts";
import { fail } from "../exit.ts";
import type { DelFlags } from "../kv/flags.ts";
import { rangeSelection } from "../kv/operations.ts";
import { promptHidden, readStdin } from "../prompts.ts";

type RangeFlags = Pick<DelFlags, "prefix" | "fromKey">;

const EMPTY_PASSWORD = "the password is empty, so anybody could log in. If it comes from a variable, set that";

/** Adds a subcommand without options. Its arguments become the request's `name` and `role`. */
function addSimpleCommand(
  parent: QuorateCommand,
  usage: string,
  description: string,
  kind: AuthRequest["kind"],
  done: (name: string, role: string) => string = () => "",
): void {
  parent
    .subcommand(usage, description)
    .examples(`$ quorate ${parent.name()} ${usage.replace("<user>", "ann").replace("<role>", "app")}`)
    .run((globals, ...given: readonly unknown[]) => {
      const [name = "", role = ""] = given.filter((each) => typeof each === "string");
      return requestAndPrint(globals, { kind, name, role } as AuthRequest, { name, done: done(name, role) });
    });
}

export function registerAuth(program: QuorateCommand): void {
  const auth = program
    .subcommand("auth", "manage authentication: enable, disable, status")
    .examples("$ quorate user add root", "$ quorate auth enable", "$ quorate auth status --user root");
  auth
    .subcommand("enable", "enable authentication; also grants the root role to the root user")
    .examples("$ quorate auth enable")
    .run(async (globals) => {
      await withClient(globals, async (client, call) => {
        const { users } = (await client.request({ kind: "userList" }, call)).result;
        const roles = await Promise.all(users.map((name) => client.request({ kind: "userGet", name }, call)));
        const usersWithoutRole = users.filter((name, i) => name !== ROOT && roles[i]!.result.roles.length === 0);
        const enable = () => client.request({ kind: "authEnable" }, call);
        const response = await enable().catch(async (error: unknown) => {
          if (!StoreError.is(error, "ROOT_ROLE_MISSING")) throw error;
          await client.request({ kind: "roleAdd", name: ROOT }, call).catch((reason: unknown) => {
            if (!StoreError.is(reason, "ROLE_EXISTS")) throw reason;
          });
          await client.request({ kind: "userGrantRole", name: ROOT, role: ROOT }, call);
          return enable();
        });
        await print(globals, response, { done: "Authentication Enabled" });
        const warn = (what: string): unknown => process.stderr.write(`warning: ${what}\n`);
        if (users.length === 1) warn("root is the only user, so every application now needs the root password");
        if (usersWithoutRole.length > 0)
          warn(`these users have no role, so they cannot access any key: ${usersWithoutRole.join(", ")}`);
      });
    });
  addSimpleCommand(
    auth,
    "disable",
    "disable authentication: every client has full access",
    "authDisable",
    () => "Authentication Disabled",
  );
  addSimpleCommand(auth, "status", "show whether authentication is enabled", "authStatus");
}

export function registerUser(program: QuorateCommand): void {
  const user = program
    .subcommand("user", "manage users: add, passwd, delete, list, get, grant-role, revoke-role")
    .examples("$ quorate user add ann", "$ quorate user grant-role ann app");
  const interactive = (): Option =>
    new Option("--interactive [boolean]", "with false, read the password from stdin").default("true");
  const withoutPassword = new Option("--no-password", "the user authenticates only by client certificate");
  // The parser would store `--no-password` as `password`, which clashes with the global `--password` flag.
  withoutPassword.attributeName = () => "hasPassword";
  user
    .subcommand("add", "add a user")
    .argument("<user>", "name, or name:password")
    .option("--new-user-password <password>", "password of the new user")
    .addOption(withoutPassword)
    .addOption(interactive())
    .examples("$ quorate user add ann")
    .run(async (globals, given: string, options: AddFlags) => {
      const colon = given.indexOf(":");
      const name = colon < 0 ? given : given.slice(0, colon);
      if (name === "") fail("badArguments", "empty user name is not allowed");
      const noPassword = !options.hasPassword;
      const known = noPassword ? "" : (options.newUserPassword ?? (colon < 0 ? undefined : given.slice(colon + 1)));
      const password = known ?? (await newPassword(name, options));
      if (password === "" && !noPassword) {
        fail("badArguments", `${EMPTY_PASSWORD}. For a user who has only a certificate, pass --no-password`);
      }
      const request = { kind: "userAdd", name, password, options: noPassword ? { noPassword } : undefined } as const;
      await requestAndPrint(globals, request, { done: `User ${name} created` });
    });
  user
    .subcommand("passwd", "change a password; the user must authenticate again")
    .argument("<user>", "name")
    .addOption(interactive())
    .examples("$ quorate user passwd ann")
    .run(async (globals, name: string, options: PasswordFlags) => {
      const password = await newPassword(name, options);
      if (password === "") fail("badArguments", EMPTY_PASSWORD);
      await requestAndPrint(globals, { kind: "userChangePassword", name, password }, { done: "Password updated" });
    });
  addSimpleCommand(user, "delete <user>", "delete a user", "userDelete", (name) => `User ${name} deleted`);
  addSimpleCommand(user, "list", "list all users", "userList");
  user
    .subcommand("get", "show the roles of a user")
    .argument("<user>", "name")
    .option("--detail", "show the permissions of each role")
    .examples("$ quorate user get ann --detail")
    .run(async (globals, name: string, { detail = false }: { readonly detail?: boolean }) => {
      await withClient(globals, async (client, call) => {
        const response = await client.request({ kind: "userGet", name }, call);
        if (!detail) return print(globals, response, { name });
        process.stdout.write(`User: ${name}\n`);
        for (const role of response.result.roles) {
          process.stdout.write("\n");
          await print(globals, await client.request({ kind: "roleGet", name: role }, call), { name: role });
        }
      });
    });
  addSimpleCommand(
    user,
    "grant-role <user> <role>",
    "grant a role to a user",
    "userGrantRole",
    (name, role) => `Role ${role} is granted to user ${name}`,
  );
  addSimpleCommand(
    user,
    "revoke-role <user> <role>",
    "revoke a role from a user",
    "userRevokeRole",
    (name, role) => `Role ${role} is revoked from user ${name}`,
  );
}

export function registerRole(program: QuorateCommand): void {
  const role = program
    .subcommand("role", "manage roles: add, delete, list, get, grant-permission, revoke-permission")
    .examples(
      "$ quorate role add app",
      "$ quorate role grant-permission app readwrite app/ --prefix",
      "$ quorate role get app",
    );
  addSimpleCommand(role, "add <role>", "add a role", "roleAdd", (name) => `Role ${name} created`);
  addSimpleCommand(
    role,
    "delete <role>",
    "delete a role; it is revoked from its users",
    "roleDelete",
    (name) => `Role ${name} deleted`,
  );
  addSimpleCommand(role, "list", "list all roles", "roleList");
  addSimpleCommand(role, "get <role>", "show the permissions of a role", "roleGet");

  const withKeys = (command: QuorateCommand): QuorateCommand =>
    command
      .argument("<key>", "key, or start of the range")
      .argument("[range-end]", "end of the range (exclusive)")
      .option("--prefix", "all keys with this prefix")
      .option("--from-key", "all keys greater than or equal to this key");
  withKeys(
    role
      .subcommand("grant-permission", "grant a role permission to read or write keys")
      .argument("<role>", "name")
      .argument("<type>", "read, write or readwrite"),
  )
    .examples("$ quorate role grant-permission app readwrite app/ --prefix")
    .run(async (globals, name: string, word: string, key: string, end: string | undefined, flags: RangeFlags) => {
      const type = TYPES.find((one) => one === word.toLowerCase());
      if (type === undefined) fail("badArguments", `invalid permission type: ${word}`);
      const permission = { type, ...selection(key, rangeSelection("role grant-permission", end, flags)) };
      await requestAndPrint(
        globals,
        { kind: "roleGrantPermission", name, permission },
        { done: `Role ${name} updated` },
      );
      const [, prefix] = /^(.*\/)\*?$/.exec(key) ?? [];
      if (prefix === undefined || permission.rangeEnd !== undefined) return;
      const all = `for all keys with the prefix ${prefix}, grant ${prefix} with --prefix`;
      process.stderr.write(`warning: this is only the key ${key}; ${all}\n`);
    });
  withKeys(role.subcommand("revoke-permission", "revoke a permission from a role").argument("<role>", "name"))
    .examples("$ quorate role revoke-permission app app/ --prefix")
    .run(async (globals, name: string, key: string, end: string | undefined, flags: RangeFlags) => {
      const keys = selection(key, rangeSelection("role revoke-permission", end, flags));
      const to = keys.rangeEnd === undefined ? "" : decodeUtf8(keys.rangeEnd);
      const from = decodeUtf8(keys.key);
      const what = to === "" ? `key ${from}` : `range [${from}, ${to === "\0" ? "<open ended>" : `${to})`}`;
      const done = `Permission of ${what} is revoked from role ${name}`;
      await requestAndPrint(globals, { kind: "roleRevokePermission", name, ...keys }, { done });
    });
}

const TYPES: readonly PermissionType[] = ["read", "write", "readwrite"];

interface PasswordFlags {
  readonly interactive: string | true;
}
interface AddFlags extends PasswordFlags {
  readonly newUserPassword?: string;
  readonly hasPassword: boolean;
}

async function newPassword(name: string, { interactive }: PasswordFlags): Promise<string> {
  if (interactive === "false") return textOf(await readStdin("the password")).split(/\r?\n/, 1)[0]!;
  const otherwise = "there is no terminal: pass the password on stdin, with --interactive=false";
  const password = await promptHidden(`Password of ${name}: `, otherwise);
  const again = await promptHidden(`Type password of ${name} again for confirmation: `, otherwise);
  if (password !== again) fail("badArguments", "given passwords are different");
  return password;
}
