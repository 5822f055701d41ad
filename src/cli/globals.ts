/** The global flags of all client commands. */

import { resolve } from "node:path";
import { type Command, Option } from "commander";
import { DEFAULT_ENDPOINTS } from "../client/addresses.ts";
import { constantCase } from "../embed/environment.ts";
import type { ClientTls } from "../embed/tls.ts";
import { quoted } from "../platform/node/own-command.ts";
import { booleanOf, checkEtcdctlEnv, envName } from "./environment.ts";
import { fail } from "./exit.ts";
import { commaList, parseDuration } from "./flags.ts";
import { type Format, formatOf } from "./output/formats.ts";

export interface Globals {
  readonly endpoints: readonly string[];
  readonly format: Format;
  readonly hex: boolean;
  readonly dialTimeoutMs: number;
  readonly commandTimeoutMs: number;
  /** Set if any TLS flag is given. */
  readonly tls: ClientTls | undefined;
  /** Without a password, the command prompts for it. */
  readonly user: { readonly name: string; readonly password?: string | undefined } | undefined;
  /** A JSON Web Token to authenticate with, instead of a password. */
  readonly token: string | undefined;
}

/** The value of a global switch: its flag, or else its variable. */
function switchOf(options: Readonly<Record<string, unknown>>, flag: string): boolean | undefined {
  const given = options[new Option(`--${flag}`).attributeName()] as boolean | undefined;
  const variable = envName(constantCase(flag));
  const text = process.env[variable];
  if (given !== undefined || text === undefined) return given;
  return booleanOf(text) ?? fail("badArguments", `${variable} must be true or false`);
}

/** The parser would take any value of a switch's variable for true, so `switchOf` reads the variable. */
function addGlobalSwitch(program: Command, flag: string, description: string): void {
  program.option(`--${flag}`, `${description} (env: QUORATE_${constantCase(flag)})`);
  // `normalizeBooleanFlags` makes this of `--flag=false`, which must override the variable.
  program.addOption(new Option(`--no-${flag}`).hideHelp());
}

/** A global flag of all client commands. etcdctl has the same ones. */
function globalOption(flags: string, description: string): Option {
  const option = new Option(flags, description);
  return option.env(envName(constantCase(option.name())));
}

export function addGlobalOptions(program: Command): void {
  program
    .addOption(
      globalOption("--endpoints <list>", "member endpoints, as comma-separated host:port")
        .argParser(commaList)
        .default(DEFAULT_ENDPOINTS.split(","), DEFAULT_ENDPOINTS),
    )
    .addOption(globalOption("-w, --write-out <format>", "output format: simple, table or json").default("simple"))
    .addOption(
      globalOption("--dial-timeout <duration>", "timeout for connecting to a member")
        .argParser(parseDuration)
        .default(2_000, "2s"),
    )
    .addOption(
      globalOption("--command-timeout <duration>", "timeout for one request")
        .argParser(parseDuration)
        .default(5_000, "5s"),
    )
    .addOption(globalOption("--cacert <file>", "CA bundle to verify the members' certificates; enables TLS"))
    .addOption(globalOption("--cert <file>", "TLS client certificate"))
    .addOption(globalOption("--key <file>", "private key of --cert"))
    .addOption(
      globalOption("--user <name[:password]>", "user to authenticate as; prompts for the password if it is omitted"),
    )
    .addOption(globalOption("--password <password>", "password of --user"))
    .addOption(globalOption("--auth-jwt-token <token>", "JSON Web Token to authenticate with, instead of --user"));
  addGlobalSwitch(program, "hex", "print bytes as \\x61\\x62 and ids as hexadecimal text");
  addGlobalSwitch(program, "insecure-skip-tls-verify", "do not verify the members' certificates; enables TLS");
  addGlobalSwitch(program, "insecure-transport", "--insecure-transport=false enables TLS, with the CAs of Node.js");
}

export function userOf(given: Readonly<Record<string, string | undefined>>): Globals["user"] {
  // A secret from a file often ends with a newline.
  const [user = "", password = ""] = [given.user, given.password].map((text) => text?.replace(/\r?\n$/, ""));
  if (user === "") {
    if (password === "") return undefined;
    fail("badArguments", "a password is given, but no user: set --user");
  }
  if (password !== "") return { name: user, password };
  const colon = user.indexOf(":");
  return colon < 0 ? { name: user } : { name: user.slice(0, colon), password: user.slice(colon + 1) };
}

function tlsOf(options: Readonly<Record<string, string | true | undefined>>): ClientTls | undefined {
  const file = (name: string): string | undefined => (options[name] as string | undefined) || undefined;
  const tls = {
    trustedCaFile: file("cacert"),
    certFile: file("cert"),
    keyFile: file("key"),
    insecureSkipVerify: switchOf(options, "insecure-skip-tls-verify") || undefined,
  };
  if (tls.certFile !== undefined && tls.keyFile === undefined) fail("badArguments", "--cert needs its key: set --key");
  if (tls.keyFile !== undefined && tls.certFile === undefined)
    fail("badArguments", "--key needs its certificate: set --cert");
  const isDemanded = switchOf(options, "insecure-transport") === false;
  return isDemanded || Object.values(tls).some((value) => value !== undefined) ? tls : undefined;
}

export function globalsOf(command: Command): Globals {
  let program = command;
  while (program.parent !== null) program = program.parent;
  checkEtcdctlEnv(program);
  const all = command.optsWithGlobals();
  return {
    endpoints: all.endpoints as readonly string[],
    format: formatOf(command),
    hex: switchOf(all, "hex") === true,
    dialTimeoutMs: Number(all.dialTimeout),
    commandTimeoutMs: Number(all.commandTimeout),
    tls: tlsOf(all),
    user: userOf(all),
    token: all.authJwtToken || undefined,
  };
}

/**
 * The flags for TLS and authentication that a suggested command needs, quoted for a shell. They hold no secret: that command
 * prompts for the password. Paths are absolute, because it may run in another directory.
 */
export function connectionFlags({ tls, user, token }: Globals): readonly string[] {
  const pathOf = (file: string | undefined): string | undefined => file && resolve(file);
  // A flag must not override credentials in the environment.
  const [envUser] = process.env[envName("USER")]?.split(":") ?? [];
  const envToken = process.env[envName("AUTH_JWT_TOKEN")];
  const values = {
    cacert: pathOf(tls?.trustedCaFile),
    cert: pathOf(tls?.certFile),
    key: pathOf(tls?.keyFile),
    user: user?.name === envUser ? undefined : user?.name,
    "auth-jwt-token": token === undefined || token === envToken ? undefined : "TOKEN",
  };
  const flags = Object.entries(values).flatMap(([name, value]) =>
    value === undefined ? [] : [`--${name}`, quoted(value)],
  );
  if (tls?.insecureSkipVerify === true) return [...flags, "--insecure-skip-tls-verify"];
  const isImplied = tls === undefined || (tls.trustedCaFile ?? tls.certFile) !== undefined;
  return isImplied ? flags : [...flags, "--insecure-transport=false"];
}
