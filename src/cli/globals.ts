/** The global flags of all client commands, and how these commands open a client. */

import { setMaxListeners } from "node:events";
import { resolve } from "node:path";
import { Command, InvalidArgumentError, Option } from "commander";
import { StoreError } from "../base/errors.ts";
import { MAX_TIMER_MS } from "../base/timer-limit.ts";
import { DEFAULT_ENDPOINTS } from "../client/addresses.ts";
import type { Client } from "../client/client.ts";
import type { ConnectOptions } from "../embed/connect.ts";
import type { ClientTls } from "../embed/tls.ts";
import { silent } from "../platform/log.ts";
import { quoted } from "../platform/node/own-command.ts";
import type { Request } from "../protocol/requests.ts";
import type { Response } from "../protocol/responses.ts";
import type { StaticMember } from "../raft-host/options.ts";
import { booleanOf, checkEtcdctlEnv, constantCase, envName, settingEnvName } from "./environment.ts";
import { CommandError, EXIT, fail, reasonOf, SilentExit, withRunnableCommands } from "./exit.ts";
import { type Format, formatOf } from "./output/formats.ts";
import type { OutputDetails } from "./output/responses.ts";
import { onShutdownSignal } from "./signals.ts";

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

export interface CallLimits {
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

const UNITS: Record<string, number> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000 };

/** Parses a duration in the syntax of Go and etcdctl: 5s, 500ms, 1m30s. Returns milliseconds. */
export function parseDuration(text: string): number {
  if (!/^([0-9]+(\.[0-9]+)?(ms|s|m|h))+$/.test(text)) {
    throw new InvalidArgumentError("Expected a duration such as 5s, 500ms or 1m30s.");
  }
  let total = 0;
  for (const [, amount, , unit] of text.matchAll(/([0-9]+(\.[0-9]+)?)(ms|s|m|h)/g))
    total += Number(amount) * UNITS[unit!]!;
  if (total <= 0) throw new InvalidArgumentError("A duration must be longer than zero.");
  if (total > MAX_TIMER_MS) throw new InvalidArgumentError("A duration must be at most 24 days (596h).");
  return total;
}

export function wholeNumber(min: number, max: number = Number.MAX_SAFE_INTEGER): (text: string) => number {
  return (text) => {
    const value = Number(text);
    if (!/^-?[0-9]+$/.test(text) || !Number.isSafeInteger(value) || value < min || value > max) {
      throw new InvalidArgumentError(
        max === Number.MAX_SAFE_INTEGER
          ? `Expected an integer of at least ${min}.`
          : `Expected an integer from ${min} to ${max}.`,
      );
    }
    return value;
  };
}

/** Parses a boolean flag. With `false`, a flag can override a `true` from the configuration file. */
function parseBoolean(text: string): boolean {
  const value = booleanOf(text);
  if (value !== undefined) return value;
  throw new InvalidArgumentError("Expected true or false.");
}

export function commaList(text: string): readonly string[] {
  const items = text.split(",").map((item) => item.trim());
  if (items.some((item) => item === ""))
    throw new InvalidArgumentError("Expected a comma-separated list without empty items.");
  return items;
}

/** Parses a member list as in etcd's --initial-cluster: `n1=ws://127.0.0.1:7401,n2=...`. */
export function parseMemberList(text: string): readonly StaticMember[] {
  return commaList(text).map((item) => {
    const equals = item.indexOf("=");
    const [name, peerUrl] = [item.slice(0, equals), item.slice(equals + 1)];
    if (equals < 1 || peerUrl === "")
      throw new InvalidArgumentError("Expected name=ws://host:port,name=ws://host:port.");
    return { name, peerUrl };
  });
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

/**
 * Opens a client for `use`, and closes it afterwards. On Ctrl-C the command exits with etcdctl's exit code. On a broken
 * pipe, as with `head`, it exits without a message.
 */
export async function withClient<T>(
  globals: Globals,
  use: (client: Client, call: CallLimits) => Promise<T>,
  endpoints: readonly string[] = globals.endpoints,
): Promise<T> {
  const interrupt = new AbortController();
  let isPipeBroken = false;
  const onBrokenPipe = (): void => {
    isPipeBroken = true;
    interrupt.abort();
  };
  // Some commands open a client for each endpoint. Node.js would warn of a leak from the eleventh listener on.
  setMaxListeners(0, process, process.stdout);
  const stopListening = onShutdownSignal(() => interrupt.abort());
  process.stdout.on("error", onBrokenPipe);
  try {
    const { connect } = await import("../embed/connect.ts");
    // etcdctl's writes have no sequence numbers either. They would cost a second log entry, to register the client
    // session.
    const client = await connect({ ...(await connectionOf(globals)), endpoints, exactlyOnce: false, log: silent });
    let result: T;
    try {
      result = await use(client, { timeoutMs: globals.commandTimeoutMs, signal: interrupt.signal });
    } finally {
      await client.close();
    }
    if (isPipeBroken) throw new SilentExit(EXIT.brokenPipe);
    return result;
  } catch (error) {
    if (isPipeBroken) throw new SilentExit(EXIT.brokenPipe);
    // If the command ran a child process, keep the child's exit code.
    if (interrupt.signal.aborted && !(error instanceof SilentExit)) fail("interrupted", "interrupted");
    throw error;
  } finally {
    stopListening();
    process.stdout.off("error", onBrokenPipe);
  }
}

/**
 * For commands that would otherwise wait forever: first requests the member list from one member, so that a mistyped
 * address is an error. If there is no quorum, a warning names the missing members.
 */
export async function requireReachable(client: Client, call: CallLimits): Promise<void> {
  await client.members.list({ ...call, linearizable: false });
  void warnIfNoQuorum(client, call);
}

/**
 * Fails fast if no endpoint is reachable, for commands that report whether the cluster is running. All other requests
 * wait for the cluster until they time out.
 */
export async function requireRunning(client: Client, endpoints: readonly string[], call: CallLimits): Promise<void> {
  await Promise.any(endpoints.map((endpoint) => client.status(endpoint, call))).catch(({ errors }: AggregateError) => {
    // Any other error is a response from a member.
    if (errors.every((error) => StoreError.is(error, "UNAVAILABLE"))) throw errors[0];
  });
}

/** The timeout of each read of `warnIfNoQuorum`. */
const QUORUM_PROBE_MS = 1_000;

/**
 * Warns if the quorum is lost for the whole timeout. A member names the missing members only when a read times out, and
 * the client misses that response if it is late. So this sends several short reads instead of a long one.
 */
export async function warnIfNoQuorum(client: Client, { signal, timeoutMs }: CallLimits): Promise<void> {
  const deadline = performance.now() + timeoutMs;
  let lost: StoreError | undefined;
  for (let leftMs = timeoutMs; leftMs > 0; leftMs = deadline - performance.now()) {
    const probe = { signal, timeoutMs: Math.min(leftMs, QUORUM_PROBE_MS) };
    const error: unknown = await client.members.list(probe).catch((error: unknown) => error);
    if (!StoreError.is(error)) return;
    if ("missingMembers" in error.details) lost = error;
    else if (error.code !== "TIMEOUT" && error.code !== "DEADLINE_EXCEEDED") return;
  }
  if (lost !== undefined) process.stderr.write(`warning: ${reasonOf(lost)}\n`);
}

/** Password prompts, by user name. */
const prompted = new Map<string, Promise<string>>();

/** Prompts for the password if it is not known yet. */
export async function connectionOf({
  endpoints,
  tls,
  dialTimeoutMs,
  user,
  token,
}: Globals): Promise<ConnectOptions & { readonly password?: string }> {
  const always = { endpoints, tls, dialTimeoutMs, token };
  if (user === undefined) return always;
  if (token !== undefined) fail("badArguments", "--auth-jwt-token and --user are mutually exclusive");
  let { password } = user;
  if (password === undefined) {
    // A command with several clients prompts only once.
    const prompt =
      prompted.get(user.name) ?? promptHidden(prompted.size === 0 ? "Password: " : `Password of ${user.name}: `);
    prompted.set(user.name, prompt);
    password = await prompt;
  }
  return { ...always, username: user.name, password };
}

/** Reads a line from the terminal without echo. `otherwise` is the error message if there is no terminal. */
export async function promptHidden(
  question: string,
  otherwise: string = "--user has no password: use --user name:password",
): Promise<string> {
  if (!process.stdin.isTTY) fail("badArguments", otherwise);
  const [{ createInterface }, { Writable }] = await Promise.all([import("node:readline"), import("node:stream")]);
  process.stderr.write(question);
  const silent = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lines = createInterface({ input: process.stdin, output: silent, terminal: true });
  try {
    return await new Promise<string>((resolve, reject) => {
      lines.once("line", resolve);
      lines.once("close", () => reject(new CommandError("interrupted", "interrupted")));
    });
  } finally {
    lines.close();
    process.stderr.write("\n");
  }
}

/** Sends one request and prints its response. `about` has the details that the response does not contain. */
export async function requestAndPrint(globals: Globals, request: Request, about?: OutputDetails): Promise<void> {
  await withClient(globals, async (client, call) => print(globals, await client.request(request, call), about));
}

export async function print(globals: Globals, response: Response, about?: OutputDetails): Promise<void> {
  const { formatResponse } = await import("./output/responses.ts");
  process.stdout.write(formatResponse(response, { ...globals, ...about }));
}

/** The arguments after "--". The parser does not separate them from those before. */
export function afterDashes(argv: readonly string[] = process.argv): readonly string[] {
  const dashes = argv.indexOf("--");
  return dashes < 0 ? [] : argv.slice(dashes + 1);
}

/** At a terminal, first prompts for `what`. */
export async function readStdin(what: string): Promise<Uint8Array> {
  if (process.stdin.isTTY) process.stderr.write(`type ${what}, and press Ctrl-D twice at its end\n`);
  const chunks: Buffer[] = [];
  try {
    for await (const chunk of process.stdin) chunks.push(chunk as Buffer);
  } catch (error) {
    fail("io", `cannot read stdin: ${(error as Error).message}`);
  }
  return Buffer.concat(chunks);
}

/** `--base-port` is QUORATE_BASE_PORT. */
function setting(command: Command, flag: string, value: string, description: string): Option {
  // etcd and `snapshot restore` call this flag `--data-dir`.
  const also = flag === "dir" ? "--data-dir, " : "";
  return new Option(`${also}--${flag} ${value}`, description).env(settingEnvName(command, flag));
}

/** A `Command` with shorthands for common declarations. */
export class QuorateCommand extends Command {
  override createCommand(name?: string): QuorateCommand {
    return new QuorateCommand(name);
  }

  subcommand(usage: string, description: string): QuorateCommand {
    return this.command(usage).description(description);
  }

  /** Adds a flag that can also be set by an environment variable. */
  setting(flag: string, value: string, description: string, parse: (text: string) => unknown = String): this {
    return this.addOption(setting(this, flag, value, description).argParser(parse));
  }

  /** A setting that must be one of `words`. */
  choice(flag: string, value: string, description: string, words: readonly string[]): this {
    return this.addOption(setting(this, flag, value, description).choices(words));
  }

  /** A boolean setting. The flag alone means true. */
  switch(flag: string, description: string): this {
    return this.addOption(setting(this, flag, "[bool]", description).preset("true").argParser(parseBoolean));
  }

  /** Shows these lines in the help. */
  examples(...lines: readonly string[]): this {
    return this.addHelpText(
      "after",
      withRunnableCommands(`\nExample:\n${lines.map((line) => `  ${line}`).join("\n")}`),
    );
  }

  /** `use` gets the global flags, then this command's arguments, and then its own flags. */
  run<Given extends readonly unknown[]>(use: (globals: Globals, ...given: Given) => Promise<void>): this {
    return this.action((...given) => use(globalsOf(this), ...(given.slice(0, -1) as unknown as Given)));
  }
}

/**
 * Rewrites `--prefix=true` to `--prefix`, and removes `--prefix=false`. Go's flag syntax, and so etcdctl, allows both. A
 * switch with a variable has a negation, which replaces `=false`.
 */
export function normalizeBooleanFlags(words: readonly string[], options: readonly Option[]): readonly string[] {
  const switches = options.flatMap(({ long, required, optional }) => (required || optional ? [] : [long]));
  const dashes = words.indexOf("--");
  return words.flatMap((word, i) => {
    const [, name, value] = /^(--[^=]+)=(true|false)$/.exec(word) ?? [];
    if (name === undefined || (dashes >= 0 && i > dashes) || !switches.includes(name)) return [word];
    return value === "true" ? [name] : switches.filter((each): each is string => each === `--no-${name.slice(2)}`);
  });
}
