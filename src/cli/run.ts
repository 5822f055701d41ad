/** Parses the arguments and runs one command. Data goes to stdout, messages to stderr. */

import { isUtf8 } from "node:buffer";
import { existsSync, readFileSync } from "node:fs";
import { type Command, CommanderError } from "commander";
import { isError } from "../base/errors.ts";
import { EXIT, exitCodeOf, fail, memberReasonOf, reasonOf } from "./exit.ts";
import { normalizeBooleanFlags } from "./flags.ts";
import { buildProgram } from "./program.ts";

/** The root command, followed by the subcommands that `args` name, such as `member` and `add`. */
function commandsOf(program: Command, args: readonly string[]): readonly Command[] {
  const commands = [program];
  for (const arg of args) {
    const next = commands.at(-1)!.commands.find((each) => each.name() === arg || each.aliases().includes(arg));
    if (next !== undefined) commands.push(next);
  }
  return commands;
}

/**
 * Rejects arguments that are not valid UTF-8. Node.js replaces their bytes with U+FFFD, so a command could delete a
 * different key than the user named.
 */
function requireUtf8(args: readonly string[]): void {
  const changed = args.findIndex((arg) => arg.includes("\ufffd"));
  // The user may really have typed U+FFFD. Only Linux exposes the raw arguments.
  const given = "/proc/self/cmdline";
  if (changed < 0 || (existsSync(given) && isUtf8(readFileSync(given)))) return;
  const ways = '`quorate txn` reads keys such as "\\xff", and `quorate put` reads a value from stdin';
  // Not the argument itself, which may have a password.
  fail("badArguments", `argument ${changed + 1} is not valid UTF-8: ${ways}`);
}

/** What other tools call these commands. The parser itself suggests only names that look similar. */
const COMMAND_SUGGESTIONS: Readonly<Record<string, string>> = {
  ls: "tree",
  list: "tree",
  keys: "get --prefix",
  delete: "del",
  rm: "del",
  remove: "del",
  set: "put",
};

function reasonOfParser(error: CommanderError, program: Command | undefined): string {
  const [name = ""] = program?.args ?? [];
  // The value of a mistyped flag, or an excess argument, may be a password.
  if (error.code === "commander.excessArguments") return reasonOf(error.message.replace(/(but got \d+).*/s, "$1."));
  if (error.code === "commander.unknownOption") return reasonOf(error.message.replace(/=.*'/s, "'"));
  if (error.code !== "commander.unknownCommand" || !Object.hasOwn(COMMAND_SUGGESTIONS, name)) return reasonOf(error);
  return `unknown command '${name}' (Did you mean ${COMMAND_SUGGESTIONS[name]}?)`;
}

async function run(args: readonly string[]): Promise<number> {
  let program: Command | undefined;
  // An empty environment variable counts as unset, as in etcd and etcdctl.
  for (const [name, value] of Object.entries(process.env)) {
    if (value === "" && /^(QUORATE|ETCD|ETCDCTL)_/.test(name)) delete process.env[name];
  }
  try {
    requireUtf8(args);
    program = await buildProgram(args);
    const options = commandsOf(program, args).flatMap((command) => command.options);
    await program.parseAsync(normalizeBooleanFlags(args, options), { from: "user" });
    return EXIT.ok;
  } catch (error) {
    if (error instanceof CommanderError) {
      if (error.exitCode === 0 || error.code === "commander.help") return EXIT.ok;
      const help =
        program === undefined
          ? "quorate"
          : commandsOf(program, args)
              .map((each) => each.name())
              .join(" ");
      process.stderr.write(`Error: ${reasonOfParser(error, program)} (see ${help} --help)\n`);
      return EXIT.badArguments;
    }
    const code = exitCodeOf(error);
    const runsMembers = ["cluster", "server"].includes(program?.args[0] ?? "");
    const reason = runsMembers ? memberReasonOf(error) : reasonOf(error);
    if (!(isError(error) && error.name === "SilentExit")) process.stderr.write(`Error: ${reason}\n`);
    return code;
  }
}

const PARENT_POLL_MS = 250;

/**
 * npm forwards a signal only to the shell that runs this command. The shell dies, but the command would keep running.
 * So a command that npm has started exits when its parent exits.
 */
function exitWithNpm(): void {
  const { npm_package_name: name, npm_lifecycle_script: script = "" } = process.env;
  // A cluster may outlive npm if another application started it, or if the script put it in the background with "&".
  if (!`${name} ${script}`.includes("quorate") || /[^&>]&(?![&>])/.test(script)) return;
  const parent = process.ppid;
  const timer = setInterval(() => {
    if (process.ppid === parent) return;
    clearInterval(timer);
    process.kill(process.pid, "SIGTERM");
  }, PARENT_POLL_MS).unref();
}

/** Returns the exit code. */
export async function main(args: readonly string[]): Promise<number> {
  // `quorate cluster` starts its members with --launched. They stop by themselves when the launcher exits.
  if (!args.includes("--launched")) exitWithNpm();
  // A member must survive a broken pipe. Client commands exit instead (`withClient` in connection.ts).
  for (const stream of [process.stdout, process.stderr]) {
    stream.on("error", (error: NodeJS.ErrnoException) => {
      if (error.code === "EPIPE") return;
      process.stderr.write(`Error: cannot write the output: ${error.message}\n`);
      process.exit(EXIT.io);
    });
  }

  const code = await run(args);
  // Node.js reports a failed write one event loop iteration later. A command whose output was truncated must not exit
  // with code 0.
  await new Promise<void>((resolve) => process.stdout.write("", () => setImmediate(resolve)));
  return code;
}
